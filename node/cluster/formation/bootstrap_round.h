/* Puts one question to each address of --join, over TLS under the bootstrap secret, and gathers the
 * answers. Names are looked up anew for each round, which goes by what the last look-up found: a
 * slow name server delays no other address. */
#ifndef NODE_CLUSTER_FORMATION_BOOTSTRAP_ROUND_H_
#define NODE_CLUSTER_FORMATION_BOOTSTRAP_ROUND_H_

#include "node/cluster/base/context.h"
#include "node/cluster/formation/bootstrap_record.h"
#include "node/net/tls/session.h"

struct bootstrap_round;

/* `on_done` is called at the end of each round, from a timer. Copies the key. */
struct bootstrap_round *bootstrap_round_create(struct context *context,
                                               const struct tls_secret *secret,
                                               void (*on_done)(void *ctx), void *ctx);

/* Begins a round at that time; not during one. Copies the question. An entry of the list that is
 * this node's advertised address is not asked. */
void bootstrap_round_begin(struct bootstrap_round *round, struct slice question, uint64_t at_ns);

bool bootstrap_round_is_self(const struct bootstrap_round *round, unsigned idx);

/* True if the last round began before the first lookup of some name had ended. */
bool bootstrap_round_lacked_lookup(const struct bootstrap_round *round);

/* What entry `idx` answered in the last round; the report borrows until the next one begins. Below
 * WAITING there is none. */
enum bootstrap_answer bootstrap_round_answer(const struct bootstrap_round *round, unsigned idx,
                                             struct bootstrap_record_report *out_report);

/* No callback follows, also if called from one. Frees it. */
void bootstrap_round_close(struct bootstrap_round *round);

#endif
