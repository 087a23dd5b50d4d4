/* What a node needs to join a cluster, as one word that a person can copy.
 *
 *     tenure-join-1-TEXT
 *
 * TEXT is unpadded base64url (RFC 4648, section 5) of these fields, with lengths in bytes:
 *
 *     cluster id 16, fingerprint of its CA 32, secret 16, addresses of members (printable
 *     ASCII), CRC-32C of all that 4
 *
 * Any holder of the token can join until it expires or is used up, so it is as sensitive as a
 * password. The cluster stores only the hash of its secret part, and its expiry. The token
 * identifies the CA to the joining node, so an attacker on the network cannot impersonate the
 * cluster.
 *
 * A token for ephemeral nodes begins with tenure-join-e1- and has the anchor's public key
 * (anchor.h) instead of the fingerprint, so that it survives a CA rotation. */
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
    /* What the joining node recognises the cluster by: the CA certificate's fingerprint or, in a
     * token for ephemeral nodes, a public key that survives CA rotations (anchor.h). */
    uint8_t fingerprint[CERTIFICATE_FINGERPRINT_LEN];
    uint8_t secret[JOIN_TOKEN_SECRET_LEN];
    /* Members' addresses, in the form of `--join`. */
    char addresses[JOIN_TOKEN_ADDRESSES_LEN_MAX + 1];
};

/* Appends the token in its printable form, tenure-join-... */
void join_token_write(const struct join_token *token, struct buf *out);

/* Parses a join token, ignoring whitespace around it. Returns STATUS_MALFORMED, or
 * STATUS_INCOMPATIBLE for a later version, each with a reason in *out_why that reveals nothing of
 * the secret. */
[[nodiscard]] enum status join_token_read(struct slice text, struct join_token *out_token,
                                          struct certificate_why *out_why);

void join_token_draw_secret(uint8_t out_secret[JOIN_TOKEN_SECRET_LEN]);

/* Hashes a token's secret with SHA-256. The secret has 128 random bits, so no slower hash is
 * needed. */
void join_token_hash(const uint8_t secret[JOIN_TOKEN_SECRET_LEN],
                     uint8_t out_hash[JOIN_TOKEN_HASH_LEN]);

#endif
