/* The end of the log: what a power cut may have torn is cut off, and whatever was safe before stops
 * the node, at both sides of each edge. */
#include "raft/fsck/fsck.h"

#include <stdio.h>

#include "tests/raft/fsck/fsck_bed.h"
#include "tests/unit.h"

/* It says in which file the log ends too early, and where: behind the last whole batch. */
static void expect_refused_at(struct check_bed *bed, const char *name, size_t len)
{
    char where[96];
    (void)snprintf(where, sizeof(where), "%s: offset %zu: ", name,
                   8 + (len - 8) / BED_BATCH_LEN * BED_BATCH_LEN);
    bed_expect_refused(bed, STATUS_CORRUPT, where);
    char safe[64];
    (void)snprintf(safe, sizeof(safe), "up to %llu were safe on this disk",
                   (unsigned long long)bed->options.watermark);
    assert_non_null(strstr(bed->detail.text, safe));
}

/* K5: the segment being written is cut at every byte of its last 4 KiB. */
UNIT_WITH(test_fsck__open_segment_cut_at_every_byte_K5, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    size_t full = bed_put_running(bed);
    bed->options.watermark = 50;
    for (size_t len = full - 4096; len <= full; len++) {
        (void)bed_put_open(bed, 4, 31, 60, 3);
        raft_files_cut(&bed->files, "open-4", len);
        uint64_t last = 30 + (len - 8) / BED_BATCH_LEN;
        bool whole = (len - 8) % BED_BATCH_LEN == 0;
        if (last < 50) {
            expect_refused_at(bed, "open-4", len);
            continue;
        }
        bed_expect_sound(bed, 1, last);
        assert_int_equal(bed->reports, whole ? 0 : 1);
        assert_int_equal(raft_files_len(&bed->files, "open-4"), 8 + (last - 30) * BED_BATCH_LEN);
    }
}

/* K5 on a closed segment, the last one. */
UNIT_WITH(test_fsck__last_closed_segment_cut_at_every_byte_K5, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    raft_files_metadata(&bed->files, 5, 3);
    bed_put_closed(bed, 1, 10, 1);
    bed->options.watermark = 20;
    size_t full = 8 + 20 * BED_BATCH_LEN;
    for (size_t len = full - 4096; len <= full; len += len + 600 < full ? 7 : 1) {
        bed_put_closed(bed, 11, 30, 2);
        raft_files_cut(&bed->files, "0000000000000011-0000000000000030", len);
        uint64_t last = 10 + (len - 8) / BED_BATCH_LEN;
        if (last < 20) {
            expect_refused_at(bed, "0000000000000011-0000000000000030", len);
            continue;
        }
        bed_expect_sound(bed, 1, last);
        assert_int_equal(bed->reports, len == full ? 0 : 1);
        char name[64];
        (void)snprintf(name, sizeof(name), "0000000000000011-%016llu", (unsigned long long)last);
        assert_true(raft_files_exist(&bed->files, name));
        bed_expect_still_sound(bed, 1, last);
        raft_files_remove(&bed->files, name);
    }
}

UNIT_WITH(test_fsck__flipped_bit_below_the_watermark_stops_the_node, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    size_t full = bed_put_running(bed);
    bed->options.watermark = 60;
    for (size_t offset = 0; offset < full; offset += 37) {
        raft_files_flip(&bed->files, "open-4", offset);
        bed_expect_refused(bed, STATUS_CORRUPT, "open-4: offset");
        raft_files_flip(&bed->files, "open-4", offset);
    }
    const char *closed = "0000000000000011-0000000000000030";
    for (size_t offset = 0; offset < 8 + 20 * BED_BATCH_LEN; offset += 41) {
        raft_files_flip(&bed->files, closed, offset);
        bed_expect_refused(bed, STATUS_CORRUPT, closed);
        raft_files_flip(&bed->files, closed, offset);
    }
    bed_expect_still_sound(bed, 1, 60);
}

