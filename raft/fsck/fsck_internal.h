/* What the files of the check share. */
#ifndef RAFT_FSCK_FSCK_INTERNAL_H_
#define RAFT_FSCK_FSCK_INTERNAL_H_

#include <raft.h>

#include "raft/fsck/disk_error.h"
#include "raft/fsck/fsck.h"

_Static_assert(RAFT_VERSION_NUMBER == 2201, "these are the formats of libraft 0.22.1");

#define FORMAT       1u
#define NAME_LEN_MAX 96u

struct segment {
    char name[NAME_LEN_MAX];
    bool open;
    bool dropped;     /* planned to be removed, or of no use any more */
    uint64_t counter; /* open */
    uint64_t first;   /* closed: by its name */
    uint64_t last;
};

struct snapshot_file {
    char name[NAME_LEN_MAX]; /* of the data */
    uint64_t term;
    uint64_t index;
    uint64_t time;
    bool data;
    bool meta;
};

enum step_kind {
    STEP_UNLINK,
    STEP_CUT, /* to cut_len, then renamed if new_name is set */
};

struct step {
    enum step_kind kind;
    char name[NAME_LEN_MAX];
    char new_name[NAME_LEN_MAX];
    uint64_t cut_len;
    bool harmless; /* libraft does not look at the file: it may stay if it must */
    char why[DISK_DETAIL_LEN / 2];
};

/* A file as it was read. */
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
    uint64_t last_term;        /* of the entry read last */
    const struct segment *end; /* where the log ends; NULL: no segment has been written to */
    size_t end_offset;
    bool contradicted; /* the log has another entry where the snapshot ends */
    bool lossy;        /* entries that were acknowledged may be missing at its end */
};

/* --- fsck.c */

/* Free what the fields point to. */
void check_deinit(struct check *check);

/* --- fsck_plan.c */

/* Say it; STATUS_CORRUPT. */
enum status check_corrupt(struct check *check, const char *name, uint64_t offset, const char *why);

/* Say it, with errno; STATUS_IO. */
enum status check_failed(struct check *check, const char *what, const char *name);

/* What a verifier of the owner's said of the bytes at `offset`. */
enum status check_verified(struct check *check, const char *name, uint64_t offset,
                           enum status status, const struct disk_detail *why);

/* Room for one more element; `count` elements of `size` are there. */
void *check_room(void *base, size_t count, size_t size);

void check_copy_name(char out_name[NAME_LEN_MAX], const char *name);

/* A step of the repair; of several for one file the last one counts. */
struct step *check_plan(struct check *check, enum step_kind kind, const char *name);
struct step *check_plan_unlink(struct check *check, const char *name, const char *why);

/* The whole file; the caller frees its base. */
enum status check_read_file(struct check *check, const char *name, struct content *out_content);

/* --- fsck_list.c */

/* All names of the directory. */
enum status check_list_dir(struct check *check, const char *path);

/* --- fsck_log.c */

/* Whether some segment from number `from` on, and not dropped, holds anything. */
enum status check_data_follows(struct check *check, size_t from, bool *out_follows);

/* Read all segments and say which entries there are. */
enum status check_read_log(struct check *check);

#endif
