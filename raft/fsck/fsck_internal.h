/* The structs and functions that the source files of raft/fsck share. */
#ifndef RAFT_FSCK_FSCK_INTERNAL_H_
#define RAFT_FSCK_FSCK_INTERNAL_H_

#include <raft.h>

#include "fsm/base/check.h"
#include "raft/fsck/disk_error.h"
#include "raft/fsck/fsck.h"

static_assert(RAFT_VERSION_NUMBER == 2201, "these are the formats of libraft 0.22.1");

#define FORMAT       1u
#define NAME_LEN_MAX 96u

struct segment {
    char name[NAME_LEN_MAX];
    bool open;
    /* True if the segment is not part of the log: it will be removed, or libraft skips it. */
    bool dropped;
    uint64_t counter; /* For an open segment, the N in its name open-N. */
    /* For a closed segment, the index of its first entry, according to its file name. */
    uint64_t first;
    uint64_t last;
};

struct snapshot_file {
    /* The name of the data file. The metadata file has ".meta" appended. */
    char name[NAME_LEN_MAX];
    uint64_t term;
    uint64_t index;
    uint64_t time;
    bool data;
    bool meta;
};

enum step_kind {
    STEP_UNLINK,
    STEP_CUT, /* Truncates the file to new_len bytes, then renames it if new_name is set. */
    STEP_PAD, /* Extends the file with zeros to new_len bytes. */
};

struct step {
    enum step_kind kind;
    char name[NAME_LEN_MAX];
    char new_name[NAME_LEN_MAX];
    uint64_t new_len;
    /* True if libraft ignores the file, so that a failure to remove it is no error. */
    bool harmless;
    char why[DISK_DETAIL_LEN / 2];
};

/* The bytes of a whole file, as read by check_read_file(). */
struct content {
    uint8_t *base;
    size_t len;
};

struct check {
    const struct fsck_options *options;
    struct disk_detail *detail;
    int dir;
    size_t write_len_max;
    struct segment *segments;
    size_t segment_count;
    struct snapshot_file *snapshots;
    size_t snapshot_count;
    struct step *steps;
    size_t step_count;
    bool metadata_present[2];
    uint64_t metadata_version[2];
    uint64_t metadata_term[2];
    uint64_t metadata_vote[2];
    struct disk_state state;
    uint64_t last_term; /* The term of the entry that was read last. */
    /* The segment in which the log ends; NULL if no segment has been written to. */
    const struct segment *end;
    size_t end_offset;
    /* True if the log's entry at the snapshot's index has another term than the snapshot. */
    bool contradicted;
    bool lossy; /* True if acknowledged entries may be missing at the end of the log. */
};

/* --- fsck.c */

/* Frees the segment, snapshot and step arrays of `check`, but not the struct itself. */
void check_deinit(struct check *check);

/* --- fsck_plan.c */

/* Writes "NAME: offset N: WHY" to check->detail and returns STATUS_CORRUPT. */
enum status check_corrupt(struct check *check, const char *name, uint64_t offset, const char *why);

/* Writes a message about a failed file operation, with errno, to check->detail. Returns STATUS_IO,
 * or STATUS_DISK_FULL for lack of space. */
enum status check_failed(struct check *check, const char *what, const char *name);

/* Handles the `status` that a verify callback returned for the bytes at `offset` of the file
 * `name`. On failure, writes the location and `why` to check->detail, and returns
 * STATUS_INCOMPATIBLE or STATUS_CORRUPT. */
enum status check_verified(struct check *check, const char *name, uint64_t offset,
                           enum status status, const struct disk_detail *why);

/* Makes room for one more element in an array of `count` elements of `size` bytes each. Returns the
 * array, which may have moved. */
void *check_room(void *base, size_t count, size_t size);

void check_copy_name(char out_name[NAME_LEN_MAX], const char *name);

/* These add a repair step for the file `name` to the end of the plan and return it. They drop any
 * earlier step for the same file. */
struct step *check_plan(struct check *check, enum step_kind kind, const char *name);
struct step *check_plan_unlink(struct check *check, const char *name, const char *why);

/* Reads the whole file `name` into *out_content. The caller frees its `base`. */
enum status check_read_file(struct check *check, const char *name, struct content *out_content);

/* --- fsck_list.c */

/* Lists the directory at `path`, and records its segments and snapshots, sorted, and its metadata
 * files in `check`. */
enum status check_list_dir(struct check *check, const char *path);

/* --- fsck_log.c */

/* Sets *out_follows to true if any segment from position `from` on holds data. Dropped segments do
 * not count. */
enum status check_data_follows(struct check *check, size_t from, bool *out_follows);

/* Verifies all segments, plans their repairs, and stores the log's first and last index in
 * check->state. */
enum status check_read_log(struct check *check);

#endif
