/* A bootstrap round sends one question to each address of --join, over TLS with the bootstrap
 * secret, and collects the answers. Host names are resolved again for each round, but a round uses
 * the result of the previous lookup, so that a slow name server delays no other address. */
#ifndef NODE_CLUSTER_FORMATION_BOOTSTRAP_ROUND_H_
#define NODE_CLUSTER_FORMATION_BOOTSTRAP_ROUND_H_

#include "node/cluster/base/context.h"
#include "node/cluster/formation/bootstrap_record.h"
#include "node/net/tls/session.h"

struct bootstrap_round;

/* Creates the object that runs bootstrap rounds: in a round, this node sends one question to each
 * address of --join and collects the answers. Borrows `secret`, which authenticates the nodes.
 * `on_done` is called from a timer at the end of each round. */
struct bootstrap_round *bootstrap_round_create(struct context *context,
                                               const struct tls_secret *secret,
                                               void (*on_done)(void *ctx), void *ctx);

/* Schedules a round, in which `question` is sent to each address of --join, for the time `at_ns`.
 * Copies the question. Must not be called during a round. An address that equals this node's
 * advertised address is not asked. */
void bootstrap_round_begin(struct bootstrap_round *round, struct slice question, uint64_t at_ns);

bool bootstrap_round_is_self(const struct bootstrap_round *round, unsigned idx);

/* Returns true if the last round of questions had to skip a node of --join because the first lookup
 * of its host name had not finished. */
bool bootstrap_round_lacked_lookup(const struct bootstrap_round *round);

/* Returns what entry `idx` of --join answered in the last round. If the node sent a valid reply,
 * fills in *out_report, whose slices are valid until the next round begins. */
enum bootstrap_answer bootstrap_round_answer(const struct bootstrap_round *round, unsigned idx,
                                             struct bootstrap_record_report *out_report);

/* Cancels any round and frees `round`. No callback follows. May be called from `on_done`. */
void bootstrap_round_close(struct bootstrap_round *round);

#endif
