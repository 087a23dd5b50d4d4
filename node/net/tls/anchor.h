/* The anchor: a key pair by which a joining node recognises its cluster, even after the CA has been
 * rotated.
 *
 * A join token for ephemeral nodes holds the public key. The members that have the CA's key also
 * have the anchor's secret key, and on request present their own certificate signed by the anchor.
 * So neither the token nor a snapshot is enough to impersonate the cluster.
 *
 * A shared secret in the token would let a sidecar pose as the cluster, and a chain of CAs would
 * grow with each rotation.
 *
 * Keys are Ed25519. The secret key is derived from a CA's key, which cannot be recovered from
 * it. */
#ifndef NODE_NET_TLS_ANCHOR_H_
#define NODE_NET_TLS_ANCHOR_H_

#include "node/net/tls/certificate.h"

/* The size in bytes of each key of the anchor, the Ed25519 key pair by which joining nodes
 * recognise the cluster. */
#define ANCHOR_LEN 32u

/* Derives the secret key of the anchor (a key pair by which joining nodes recognise the cluster
 * across CA rotations) from the first private key in the PEM string `ca_key`. Returns false if the
 * string has no key. */
[[nodiscard]] bool anchor_derive(struct slice ca_key, uint8_t out_secret[ANCHOR_LEN]);

/* Computes the public key of the anchor (a key pair by which joining nodes recognise the cluster)
 * from its secret key. Returns false if OpenSSL's configuration has no Ed25519. */
[[nodiscard]] bool anchor_public_key(const uint8_t secret[ANCHOR_LEN], uint8_t out_key[ANCHOR_LEN]);

#endif
