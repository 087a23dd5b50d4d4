/* A node's data directory, with raft_uv on it.
 *
 *   <dir>/lock       a kernel lock while the directory is in use; holds the pid for the message
 *   <dir>/identity   who the cluster and the node are; text with a checksum
 *   <dir>/watermark  up to which index the log was certainly on this disk (fsck.h)
 *   <dir>/incomplete, <dir>/contradicted   marks of the log, as a rule absent
 *   <dir>/reserve    space to give back when the disk is full, so that releases go on
 *   <dir>/raft/      libraft's own files
 *   <dir>/owner-*, <dir>/raft/owner-*   which node wrote raft/ (disk_owner.c)
 *
 * Life: disk_open() locks; identity is loaded or stored; disk_verify() looks the log over;
 * disk_start() gives the raft_io for the guard; after raft_close() disk_close(). The kernel lock
 * goes with the process, whatever ends it, so a killed node starts again at once.
 *
 * While started, small files are written in libuv's pool, one job at a time; the loop never waits.
 * Libraft's tracer tells of its writes, which are counted, and of failures, which end the node
 * (disk_trace.h): libraft's own error marks are read by nobody. So does the loss of a file
 * (disk_watch.h).
 *
 * A snapshot that is stored with a trailing of UINT_MAX replaces a damaged one: the log stays as it
 * is, and all earlier snapshots are removed. */
#ifndef RAFT_DISK_DISK_H_
#define RAFT_DISK_DISK_H_

#include <raft.h>
#include <stdbool.h>
#include <stdint.h>

#include "fsm/base/check.h"
#include "fsm/base/histogram.h"
#include "fsm/types.h"
#include "raft/fsck/fsck.h"

_Static_assert(RAFT_VERSION_NUMBER == 2201, "files and failure texts are those of libraft 0.22.1");

struct uv_loop_s;

/* Which one a file has: whether it says what a cluster was founded for, and by whom. */
#define DISK_IDENTITY_VERSION                1u
#define DISK_IDENTITY_VERSION_INITIAL_VOTER  2u
#define DISK_IDENTITY_VERSION_INITIAL_VOTERS 3u

#define DISK_INITIAL_VOTERS_MAX 5u

/* What a cluster was asked to be when it was founded here: kept with the identity until, and after,
 * the birth entry says it, so that whoever finishes an interrupted founding knows. */
struct disk_bootstrap {
    uint64_t voters; /* 0: nothing is kept, as on a node that joined */
    uint64_t token_floor;
    uint64_t
        ids[DISK_INITIAL_VOTERS_MAX]; /* of the first voters, then zeros; none: this node alone */
};

struct disk_identity {
    struct cluster_identity cluster;
    uint64_t node_id; /* never 0 */
    struct disk_bootstrap bootstrap;
};

struct disk_options {
    /* The disk failed: the owner calls guard_fail(), and stops. Called on the loop. `detail` is
     * valid during the call. */
    void (*on_failure)(void *ctx, enum status status, const char *detail);
    /* A line for the log. May be NULL. */
    void (*on_report)(void *ctx, const char *line);
    void *ctx;
    uint64_t reserve_len; /* 0: no reserve */
    unsigned retry_ms;    /* between two tries of libraft to find room on a full disk */
};

#define DISK_RESERVE_LEN (64ull * 1024ull * 1024ull)
#define DISK_RETRY_MS    1000u

/* Work that may fail without stopping the node, and is retried. */
enum disk_task {
    DISK_TASK_SNAPSHOT, /* storing one */
    DISK_TASK_SEGMENT,  /* creating the next one */
    DISK_TASK_PRUNE,    /* removing what a snapshot has made obsolete */
    DISK_TASK_RESERVE,  /* creating or removing the reserve */
    DISK_TASK_SPACE,    /* asking how much space is free */
    DISK_TASK_SCAN,     /* listing the files for disk_watch.h */
    DISK_TASK_COUNT,
};

struct disk;

/* Everything but the callbacks. */
void disk_options_init(struct disk_options *options);

/* Lock the directory, made if absent (mode 0700). STATUS_IN_USE (names the pid), STATUS_IO; for
 * want of space that is STATUS_DISK_FULL, here and below. */
NODISCARD enum status disk_open(const char *dir, struct disk **out_disk,
                                struct disk_detail *out_detail);

/* The lock's descriptor, borrowed, and open until disk_close(). */
int disk_lock_fd(const struct disk *disk);

/* STATUS_UNINITIALISED: there is none yet. STATUS_CORRUPT (also when there is a log without one),
 * STATUS_INCOMPATIBLE, STATUS_IO. */
NODISCARD enum status disk_identity_load(struct disk *disk, struct disk_identity *out_identity,
                                         struct disk_detail *out_detail);

