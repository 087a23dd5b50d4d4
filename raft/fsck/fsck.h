/* Checks and repairs libraft's directory before libraft opens it.
 *
 * Libraft truncates a log where it can't read it and continues with the rest, so a flipped bit
 * would silently lose committed entries. Therefore everything is read and checked here first:
 * names, the checksum of every batch, the format of every entry and snapshot, and gaps. A fault is
 * one of three kinds:
 *
 *   - A *tail* is damage above the durable watermark that is no longer than one write. It is cut
 *     off. Usually the power failed during that write, but acknowledged entries that went bad later
 *     look the same, so the owner is notified first (`before_loss`).
 *   - A *leftover* of interrupted work (a temporary file, one of a snapshot's two files, an
 *     unfinished truncation or installation, a segment that was being closed) is completed, undone
 *     or removed. So is a damaged snapshot that a newer one has replaced.
 *   - Anything else is corruption, or was written by another version. The start is refused, and the
 *     directory is not changed.
 *
 * Nothing is written before everything has been read. The check uses plain file calls, because it
 * runs before there is a loop. */
#ifndef RAFT_FSCK_FSCK_H_
#define RAFT_FSCK_FSCK_H_

#include <stddef.h>
#include <stdint.h>

#include "fsm/base/slice.h"
#include "fsm/base/status.h"

#define DISK_DETAIL_LEN 512u

/* A one-line error message for the operator: which file, which offset, and what was expected. */
struct disk_detail {
    char text[DISK_DETAIL_LEN];
};

/* The largest single write to the log, in bytes: the most that a follower may be sent at once (64
 * entries of 64 KiB), with headers, rounded up to blocks. A leader that has more waiting for its
 * disk writes the entries in pieces, and each piece is durable before the next begins. */
#define DISK_WRITE_LEN_MAX (4u * 1024u * 1024u + 64u * 1024u)

struct fsck_options {
    /* Callbacks that validate the content of a command entry and of a whole snapshot. They return
     * STATUS_OK, or STATUS_INCOMPATIBLE for an unknown format version; any other status means
     * corruption. On failure they write a sentence to `out_why`. If one is NULL, that content is
     * not checked. */
    enum status (*verify_entry)(void *ctx, struct slice bytes, struct disk_detail *out_why);
    enum status (*verify_snapshot)(void *ctx, struct slice bytes, struct disk_detail *out_why);
    /* If not NULL, replaces verify_snapshot for all but the newest snapshot, which is the only one
     * that libraft loads. It returns STATUS_INVALID for a sound snapshot that belongs in another
     * directory, which refuses the start. Any other failure is damage, even an unknown format
     * version, since the versions of a node's snapshots only grow. */
    enum status (*verify_old_snapshot)(void *ctx, struct slice bytes, struct disk_detail *out_why);
    /* Logs one line about a file that was resized or removed. May be NULL. */
    void (*on_report)(void *ctx, const char *line);
    void *ctx;
    /* The log must reach this index, up to which it was on disk and committed; 0 if unknown. */
    uint64_t watermark;
    /* The snapshot and the closed (completely written) segment files must cover the log up to this
     * index; otherwise files were lost. */
    uint64_t closed;
    /* The longest damaged tail, in bytes, that may be cut off; 0 for DISK_WRITE_LEN_MAX. */
    size_t write_len_max;
    /* The size at which open segments are allocated, so a shorter one was truncated; 0 if
     * unknown. */
    size_t segment_len;
    /* Called if the log may lack acknowledged entries, before the repair destroys the evidence. An
     * error that it returns aborts the check. May be NULL. */
    enum status (*before_loss)(void *loss_ctx, struct disk_detail *out_detail);
    void *loss_ctx;
};

/* The Raft state that fsck() found in the directory. */
struct disk_state {
    uint64_t term; /* The stored term; 0 if none was ever written. */
    uint64_t vote;
    uint64_t snapshot_index; /* The index of the newest snapshot; 0 if there is none. */
    uint64_t snapshot_term;
    uint64_t first_index; /* The index of the first entry in the log; 0 if it has no entries. */
    /* The last index in the log or the snapshot; 0 if the node has neither. */
    uint64_t last_index;
};

/* Checks and repairs `dir`, which must exist and must not be in use. No CHECK: the lock belongs to
 * raft/disk. On failure, returns STATUS_CORRUPT, STATUS_INCOMPATIBLE or STATUS_IO with a message in
 * *out_detail. The directory is then unchanged, unless the error occurred during the repair. */
[[nodiscard]] enum status fsck(const char *dir, const struct fsck_options *options,
                               struct disk_state *out_state, struct disk_detail *out_detail);

#endif
