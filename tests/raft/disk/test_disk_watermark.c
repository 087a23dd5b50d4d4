/* The watermark, by which the next start knows what of the log was safe: how closely it follows,
 * and what it may lose. */
#include "raft/disk/disk.h"

#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "fsm/base/units.h"
#include "tests/raft/disk/disk_bed.h"
#include "tests/unit.h"

/* The watermark as the next start sees it: a log cut below it is refused, one cut above is not. */
UNIT_WITH(test_disk__watermark_follows_the_log, bed_make_dir, bed_remove_dir)
{
    struct disk_bed *node = bed_create(*state);
    bed_start(node);
    bed_write(node, 30, 104);
    raft_index last = raft_last_index(&node->raft);
    bed_stop(node); /* writes the last one */
    char name[64];
    (void)snprintf(name, sizeof(name), "raft/%016llu-%016llu", 2ull, last);
    assert_true(bed_file_exists(node->dir, name));
    char path[128];
    bed_path(node->dir, name, path);
    struct stat info;
    assert_int_equal(stat(path, &info), 0);
    assert_int_equal(truncate(path, info.st_size - 1), 0);
    struct disk *disk = bed_open_disk(node->dir);
    struct fsck_options options = {0};
    struct disk_state found;
    struct disk_detail detail;
    assert_int_equal(disk_verify(disk, &options, &found, &detail), STATUS_CORRUPT);
    assert_non_null(strstr(detail.text, "were safe on this disk"));
    disk_close(disk, nullptr, nullptr);
    /* Without the watermark the same is a tail, and libraft starts on what is left. */
    bed_path(node->dir, "watermark", path);
    assert_int_equal(truncate(path, 0), 0);
    node->applied = 0;
    bed_start(node);
    assert_int_equal(node->found.last_index, last - 1);
    assert_int_equal(node->reports, 1);
    bed_write(node, 1, 104);
    bed_stop(node);
    bed_destroy(node);
}

/* The entries of an open segment are counted on from the closed ones, so none of these may go
 * missing; also when enough is left to reach the watermark of before. */
UNIT_WITH(test_disk__watermark_knows_how_much_is_in_closed_segments, bed_make_dir, bed_remove_dir)
{
    struct disk_bed *node = bed_create(*state);
    raft_index ends[2];
    for (size_t round = 0; round < 2; round++) {
        bed_start(node);
        bed_write(node, 10, 104);
        ends[round] = raft_last_index(&node->raft);
        bed_stop(node);
    }
    char name[64];
    char path[128];
    char open[128];
    (void)snprintf(name, sizeof(name), "raft/%016llu-%016llu", ends[0] + 1, ends[1]);
    bed_path(node->dir, name, path);
    bed_path(node->dir, "raft/open-1", open);
    assert_int_equal(rename(path, open), 0);
    (void)snprintf(name, sizeof(name), "raft/%016llu-%016llu", 2ull, ends[0]);
    bed_path(node->dir, name, path);
    assert_int_equal(unlink(path), 0);
    struct disk *disk = bed_open_disk(node->dir);
    struct fsck_options options = {0};
    struct disk_state found;
    struct disk_detail detail;
    assert_int_equal(disk_verify(disk, &options, &found, &detail), STATUS_CORRUPT);
    assert_non_null(strstr(detail.text, "open-1: offset 0: the entries from 2 to "));
    disk_close(disk, nullptr, nullptr);
    bed_destroy(node);
}

/* Of the two slots the one that was written last (raft/disk/disk_files.c). */
static void read_watermark(const char *dir, uint64_t *out_index, uint64_t *out_closed)
{
    uint64_t file[1024];
    assert_int_equal(bed_file_read(dir, "watermark", (uint8_t *)file, sizeof(file)), sizeof(file));
    const uint64_t *slot = file[1] > file[512 + 1] ? file : file + 512;
    *out_index = slot[2];
    *out_closed = slot[3];
}

/* What is in the segment being written may not be missed in closed ones. */
UNIT_WITH(test_disk__watermark_takes_no_other_file_for_a_segment, bed_make_dir, bed_remove_dir)
{
    struct disk_bed *node = bed_create(*state);
    bed_start(node);
    bed_file_write(node->dir, "raft/0000000000000002-0000000000000009.old", "", 0);
    bed_write(node, 20, 104);
    uint64_t index = 0;
    uint64_t closed = 0;
    for (unsigned looks = 0; looks < 100 && index < 20; looks++) {
        bed_run_ms(node, 50);
        read_watermark(node->dir, &index, &closed);
    }
    assert_true(index >= 20);
    assert_int_equal(closed, 1);
    bed_stop(node);
    read_watermark(node->dir, &index, &closed);
    assert_int_equal(closed, index);
    bed_destroy(node);
}

