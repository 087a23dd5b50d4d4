/* This node's keys and certificates: keeps them in the file `credentials`, hands them to the links
 * and to gossip, renews the certificate, and knows the time by which certificates are checked. */
#ifndef NODE_CLUSTER_TRUST_KEYRING_H_
#define NODE_CLUSTER_TRUST_KEYRING_H_

#include "node/cluster/base/discovery.h"
#include "node/cluster/trust/credentials.h"
#include "node/net/peer_frame.h"

struct keyring;

struct keyring *keyring_create(struct context *context, struct address_book *book,
                               struct discovery *discovery);
void keyring_destroy(struct keyring *keyring);

/* Reads and validates the file, and uses what it holds; once, with replica and links open. On
 * failure, a sentence. */
NODISCARD enum status keyring_open(struct keyring *keyring, char *out_why, size_t why_len);

/* NULL until it is open. The keyring's owner closes it. */
struct atomic_file *keyring_file(const struct keyring *keyring);

/* Lends the credentials, for the keyring's life. A caller that changes them saves or spreads them.
 */
struct credentials *keyring_credentials(struct keyring *keyring);

/* The id that belongs to this node's key, which is drawn if there is none. */
uint64_t keyring_node_id(struct keyring *keyring);

/* Forgets the key and all else, for an ephemeral node that joins again. */
void keyring_reset(struct keyring *keyring);

/* The leader trusts only a CA that has not signed this node's certificate. */
bool keyring_missed_rotation(const struct keyring *keyring);

/* True for a member that is configured for TLS and has no certificate yet. */
bool keyring_lacks_certificate(const struct keyring *keyring);

/* Makes and saves the credentials of a new cluster, under the given CA or else a new one. The
 * cluster's id, at the start of `random`, is made to begin with the node's. NO_TLS, INVALID or IO,
 * with *out_detail. */
NODISCARD enum status keyring_bootstrap(struct keyring *keyring, struct slice ca_cert,
                                        struct slice ca_key, uint8_t random[40],
                                        const char **out_detail);

/* Makes links and gossip use the current credentials. */
void keyring_use(struct keyring *keyring);

/* Writes the file before returning; false if that failed. Only while the node has no certificate
 * in use, since another write may be under way afterwards. */
bool keyring_save_now(struct keyring *keyring);

/* Repeats a write that has failed. */
void keyring_retry_save(struct keyring *keyring);

/* With each tick of a running replica: watches the wall clock, renews the certificate if this node
 * can sign, and tells discovery which version is on disk. */
void keyring_tick(struct keyring *keyring, const struct replica_view *view);

/* Sends a TRUST frame, with the CA's key if the peer `keeps_key`. The certificate may be empty. */
void keyring_send(struct keyring *keyring, uint64_t peer_id, bool keeps_key,
                  struct slice certificate);

/* Takes, saves and uses what is new in a TRUST frame whose sender the caller has checked. True if
 * anything changed. */
bool keyring_receive(struct keyring *keyring, const struct replica_view *view,
                     const struct frame_trust *frame);

/* On the leader, after it changed the credentials: saves and uses them, and sends them to all. */
void keyring_spread(struct keyring *keyring, const struct replica_view *view);

/* Certificates are dated and checked by the wall clock of most linked peers. That time is
 * unknown without a majority, just after this node's clock has jumped, and while a starting node
 * is alone with a clock by which its certificate is invalid. Always true without TLS. */
bool keyring_knows_time(const struct keyring *keyring);

/* That time, or else this node's own: for new certificates, and for the expiry of invitations. */
uint64_t keyring_now_s(const struct keyring *keyring);

/* Until this node's certificate expires; 0 if it has, or there is none. */
uint64_t keyring_certificate_left_s(const struct keyring *keyring);
bool keyring_is_renewal_due(struct keyring *keyring);

/* Appends a new certificate for a member; nothing if this node cannot sign, or if the request was
 * not made with that member's key. */
void keyring_sign_renewal(struct keyring *keyring, uint64_t node_id, struct slice request,
                          struct buf *out);

#endif
