/* Implements --bootstrap-expect, with which every voter has the same command line. An empty node
 * asks the listed nodes for their state (bootstrap_round.h), decides (bootstrap_state.h) and acts
 * (bootstrap_store.h), until it is a member. For as long as it runs, every node answers such
 * questions from any peer that has the bootstrap secret. */
#ifndef NODE_CLUSTER_FORMATION_FORMATION_H_
#define NODE_CLUSTER_FORMATION_FORMATION_H_

#include "node/cluster/formation/member_claims.h"
#include "node/cluster/trust/keyring.h"

struct formation;

/* `on_entered` is called when this node has obtained a cluster's identity and a certificate. */
struct formation_callback {
    void (*on_entered)(void *ctx);
    void *ctx;
};

struct formation *formation_create(struct context *context, struct address_book *book,
                                   struct keyring *keyring, struct member_claims *claims,
                                   struct formation_callback callback);
void formation_destroy(struct formation *formation);

/* Returns the bootstrap secret, which is valid as long as `formation`. formation_check() fills it
 * in. */
const struct tls_secret *formation_secret(const struct formation *formation);

/* Reads the bootstrap secret from its file, and writes no file. On failure returns INVALID and
 * writes the reason to `out_why`. */
[[nodiscard]] enum status formation_check(struct formation *formation, char *out_why,
                                          size_t why_len);

/* Reads the stored bootstrap record and, if this node is in no cluster, begins to ask the nodes of
 * --join for their state. Call it after formation_check() and keyring_open(). On failure, writes
 * the reason to `out_why`. */
[[nodiscard]] enum status formation_open(struct formation *formation, char *out_why,
                                         size_t why_len);

/* Replaces the bootstrap secret with the one in a file's contents. Returns NULL, or why that is
 * invalid. Call it after formation_open(). */
const char *formation_set_secret(struct formation *formation, struct slice file);

/* Answers a peer that asks for this node's bootstrap state. The peer has no certificate, but knows
 * the shared bootstrap secret. `joiner` identifies its connection, as in on_join of struct
 * link_callbacks. */
void formation_on_inquiry(struct formation *formation, uint64_t joiner, struct slice payload);

/* Returns a description of what this node's bootstrap is waiting for. Returns NULL once the node is
 * in a cluster, or if `formation` is NULL. */
const char *formation_why_waiting(const struct formation *formation);

/* Stops asking the nodes of --join for their bootstrap state. Call it before formation_destroy(),
 * while the loop still runs. */
void formation_abort(struct formation *formation);

#endif
