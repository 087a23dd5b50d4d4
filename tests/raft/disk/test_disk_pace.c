/* When a disk counts as slow, and when its other work counts as hanging, in virtual time. */
#include "raft/disk/disk_pace.h"
#include "tests/unit.h"

#include <string.h>

#define TICK_MS 50u

struct bench {
    struct disk_pace *pace;
    uint64_t now_ns;
    bool busy[DISK_WORK_COUNT];
};

static void run_ms(struct bench *bench, uint64_t ms)
{
    for (uint64_t passed_ms = 0; passed_ms < ms; passed_ms += TICK_MS) {
        bench->now_ns += ms_to_ns(TICK_MS);
        (void)disk_pace_tick(bench->pace, bench->now_ns, bench->busy);
    }
}

/* Returns whether the disk is slow after so many writes of that duration. */
static bool write_log(struct bench *bench, unsigned count, uint64_t took_ms)
{
    for (unsigned i = 0; i < count; i++) {
        run_ms(bench, took_ms);
        disk_pace_note_write(bench->pace, ms_to_ns(took_ms));
        run_ms(bench, TICK_MS);
    }
    return disk_pace_is_slow(bench->pace);
}

UNIT(test_disk_pace__three_slow_writes_make_a_slow_disk)
{
    struct bench bench = {.pace = disk_pace_create()};
    assert_false(write_log(&bench, 100, 499));
    assert_false(write_log(&bench, 2, 500));
    assert_null(disk_pace_problem(bench.pace));
    assert_true(write_log(&bench, 1, 1200));
    assert_string_equal(disk_pace_problem(bench.pace), "writes to the log take 1200 ms");
    assert_true(write_log(&bench, 5, 1));
    assert_false(write_log(&bench, 1, 1));
    assert_null(disk_pace_problem(bench.pace));
    disk_pace_destroy(bench.pace);
}

UNIT(test_disk_pace__every_other_write_counts_and_idleness_forgets)
{
    struct bench bench = {.pace = disk_pace_create()};
    for (unsigned i = 0; i < 5; i++) {
        (void)write_log(&bench, 1, 1);
        (void)write_log(&bench, 1, 900);
    }
    run_ms(&bench, 9900);
    assert_true(disk_pace_is_slow(bench.pace));
    run_ms(&bench, TICK_MS);
    assert_false(disk_pace_is_slow(bench.pace));
    disk_pace_destroy(bench.pace);
}

UNIT(test_disk_pace__any_work_that_hangs_is_reported)
{
    struct bench bench = {.pace = disk_pace_create()};
    for (unsigned work = 0; work < DISK_WORK_COUNT; work++) {
        bench.busy[work] = true;
        run_ms(&bench, 9950);
        assert_null(disk_pace_problem(bench.pace));
        run_ms(&bench, TICK_MS);
        assert_non_null(strstr(disk_pace_problem(bench.pace), "has taken 10 s"));
        assert_int_equal(disk_pace_is_slow(bench.pace), work == DISK_WORK_SEGMENT);
        bench.busy[work] = false;
        run_ms(&bench, TICK_MS);
        assert_null(disk_pace_problem(bench.pace));
    }
    disk_pace_destroy(bench.pace);
}

UNIT(test_disk_pace__a_paused_process_is_no_hanging_disk)
{
    struct bench bench = {.pace = disk_pace_create(), .busy[DISK_WORK_SCAN] = true};
    bench.now_ns += 60 * NS_PER_S;
    assert_false(write_log(&bench, 1, 1900));
    assert_null(disk_pace_problem(bench.pace));
    disk_pace_destroy(bench.pace);
}
