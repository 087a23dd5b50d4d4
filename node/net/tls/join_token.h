/* What a node needs to join a cluster, as one word that a person can copy.
 *
 *     tenure-join-1-TEXT
 *
 * TEXT is base64url (RFC 4648, section 5) without padding, of
 *
 *     cluster id 16, fingerprint of its authority 32, secret 16, addresses of members (printable
 *     ASCII), CRC-32C of all that 4
 *
 * Whoever has it may become a member until it has expired or is used up: it is a secret like a
 * password. The cluster keeps only the hash of its secret part, and when it ends. Since the
 * newcomer knows the authority by the token, nobody on the way can pass for the cluster.
 *
 * A token for ephemeral nodes begins with tenure-join-e1- and has the anchor's public key
 * (anchor.h) in the place of the fingerprint, so that it outlives the authority. */
#ifndef NODE_NET_TLS_JOIN_TOKEN_H_
#define NODE_NET_TLS_JOIN_TOKEN_H_

#include "node/net/tls/certificate.h"

#define JOIN_TOKEN_SECRET_LEN        16u
#define JOIN_TOKEN_HASH_LEN          32u
#define JOIN_TOKEN_ADDRESSES_LEN_MAX 511u
#define JOIN_TOKEN_TEXT_LEN_MAX      1024u

struct join_token {
    bool ephemeral;
    uint8_t cluster_id[CLUSTER_ID_LEN];
    uint8_t fingerprint[CERTIFICATE_FINGERPRINT_LEN]; /* or the anchor */
    uint8_t secret[JOIN_TOKEN_SECRET_LEN];
    char addresses[JOIN_TOKEN_ADDRESSES_LEN_MAX + 1]; /* of members, as `--join` takes them */
};

/* Append the text. */
void join_token_write(const struct join_token *token, struct buf *out);

/* Blanks and line ends around it do not count. STATUS_MALFORMED, STATUS_INCOMPATIBLE (of a later
 * version), each with *out_why, which tells nothing of the secret. */
NODISCARD enum status join_token_read(struct slice text, struct join_token *out_token,
                                      struct certificate_why *out_why);

void join_token_draw_secret(uint8_t out_secret[JOIN_TOKEN_SECRET_LEN]);

/* SHA-256: the secret has 128 random bits, so that no slower hash is needed. */
void join_token_hash(const uint8_t secret[JOIN_TOKEN_SECRET_LEN],
                     uint8_t out_hash[JOIN_TOKEN_HASH_LEN]);

#endif