UNIT_WITH(test_fsck__flipped_bit_above_the_watermark_is_a_tail, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    (void)bed_put_running(bed);
    bed->options.watermark = 45;
    /* In entry 50: sound batches follow, inside one write. */
    raft_files_flip(&bed->files, "open-4", 8 + 19 * BED_BATCH_LEN + 40);
    bed_expect_sound(bed, 1, 49);
    assert_int_equal(bed->reports, 1);
    assert_non_null(strstr(bed->report, "cut open-4: a tail of"));
    assert_non_null(strstr(bed->report, "the log ends at 49"));
    bed_expect_still_sound(bed, 1, 49);
}

UNIT_WITH(test_fsck__damage_longer_than_one_write_stops_the_node, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    size_t full = bed_put_running(bed);
    bed->options.watermark = 60;
    const uint8_t one = 1;
    raft_files_poke(&bed->files, "open-4", full + 4096, &one, 1);
    bed_expect_refused(bed, STATUS_CORRUPT, "4097 bytes are more than one write");
    (void)bed_put_open(bed, 4, 31, 60, 3);
    raft_files_poke(&bed->files, "open-4", full + 4095, &one, 1);
    bed_expect_sound(bed, 1, 60);
    assert_int_equal(bed->reports, 1);
    assert_int_equal(raft_files_len(&bed->files, "open-4"), full);
}

UNIT_WITH(test_fsck__torn_first_block_of_an_open_segment_is_a_tail, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    (void)bed_put_running(bed);
    bed->options.watermark = 60;
    const uint8_t garbage[] = {0, 0, 0, 0, 0, 0, 0, 0, 7, 7, 7};
    raft_files_poke(&bed->files, "open-5", 0, garbage, sizeof(garbage));
    bed_expect_sound(bed, 1, 60);
    assert_int_equal(bed->reports, 1);
    assert_false(raft_files_exist(&bed->files, "open-5"));
    bed_expect_still_sound(bed, 1, 60);
}

UNIT_WITH(test_fsck__short_open_segments_are_removed, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    (void)bed_put_running(bed);
    bed->options.watermark = 60;
    for (size_t len = 1; len < 8; len++) {
        raft_files_cut(&bed->files, "open-5", len);
        bed_expect_sound(bed, 1, 60);
        assert_false(raft_files_exist(&bed->files, "open-5"));
        raft_files_open(&bed->files, nullptr, 5);
    }
    raft_files_cut(&bed->files, "open-5", 0); /* libraft removes that by itself */
    bed_expect_sound(bed, 1, 60);
}

UNIT_WITH(test_fsck__damage_before_more_data_stops_the_node, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    (void)bed_put_running(bed);
    (void)bed_put_open(bed, 5, 61, 62, 3);
    bed_expect_sound(bed, 1, 62);
    bed->options.watermark = 40; /* and the damage is above it */
    raft_files_flip(&bed->files, "open-4", 8 + 29 * BED_BATCH_LEN + 20);
    bed_expect_refused(bed, STATUS_CORRUPT, "and other segments follow");
}

UNIT_WITH(test_fsck__segment_with_an_entry_too_few_K11, bed_set_up, bed_tear_down)
{
    struct check_bed *bed = *state;
    raft_files_metadata(&bed->files, 5, 3);
    bed_put_closed(bed, 1, 185, 1);
    struct raft_segment segment;
    raft_segment_init(&segment);
    for (uint64_t index = 1; index <= 185; index++) {
        raft_segment_add(&segment, index, 1, 1, BED_ENTRY_LEN);
    }
    raft_files_remove(&bed->files, "0000000000000001-0000000000000185");
    raft_files_closed(&bed->files, &segment, 1, 186);
    bed->options.watermark = 186;
    bed_expect_refused(bed, STATUS_CORRUPT, "fewer entries than the name says");
    bed->options.watermark = 185;
    bed_expect_sound(bed, 1, 185);
    assert_int_equal(bed->reports, 1);
    assert_true(raft_files_exist(&bed->files, "0000000000000001-0000000000000185"));
    bed_expect_still_sound(bed, 1, 185);
    /* One too many is nobody's tail. */
    raft_files_remove(&bed->files, "0000000000000001-0000000000000185");
    raft_files_closed(&bed->files, &segment, 1, 184);
    bed->options.watermark = 10;
    bed_expect_refused(bed, STATUS_CORRUPT, "more entries than the name says");
    raft_segment_deinit(&segment);
}
