/* `raft_disk_random FOLDER FIRST_SEED COUNT [-v | -s]`: the real disk backend against a reference.
 *
 * A seed is a series of lives of one node on a new directory in FOLDER. With -v the program prints
 * each step, and keeps the directory. With -s it prints the stack of each file call that fails.
 * README.md says what is checked. */
#include <ftw.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "tests/disk/life.h"
#include "tests/disk/own_files.h"
#include "tests/disk/pool.h"
#include "tests/disk/power.h"
#include "tests/disk/reference.h"
#include "tests/disk/world.h"

#define LIVES        8u
#define FAILURES_MAX 10u

/* A run of this many seeds fails if it has missed one of the events. */
#define SEEDS_FOR_ALL_EVENTS 200u

static const char *const event_names[EVENT_COUNT] = {
    [EVENT_CLOSE] = "closes",
    [EVENT_KILL] = "kills",
    [EVENT_KILL_IN_START] = "kills during a start",
    [EVENT_POWER_CUT] = "power cuts",
    [EVENT_TORN_LOG] = "starts with a torn log",
    [EVENT_TRUNCATION] = "truncations",
    [EVENT_TRUNCATED_CHANGE] = "truncations of a change",
    [EVENT_TRUNCATED_OWN_ENTRY] = "truncations of the node's own entries",
    [EVENT_SNAPSHOT_TAKEN] = "snapshots taken",
    [EVENT_SNAPSHOT_REWRITTEN] = "snapshots rewritten",
    [EVENT_SNAPSHOT_INSTALLED] = "snapshots installed",
    [EVENT_SNAPSHOT_SENT] = "snapshots sent",
    [EVENT_ELECTION_WON] = "elections won",
    [EVENT_OWN_CHANGE] = "changes proposed",
    [EVENT_COMMIT_WITH_DISK] = "commits of entries that the leader has stored",
    [EVENT_COMMIT_WITHOUT_DISK] = "commits ahead of the leader's disk",
    [EVENT_MARK_STORED] = "changes of a mark",
    [EVENT_FAILING_SEED] = "seeds in which a file call fails",
    [EVENT_FAILED_CALL] = "failed file calls",
    [EVENT_FAILED_START] = "starts that a failed call has ended",
    [EVENT_STOP] = "later stops after a failed call",
};

/* The run's own directory, with the node's and the attic of power.h in it. */
static char root[sizeof world->dir - 8];
static char attic[sizeof world->dir];

/* The parent frees memory in each seed, and a large quarantine would slow each fork. */
const char *__asan_default_options(void);
[[gnu::visibility("default")]] const char *__asan_default_options(void)
{
    return "quarantine_size_mb=4:malloc_context_size=8";
}

static int on_remove(const char *path, const struct stat *, int, struct FTW *place)
{
    return place->level > 0 ? remove(path) : 0;
}

static void empty_root(void)
{
    CHECK(nftw(root, on_remove, 4, FTW_DEPTH | FTW_PHYS) == 0);
}

static bool make_root(const char *folder)
{
    char *path = realpath(folder, nullptr);
    bool made =
        path != nullptr &&
        snprintf(root, sizeof root, "%s/raft-disk-random-XXXXXX", path) < (int)sizeof root &&
        mkdtemp(root) != nullptr;
    free(path);
    (void)snprintf(world->dir, sizeof world->dir, "%s/node", root);
    (void)snprintf(attic, sizeof attic, "%s/attic", root);
    return made;
}

/* Returns false, with the reason in world->failure, if the life has failed. */
static bool play_life(struct life_plan plan)
{
    pid_t pid = fork();
    CHECK(pid >= 0);
    if (pid == 0) {
        life_play(plan);
    }
    int status;
    CHECK(waitpid(pid, &status, 0) == pid);
    if (status != 0) {
        if (world->failure[0] == '\0') {
            (void)snprintf(world->failure, sizeof world->failure, "the node crashes: %s",
                           WIFSIGNALED(status) ? strsignal(WTERMSIG(status)) : "see above");
        }
        return false;
    }
    if (plan.ends_in_power_cut) {
        power_cut();
        world->may_be_torn = true;
    }
    return true;
}

static bool play_seed(uint64_t seed)
{
    empty_root();
    CHECK(mkdir(attic, 0700) == 0);
    world_reset(seed);
    reference_reset();
    own_files_reset();
    power_reset(chance(400));
    life_reset();
    for (unsigned number = 1; number < LIVES; number++) {
        if (!play_life((struct life_plan){.ends_in_power_cut = power_may_fail() && chance(600)})) {
            return false;
        }
    }
    return play_life((struct life_plan){.only_starts = true});
}

/* Prints how often each event has occurred. Returns false if one never has. */
static bool report_events(void)
{
    bool all = true;
    for (size_t event = 0; event < EVENT_COUNT; event++) {
        (void)printf("%9" PRIu64 " %s\n", world->events[event], event_names[event]);
        all = all && world->events[event] > 0;
    }
    return all;
}

/* Returns true if all seeds pass. */
static bool play_seeds(uint64_t first, uint64_t count)
{
    uint64_t played = 0;
    unsigned failed = 0;
    for (; played < count && failed < FAILURES_MAX; played++) {
        uint64_t failed_calls = world->events[EVENT_FAILED_CALL];
        if (!play_seed(first + played)) {
            (void)printf("FAILED seed=%" PRIu64 ": %s\n", first + played, world->failure);
            failed++;
        }
        world->events[EVENT_FAILING_SEED] += world->events[EVENT_FAILED_CALL] > failed_calls;
    }
    bool too_narrow = !report_events() && played >= SEEDS_FOR_ALL_EVENTS;
    if (too_narrow) {
        (void)printf("FAILED: the seeds have missed one of these events\n");
    }
    (void)printf("%u of %" PRIu64 " seeds failed%s\n", failed, played,
                 failed > 0 ? "; `tests/disk/run random 1 SEED -v` replays one" : "");
    return failed == 0 && !too_narrow;
}

int main(int argc, char **argv)
{
    world = world_share(sizeof *world);
    world->verbose = argc == 5 && strcmp(argv[4], "-v") == 0;
    world->prints_stacks = argc == 5 && strcmp(argv[4], "-s") == 0;
    bool is_valid = argc == 4 || world->verbose || world->prints_stacks;
    uint64_t count = is_valid ? strtoull(argv[3], nullptr, 10) : 0;
    if (count == 0) {
        (void)fprintf(stderr, "usage: raft_disk_random FOLDER FIRST_SEED COUNT [-v | -s]\n");
        return 2;
    }
    if (!make_root(argv[1])) {
        (void)fprintf(stderr, "raft_disk_random: cannot make a directory in %s\n", argv[1]);
        return 2;
    }
    (void)setvbuf(stdout, nullptr, _IONBF, 0); /* a life ends without a flush */
    pool_init();
    power_init(attic);
    reference_init();
    own_files_init();
    bool passed = play_seeds(strtoull(argv[2], nullptr, 10), count);
    if (world->verbose) {
        (void)printf("the data directory is %s\n", world->dir);
    } else {
        empty_root();
        CHECK(rmdir(root) == 0);
    }
    return passed ? 0 : 1;
}
