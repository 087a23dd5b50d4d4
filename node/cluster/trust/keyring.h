/* This node's keys and certificates: keeps them in the file `credentials`, hands them to the links
 * and to gossip, renews the certificate, and knows the time by which certificates are checked. */
#ifndef NODE_CLUSTER_TRUST_KEYRING_H_
#define NODE_CLUSTER_TRUST_KEYRING_H_

#include "node/cluster/base/discovery.h"
#include "node/cluster/trust/credentials.h"
#include "node/net/peer_frame.h"
#include "node/net/tls/root.h"

struct keyring;

struct keyring *keyring_create(struct context *context, struct address_book *book,
                               struct discovery *discovery);
void keyring_destroy(struct keyring *keyring);

/* Reads the file `credentials`, and validates it for the node that `view` describes. Writes no
 * file. On failure, writes the reason to `out_why`. */
[[nodiscard]] enum status keyring_load(struct keyring *keyring, const struct replica_view *view,
                                       char *out_why, size_t why_len);

/* Calls keyring_load(), and puts the credentials to use. Call it once, after the replica and the
 * links are open. */
[[nodiscard]] enum status keyring_open(struct keyring *keyring, char *out_why, size_t why_len);

/* Returns the writer of the file `credentials`, or NULL before keyring_open(). The keyring's owner
 * closes it. */
struct atomic_file *keyring_file(const struct keyring *keyring);

/* Returns the credentials, which are valid as long as the keyring. A caller that changes them must
 * call keyring_save_now() or keyring_spread(). */
struct credentials *keyring_credentials(struct keyring *keyring);

/* Returns the node id derived from this node's key. Generates the key if there is none. */
uint64_t keyring_node_id(struct keyring *keyring);

/* Discards all credentials including the node's key, so that the node gets a new id. The node must
 * be ephemeral, or have no identity. Writes no file. */
void keyring_reset(struct keyring *keyring);

/* Returns true if this node has missed a CA rotation: the leader no longer trusts the CA that
 * signed this node's certificate. */
bool keyring_missed_rotation(const struct keyring *keyring);

/* Returns true if this node is a member that is configured for TLS and has no certificate yet. */
bool keyring_lacks_certificate(const struct keyring *keyring);

/* Creates and saves the credentials of a new cluster, with the given CA or, if that is empty, a new
 * one. `random` begins with the cluster id, whose first 8 bytes are overwritten with the node id.
 * On failure returns NO_TLS, INVALID or IO, with the reason in *out_detail. */
[[nodiscard]] enum status keyring_bootstrap(struct keyring *keyring, struct slice ca_cert,
                                            struct slice ca_key, uint8_t random[40],
                                            const char **out_detail);

/* Appends, in PEM, the root by which clients recognise the cluster (root.h), for a new token's
 * file. Returns NO_TLS if the cluster runs in plaintext and so has no root. Returns HINDERED on a
 * spare, and during a CA rotation that may yet change the root. *out_detail is then a static string
 * with the reason. */
[[nodiscard]] enum status keyring_write_root(const struct keyring *keyring, struct buf *out_root,
                                             const char **out_detail);

/* Returns this node's certificate from that root, valid until the next call. Returns NULL on a
 * spare, in a plaintext cluster, and before the node is in a cluster. It is cheap enough to call
 * for each new connection. */
const struct root_leaf *keyring_port_certificate(struct keyring *keyring);

/* The same, for a client's handshake. The second function returns true if a client has ever got the
 * certificate from this process, or has lately asked for it in vain. */
const struct root_leaf *keyring_present_port_certificate(struct keyring *keyring);
bool keyring_port_certificate_is_wanted(const struct keyring *keyring);

/* Makes the TLS connections to peers, and gossip, use the current certificates and keys. */
void keyring_use(struct keyring *keyring);

/* Returns why the last keyring_use() left the links with their previous credentials, or NULL. */
const char *keyring_why_unusable(const struct keyring *keyring);

/* Writes the file `credentials` synchronously, and returns false with errno on failure. Call it
 * only while the node has no certificate in use, since a background write may be running later. */
bool keyring_save_now(struct keyring *keyring);

/* Writes the file `credentials` again in the background if the last write failed. */
void keyring_retry_save(struct keyring *keyring);

/* Called on each tick while the replica runs. Detects jumps of the wall clock, renews the
 * certificate if this node has the CA's key, and tells peers which version of the CA certificates
 * and gossip keys this node has on disk. Closes the links of non-members whose CA was dropped. */
void keyring_tick(struct keyring *keyring, const struct replica_view *view);

/* Sends a peer a TRUST frame with the CA certificates and gossip keys, and with the CA's key if
 * `keeps_key` is true. `certificate` is the peer's renewed certificate, or empty. */
void keyring_send(struct keyring *keyring, uint64_t peer_id, bool keeps_key,
                  struct slice certificate);

/* Adopts, saves and uses any newer keys and certificates that a peer sent in a TRUST frame. The
 * caller must have checked that the peer may send them. Returns true if anything changed. */
bool keyring_receive(struct keyring *keyring, const struct replica_view *view,
                     const struct frame_trust *frame);

/* Saves and uses the credentials, and sends them to all members. The leader calls it after it has
 * changed them. */
void keyring_spread(struct keyring *keyring, const struct replica_view *view);

/* Returns true if this node knows the time by which certificates are dated and checked: the wall
 * clock of a majority of the linked nodes. The time is unknown without such a majority, just after
 * this node's clock has jumped, and while a starting node is alone with a clock by which its
 * certificate is invalid. Always true without TLS. */
bool keyring_knows_time(const struct keyring *keyring);

/* Returns the wall clock of the majority of linked nodes in seconds since 1970, or this node's own
 * if that is unknown. Used to date new certificates and to expire invitations. */
uint64_t keyring_now_s(const struct keyring *keyring);

/* Returns the seconds until this node's certificate expires; 0 if it has expired or there is
 * none. */
uint64_t keyring_certificate_left_s(const struct keyring *keyring);

/* Returns the Unix time at which the operator's own CA expires, or UINT64_MAX without one. */
uint64_t keyring_ca_until_s(const struct keyring *keyring);

bool keyring_is_renewal_due(struct keyring *keyring);

/* Signs a new certificate for the member `node_id` and appends it to `out`. Appends nothing if this
 * node cannot sign, or if the request was not made with that member's key. */
void keyring_sign_renewal(struct keyring *keyring, uint64_t node_id, struct slice request,
                          struct buf *out);

#endif