/* Atomically and durably, before it returns: for birth, joining and a raised generation. STATUS_IO:
 * certainly not there. STATUS_UNKNOWN: there, but perhaps not after a power cut: whoever stored it
 * must stop, since only the next start can tell. */
NODISCARD enum status disk_identity_store(struct disk *disk, const struct disk_identity *identity,
                                          struct disk_detail *out_detail);

/* fsck() on the log, with the stored watermark in place of options->watermark. Before
 * disk_start(). Marks the log as incomplete before it cuts anything. Once the identity is known,
 * files that another node wrote are STATUS_CORRUPT. */
NODISCARD enum status disk_verify(struct disk *disk, const struct fsck_options *options,
                                  struct disk_state *out_state, struct disk_detail *out_detail);

/* Records that raft/ is this node's. After disk_verify(), with an identity. STATUS_IO. */
NODISCARD enum status disk_owner_record(struct disk *disk, struct disk_detail *out_detail);

/* Up to which index the file says that the log is durable and committed. */
uint64_t disk_watermark(const struct disk *disk);

/* What a node has to remember of its log (log_audit.h), each by an empty file of that name. */
enum disk_mark {
    DISK_MARK_INCOMPLETE,   /* it may lack entries that were acknowledged */
    DISK_MARK_CONTRADICTED, /* a leader lacked entries that are committed in it */
};

/* Whether the mark is there; and sets or removes it, durably. STATUS_IO. */
bool disk_marked(const struct disk *disk, enum disk_mark mark);
NODISCARD enum status disk_mark_store(struct disk *disk, enum disk_mark mark, bool set,
                                      struct disk_detail *out_detail);

/* The raft_io for guard_create(), on `loop` (borrowed until disk_close()'s callback). Also starts
 * to make the reserve. STATUS_IO. */
NODISCARD enum status disk_start(struct disk *disk, struct uv_loop_s *loop,
                                 const struct disk_options *options, struct raft_io **out_io,
                                 struct disk_detail *out_detail);

/* The log is durable and committed up to `index` (guard_durable_index()); cheap, at any time. The
 * file follows at most one second or 256 entries behind. */
void disk_note_durable(struct disk *disk, raft_index index);

/* The last committed configuration is at `index`. The file follows that far at the next tick: a
 * node that cut a configuration from its log would wait for the wrong voters, or for none. */
void disk_note_configuration(struct disk *disk, raft_index index);

/* At every tick. `append_waits`: libraft has entries that are not persisted yet
 * (guard_pending_entries() > 0). If none of them was handed to the disk, because a segment is
 * awaited, a small write of our own tells a full disk from a hanging one. */
void disk_tick(struct disk *disk, uint64_t now_ns, bool append_waits);

/* For guard_watch(): the oldest write in flight, libraft's or our own; 0 for none. */
uint64_t disk_oldest_write(const struct disk *disk);

/* How long libraft's last write to the log took, and its longest one, in microseconds. */
void disk_write_times(const struct disk *disk, uint64_t *out_last_us, uint64_t *out_max_us);
const struct histogram *disk_write_histogram(const struct disk *disk);

/* The disk is full, or nearly: the reserve was given back and is not there again yet, or libraft
 * has less than 8 MiB of prepared segments and no room for more. */
bool disk_low(const struct disk *disk);

/* Whether writes to the log are slow; and a sentence about that, or about other work that hangs,
 * else NULL. See disk_pace.h. */
bool disk_slow(const struct disk *disk);
const char *disk_slow_work(const struct disk *disk);

/* The reserve is there, so the disk had room to spare when it was looked at last. */
bool disk_has_reserve(const struct disk *disk);

/* A sentence with the reason while that task fails, else NULL. Valid until the loop runs again. */
const char *disk_task_failure(const struct disk *disk, enum disk_task task);

/* A snapshot at `index` or later has been stored; 0: none. If the one of an earlier call has been
 * found missing or unreadable since, returns why, once; else NULL. The text is valid until the loop
 * runs again. */
const char *disk_snapshot_lost(struct disk *disk, raft_index index);

/* Before raft_close(), if disk_start() was called: it waits for the disk, maybe for ever. When
 * nothing is heard of libraft for seconds, on_failure is called. */
void disk_closing(struct disk *disk);

/* After raft_close()'s callback, or when raft_init() failed, or before disk_start(): writes the
 * watermark, ends with the directory unlocked and `disk` freed, then calls back. Never of a disk
 * whose guard failed: that one keeps its lock until the process ends. `cb` may be NULL; it is
 * called from the loop, or at once if the disk was never started. */
typedef void (*disk_close_cb)(void *ctx);
void disk_close(struct disk *disk, disk_close_cb cb, void *ctx);

#endif
