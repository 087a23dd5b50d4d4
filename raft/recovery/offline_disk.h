/* Blocking access to the data directory of a stopped node, for recovery and restore. It runs
 * libraft's disk code on a private loop, and each call waits for its result. */
#ifndef RAFT_RECOVERY_OFFLINE_DISK_H_
#define RAFT_RECOVERY_OFFLINE_DISK_H_

#include <raft/uv.h>
#include <uv.h>

#include "fsm/base/buf.h"
#include "raft/disk/disk.h"

#define OFFLINE_DISK_ADDRESS_LEN 24u

struct offline_disk {
    uv_loop_t loop;
    struct disk *disk;
    struct raft_io *io; /* libraft's disk backend; NULL until offline_disk_start(). */
    struct raft_tracer tracer;
    struct disk_detail *detail;
    /* The node's libraft address, which is its id in decimal, as in a running replica. */
    char address[OFFLINE_DISK_ADDRESS_LEN];
    bool waits; /* True while offline_disk_put() waits for the snapshot to be stored. */
    bool closed;

    /* libraft's request to store a snapshot. It and the snapshot are kept here because libraft may
     * use them until it is closed. */
    struct raft_io_snapshot_put put;
    struct raft_snapshot snapshot;
    struct raft_buffer buffer;
    struct buf bytes;
    int code;
};

/* Opens and locks the data directory as disk_open() does, and creates it if needed. `offline_disk`
 * keeps `detail`, and later calls write their error messages there too. */
[[nodiscard]] enum status offline_disk_open(struct offline_disk *offline_disk, const char *dir,
                                            struct disk_detail *detail);

/* Starts libraft's disk backend, after which the storage functions of offline_disk->io may be used.
 * Whatever the result, the caller must call offline_disk_close(). */
[[nodiscard]] enum status offline_disk_start(struct offline_disk *offline_disk, uint64_t node_id);

/* Stores a snapshot that replaces the log and has this node as the only voter, and waits until it
 * is on disk. Takes ownership of `bytes`. May be called only once. Fails with STATUS_IO or
 * STATUS_DISK_FULL. */
[[nodiscard]] enum status offline_disk_put(struct offline_disk *offline_disk, struct buf *bytes,
                                           uint64_t index, uint64_t term);

void offline_disk_close(struct offline_disk *offline_disk);

#endif
