/* Puts one question to each address of --join, over TLS under the bootstrap secret, and gathers the
 * answers. Names are looked up anew for each round, which goes by what the last look-up found: a
 * slow name server delays no other address. */
#ifndef NODE_CLUSTER_FORMATION_ROLL_CALL_H_
#define NODE_CLUSTER_FORMATION_ROLL_CALL_H_

#include "node/cluster/base/context.h"
#include "node/cluster/formation/charter.h"
#include "node/net/tls/session.h"

struct roll_call;

/* `on_done` is called at the end of each round, from a timer. Copies the key. */
struct roll_call *roll_call_create(struct context *context, const struct tls_secret *secret,
                                   void (*on_done)(void *ctx), void *ctx);

/* Begins a round at that time; not during one. Copies the question. An entry of the list that is
 * this node's advertised address is not asked. */
void roll_call_begin(struct roll_call *roll_call, struct slice question, uint64_t at_ns);

bool roll_call_is_self(const struct roll_call *roll_call, unsigned idx);

/* True if the last round began before the first lookup of some name had ended. */
bool roll_call_lacked_lookup(const struct roll_call *roll_call);

/* What entry `idx` answered in the last round; the report borrows until the next one begins. Below
 * WAITING there is none. */
enum muster_answer roll_call_answer(const struct roll_call *roll_call, unsigned idx,
                                    struct charter_report *out_report);

/* No callback follows, also if called from one. Frees it. */
void roll_call_close(struct roll_call *roll_call);

#endif
