/* The replica's care of its snapshots: when one is due, how much log stays behind it, and that a
 * damaged one goes no further than the disk it is on.
 *
 * Damage. A snapshot is verified after it is read for a peer, and again by the peer before it
 * replaces anything there. A node whose own snapshot is damaged or missing writes a new one from
 * memory. The peer meanwhile keeps its log and is sent the new one.
 *
 * Retention. A follower that installs a snapshot needs the log from there on. Over a slow link the
 * leader would have compacted that away by then, and would start over, for ever. So the leader
 * keeps it until the follower has caught up, has made no progress for RETENTION_STALL_NS, or
 * RETENTION_LEN_MAX bytes of log have been added since that snapshot.
 *
 * Driven by replica_turn.c and replica_links.c. */
#ifndef RAFT_REPLICA_REPLICA_SNAPSHOTS_H_
#define RAFT_REPLICA_REPLICA_SNAPSHOTS_H_

#include <raft.h>

#include "raft/replica/replica.h"

#define RETENTION_LEN_MAX  (256ull * 1024 * 1024)
#define RETENTION_STALL_NS 30000000000ull

/* For so long a damaged snapshot is a problem of this node's disk, although it was replaced. */
#define DAMAGE_REMEMBERED_NS 3600000000000ull

struct replica_snapshots;

/* Borrows `replica`. CHECKs for memory. */
struct replica_snapshots *replica_snapshots_create(struct replica *replica);

/* After libraft has closed. */
void replica_snapshots_destroy(struct replica_snapshots *snapshots);

/* At the end of each turn of a running replica. */
void replica_snapshots_turn(struct replica_snapshots *snapshots, uint64_t now_ns);

/* Whether this snapshot, just read from the disk, can be sent. May be called inside libraft. */
bool replica_snapshots_verify_own(struct replica_snapshots *snapshots,
                                  const struct raft_install_snapshot *install);

/* It is being sent to the peer: keep the log behind `index`. May be called inside libraft. */
void replica_snapshots_retain(struct replica_snapshots *snapshots, uint64_t peer_id,
                              raft_index index);

/* The peer has acknowledged more of it. */
void replica_snapshots_note_progress(struct replica_snapshots *snapshots, uint64_t peer_id);

/* Whether this leader knows that its log continues the peer's, so that no snapshot is needed. */
bool replica_snapshots_needless(const struct replica_snapshots *snapshots, uint64_t peer_id);

/* Whether a snapshot from that peer may replace the log and the table. */
bool replica_snapshots_verify_received(struct replica_snapshots *snapshots, uint64_t peer_id,
                                       const struct raft_install_snapshot *install);

/* As replica_problem(). */
const char *replica_snapshots_problem(const struct replica_snapshots *snapshots,
                                      enum replica_problem problem);

#endif
