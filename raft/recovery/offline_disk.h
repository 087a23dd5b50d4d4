/* Blocking access to the data directory of a stopped node, for recovery and restore. It runs
 * libraft's disk code on a private loop, and each call waits for its result. */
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
    struct raft_io *io; /* libraft's disk backend; NULL until shelf_start(). */
    struct raft_tracer tracer;
    struct disk_detail *detail;
    /* The node's libraft address, which is its id in decimal, as in a running replica. */
    char address[SHELF_ADDRESS_LEN];
    bool waits; /* True while shelf_put() waits for the snapshot to be stored. */
    bool closed;

    /* The snapshot that is being stored. Libraft may use these fields until it is closed. */
    struct raft_io_snapshot_put put;
    struct raft_snapshot snapshot;
    struct raft_buffer buffer;
    struct buf bytes;
    int code;
};

/* Opens and locks the data directory as disk_open() does, and creates it if needed. The shelf keeps
 * `detail`, and later calls write their error messages there too. */
NODISCARD enum status shelf_open(struct shelf *shelf, const char *dir, struct disk_detail *detail);

/* Starts libraft's disk backend, after which the storage functions of shelf->io may be used.
 * Whatever the result, the caller must call shelf_close(). */
NODISCARD enum status shelf_start(struct shelf *shelf, uint64_t node_id);

/* Stores a snapshot that replaces the log and has this node as the only voter, and waits until it
 * is on disk. Takes ownership of `bytes`. May be called only once. Fails with STATUS_IO or
 * STATUS_DISK_FULL. */
NODISCARD enum status shelf_put(struct shelf *shelf, struct buf *bytes, uint64_t index,
                                uint64_t term);

void shelf_close(struct shelf *shelf);

#endif
