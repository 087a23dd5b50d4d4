/* What is missing, strange or damaged before the end of the log stops the node, and no file is
 * touched. */
#include "raft/fsck/fsck.h"

#include <string.h>

#include "tests/raft/fsck/fsck_bed.h"
#include "tests/unit.h"

UNIT_WITH(test_fsck__missing_segment_stops_the_node, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    (void)bed_put_running(bed);
    bed->options.watermark = 60;
    raft_files_remove(&bed->files, "0000000000000001-0000000000000010");
    bed_expect_refused(bed, STATUS_CORRUPT, "the entries from 1 to 10 are missing");
    bed_put_closed(bed, 1, 10, 1);
    raft_files_remove(&bed->files, "open-4");
    bed_expect_refused(bed, STATUS_CORRUPT,
                       "0030: offset 4648: the log ends at 30, but entries up to 60 were safe");
    /* Nothing known of what was safe: then least of all. */
    bed->options.watermark = 0;
    (void)bed_put_open(bed, 4, 31, 60, 3);
    raft_files_remove(&bed->files, "0000000000000001-0000000000000010");
    bed_expect_refused(bed, STATUS_CORRUPT, "the entries from 1 to 10 are missing");
}

/* The open segment would follow any of the closed ones. */
UNIT_WITH(test_fsck__missing_last_closed_segment_stops_the_node, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    (void)bed_put_running(bed);
    bed->options.watermark = 35; /* reached by what is left, too */
    bed->options.closed = 30;
    bed_expect_sound(bed, 1, 60);
    raft_files_remove(&bed->files, "0000000000000011-0000000000000030");
    bed_expect_refused(bed, STATUS_CORRUPT,
                       "open-4: offset 0: the entries from 11 to 30 are missing before it");
    raft_files_remove(&bed->files, "0000000000000001-0000000000000010");
    bed_expect_refused(bed, STATUS_CORRUPT,
                       "open-4: offset 0: the entries from 1 to 30 are missing before it");
    /* A snapshot that reaches as far has made them superfluous. */
    raft_files_snapshot(&bed->files, 2, 30, true, true);
    bed_expect_sound(bed, 31, 60);
}

UNIT_WITH(test_fsck__missing_snapshot_stops_the_node, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    raft_files_metadata(&bed->files, 2, 3);
    raft_files_snapshot(&bed->files, 2, 25, true, true);
    bed_put_closed(bed, 20, 30, 2);
    bed->options.watermark = 30;
    bed_expect_sound(bed, 20, 30);
    raft_files_remove(&bed->files, "snapshot-2-25-1234.meta");
    bed_expect_refused(bed, STATUS_CORRUPT, "the entries from 1 to 19 are missing");
}

UNIT_WITH(test_fsck__damaged_snapshot_stops_the_node, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    raft_files_metadata(&bed->files, 2, 3);
    raft_files_snapshot(&bed->files, 2, 25, true, true);
    size_t meta_len = raft_files_len(&bed->files, "snapshot-2-25-1234.meta");
    for (size_t offset = 0; offset < meta_len; offset++) {
        raft_files_flip(&bed->files, "snapshot-2-25-1234.meta", offset);
        bed_expect_refused(bed, STATUS_CORRUPT, "snapshot-2-25-1234.meta: offset");
        raft_files_flip(&bed->files, "snapshot-2-25-1234.meta", offset);
    }
    for (size_t len = 0; len < meta_len; len++) {
        raft_files_cut(&bed->files, "snapshot-2-25-1234.meta", len);
        bed_expect_refused(bed, STATUS_CORRUPT, "snapshot-2-25-1234.meta: offset");
        raft_files_snapshot(&bed->files, 2, 25, true, true);
    }
    raft_files_flip(&bed->files, "snapshot-2-25-1234", 3);
    bed_expect_refused(bed, STATUS_CORRUPT, "snapshot-2-25-1234: offset 0: not a snapshot");
    raft_files_cut(&bed->files, "snapshot-2-25-1234", 0);
    bed_expect_refused(bed, STATUS_CORRUPT, "snapshot-2-25-1234: offset 0: empty");
}

static enum status verify_as_foreign(void *, struct slice, struct disk_detail *out_why)
{
    *out_why = (struct disk_detail){"of another cluster"};
    return STATUS_INVALID;
}

UNIT_WITH(test_fsck__damaged_older_snapshot_is_removed, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    raft_files_metadata(&bed->files, 2, 3);
    raft_files_snapshot(&bed->files, 2, 20, true, true);
    raft_files_snapshot(&bed->files, 2, 25, true, true);
    bed->options.verify_old_snapshot = verify_as_foreign;
    bed_expect_refused(bed, STATUS_CORRUPT, "snapshot-2-20-1234: offset 0: of another cluster");
    bed->options.verify_old_snapshot = nullptr;

    raft_files_flip(&bed->files, "snapshot-2-20-1234", 3);
    raft_files_flip(&bed->files, "snapshot-2-25-1234", 3);
    bed_expect_refused(bed, STATUS_CORRUPT, "snapshot-2-25-1234: offset 0: not a snapshot");
    raft_files_flip(&bed->files, "snapshot-2-25-1234", 3);
    bed_expect_sound(bed, 0, 25);
    assert_false(raft_files_exist(&bed->files, "snapshot-2-20-1234"));
    assert_false(raft_files_exist(&bed->files, "snapshot-2-20-1234.meta"));
}

