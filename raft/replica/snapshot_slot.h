/* Lets a node have only one snapshot in memory: its own, a backup, or one that it receives. A
 * snapshot that it sends needs no memory, since that is read from its file.
 *
 * The later one waits for the earlier, and a waiting backup goes before the node's next snapshot.
 * A backup lasts as long as its client likes, so it is dropped if the log is exhausted
 * (log_limit.h), or if the node must receive a snapshot.
 *
 * A second snapshot is allowed only if `tables_len_max` of struct replica_memory has room for it,
 * and then only if the table is small or the wait has become long. */
#ifndef RAFT_REPLICA_SNAPSHOT_SLOT_H_
#define RAFT_REPLICA_SNAPSHOT_SLOT_H_

#include <stddef.h>

struct replica;

/* Returns true if the node may begin its own snapshot, and drops a backup that must give way. May
 * be called inside libraft. */
bool snapshot_slot_take_for_own(struct replica *replica);

/* The same for a received snapshot of `len` bytes. */
bool snapshot_slot_take_for_received(struct replica *replica, size_t len);

/* Returns true if the table may stay in memory while its replacement is decoded. */
bool snapshot_slot_allows_two_tables(const struct replica *replica);

/* Begins a waiting backup if it may, and hurries a snapshot that others wait for. Call it in each
 * turn of a running replica. */
void snapshot_slot_turn(struct replica *replica);

#endif
