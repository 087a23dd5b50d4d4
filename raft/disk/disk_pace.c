/* A slow write raises a score and a quick one lowers it. The disk becomes slow at the top of the
 * range and recovers at its bottom, so that the result does not flap. */
#include "raft/disk/disk_pace.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "fsm/base/alloc.h"

/* The disk counts as slow once a score reaches SCORE_MAX. A slow log write adds this much to the
 * score and a quick one subtracts 1, so the score rises even if only every other write is slow. */
#define SCORE_PER_SLOW_WRITE 2u
#define SCORE_MAX            6u
#define PROBLEM_LEN          96u

/* The most time that one tick adds to the measured duration of disk work. A longer gap between
 * ticks means that the whole process was paused, which is not the disk's fault. */
#define STEP_NS_MAX (500 * NS_PER_MS)

struct disk_pace {
    unsigned score;
    bool writes_slow;
    uint64_t slow_write_ns; /* The duration of the last slow write. */
    uint64_t unwritten_ns;  /* The time since the last log write ended. */
    uint64_t busy_ns[DISK_WORK_COUNT];
    uint64_t tick_ns;
    /* The description of the current problem; empty if there is none. */
    char problem[PROBLEM_LEN];
};

static const char *const work_names[DISK_WORK_COUNT] = {
    [DISK_WORK_SEGMENT] = "waiting for a log segment",
    [DISK_WORK_SNAPSHOT_STORE] = "storing a snapshot",
    [DISK_WORK_SNAPSHOT_READ] = "reading a snapshot",
    [DISK_WORK_TRUNCATE] = "truncating the log",
    [DISK_WORK_UPKEEP] = "managing the reserve or removing old files",
    [DISK_WORK_SCAN] = "checking the files",
};

struct disk_pace *disk_pace_create(void)
{
    struct disk_pace *pace = xcalloc(1, sizeof *pace);
    return pace;
}

void disk_pace_destroy(struct disk_pace *pace)
{
    free(pace);
}

void disk_pace_note_write(struct disk_pace *pace, uint64_t took_ns)
{
    if (took_ns >= DISK_PACE_SLOW_NS) {
        pace->score = (unsigned)min_u64(pace->score + SCORE_PER_SLOW_WRITE, SCORE_MAX);
        pace->slow_write_ns = took_ns;
    } else if (pace->score > 0) {
        pace->score--;
    }
    pace->unwritten_ns = 0;
    pace->busy_ns[DISK_WORK_SEGMENT] = 0;
}

bool disk_pace_tick(struct disk_pace *pace, uint64_t now_ns, const bool busy[DISK_WORK_COUNT])
{
    uint64_t step_ns = min_u64(sub_or_zero_u64(now_ns, pace->tick_ns), STEP_NS_MAX);
    pace->tick_ns = now_ns;
    pace->unwritten_ns += step_ns;
    if (pace->unwritten_ns >= DISK_PACE_FORGET_NS) {
        pace->score = 0;
    }
    pace->writes_slow = pace->score == SCORE_MAX || (pace->writes_slow && pace->score > 0);
    bool had_problem = disk_pace_problem(pace) != nullptr;
    pace->problem[0] = '\0';
    for (unsigned work = 0; work < DISK_WORK_COUNT; work++) {
        pace->busy_ns[work] = busy[work] ? pace->busy_ns[work] + step_ns : 0;
        if (pace->busy_ns[work] >= DISK_PACE_HANG_NS) {
            (void)snprintf(pace->problem, sizeof pace->problem, "%s has taken %" PRIu64 " s so far",
                           work_names[work], (uint64_t)(pace->busy_ns[work] / NS_PER_S));
        }
    }
    if (pace->writes_slow) {
        (void)snprintf(pace->problem, sizeof pace->problem, "writes to the log take %" PRIu64 " ms",
                       ns_to_ms_floor(pace->slow_write_ns));
    }
    return had_problem != (disk_pace_problem(pace) != nullptr);
}

bool disk_pace_is_slow(const struct disk_pace *pace)
{
    return pace->writes_slow || pace->busy_ns[DISK_WORK_SEGMENT] >= DISK_PACE_HANG_NS;
}

const char *disk_pace_problem(const struct disk_pace *pace)
{
    return pace->problem[0] != '\0' ? pace->problem : nullptr;
}
