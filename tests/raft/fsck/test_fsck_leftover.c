/* What libraft leaves when it is killed in the middle of a snapshot, a truncation, an installation
 * or the closing of a segment: that is finished or undone. */
#include "raft/fsck/fsck.h"

#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "tests/raft/fsck/fsck_bed.h"
#include "tests/unit.h"

UNIT_WITH(test_fsck__leftovers_of_a_snapshot_are_removed_K9, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    (void)bed_put_running(bed);
    raft_files_write(&bed->files, "tmp-0000000000000001-0000000000000005", "x", 1);
    raft_files_snapshot(&bed->files, 1, 8, true, false);
    raft_files_snapshot(&bed->files, 2, 20, false, true);
    bed->options.watermark = 60;
    bed_expect_sound(bed, 1, 60);
    assert_int_equal(bed->reports, 3);
    assert_int_equal(bed->state.snapshot_index, 0);
    assert_false(raft_files_exist(&bed->files, "tmp-0000000000000001-0000000000000005"));
    assert_false(raft_files_exist(&bed->files, "snapshot-1-8-1234"));
    assert_false(raft_files_exist(&bed->files, "snapshot-2-20-1234.meta"));
    bed_expect_still_sound(bed, 1, 60);
}

/* A truncation at entry 18 was killed: after the shorter copy, after the first removal. */
UNIT_WITH(test_fsck__killed_truncation_is_undone_or_finished, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    raft_files_metadata(&bed->files, 5, 3);
    bed_put_closed(bed, 1, 10, 1);
    bed_put_closed(bed, 11, 30, 2);
    bed_put_closed(bed, 31, 40, 2);
    bed_put_closed(bed, 11, 17, 2); /* the shorter copy */
    bed->options.watermark = 15;
    bed_expect_sound(bed, 1, 40);
    assert_int_equal(bed->reports, 1);
    assert_false(raft_files_exist(&bed->files, "0000000000000011-0000000000000017"));
    bed_expect_still_sound(bed, 1, 40);

    bed_put_closed(bed, 11, 17, 2);
    raft_files_remove(&bed->files, "0000000000000011-0000000000000030");
    bed_expect_sound(bed, 1, 17);
    assert_int_equal(bed->reports, 1);
    assert_false(raft_files_exist(&bed->files, "0000000000000031-0000000000000040"));
    bed_expect_still_sound(bed, 1, 17);
}

/* A snapshot from the leader was in place, and the old log, shorter or other, not removed yet. */
UNIT_WITH(test_fsck__killed_installation_is_finished, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    raft_files_metadata(&bed->files, 5, 4);
    raft_files_snapshot(&bed->files, 4, 100, true, true);
    bed_put_closed(bed, 1, 10, 1);
    bed_put_closed(bed, 11, 30, 2);
    raft_files_open(&bed->files, nullptr, 3);
    bed->options.watermark = 30;
    bed_expect_sound(bed, 0, 100);
    assert_int_equal(bed->reports, 2);
    assert_false(raft_files_exist(&bed->files, "0000000000000011-0000000000000030"));
    bed_expect_still_sound(bed, 0, 100);

    bed_put_closed(bed, 1, 120, 2); /* its entry 100 is of term 2, the snapshot's of term 4 */
    bed_expect_sound(bed, 0, 100);
    assert_int_equal(bed->reports, 1);
    bed_expect_still_sound(bed, 0, 100);
}

/* Libraft would count on from the end of a segment that should have gone. */
UNIT_WITH(test_fsck__replaced_segment_that_stays_stops_the_node, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    raft_files_metadata(&bed->files, 5, 4);
    raft_files_snapshot(&bed->files, 4, 100, true, true);
    char path[128]; /* a folder stands for what can't be removed */
    (void)snprintf(path, sizeof(path), "%s/0000000000000001-0000000000000010", bed->files.dir);
    assert_int_equal(mkdir(path, 0700), 0);
    bed_put_closed(bed, 11, 30, 2);
    raft_files_open(&bed->files, nullptr, 3);
    for (unsigned start = 0; start < 2; start++) {
        assert_int_equal(bed_check(bed), STATUS_IO);
        assert_non_null(strstr(bed->detail.text, "0000000000000001-0000000000000010 must be "
                                                 "removed before this node can start"));
    }
    assert_int_equal(rmdir(path), 0);
    bed_expect_sound(bed, 0, 100);
}

/* Its torn tail was to be cut, but then the whole of it has to go, under any name. */
UNIT_WITH(test_fsck__replaced_segment_with_a_torn_tail_goes_too, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    raft_files_metadata(&bed->files, 5, 4);
    raft_files_snapshot(&bed->files, 4, 100, true, true);
    bed_put_closed(bed, 1, 120, 2); /* its entry 100 is of term 2, the snapshot's of term 4 */
    raft_files_cut(&bed->files, "0000000000000001-0000000000000120",
                   raft_files_len(&bed->files, "0000000000000001-0000000000000120") - 100);
    bed_expect_sound(bed, 0, 100);
    assert_int_equal(bed->reports, 1);
    bed_expect_still_sound(bed, 0, 100);
}

UNIT_WITH(test_fsck__entries_that_do_not_reach_the_snapshot_stop_the_node,
          bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    raft_files_metadata(&bed->files, 5, 4);
    raft_files_snapshot(&bed->files, 4, 100, true, true);
    bed_put_closed(bed, 1, 10, 1);
    (void)bed_put_open(bed, 3, 11, 12, 2); /* of which nobody knows the indexes */
    bed_expect_refused(bed, STATUS_CORRUPT, "open-3");
}