UNIT_WITH(test_fsck__overlapping_segments_stop_the_node, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    raft_files_metadata(&bed->files, 5, 3);
    bed_put_closed(bed, 1, 20, 1);
    bed_put_closed(bed, 15, 30, 1);
    bed_expect_refused(bed, STATUS_CORRUPT, "overlaps");
}

UNIT_WITH(test_fsck__gap_below_the_watermark_is_no_truncation, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    raft_files_metadata(&bed->files, 5, 3);
    bed_put_closed(bed, 1, 17, 1);
    bed_put_closed(bed, 31, 40, 2);
    bed->options.watermark = 18;
    bed_expect_refused(bed, STATUS_CORRUPT, "the entries from 18 to 30 are missing");
    bed->options.watermark = 17;
    bed_expect_sound(bed, 1, 17);
}

UNIT_WITH(test_fsck__impossible_terms_stop_the_node, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    (void)bed_put_running(bed);
    raft_files_metadata(&bed->files, 5, 2); /* the log has term 3 */
    bed_expect_refused(bed, STATUS_CORRUPT, "an entry of an impossible term");
    raft_files_metadata(&bed->files, 5, 3);
    bed_put_closed(bed, 1, 10, 3); /* and goes back to 2 */
    bed_expect_refused(bed, STATUS_CORRUPT, "an entry of an impossible term");
}

UNIT_WITH(test_fsck__entry_that_is_none_stops_the_node, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    (void)bed_put_running(bed);
    bed->broken_at = 60; /* above the watermark: its checksum is right, so it was written so */
    bed_expect_refused(bed, STATUS_CORRUPT, "open-4: offset");
    assert_non_null(strstr(bed->detail.text, "not an entry"));
}

UNIT_WITH(test_fsck__file_that_libraft_set_aside_stops_the_node, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    (void)bed_put_running(bed);
    raft_files_write(&bed->files, "corrupt-123-open-4", "x", 1);
    bed_expect_refused(bed, STATUS_CORRUPT, "corrupt-123-open-4");
}

UNIT_WITH(test_fsck__other_version_stops_the_node_and_touches_nothing_U3, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    (void)bed_put_running(bed);
    raft_files_write(&bed->files, "tmp-left", "x", 1); /* even what could be removed stays */
    bed->unknown_from = 42;
    bed_expect_refused(bed, STATUS_INCOMPATIBLE, "version 2, known is 1");
    assert_true(raft_files_exist(&bed->files, "tmp-left"));
    raft_files_snapshot(&bed->files, 1, 5, true, true);
    bed->unknown_from = 1;
    bed_expect_refused(bed, STATUS_INCOMPATIBLE, "snapshot-1-5-1234: offset 0: version 2");
}

UNIT(test_fsck__directory_that_is_not_there_is_named)
{
    struct fsck_options options = {0};
    struct disk_state found;
    struct disk_detail detail;
    assert_int_equal(fsck("./no-such-directory", &options, &found, &detail), STATUS_IO);
    assert_non_null(strstr(detail.text, "no-such-directory"));
}

/* Random bytes in every file: an answer, never a crash, and no file changed when refused. */
UNIT_WITH(test_fsck__random_damage_is_answered, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    bed->options.watermark = 55;
    uint64_t seed = 0x9E3779B97F4A7C15ull;
    unsigned refused = 0;
    for (unsigned round = 0; round < 150; round++) {
        (void)bed_put_running(bed);
        raft_files_snapshot(&bed->files, 2, 20, true, true);
        static const char *const names[] = {"open-4", "0000000000000011-0000000000000030",
                                            "snapshot-2-20-1234", "snapshot-2-20-1234.meta",
                                            "metadata1"};
        const char *name = names[round % 5];
        seed = seed * 6364136223846793005ull + 1442695040888963407ull;
        size_t len = raft_files_len(&bed->files, name);
        size_t offset = (size_t)(seed >> 33) % (len < 7000 ? len : 7000);
        uint8_t bytes[8];
        memcpy(bytes, &seed, sizeof(bytes));
        size_t poke = len - offset < sizeof(bytes) ? len - offset : sizeof(bytes);
        raft_files_poke(&bed->files, name, offset, bytes, poke);
        uint64_t before = raft_files_fingerprint(&bed->files);
        if (bed_check(bed) != STATUS_OK) {
            refused++;
            assert_true(raft_files_fingerprint(&bed->files) == before);
        }
    }
    assert_true(refused > 100);
}
