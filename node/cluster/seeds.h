/* Where a node looks for its cluster: the addresses of `join`, and those in a join token. Holds the
 * token that this node was given, and issues tokens for other nodes. */
#ifndef NODE_CLUSTER_SEEDS_H_
#define NODE_CLUSTER_SEEDS_H_

#include "node/cluster/dns.h"
#include "node/cluster/trust/keyring.h"
#include "node/net/tls/join_token.h"

struct seeds;

struct seeds *seeds_create(struct context *context, struct address_book *book,
                           struct discovery *discovery, struct keyring *keyring, struct dns *dns);
void seeds_destroy(struct seeds *seeds);

/* Reads the join token from the configuration or from its file, unless one is loaded already.
 * Returns OK also if there is no token. On failure, writes the reason to `out_why`. */
[[nodiscard]] enum status seeds_read_token(struct seeds *seeds, char *out_why, size_t why_len);

/* Returns true if the token came from a regular file; a pipe can be read only once. */
bool seeds_can_reread_token(const struct seeds *seeds);

/* Reads the token file again. Returns true if it holds a different token of the same kind
 * (ephemeral or ordinary), which then replaces the old one. Any other content is ignored. */
bool seeds_reread_token(struct seeds *seeds);

/* Returns this node's join token, which is secret, or NULL if there is none. */
const struct join_token *seeds_token(const struct seeds *seeds);

/* Discards the token, so that seeds_read_token() reads the file again. */
void seeds_drop_token(struct seeds *seeds);

/* Returns true while the node waits for a usable join token to appear in its token file. The setter
 * below changes that. */
bool seeds_awaits_token(const struct seeds *seeds);
void seeds_set_awaits_token(struct seeds *seeds, bool awaits);

/* Passes this node's identity and address to the transport and to gossip, and dials the seeds (the
 * addresses from --join or the join token). Call it whenever the node's identity, certificate or
 * address has changed. */
void seeds_announce_self(struct seeds *seeds);

/* Called on each tick. Dials the token's addresses again if the node has had no link for a
 * while. */
void seeds_tick(struct seeds *seeds);

/* Writes the addresses at which this node looks for its cluster (from --join and the join token) to
 * `out_text`, separated by commas, as many as fit. */
void seeds_describe(const struct seeds *seeds, char out_text[JOIN_TOKEN_ADDRESSES_LEN_MAX + 1]);

/* Appends a new join token to the empty buffer `out_text`, and writes the hash of its secret to
 * `out_hash`. Fails with UNINITIALISED, with CLOSING, or, with the reason in *out_detail, NO_TLS or
 * HINDERED (an ephemeral token cannot be issued here or now). */
enum status seeds_issue_token(struct seeds *seeds, bool ephemeral,
                              uint8_t out_hash[INVITE_HASH_LEN], struct buf *out_text,
                              const char **out_detail);

#endif
