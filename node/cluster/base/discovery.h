/* Finds peers and detects their failure: runs gossip on the UDP side of the node's port, exchanges
 * member tables over the links, and enters what it finds in the address book. It also stops a
 * starting node whose name is taken. */
#ifndef NODE_CLUSTER_BASE_DISCOVERY_H_
#define NODE_CLUSTER_BASE_DISCOVERY_H_

#include "node/cluster/base/roster.h"
#include "node/membership/members.h"
#include "node/net/gossip/gossip.h"

#define DISCOVERY_KEY_MARK_LEN 9u

struct discovery;

struct discovery *discovery_create(struct context *context, struct address_book *book,
                                   struct roster *roster);
void discovery_destroy(struct discovery *discovery);

/* Binds the UDP socket for gossip to the same port as the links. On failure returns IN_USE, IO or
 * INVALID, and writes the reason to `out_why`. */
NODISCARD enum status discovery_open(struct discovery *discovery, const char *listen,
                                     char *out_why);

/* Closes the gossip socket, if it is open, and then calls `cb`, which may be NULL. discovery_open()
 * may be called again afterwards. */
void discovery_close(struct discovery *discovery, void (*cb)(void *ctx), void *ctx);

/* Starts gossip once this node is in a cluster. Later calls update its identity and address. */
void discovery_begin(struct discovery *discovery);

/* Sets whether the --join list of --bootstrap-expect includes this node, and sends that to the
 * other members. The leader prefers listed nodes as voters (roles.h). */
void discovery_set_listed(struct discovery *discovery, bool listed);

/* Returns the gossip instance, or NULL if discovery_begin() has not started it. */
struct gossip *discovery_gossip(const struct discovery *discovery);

/* Prepares for a change of this node's id: stops gossip until the next discovery_begin(), and
 * forgets ephemeral peers. Must not be called from a callback of gossip or of the links. */
void discovery_reset(struct discovery *discovery);

/* Sets the gossip keys. Gossip sends with the first key and accepts all of them. With TLS, call it
 * before discovery_begin(). */
void discovery_set_keys(struct discovery *discovery, const struct seal_key *keys, unsigned count);

/* Writes the hexadecimal fingerprint of the key with which this node sends gossip, or an empty
 * string if it has no key yet. */
void discovery_key_mark(const struct discovery *discovery, char out_mark[DISCOVERY_KEY_MARK_LEN]);

/* Get and set the trust version (credentials.h) of the CA certificates and gossip keys that this
 * node has on disk and uses; 0 means none. Setting it notifies all linked peers. */
uint64_t discovery_trust_version(const struct discovery *discovery);
void discovery_set_trust_version(struct discovery *discovery, uint64_t version);

/* Notifies gossip that the link to a peer went up or down. */
void discovery_set_link(struct discovery *discovery, uint64_t peer_id, enum swim_link link);

/* Handles a GOSSIP frame, which carries the peer's member table, wall clock and trust version. */
void discovery_receive(struct discovery *discovery, uint64_t peer_id, struct slice payload);

/* Exchanges member tables and wall clock readings with all linked peers now. */
void discovery_exchange_all(struct discovery *discovery);

/* Returns true if this node may ask for admission: it has met a member, and no live node has its
 * name. Stops the node if a live node has its name. */
bool discovery_may_join(struct discovery *discovery);

/* Fills in this node's view of all members, as input for the functions of members.h. *out_view
 * points into `out_configuration`. Call it only after gossip has begun. */
void discovery_members(const struct discovery *discovery,
                       struct configured_member out_configuration[CONFIGURED_MEMBERS_MAX],
                       struct members_view *out_view);

/* Passes the newest log format that all replicas understand to the dispatcher. Call it after roles
 * or members have changed. */
void discovery_update_format(struct discovery *discovery);

/* Copies what gossip knows about each peer into the address book. Call it before saving the
 * book. */
void discovery_update_peers(struct discovery *discovery);

/* Called on each tick. Forgets peers that have long been dead, and logs network problems: lost UDP,
 * peers that cannot be dialled, and packets with an unknown key. */
void discovery_tick(struct discovery *discovery, uint64_t now_ns);

/* Called on each tick. Resends GOSSIP and PEERS frames that a full queue dropped. */
void discovery_resend(struct discovery *discovery, uint64_t now_ns);

#endif
