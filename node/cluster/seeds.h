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

/* Reads the token from the configuration or its file, unless there is one already. OK also if there
 * is none; on failure, a sentence. */
NODISCARD enum status seeds_read_token(struct seeds *seeds, char *out_why, size_t why_len);

/* True if the token came from a regular file; a pipe can be read only once. */
bool seeds_can_reread_token(const struct seeds *seeds);

/* Reads that file again. True if it holds another token of the same kind, which then replaces the
 * old one; anything else in it is ignored. */
bool seeds_reread_token(struct seeds *seeds);

/* A secret; NULL if there is none. After dropping it the file can be read again. */
const struct join_token *seeds_token(const struct seeds *seeds);
void seeds_drop_token(struct seeds *seeds);

/* The node waits for a usable token to appear in its file. */
bool seeds_awaits_token(const struct seeds *seeds);
void seeds_set_awaits_token(struct seeds *seeds, bool awaits);

/* Tells links and gossip who this node is, and dials the seeds. Call it whenever its identity,
 * certificate or address has changed. */
void seeds_announce_self(struct seeds *seeds);

/* With each tick: dials the token's addresses again when there has been no link for a while. */
void seeds_tick(struct seeds *seeds);

/* All seeds, separated by commas, as far as they fit. */
void seeds_describe(const struct seeds *seeds, char out_text[JOIN_TOKEN_ADDRESSES_LEN_MAX + 1]);

/* Appends a new join token to an empty buffer, and returns the hash of its secret. NO_TLS, with
 * *out_detail; UNINITIALISED; CLOSING. */
enum status seeds_issue_token(struct seeds *seeds, bool ephemeral,
                              uint8_t out_hash[INVITE_HASH_LEN], struct buf *out_text,
                              const char **out_detail);

#endif
