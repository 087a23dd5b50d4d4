/* A directory of libraft's, written file by file, and what the check said of it: the test bed of
 * raft/fsck/fsck. A refused directory must be the same, byte for byte. */
#ifndef TESTS_RAFT_FSCK_FSCK_BED_H_
#define TESTS_RAFT_FSCK_FSCK_BED_H_

#include "raft/fsck/fsck.h"
#include "tests/raft/raft_files.h"

#define BED_ENTRY_LEN 200u
#define BED_BATCH_LEN (8u + 8u + 16u + BED_ENTRY_LEN) /* of one entry */

struct check_bed {
    struct raft_files files;
    struct fsck_options options;
    struct disk_state state;
    struct disk_detail detail;
    char report[2048]; /* all lines */
    unsigned reports;
    uint64_t unknown_from; /* entries from this index on are of another version; 0: none */
    uint64_t broken_at;    /* this entry is not one; 0: none */
    unsigned entries_seen;
    unsigned snapshots_seen;
};

int bed_set_up(void **state);
int bed_tear_down(void **state);

enum status bed_check(struct check_bed *bed);

/* It is sound, and has these entries. */
void bed_expect_sound(struct check_bed *bed, uint64_t first, uint64_t last);

/* The same, and there is nothing to repair: so it has to be after a repair. */
void bed_expect_still_sound(struct check_bed *bed, uint64_t first, uint64_t last);

/* Refused with this status and these words, and nothing was touched. */
void bed_expect_refused(struct check_bed *bed, enum status status, const char *words);

/* A closed segment of the entries first..last, in batches of one. */
void bed_put_closed(struct check_bed *bed, uint64_t first, uint64_t last, uint64_t term);

/* The same as the open segment `counter`. Returns the length of its batches. */
size_t bed_put_open(struct check_bed *bed, uint64_t counter, uint64_t first, uint64_t last,
                    uint64_t term);

/* What a running node has: two closed segments up to entry 30, open-4 being written up to 60, and
 * open-5 prepared. Returns the length of what is written in open-4. */
size_t bed_put_running(struct check_bed *bed);

#endif
