/* The root: the X.509 certificate by which clients of the network port recognise their cluster.
 *
 * Its key is derived from the anchor's secret key (anchor.h) and the cluster's id. So every voter
 * and standby can sign with it, no spare can, and it survives a CA rotation whenever the anchor
 * does. The key is P-256, because many TLS clients do not accept the anchor's Ed25519.
 *
 * A root may sign no CA, so an old root cannot vouch for the root that replaces it.
 *
 * The root and its certificates are valid at all dates. A node that has such a certificate also has
 * the root's key and could sign any dates, so an expiry would protect nothing, and would lock out
 * clients whenever a clock is wrong. */
#ifndef NODE_NET_TLS_ROOT_H_
#define NODE_NET_TLS_ROOT_H_

#include "node/net/tls/anchor.h"

/* The name that every certificate from the root has, and that Tenure's own clients ask for. */
#define ROOT_SERVER_NAME "api.tenure.invalid"

/* What the root's key is derived from. It is secret. */
struct root_seed {
    uint8_t anchor_secret[ANCHOR_LEN];
    uint8_t cluster_id[CLUSTER_ID_LEN];
};

/* A node's certificate from the root, and its private key, both in PEM. */
struct root_leaf {
    uint64_t version; /* changes whenever the certificate is replaced; never 0 */
    struct buf certificate;
    struct buf key;
};

/* Appends the root certificate in PEM. Two calls give different bytes for the same name and key,
 * and either result verifies all of the root's certificates. */
void root_write(const struct root_seed *seed, struct buf *out_certificate);

/* Generates a key and a server certificate for `names`, a comma-separated list of host names and IP
 * addresses, and appends both in PEM. Skips a name that is neither. */
void root_issue(const struct root_seed *seed, const char *names, struct buf *out_certificate,
                struct buf *out_key);

#endif
