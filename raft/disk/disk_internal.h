/* What the files of the data directory share. */
#ifndef RAFT_DISK_DISK_INTERNAL_H_
#define RAFT_DISK_DISK_INTERNAL_H_

#include <raft/uv.h>
#include <stdatomic.h>
#include <uv.h>

#include "raft/disk/disk.h"
#include "raft/disk/disk_pace.h"
#include "raft/disk/disk_retry.h"
#include "raft/disk/disk_watch.h"
#include "raft/fsck/disk_error.h"

#define PATH_LEN_MAX 1024u
#define SEGMENT_LEN  (8u * 1024u * 1024u)

enum job_kind {
    JOB_NONE,
    JOB_WATERMARK,    /* write the watermark; also the probe of a disk that may hang */
    JOB_SPACE,        /* how much is free? */
    JOB_RESERVE_MAKE, /* allocate the reserve */
    JOB_RESERVE_FREE, /* give it back */
    JOB_REMOVE_OLD,   /* files that a snapshot has made superfluous */
};

/* Where a stored snapshot supersedes all earlier ones: the numbers in its name. */
struct sole_snapshot {
    uint64_t index; /* 0: it does not */
    uint64_t time;
};

/* What the file says of the log: safe on this disk up to `index`, in closed segments up to
 * `closed`, which is no more. */
struct watermark {
    uint64_t index;
    uint64_t closed;
};

struct disk {
    char dir[PATH_LEN_MAX];
    int dir_fd;
    int lock_fd;
    int watermark_fd;
    struct disk_identity owner; /* as loaded or stored; its node id is 0 before that */
    uint32_t watermark_tags[2]; /* of the valid slots, as found at the start; 0: none */

    struct watermark watermark;   /* as stored */
    uint64_t watermark_sequence;  /* of the slot written last */
    uint64_t noted;               /* the index that the next write will store */
    atomic_bool segment_closed;   /* since the last write */
    uint64_t behind_since_ns;     /* 0: not behind */
    uint64_t configuration_index; /* the watermark follows up to here at once */

    bool started;
    bool closing;
    struct disk_options options;
    struct uv_loop_s *loop;
    struct raft_io io;
    struct raft_uv_transport transport;
    struct raft_tracer tracer;

    /* To be called when the pool has finished something of ours: a close may wait for that. */
    void (*on_pool_done)(struct disk *disk);
    uv_mutex_t failure_mutex;
    uv_async_t failure_async;
    bool failure_met; /* under the mutex, like the text */
    char failure_text[DISK_DETAIL_LEN];
    bool failure_reported;
    uv_thread_t loop_thread;
    atomic_bool runs; /* since the first tick: a failure ends the node */

    uv_timer_t close_timer; /* while libraft closes */
    atomic_ulong signs;     /* of life that libraft has given */
    unsigned long signs_seen;
    unsigned silent_ms;

    /* Libraft's way of storing a snapshot, and the one that is being stored. */
    int (*raft_snapshot_put)(struct raft_io *io, unsigned trailing,
                             struct raft_io_snapshot_put *req, const struct raft_snapshot *snapshot,
                             raft_io_snapshot_put_cb cb);
    struct raft_io_snapshot_put put;
    struct raft_io_snapshot_put *put_outer;
    bool put_installs;            /* it replaces the log */
    uint64_t put_keeps_from;      /* index of the first entry to be kept behind it */
    atomic_bool put_retained_old; /* it is stored, and one before it could not be removed */
    uint64_t keep_from;           /* segments that end before are to be removed; 0: none */
    uint64_t job_keep_from;
    struct disk_detail retained; /* the first file that could not be removed, and why */
    unsigned retained_count;
    struct sole_snapshot put_sole; /* likewise: while it is stored, after that, and for the job */
    struct sole_snapshot sole;
    struct sole_snapshot job_sole;

    uint64_t snapshot_index; /* these two: disk_snapshot_lost() */
    const char *snapshot_loss;
    struct snapshot_read *snapshot_read; /* in the pool; NULL: none */
    void (*close_after_read)(struct raft_io *io, raft_io_close_cb cb);
    struct disk_retries *retries;
    struct disk_watch *watch;
    struct disk_pace *pace;

    bool cutting; /* the log; the pool has it */
    void (*raft_close)(struct raft_io *io, raft_io_close_cb cb);
    raft_io_close_cb close_waits; /* for the cut to end; NULL: libraft is not to be closed yet */

    uv_work_t work;
    enum job_kind job; /* running; JOB_NONE: the pool has nothing of ours */
    int job_error;     /* errno of it; 0: done */
    struct watermark job_watermark;
    uint64_t job_free_len;
    disk_close_cb close_cb;
    void *close_ctx;

    uint64_t ticket;     /* drawn last */
    uint64_t log_ticket; /* libraft's write in flight, or 0 */
    unsigned log_in_flight;
    uint64_t log_submitted_ns; /* of the one in flight; these four are for metrics and the pace */
    uint64_t log_last_ns;
    uint64_t log_max_ns;
    struct histogram log_writes;
    uint64_t probe_ticket; /* our write in flight, or 0 */
    bool reserve_present;
    bool reserve_given; /* back to the file system, for want of space */
    uint64_t free_len;  /* when we looked last */
    bool space_known;
    uint64_t space_looked_ns;
};

/* --- disk_snapshot.c */

/* Replace libraft's reading of snapshots. */
void disk_snapshot_init(struct disk *disk);

/* Remove what a closed libraft has left of a snapshot that it was storing. */
void disk_snapshot_remove_temp(const struct disk *disk);

/* --- disk_truncate.c */

/* Stand in front of libraft's closing, which then waits for a cut. */
void disk_cut_init(struct disk *disk);

/* This thread of the pool cuts a segment of that disk. */
void disk_cut_begin(struct disk *disk);

/* On the loop: the pool is done with the cut. */
void disk_cut_end(struct disk *disk);

/* --- disk_prune.c */

/* Stand in front of libraft's storing of snapshots. */
void disk_old_init(struct disk *disk);

/* In the pool: remove what lies before job_keep_from; 0, or -1 with errno if the directory can't be
 * read or synced. And on the loop: tell of what stayed, if that has changed. */
int disk_old_remove(struct disk *disk);
void disk_old_report(struct disk *disk);

/* --- disk_files.c */

/* On whatever thread: tell the owner, once. A thread of the pool does not come back while the node
 * runs, so that nothing follows what has failed. */
void disk_meet_failure(struct disk *disk, const char *what, const char *why);

/* In the pool: write job_watermark, of which `index` is given, into the slot whose turn it is,
 * durably; 0, or -1 with errno. */
int disk_watermark_write(struct disk *disk);

/* Where libraft's own files are. */
void disk_raft_path(const struct disk *disk, char out_path[PATH_LEN_MAX + 8]);

/* All bytes, at that offset; 0, or -1 with errno. */
int disk_write_all(int fd, const void *bytes, size_t len, off_t offset);

/* Close what disk_open() has opened; the lock goes with it. */
void disk_free(struct disk *disk);

/* --- disk_owner.c */

/* What this node writes into each slot of the watermark; 0 while it has no identity. */
uint32_t disk_owner_tag(const struct disk *disk);

/* STATUS_CORRUPT if another node wrote raft/ or the watermark. Writes nothing. */
NODISCARD enum status disk_owner_check(const struct disk *disk, struct disk_detail *out_detail);

#endif
