/* The backend of a replica without a data directory: it has no log, term or vote, and refuses to
 * store any. Such a replica can only be a spare. */
#ifndef RAFT_REPLICA_NO_DISK_H_
#define RAFT_REPLICA_NO_DISK_H_

#include <raft.h>

struct replica;

/* Fills `io` with a libraft backend that stores nothing. It borrows `replica` to read the clock. */
void no_disk_init(struct raft_io *io, struct replica *replica);

#endif
