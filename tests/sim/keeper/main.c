/* The simulator of C's keeper: `keeper_sim SEEDS [FIRST]` plays a history for each seed.
 *
 * The files of client/keeper run as they ship, between a program (program.h) and the state machine
 * (service.h). Only the clock, the threads and the calls to the node are stand-ins (seams.h).
 *
 * The first history that breaks a promise (promises.h) or crashes is cut down to the steps that it
 * needs for that, and printed. Histories run in a child process, so that a crash is a failure like
 * any other. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

#include "fsm/base/check.h"
#include "tests/sim/keeper/schedule.h"

/* Plays `count` seeds, beginning with the schedule's. The child shares the schedule's memory, and
 * leaves the last seed that it has begun there. */
static bool passes(struct schedule *schedule, uint64_t count)
{
    pid_t child = fork();
    CHECK(child >= 0);
    if (child == 0) {
        if (!schedule->is_printed) {
            (void)close(STDERR_FILENO);
        }
        for (uint64_t first = schedule->seed, i = 0; i < count; i++) {
            schedule->seed = first + i;
            schedule_play(schedule);
        }
        _exit(0);
    }
    int status = 0;
    CHECK(waitpid(child, &status, 0) == child);
    return status == 0;
}

/* Leaves out as many of `length` steps from `first` on as there are, if the history still fails. */
static void try_without(struct schedule *schedule, unsigned first, unsigned length)
{
    const struct schedule before = *schedule;
    for (unsigned i = first; i < first + length && i < SCHEDULE_STEPS; i++) {
        schedule->is_skipped[i] = true;
    }
    if (passes(schedule, 1)) {
        *schedule = before;
    }
}

static void shorten(struct schedule *schedule)
{
    for (unsigned length = 16; length > 0; length /= 2) {
        for (unsigned first = 0; first < SCHEDULE_STEPS; first++) {
            if (!schedule->is_skipped[first]) {
                try_without(schedule, first, length);
            }
        }
    }
}

/* Returns 0 unless the text is a positive number. */
static uint64_t number_of(const char *text)
{
    char *end = nullptr;
    long long number = strtoll(text, &end, 10);
    return *end == '\0' && number > 0 ? (uint64_t)number : 0;
}

int main(int argc, char **argv)
{
    uint64_t count = argc > 1 ? number_of(argv[1]) : 0;
    uint64_t first = argc > 2 ? number_of(argv[2]) : 1;
    if (argc > 3 || count == 0 || first == 0) {
        (void)fprintf(stderr, "usage: keeper_sim SEEDS [FIRST]\n");
        return 2;
    }
    (void)setvbuf(stdout, nullptr, _IOLBF, 0);
    struct schedule *schedule =
        mmap(nullptr, sizeof *schedule, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    CHECK(schedule != MAP_FAILED);
    schedule->seed = first;
    if (passes(schedule, count)) {
        (void)printf("%" PRIu64 " histories: every promise kept\n", count);
        return 0;
    }
    (void)printf("FAILED seed=%" PRIu64 "; to replay it: keeper_sim 1 %" PRIu64 "\n",
                 schedule->seed, schedule->seed);
    shorten(schedule);
    schedule->is_printed = true;
    (void)passes(schedule, 1);
    return 1;
}
