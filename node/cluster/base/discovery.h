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

/* Binds the port that the links have. IN_USE, IO or INVALID, with a sentence. */
NODISCARD enum status discovery_open(struct discovery *discovery, const char *listen,
                                     char *out_why);

/* Closes the socket, if it is open, and calls `cb`, which may be NULL. It may be opened again. */
void discovery_close(struct discovery *discovery, void (*cb)(void *ctx), void *ctx);

/* Starts gossip once this node is in a cluster. Later calls update its identity and address. */
void discovery_begin(struct discovery *discovery);

/* Tells all members whether the list of --bootstrap-expect names this node (roles.h). */
void discovery_set_listed(struct discovery *discovery, bool listed);

/* NULL unless gossip has begun. */
struct gossip *discovery_gossip(const struct discovery *discovery);

/* This node is about to have another id: gossip ends until discovery_begin(), and ephemeral peers
 * are forgotten. Not from a callback of gossip or of the links. */
void discovery_reset(struct discovery *discovery);

/* Gossip sends with the first key and accepts all. With TLS they are set before it begins. */
void discovery_set_keys(struct discovery *discovery, const struct seal_key *keys, unsigned count);

/* The printable mark of the key that this node sends with; empty before it has one. */
void discovery_key_mark(const struct discovery *discovery, char out_mark[DISCOVERY_KEY_MARK_LEN]);

/* The version of the cluster's keys that this node has on disk and uses; 0: none. Setting it tells
 * all linked peers. */
uint64_t discovery_trust_version(const struct discovery *discovery);
void discovery_set_trust_version(struct discovery *discovery, uint64_t version);

/* A link has changed; a GOSSIP frame has arrived. */
void discovery_set_link(struct discovery *discovery, uint64_t peer_id, enum swim_link link);
void discovery_receive(struct discovery *discovery, uint64_t peer_id, struct slice payload);

/* Exchanges tables, and with them wall clocks, with all linked peers now. */
void discovery_exchange_all(struct discovery *discovery);

/* True once this node has met a member and no live node has its name. Stops the node if one has. */
bool discovery_may_join(struct discovery *discovery);

/* All members as this node sees them, for members.h. Only after gossip has begun. */
void discovery_members(const struct discovery *discovery,
                       struct configured_member out_configuration[CONFIGURED_MEMBERS_MAX],
                       struct members_view *out_view);

/* After roles or members changed: tells the dispatcher the format that all replicas understand. */
void discovery_update_format(struct discovery *discovery);

/* Copies what gossip knows into the address book; before that is saved. */
void discovery_update_peers(struct discovery *discovery);

/* With each tick: forgets peers that are long gone, and logs what does not get through. */
void discovery_tick(struct discovery *discovery, uint64_t now_ns);

/* With each tick: resends GOSSIP and PEERS frames that a full queue dropped. */
void discovery_resend(struct discovery *discovery, uint64_t now_ns);

#endif
