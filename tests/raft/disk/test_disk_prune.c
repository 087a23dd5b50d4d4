/* The removal of segments and snapshots: whatever a kill or a slow job leaves is a whole log. */
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "fsm/base/units.h"
#include "raft/disk/disk_internal.h"
#include "tests/raft/disk/disk_bed.h"
#include "tests/unit.h"

#define SEGMENTS 4u

/* The first indexes of the closed segments that were removed, in that order. */
static unsigned long long removed[2 * SEGMENTS];
static atomic_uint removed_count;

int unlinkat(int fd, const char *name, int flag)
{
    const char *slash = strrchr(name, '/');
    unsigned long long first;
    unsigned long long last;
    if (sscanf(slash != nullptr ? slash + 1 : name, "%16llu-%16llu", &first, &last) == 2 &&
        removed_count < 2 * SEGMENTS) {
        removed[removed_count++] = first;
    }
    return (int)syscall(SYS_unlinkat, fd, name, flag);
}

int unlink(const char *name)
{
    return unlinkat(AT_FDCWD, name, 0);
}

/* Returns a running node with SEGMENTS closed segments behind that of entry 1. */
static struct disk_bed *start_with_segments(const char *dir)
{
    struct disk_bed *node = bed_create(dir);
    bed_start(node);
    for (unsigned count = 0; count < SEGMENTS; count++) {
        bed_write(node, 3, 104);
        bed_stop(node);
        bed_start(node);
    }
    removed_count = 0;
    return node;
}

static void expect_removals_from_the_last(struct disk_bed *node)
{
    for (unsigned waits = 0; removed_count < SEGMENTS; waits++) {
        assert_true(waits < 1000);
        bed_run_ms(node, 10);
    }
    bed_stop(node);
    for (unsigned idx = 1; idx < removed_count; idx++) {
        assert_true(removed[idx] < removed[idx - 1]);
    }
    bed_destroy(node);
}

UNIT_WITH(test_disk__a_truncation_removes_the_last_segment_first, bed_make_dir, bed_remove_dir)
{
    struct disk_bed *node = start_with_segments(*state);
    assert_int_equal(node->disk->io.truncate(&node->disk->io, 3), 0);
    expect_removals_from_the_last(node);
}

UNIT_WITH(test_disk__an_install_removes_the_last_segment_first, bed_make_dir, bed_remove_dir)
{
    struct disk_bed *node = start_with_segments(*state);
    bed_receive_snapshot(node);
    expect_removals_from_the_last(node);
}

/* --- a damaged snapshot that is rewritten twice at one index */

static void snapshot_name(uint64_t time_ms, const char *suffix, char out_name[64])
{
    (void)snprintf(out_name, 64, "raft/snapshot-1-9-%llu%s", (unsigned long long)time_ms, suffix);
}

static void put_snapshot(const char *dir, uint64_t time_ms)
{
    char name[64];
    snapshot_name(time_ms, "", name);
    bed_file_write(dir, name, "x", 1);
    snapshot_name(time_ms, ".meta", name);
    bed_file_write(dir, name, "x", 1);
}

static bool has_snapshot(const char *dir, uint64_t time_ms)
{
    char name[64];
    snapshot_name(time_ms, "", name);
    return bed_file_exists(dir, name);
}

static void prune_for(struct disk *disk, uint64_t time_ms)
{
    disk->job_sole = (struct sole_snapshot){.index = 9, .time = time_ms};
    assert_int_equal(disk_old_remove(disk), 0);
}

UNIT_WITH(test_disk__a_late_pruning_keeps_a_newer_rewrite, bed_make_dir, bed_remove_dir)
{
    const char *dir = *state;
    struct disk *disk = bed_open_disk(dir);
    uint64_t second_ms = uv_hrtime() / NS_PER_MS;
    uint64_t first_ms = second_ms - 1;
    uint64_t earlier_boot_ms = second_ms + 86400000;
    put_snapshot(dir, earlier_boot_ms);
    put_snapshot(dir, first_ms);
    put_snapshot(dir, second_ms);
    prune_for(disk, first_ms);
    assert_false(has_snapshot(dir, earlier_boot_ms));
    prune_for(disk, second_ms);
    assert_false(has_snapshot(dir, first_ms));
    assert_true(has_snapshot(dir, second_ms));
    disk_close(disk, nullptr, nullptr);
}

/* Libraft removes the .meta file first, and then no longer sees a snapshot that it couldn't remove.
 */
UNIT_WITH(test_disk__half_of_an_old_snapshot_is_pruned, bed_make_dir, bed_remove_dir)
{
    const char *dir = *state;
    struct disk *disk = bed_open_disk(dir);
    put_snapshot(dir, 5);
    bed_file_write(dir, "raft/snapshot-1-8-4", "x", 1);
    bed_file_write(dir, "raft/snapshot-1-9-3.meta", "x", 1); /* these two are being stored */
    bed_file_write(dir, "raft/snapshot-1-10-6.meta", "x", 1);
    assert_int_equal(disk_old_remove(disk), 0);
    assert_false(bed_file_exists(dir, "raft/snapshot-1-8-4"));
    assert_true(bed_file_exists(dir, "raft/snapshot-1-9-3.meta"));
    assert_true(bed_file_exists(dir, "raft/snapshot-1-10-6.meta") && has_snapshot(dir, 5));
    disk_close(disk, nullptr, nullptr);
}
