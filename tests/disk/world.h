/* What all parts of the test share: the seed's random numbers, the time, the trace and the verdict.
 *
 * Each life of the node is a child process, so that a kill is a real exit. Whatever must outlast a
 * life is in memory from world_share(). */
#ifndef TESTS_DISK_WORLD_H_
#define TESTS_DISK_WORLD_H_

#include <limits.h>
#include <stddef.h>
#include <stdint.h>

#include "fsm/base/check.h"
#include "fsm/base/rng.h"

/* The situations that the seeds are meant to reach. A run counts them. */
enum event {
    EVENT_CLOSE,
    EVENT_KILL,
    EVENT_KILL_IN_START,
    EVENT_POWER_CUT,
    EVENT_TORN_LOG,
    EVENT_TRUNCATION,
    EVENT_TRUNCATED_CHANGE,
    EVENT_TRUNCATED_OWN_ENTRY,
    EVENT_SNAPSHOT_TAKEN,
    EVENT_SNAPSHOT_REWRITTEN,
    EVENT_SNAPSHOT_INSTALLED,
    EVENT_SNAPSHOT_SENT,
    EVENT_ELECTION_WON,
    EVENT_OWN_CHANGE,
    EVENT_COMMIT_WITH_DISK,
    EVENT_COMMIT_WITHOUT_DISK,
    EVENT_MARK_STORED,
    EVENT_FAILING_SEED,
    EVENT_FAILED_CALL,
    EVENT_FAILED_START,
    EVENT_STOP,
    EVENT_COUNT,
};

struct world {
    char dir[PATH_MAX / 4]; /* The node's data directory, without symbolic links. */
    bool verbose;
    bool prints_stacks;           /* Of each call that fails, for `places`. */
    uint64_t events[EVENT_COUNT]; /* Of all seeds so far. */

    struct rng rng;
    uint64_t now_ms;
    size_t segment_len;      /* Replaces the product's 8 MiB, so that segments fill up. */
    size_t entry_words_max;  /* How much the lengths of commands vary, in words of 8 bytes. */
    unsigned turn_per_mille; /* How often an event ends the loop's turn. */
    bool joins;      /* True if the node begins with an empty log, and does not bootstrap. */
    bool calls_fail; /* True if file calls may fail in this seed. */
    /* True from a power cut, or a lost closing note, until a start has succeeded. Only then may a
     * start mark the log as incomplete. */
    bool may_be_torn;
    char failure[640]; /* Why the seed has failed; empty if it has not, or by a crash. */
};

extern struct world *world;

/* Returns zeroed memory that this process shares with its future children. It is never freed. */
void *world_share(size_t len);

/* Draws the settings of `seed`. */
void world_reset(uint64_t seed);

/* Returns a random number from `low` to `high`, both included. */
uint64_t between(uint64_t low, uint64_t high);
bool chance(unsigned per_mille);

const char *base_name(const char *path);

/* Stores the path of the open file `fd`. */
void path_of(int fd, char out_path[PATH_MAX]);

/* Prints a line of the trace, if the run is verbose. */
[[gnu::format(printf, 1, 2)]] void say(const char *format, ...);

/* Fails the seed and ends the life, unless `holds`. The text names the failure. */
[[gnu::format(printf, 2, 3)]] void expect(bool holds, const char *format, ...);

/* Defines on_NAME, to which the linker sends all calls of NAME (`--wrap`, CMakeLists.txt), and
 * declares the original as real_NAME. */
#define WRAP(type, name, ...)                                                                      \
    type real_##name(__VA_ARGS__) __asm__("__real_" #name);                                        \
    type on_##name(__VA_ARGS__) __asm__("__wrap_" #name);                                          \
    type on_##name(__VA_ARGS__)

#endif
