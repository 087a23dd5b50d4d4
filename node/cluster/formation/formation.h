/* --bootstrap-expect: the same command line on every voter. An empty node asks the listed nodes
 * what they are (round.h), decides (bootstrap_state.h) and acts (bootstrap_store.h), until it is a
 * member. Every node answers such questions for as long as it runs, from whoever has the secret. */
#ifndef NODE_CLUSTER_FORMATION_FORMATION_H_
#define NODE_CLUSTER_FORMATION_FORMATION_H_

#include "node/cluster/formation/member_claims.h"
#include "node/cluster/trust/keyring.h"

struct formation;

/* `on_entered`: this node has got a cluster's identity and a certificate. */
struct formation_callback {
    void (*on_entered)(void *ctx);
    void *ctx;
};

struct formation *formation_create(struct context *context, struct address_book *book,
                                   struct keyring *keyring, struct member_claims *claims,
                                   struct formation_callback callback);
void formation_destroy(struct formation *formation);

/* Lends the secret for the formation's life; formation_check() fills it in. */
const struct tls_secret *formation_secret(const struct formation *formation);

/* Reads the secret, and writes nothing. On failure INVALID, with a sentence. */
NODISCARD enum status formation_check(struct formation *formation, char *out_why, size_t why_len);

/* After that and keyring_open(): reads the charter, and begins to ask if the node is empty. On
 * failure, a sentence. */
NODISCARD enum status formation_open(struct formation *formation, char *out_why, size_t why_len);

/* As on_join of struct link_callbacks, for a stranger that has the secret. */
void formation_on_inquiry(struct formation *formation, uint64_t joiner, struct slice payload);

/* For whom or what this node waits; NULL once it is in a cluster, and without a formation. */
const char *formation_why_waiting(const struct formation *formation);

/* Stops asking; before formation_destroy(), while the loop still runs. */
void formation_abort(struct formation *formation);

#endif
