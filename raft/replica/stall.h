/* What a replica does while its disk has stalled, that is, has left a write unanswered for
 * TIMEOUT_DISK, or for TIMEOUT_DISKS while the others commit nothing either.
 *
 * The replica then takes no part in Raft. It sends nothing, and drops what it receives, so it does
 * not vote, its memory does not grow, and the others treat it like a node that is down. A leader
 * steps down first, unless it is the only voter.
 *
 * The node still has clients. So the replica notes which leader's heartbeats arrive, and its view
 * names that leader. Once that leader has committed more than the table here holds, the table is
 * *stale*, and the node sends reads and watches to the leader, as a sidecar does. The table stays
 * stale until the disk has answered and the replica has caught up. */
#ifndef RAFT_REPLICA_STALL_H_
#define RAFT_REPLICA_STALL_H_

#include <raft.h>
#include <stdint.h>

struct replica;

/* The last AppendEntries that was not from a deposed leader. */
struct heartbeat {
    uint64_t leader_id; /* 0 if none has arrived, or that leader was lost since */
    raft_term term;
    raft_index commit_index;
    uint64_t received_ns;
};

/* Updates the replica's heartbeat from a peer's AppendEntries. */
void stall_note_heartbeat(struct replica *replica, uint64_t peer_id,
                          const struct raft_append_entries *append);

/* Returns true if no heartbeat has arrived for two election timeouts. */
bool stall_leader_silent(const struct replica *replica);

/* Runs the disk watchdog with the number of the oldest unfinished write (guard_watch()), and acts
 * when a stall begins or ends. Call it at every tick. */
void stall_watch(struct replica *replica, uint64_t now_ns, uint64_t oldest_write);

/* Decides whether the table is stale. Call it in each turn. */
void stall_turn(struct replica *replica);

#endif
