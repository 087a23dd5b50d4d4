/* How this node identifies itself to clients on the network: by a certificate from the cluster's
 * root (node/net/tls/root.h). The node issues it to itself when a client first connects, keeps it
 * in memory only, and replaces it when the root or the node's address changes. */
#ifndef NODE_CLUSTER_TRUST_PORT_IDENTITY_H_
#define NODE_CLUSTER_TRUST_PORT_IDENTITY_H_

#include "node/cluster/base/context.h"
#include "node/cluster/trust/credentials.h"
#include "node/net/tls/root.h"

/* Appends the root in PEM; see keyring_write_root(). */
[[nodiscard]] enum status port_identity_write_root(const struct context *context,
                                                   const struct credentials *credentials,
                                                   struct buf *out_root, const char **out_detail);

/* Brings `leaf`, which starts zeroed, up to date. Returns false if this node cannot sign with the
 * root. Costs little unless something has changed. */
bool port_identity_update(const struct context *context, const struct credentials *credentials,
                          struct root_leaf *leaf);

/* Wipes and frees the leaf. */
void port_identity_clear(struct root_leaf *leaf);

#endif
