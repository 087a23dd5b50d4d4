/* Directories in which nothing is wrong, or nothing that matters: they are read as they are, and
 * only what is left over is touched. */
#include "raft/fsck/fsck.h"

#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "tests/raft/fsck/fsck_bed.h"
#include "tests/unit.h"

UNIT_WITH(test_fsck__empty_directory_is_a_new_node, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    bed_expect_sound(bed, 0, 0);
    assert_int_equal(bed->state.term, 0);
    assert_int_equal(bed->state.vote, 0);
}

UNIT_WITH(test_fsck__running_node_that_was_killed_is_sound, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    (void)bed_put_running(bed);
    uint64_t before = raft_files_fingerprint(&bed->files);
    bed->options.watermark = 60;
    bed_expect_sound(bed, 1, 60);
    assert_int_equal(bed->state.term, 3);
    assert_int_equal(bed->state.vote, 7);
    assert_int_equal(bed->entries_seen, 60);
    assert_int_equal(bed->reports, 0);
    assert_true(raft_files_fingerprint(&bed->files) == before);
}

UNIT_WITH(test_fsck__snapshot_and_the_log_behind_it_are_sound, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    raft_files_metadata(&bed->files, 2, 3);
    raft_files_snapshot(&bed->files, 1, 15, true, true);
    raft_files_snapshot(&bed->files, 2, 25, true, true);
    bed_put_closed(bed, 11, 30, 2);
    (void)bed_put_open(bed, 9, 31, 33, 3);
    bed->options.watermark = 33;
    bed_expect_sound(bed, 11, 33);
    assert_int_equal(bed->state.snapshot_index, 25);
    assert_int_equal(bed->state.snapshot_term, 2);
    assert_int_equal(bed->snapshots_seen, 2);
}

UNIT_WITH(test_fsck__snapshot_without_a_log_is_sound, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    raft_files_metadata(&bed->files, 2, 3);
    raft_files_snapshot(&bed->files, 2, 25, true, true);
    (void)bed_put_open(bed, 1, 26, 28, 3);
    bed->options.watermark = 25;
    bed_expect_sound(bed, 26, 28);
    raft_files_remove(&bed->files, "open-1");
    bed_expect_sound(bed, 0, 25);
    bed->options.watermark = 26;
    bed_expect_refused(bed, STATUS_CORRUPT, "the log ends at 25, but entries up to 26 were safe");
}

UNIT_WITH(test_fsck__large_batches_are_read, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    raft_files_metadata(&bed->files, 2, 1);
    struct raft_segment segment;
    raft_segment_init(&segment);
    raft_segment_add(&segment, 1, 64, 1, 4096);
    raft_segment_add(&segment, 65, 1, 1, 65536);
    raft_files_closed(&bed->files, &segment, 1, 65);
    bed_expect_sound(bed, 1, 65);
    assert_int_equal(bed->entries_seen, 65);
    raft_segment_deinit(&segment);
}

UNIT_WITH(test_fsck__old_segments_below_the_snapshot_do_not_matter, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    raft_files_metadata(&bed->files, 5, 4);
    raft_files_snapshot(&bed->files, 2, 50, true, true);
    bed_put_closed(bed, 1, 10, 1);
    bed_put_closed(bed, 51, 60, 3);
    bed->options.watermark = 60;
    bed_expect_still_sound(bed, 51, 60);
}

UNIT_WITH(test_fsck__strangers_are_left_alone, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    (void)bed_put_running(bed);
    raft_files_write(&bed->files, "notes.txt", "x", 1);
    raft_files_write(&bed->files, "open-4.bak", "x", 1);
    raft_files_write(&bed->files, "0000000000000011-0000000000000030~", "x", 1);
    bed_expect_still_sound(bed, 1, 60);
    assert_true(raft_files_exist(&bed->files, "notes.txt"));
}

/* K13: a folder stands for what can't be removed. */
UNIT_WITH(test_fsck__leftover_that_stays_stops_nobody, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    (void)bed_put_running(bed);
    char path[128];
    (void)snprintf(path, sizeof(path), "%s/tmp-old", bed->files.dir);
    assert_int_equal(mkdir(path, 0700), 0);
    bed_expect_sound(bed, 1, 60);
    assert_int_equal(bed->reports, 1);
    assert_int_equal(rmdir(path), 0);
}
