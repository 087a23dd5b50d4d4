/* A node that is stopped in the middle of what libraft does to its files: nothing is touched behind
 * the end, and the next start finds a sound directory. */
#include "raft/disk/disk.h"

#include <dirent.h>
#include <string.h>

#include "raft/disk/disk_internal.h"
#include "raft/disk/disk_trace.h"
#include "tests/raft/disk/disk_bed.h"
#include "tests/unit.h"

#define TURNS       10u /* of the loop, until a snapshot is stored and reported */
#define CUT_HELD_MS 100u

/* --- a cut that lasts */

struct slow_cut {
    struct disk_bed *node;
    struct raft_tracer tracer;
    uv_timer_t timer;
    uv_sem_t goes_on;
    atomic_bool under_way;
    bool closed_before; /* libraft, while it was under way */
};

static void on_trace(struct raft_tracer *tracer, int type, const void *info)
{
    struct slow_cut *cut = tracer->impl;
    const struct trace_place *place =
        type == RAFT_TRACER_DIAGNOSTIC ? trace_place_find(info) : nullptr;
    if (place != nullptr && place->kind == TRACE_KIND_SEGMENT_CUT &&
        !atomic_exchange(&cut->under_way, true)) {
        uv_sem_wait(&cut->goes_on);
    }
    struct raft_tracer *disk = &cut->node->disk->tracer;
    disk->emit(disk, type, info);
}

static void on_cut_timer(uv_timer_t *timer)
{
    struct slow_cut *cut = timer->data;
    cut->closed_before = cut->node->raft_closed;
    uv_sem_post(&cut->goes_on);
    uv_close((uv_handle_t *)timer, nullptr);
}

static void slow_cut_begin(struct slow_cut *cut, struct disk_bed *node)
{
    cut->node = node;
    cut->tracer = (struct raft_tracer){.impl = cut, .version = 2, .emit = on_trace};
    cut->timer.data = cut;
    assert_int_equal(uv_sem_init(&cut->goes_on, 0), 0);
    assert_int_equal(uv_timer_init(&node->loop, &cut->timer), 0);
    struct raft_io *io = &node->disk->io;
    raft_uv_set_tracer(io, &cut->tracer);
    assert_int_equal(io->truncate(io, raft_last_index(&node->raft)), 0);
    while (!atomic_load(&cut->under_way)) {
        (void)uv_run(&node->loop, UV_RUN_ONCE);
    }
    assert_int_equal(uv_timer_start(&cut->timer, on_cut_timer, CUT_HELD_MS, 0), 0);
}

/* A snapshot that is given up at the end must not end the wait for the cut. */
UNIT_WITH(test_disk__stays_open_until_the_log_is_cut, bed_make_dir, bed_remove_dir)
{
    struct disk_bed *node = bed_create(*state);
    bed_start(node);
    bed_write(node, 12, 104);
    struct slow_cut cut = {0};
    slow_cut_begin(&cut, node);
    raft_set_snapshot_threshold(&node->raft, 1);
    assert_int_equal(bed_propose(node, 104), 0);
    assert_true(node->raft.legacy.snapshot_taking);
    bed_stop(node);
    assert_false(cut.closed_before);
    uv_sem_destroy(&cut.goes_on);
    bed_destroy(node);
}

/* --- at every turn of the loop */

static unsigned count_descriptors(void)
{
    DIR *descriptors = opendir("/proc/self/fd");
    assert_non_null(descriptors);
    unsigned count = 0;
    while (readdir(descriptors) != nullptr) {
        count++;
    }
    (void)closedir(descriptors);
    return count;
}

static void stop_after(struct disk_bed *node, unsigned turns)
{
    for (unsigned idx = 0; idx < turns; idx++) {
        (void)uv_run(&node->loop, UV_RUN_ONCE);
    }
    bed_stop(node);
    assert_int_equal(node->failures, 0);
}

UNIT_WITH(test_disk__stops_while_a_snapshot_is_stored, bed_make_dir, bed_remove_dir)
{
    struct disk_bed *node = bed_create(*state);
    bed_start(node);
    bed_stop(node);
    unsigned descriptors = count_descriptors();
    for (unsigned turns = 0; turns < TURNS; turns++) {
        bed_start(node);
        bed_write(node, 3, 104);
        raft_set_snapshot_threshold(&node->raft, 1);
        assert_int_equal(bed_propose(node, 104), 0);
        assert_true(node->raft.legacy.snapshot_taking);
        stop_after(node, turns);
        assert_int_equal(count_descriptors(), descriptors);
    }
    bed_destroy(node);
}

UNIT_WITH(test_disk__stops_while_a_snapshot_is_installed, bed_make_dir, bed_remove_dir)
{
    struct disk_bed *node = bed_create(*state);
    bed_start(node);
    bed_stop(node);
    unsigned descriptors = count_descriptors();
    for (unsigned turns = 0; turns < TURNS; turns++) {
        bed_start(node);
        bed_write(node, 3, 104);
        bed_receive_snapshot(node);
        stop_after(node, turns);
        assert_int_equal(count_descriptors(), descriptors);
    }
    bed_destroy(node);
}
