/* Tracks which nodes are members, and their roles.
 *
 * A node with a log reads that from its Raft configuration. A spare has none, so the leader
 * announces the roles in PEERS frames, and the file `member` records that this node was admitted.
 */
#ifndef NODE_CLUSTER_BASE_ROSTER_H_
#define NODE_CLUSTER_BASE_ROSTER_H_

#include "node/cluster/base/address_book.h"

#define ROSTER_WHY_FULL                                                                            \
    "the cluster has 64 members, the maximum: `tenure cluster remove` makes room"

struct roster;

struct roster *roster_create(struct context *context, struct address_book *book);
void roster_destroy(struct roster *roster);

/* Reads the file `member`, which records that a leader has admitted this node. Call it once, after
 * the replica is open. */
void roster_load(struct roster *roster);

/* Returns the writer of the file `member`, or NULL before roster_load(). The roster's owner closes
 * it. */
struct atomic_file *roster_file(const struct roster *roster);

/* Returns true if a leader has admitted this node as a member, possibly in an earlier run. When the
 * setter below changes this to true, it notifies the dispatcher and writes the file `member`. */
bool roster_is_admitted(const struct roster *roster);
void roster_set_admitted(struct roster *roster, bool admitted);

/* Returns true if a leader has refused this node because the cluster is full. The setter below
 * records that. */
bool roster_is_excluded(const struct roster *roster);
void roster_set_excluded(struct roster *roster, bool excluded);

/* Copies the members of this node's Raft configuration and returns their number. Returns 0 on a
 * spare and while the table is stale, since the log is then out of date. */
unsigned roster_configuration(const struct roster *roster,
                              struct replica_member out_members[REPLICA_MEMBERS_MAX]);

/* Copies the members, as the leader last announced them in a PEERS frame, and returns their
 * number. */
unsigned roster_announced(const struct roster *roster,
                          struct replica_member out_members[REPLICA_MEMBERS_MAX]);
void roster_forget_announced(struct roster *roster);

/* Copies the members of the configuration or, without one, those that were announced. */
unsigned roster_members(const struct roster *roster,
                        struct replica_member out_members[REPLICA_MEMBERS_MAX]);

/* Returns the role of node `id` in the Raft configuration of this node's own log, or ROLE_NONE if
 * it is not in it. Like the membership test below, it ignores the roles that the leader
 * announces. */
enum role roster_role_of(const struct roster *roster, uint64_t id);
bool roster_is_member(const struct roster *roster, uint64_t id);

/* Returns true if the node `id` is in this node's Raft configuration or in the leader's latest
 * announcement of the members. */
bool roster_has_role(const struct roster *roster, uint64_t id);

/* Returns true if, as far as this node knows, the cluster has the maximum number of members. */
bool roster_is_full(const struct roster *roster);

/* Logs, at most once a minute, that the node `refused_id` (this node or a peer) was refused because
 * the cluster is full. */
void roster_log_full(struct roster *roster, uint64_t refused_id);

/* On the leader of a full cluster, tries to remove a dead member (reconfig_member_to_evict) to make
 * room for `joiner_id`. Returns BUSY if a member is being removed, so that the joining node should
 * ask again. Returns LIMIT, and logs that, if no member can be removed. */
enum status roster_make_room(struct roster *roster, uint64_t joiner_id);

/* Sends the members' roles and addresses (a PEERS frame) to all connected peers; the variant below
 * sends them to one. Both do nothing unless this node is the leader. */
void roster_announce(struct roster *roster);
void roster_announce_to(struct roster *roster, uint64_t peer_id);

/* Learns roles and addresses from a PEERS frame; ignores a malformed one. */
void roster_receive(struct roster *roster, struct slice payload);

/* Submits a reconfiguration. If it returns OK, it calls `cb` once, later; otherwise never. */
enum status roster_reconfigure(struct roster *roster, const struct reconfig_request *request,
                               uint64_t deadline_ns, context_done_cb cb, void *call);

/* Stops this node if it has left the cluster or was removed. Called at the end of each iteration of
 * the event loop. */
void roster_turn(struct roster *roster);

#endif
