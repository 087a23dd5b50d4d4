/* A data directory on which no replica runs, for what is done to it in between: libraft's disk code
 * on a loop of its own, and whoever asks waits. */
#ifndef RAFT_RECOVERY_OFFLINE_DISK_H_
#define RAFT_RECOVERY_OFFLINE_DISK_H_

#include <raft/uv.h>
#include <uv.h>

#include "fsm/base/buf.h"
#include "raft/disk/disk.h"

#define SHELF_ADDRESS_LEN 24u

struct shelf {
    uv_loop_t loop;
    struct disk *disk;
    struct raft_io *io; /* NULL: not started */
    struct raft_tracer tracer;
    struct disk_detail *detail;
    char address[SHELF_ADDRESS_LEN]; /* as replicas have it: the node id */
    bool waits;                      /* for a snapshot to be stored */
    bool closed;

    /* The snapshot that is being stored. Libraft has it until it is closed. */
    struct raft_io_snapshot_put put;
    struct raft_snapshot snapshot;
    struct raft_buffer buffer;
    struct buf bytes;
    int code;
};

/* Locks it, and makes it where it is not there: as disk_open(). `detail` is kept. */
NODISCARD enum status shelf_open(struct shelf *shelf, const char *dir, struct disk_detail *detail);

/* From here on shelf->io works, but for what the network is needed for. Whatever it answered,
 * close. */
NODISCARD enum status shelf_start(struct shelf *shelf, uint64_t node_id);

/* Store a snapshot that replaces the log, with this node as the only voter; `bytes` are taken over.
 * Once. STATUS_IO, STATUS_DISK_FULL. */
NODISCARD enum status shelf_put(struct shelf *shelf, struct buf *bytes, uint64_t index,
                                uint64_t term);

void shelf_close(struct shelf *shelf);

#endif
