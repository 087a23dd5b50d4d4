/* Decides whether the disk does its work in time, for work that is slow or hangs without an error.
 *
 * The watchdog finds a disk stalled while one write has taken 2 s. A disk is *slow* while its
 * writes keep taking as long as an election timeout; a single such write may be a pause of the
 * process. Other work has no watchdog, and is reported once it has lasted DISK_PACE_HANG_NS.
 *
 * Pure: the disk passes in durations and the time of each tick. */
#ifndef RAFT_DISK_DISK_PACE_H_
#define RAFT_DISK_DISK_PACE_H_

#include <stdint.h>

#include "fsm/base/units.h"

#define DISK_PACE_SLOW_NS (500 * NS_PER_MS)
#define DISK_PACE_HANG_NS (10 * NS_PER_S)
/* After this long without a log write, earlier slow writes are forgotten. */
#define DISK_PACE_FORGET_NS (10 * NS_PER_S)

enum disk_work {
    /* Entries are waiting for a new segment: some are pending, but no log write is in progress. */
    DISK_WORK_SEGMENT,
    DISK_WORK_SNAPSHOT_STORE,
    DISK_WORK_SNAPSHOT_READ,
    DISK_WORK_TRUNCATE,
    /* Creating or deleting the reserve file, measuring the free space, or removing old files. */
    DISK_WORK_UPKEEP,
    DISK_WORK_SCAN,
    DISK_WORK_COUNT,
};

struct disk_pace;

struct disk_pace *disk_pace_create(void);
void disk_pace_destroy(struct disk_pace *pace);

/* Records that a write to the log has completed after `took_ns`. */
void disk_pace_note_write(struct disk_pace *pace, uint64_t took_ns);

/* Measures how long each kind of disk work has been running; call it at each tick. `busy` says
 * which kinds are in progress. Returns true if a problem (slow writes or hanging work) has begun or
 * ended. */
bool disk_pace_tick(struct disk_pace *pace, uint64_t now_ns, const bool busy[DISK_WORK_COUNT]);

/* Returns true while this node's log writes are so slow that it should not be the leader. */
bool disk_pace_is_slow(const struct disk_pace *pace);

/* Returns a sentence that describes slow writes or hanging work, or NULL if there is neither. The
 * string is valid until the next tick. */
const char *disk_pace_problem(const struct disk_pace *pace);

#endif