/* A kill between two removals must leave no later segment without the one that contradicts. */
UNIT_WITH(test_fsck__replaced_segments_are_removed_from_the_last, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    raft_files_metadata(&bed->files, 5, 4);
    raft_files_snapshot(&bed->files, 4, 20, true, true);
    bed_put_closed(bed, 1, 20, 2);
    bed_put_closed(bed, 21, 30, 2);
    bed_expect_sound(bed, 0, 20);
    const char *later = strstr(bed->report, "removed 0000000000000021-");
    assert_non_null(later);
    assert_non_null(strstr(later, "removed 0000000000000001-"));
}

static enum status count_loss(void *ctx, struct disk_detail *)
{
    ++*(unsigned *)ctx;
    return STATUS_OK;
}

/* Checks a log of 60 entries with segments of `segment_len` bytes. Returns true if it counts as
 * incomplete. */
static bool seems_incomplete(struct check_bed *bed, size_t segment_len)
{
    unsigned losses = 0;
    bed->options.segment_len = segment_len;
    bed->options.before_loss = count_loss;
    bed->options.loss_ctx = &losses;
    bed_expect_sound(bed, 1, 60);
    return losses > 0;
}

static void put_closing_note(struct check_bed *bed, const char *segment, size_t len)
{
    char name[64];
    (void)snprintf(name, sizeof(name), "tmp-%s-%zu", segment, len);
    raft_files_write(&bed->files, name, "", 0);
}

UNIT_WITH(test_fsck__segment_that_was_being_closed_is_whole, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    size_t len = bed_put_running(bed);
    raft_files_cut(&bed->files, "open-4", len);
    put_closing_note(bed, "open-4", len);
    assert_false(seems_incomplete(bed, RAFT_FILES_SEGMENT_LEN));
    const char *padding = strstr(bed->report, "padded open-4");
    assert_non_null(padding);
    assert_non_null(strstr(padding, "removed tmp-open-4"));
    assert_false(seems_incomplete(bed, RAFT_FILES_SEGMENT_LEN)); /* that start was killed too */
    assert_int_equal(bed->reports, 0);
}

UNIT_WITH(test_fsck__short_segment_needs_its_own_note, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    size_t len = bed_put_running(bed);
    raft_files_cut(&bed->files, "open-4", len);
    put_closing_note(bed, "open-4", len + BED_BATCH_LEN);
    put_closing_note(bed, "open-3", len);
    assert_true(seems_incomplete(bed, RAFT_FILES_SEGMENT_LEN));
}

UNIT_WITH(test_fsck__segment_with_eight_bytes_to_spare_is_whole, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    raft_files_metadata(&bed->files, 5, 3);
    size_t segment_len = bed_put_open(bed, 1, 1, 50, 3) + 8;
    raft_files_cut(&bed->files, "open-1", segment_len);
    bed_put_open(bed, 2, 51, 60, 3);
    assert_false(seems_incomplete(bed, segment_len));
    assert_true(raft_files_len(&bed->files, "open-1") >= segment_len + 8);
    assert_false(seems_incomplete(bed, segment_len));
    assert_int_equal(bed->reports, 0);
}

/* An earlier release has forgotten a truncation at entry 11, and was then stopped. */
UNIT_WITH(test_fsck__stale_segment_is_refused, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    raft_files_metadata(&bed->files, 5, 3);
    bed_put_closed(bed, 1, 15, 2);
    bed_put_closed(bed, 11, 13, 3);
    bed->options.watermark = 13;
    bed_expect_refused(bed, STATUS_CORRUPT, "overlaps the segment before it");

    raft_files_remove(&bed->files, "0000000000000001-0000000000000015");
    bed_put_closed(bed, 1, 10, 2);
    bed_put_closed(bed, 11, 15, 2);
    bed_expect_refused(bed, STATUS_CORRUPT, "overlaps the segment before it");
}

UNIT_WITH(test_fsck__stale_segment_that_ends_below_the_watermark_is_removed, bed_set_up,
          bed_tear_down)
{
    struct check_bed *bed = *state;
    raft_files_metadata(&bed->files, 5, 3);
    bed_put_closed(bed, 1, 10, 2);
    bed_put_closed(bed, 11, 12, 2);
    bed_put_closed(bed, 11, 20, 3);
    bed->options.watermark = 13;
    bed_expect_sound(bed, 1, 20);
    assert_false(raft_files_exist(&bed->files, "0000000000000011-0000000000000012"));
}

/* Either segment may be the real log, so neither may go while one can't be read. */
UNIT_WITH(test_fsck__unreadable_segment_is_no_leftover, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    raft_files_metadata(&bed->files, 5, 3);
    bed_put_closed(bed, 1, 10, 2);
    bed_put_closed(bed, 11, 20, 2);
    char path[sizeof bed->files.dir + 64];
    (void)snprintf(path, sizeof path, "%s/0000000000000011-0000000000000013", bed->files.dir);
    assert_int_equal(symlink("missing", path), 0);
    bed->options.watermark = 13;
    bed_expect_refused(bed, STATUS_IO, "open 0000000000000011-0000000000000013");
    assert_int_equal(unlink(path), 0);
}
