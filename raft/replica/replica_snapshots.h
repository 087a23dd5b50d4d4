/* Decides when a snapshot is due and how much log stays behind it, and keeps a damaged snapshot
 * from spreading to other nodes.
 *
 * Damage. A snapshot is verified after it is read for a peer, and again by the peer before it
 * replaces anything there. A node whose own snapshot is damaged or missing writes a new one from
 * memory. The peer meanwhile keeps its log and is sent the new one.
 *
 * Retention. A follower that installs a snapshot needs the log from there on. Over a slow link the
 * leader would have compacted that away by then, and would start over, forever. So the leader
 * keeps it until the follower has caught up, has made no progress for RETENTION_STALL_NS, or
 * RETENTION_LEN_MAX bytes of log have been added since that snapshot, or until the log is exhausted
 * (log_limit.h). Beyond the log's limit, it is kept only for a follower whose lag shrinks.
 *
 * Driven by replica_turn.c and replica_links.c. */
#ifndef RAFT_REPLICA_REPLICA_SNAPSHOTS_H_
#define RAFT_REPLICA_REPLICA_SNAPSHOTS_H_

#include <raft.h>

#include "raft/replica/replica.h"

#define RETENTION_LEN_MAX  (256ull * 1024 * 1024)
#define RETENTION_STALL_NS 30000000000ull

/* How long a damaged snapshot is still reported as a problem of this node's disk, although it was
 * replaced: one hour. */
#define DAMAGE_REMEMBERED_NS 3600000000000ull

struct replica_snapshots;

/* Creates the snapshot state for `replica`, which it borrows. Aborts if memory runs out. */
struct replica_snapshots *replica_snapshots_create(struct replica *replica);

/* Frees the snapshot state. Libraft must be closed. */
void replica_snapshots_destroy(struct replica_snapshots *snapshots);

/* Updates libraft's snapshot thresholds, and replaces a damaged or missing snapshot. Call it at the
 * end of each event loop iteration of a running replica. No CHECK: the disk may have failed earlier
 * in that iteration. */
void replica_snapshots_turn(struct replica_snapshots *snapshots, uint64_t now_ns);

/* Tells libraft how much log to keep behind the snapshot at `index`, which begins now. It is called
 * inside libraft. */
void replica_snapshots_begin(struct replica_snapshots *snapshots, raft_index index);

/* Returns true if this snapshot, just read from the disk, is intact. A damaged one is scheduled
 * for replacement. May be called inside libraft. */
bool replica_snapshots_verify_own(struct replica_snapshots *snapshots,
                                  const struct raft_install_snapshot *install);

/* Keeps the log after `index` from being compacted, because the snapshot at `index` is being sent
 * to the peer. May be called inside libraft. */
void replica_snapshots_retain(struct replica_snapshots *snapshots, uint64_t peer_id,
                              raft_index index);

/* Stops keeping the log for the snapshot at `index`, which the peer will not get whole. */
void replica_snapshots_abandon(struct replica_snapshots *snapshots, uint64_t peer_id,
                               raft_index index);

/* Records that the peer has acknowledged more of a snapshot, so the leader keeps retaining the log
 * for it. */
void replica_snapshots_note_progress(struct replica_snapshots *snapshots, uint64_t peer_id);

/* Returns true if this node leads and its log still covers the peer's match index, so the peer
 * needs no snapshot. */
bool replica_snapshots_needless(const struct replica_snapshots *snapshots, uint64_t peer_id);

/* Verifies a snapshot received from a peer. Returns false, and reports a problem, if it is damaged
 * and must not replace the log and the table. Verifies only the checksum unless `decodes`. */
bool replica_snapshots_verify_received(struct replica_snapshots *snapshots, uint64_t peer_id,
                                       const struct raft_install_snapshot *install, bool decodes);

/* Returns a sentence that describes `problem` if the replica has it now, otherwise NULL. It
 * implements replica_problem() for all problems but REPLICA_PROBLEM_DISK_SLOW. */
const char *replica_snapshots_problem(const struct replica_snapshots *snapshots,
                                      enum replica_problem problem);

#endif
