/* The anchor: a key pair by which a joining node knows its cluster, whichever CA signs by then.
 *
 * A token for ephemeral nodes holds the public key. Those who have the CA's key also have the
 * secret one, and answer a node that asks for it with their own certificate signed by the anchor.
 * So neither the token nor a snapshot lets anybody pass for the cluster.
 *
 * Keys are Ed25519. The secret is derived from a CA's key, which cannot be found from it. */
#ifndef NODE_NET_TLS_ANCHOR_H_
#define NODE_NET_TLS_ANCHOR_H_

#include "node/net/tls/certificate.h"

#define ANCHOR_LEN 32u /* of either key */

/* From the first key of a PEM text. False: there is none. */
NODISCARD bool anchor_derive(struct slice ca_key, uint8_t out_secret[ANCHOR_LEN]);

/* False: OpenSSL's configuration has no Ed25519. */
NODISCARD bool anchor_public_key(const uint8_t secret[ANCHOR_LEN], uint8_t out_key[ANCHOR_LEN]);

#endif