UNIT_WITH(test_disk__watermark_is_at_most_a_second_behind, bed_make_dir, bed_remove_dir)
{
    struct disk_bed *node = bed_create(*state);
    bed_start(node);
    uint64_t now_ns = uv_hrtime();
    bed_tick_at(node, now_ns, false);
    bed_write(node, 10, 104);
    for (unsigned at_ms = 50; at_ms < 1000; at_ms += 50) {
        bed_tick_at(node, now_ns + ms_to_ns(at_ms), false);
    }
    uint64_t index = 0;
    uint64_t closed = 0;
    read_watermark(node->dir, &index, &closed);
    assert_int_equal(index, raft_last_index(&node->raft));
    bed_stop(node);
    bed_destroy(node);
}

UNIT_WITH(test_disk__watermark_follows_a_configuration_at_once, bed_make_dir, bed_remove_dir)
{
    struct disk_bed *node = bed_create(*state);
    bed_start(node);
    uint64_t now_ns = uv_hrtime();
    bed_tick_at(node, now_ns, false);
    bed_write(node, 10, 104);
    uint64_t index = 0;
    uint64_t closed = 0;
    bed_tick_at(node, now_ns + ms_to_ns(50), false);
    read_watermark(node->dir, &index, &closed);
    assert_true(index < raft_last_index(&node->raft));
    disk_note_configuration(node->disk, raft_last_index(&node->raft));
    bed_tick_at(node, now_ns + ms_to_ns(100), false);
    read_watermark(node->dir, &index, &closed);
    assert_int_equal(index, raft_last_index(&node->raft));
    bed_stop(node);
    bed_destroy(node);
}

/* Five seconds by the ticks, in each of which something is written. */
UNIT_WITH(test_disk__watermark_of_a_busy_log_is_written_twice_a_second,
          bed_make_dir, bed_remove_dir)
{
    struct disk_bed *node = bed_create(*state);
    bed_start(node);
    uint8_t last[8192];
    size_t len = bed_file_read(node->dir, "watermark", last, sizeof(last));
    uint64_t now_ns = uv_hrtime();
    unsigned written = 0;
    for (unsigned at_ms = 0; at_ms < 5000; at_ms += 50) {
        bed_tick_at(node, now_ns + ms_to_ns(at_ms), false);
        bed_write(node, 1, 104);
        uint8_t now[8192];
        assert_int_equal(bed_file_read(node->dir, "watermark", now, sizeof(now)), len);
        written += memcmp(now, last, len) != 0 ? 1 : 0;
        memcpy(last, now, len);
    }
    assert_int_equal(written, 9); /* at 550 ms, and each 500 ms from then on */
    bed_stop(node);
    bed_destroy(node);
}

UNIT_WITH(test_disk__one_slot_of_the_watermark_may_be_damaged_but_not_both,
          bed_make_dir, bed_remove_dir)
{
    struct disk_bed *node = bed_create(*state);
    for (unsigned round = 0; round < 2; round++) { /* both slots get a value */
        bed_start(node);
        bed_write(node, 3, 104);
        bed_stop(node);
    }
    struct disk *disk = nullptr;
    struct disk_detail detail;
    uint8_t good[8192];
    size_t len = bed_file_read(node->dir, "watermark", good, sizeof(good));
    assert_int_equal(len, sizeof(good));
    uint8_t bad[8192];
    for (size_t slot = 0; slot < 2; slot++) { /* one torn slot: the other counts */
        memcpy(bad, good, len);
        bad[slot * 4096 + 17] ^= 1;
        bed_file_write(node->dir, "watermark", bad, len);
        disk = bed_open_disk(node->dir);
        disk_close(disk, nullptr, nullptr);
    }
    bad[17] ^= 1;
    bed_file_write(node->dir, "watermark", bad, len);
    assert_int_equal(disk_open(node->dir, &disk, &detail), STATUS_CORRUPT);
    assert_non_null(strstr(detail.text, "watermark"));
    bed_destroy(node);
}
