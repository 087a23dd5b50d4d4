/* Who is a member, and in which role.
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

/* Reads the file; once, when the replica is open. */
void roster_load(struct roster *roster);

/* NULL until it is loaded. The roster's owner closes it. */
struct atomic_file *roster_file(const struct roster *roster);

/* A leader has admitted this node, perhaps before this start. Becoming admitted is told to the
 * dispatcher and written to the file. */
bool roster_is_admitted(const struct roster *roster);
void roster_set_admitted(struct roster *roster, bool admitted);

/* A leader has refused this node because the cluster is full. */
bool roster_is_excluded(const struct roster *roster);
void roster_set_excluded(struct roster *roster, bool excluded);

/* As replica_members(), but none on a spare, whose log is out of date. */
unsigned roster_configuration(const struct roster *roster,
                              struct replica_member out_members[REPLICA_MEMBERS_MAX]);

/* The members that a leader announced last. */
unsigned roster_announced(const struct roster *roster,
                          struct replica_member out_members[REPLICA_MEMBERS_MAX]);
void roster_forget_announced(struct roster *roster);

/* By this node's log alone. */
enum role roster_role_of(const struct roster *roster, uint64_t id);
bool roster_is_member(const struct roster *roster, uint64_t id);

/* By the configuration or by the last announcement. */
bool roster_has_role(const struct roster *roster, uint64_t id);

/* No other node can be admitted, as far as this node knows. */
bool roster_is_full(const struct roster *roster);

/* Logs, at most once a minute, that this node or a peer was refused for that reason. */
void roster_log_full(struct roster *roster, uint64_t refused_id);

/* The answer of a full cluster's leader to a joining node. BUSY: a member is being removed
 * (reconfig_member_to_evict), so the node should ask again. LIMIT: there is none, which is logged.
 */
enum status roster_make_room(struct roster *roster, uint64_t joiner_id);

/* Sends the PEERS frame to all linked peers, or to one. Does nothing unless this node leads. */
void roster_announce(struct roster *roster);
void roster_announce_to(struct roster *roster, uint64_t peer_id);

/* Learns roles and addresses from a PEERS frame; ignores a malformed one. */
void roster_receive(struct roster *roster, struct slice payload);

/* Submits a reconfiguration. Calls `cb` once and later, unless the status is not OK. */
enum status roster_reconfigure(struct roster *roster, const struct reconfig_request *request,
                               uint64_t deadline_ns, context_done_cb cb, void *call);

/* At the end of a turn: stops a node that has left or was removed. */
void roster_turn(struct roster *roster);

#endif
