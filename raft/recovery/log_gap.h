/* Where the log and the token counter continue after a recovery or a restore.
 *
 * A late write carries an index or a term from before it was sent (node/dispatch/order/README.md).
 * The lost log may have gone further than the state that is left. If the new log used those numbers
 * again, a write that was sent before the loss would look newer than the writes after it. So the
 * new log leaves a gap. Nothing records how far the lost log went, so the gap is an assumption,
 * which docs/protocol.md states (1.7). Pure. */
#ifndef RAFT_RECOVERY_LOG_GAP_H_
#define RAFT_RECOVERY_LOG_GAP_H_

#include "fsm/codec/types.h"

/* The least gap between indexes: ten days at 10,000 entries a second.
 *
 * Each loss uses up two such spans. The Redis port compares indexes of 40 bits (redis_order.c),
 * which last for 63 losses. After that it refuses some writes of clients that have hung up, which
 * it could have served. That is why the index does not simply start at the token floor. */
#define LOG_GAP_INDEXES (UINT64_C(1) << 33)

/* The token floor grows by 1,024 a millisecond. Divided by this, it grows by 32,000 a second, which
 * a log does not keep up, and takes three days to pass through LOG_GAP_INDEXES. */
#define LOG_GAP_TOKENS_PER_INDEX 32u

/* The gap between terms: four hours at one election a second. A sidecar that follows a recovery
 * takes this step at once, so it must stay far below the step that fsck takes for damage. */
#define LOG_GAP_TERMS (UINT64_C(1) << 14)

/* The gap between tokens, where the wall clock does not make one. Origins come from the token
 * counter too, and a sidecar keeps one of the lost log. If another node drew it again, the
 * sidecar's callers would get that node's stored results. */
#define LOG_GAP_TOKENS (UINT64_C(1) << 33)

/* A floor that leads the wall clock by at most LOG_GAP_LEAD_SHORT, about a minute, gets the gap
 * LOG_GAP_TOKENS_MIN, which the clock passes in 64 ms. */
#define LOG_GAP_LEAD_SHORT (UINT64_C(1) << 26)
#define LOG_GAP_TOKENS_MIN (UINT64_C(1) << 16)

/* A double holds every token below this. The gap uses at most one part in LOG_GAP_ROOM_PARTS of the
 * tokens that are left below it, or beyond it of those below TOKEN_FLOOR_MAX. */
#define LOG_GAP_TOKEN_EXACT (UINT64_C(1) << 53)
#define LOG_GAP_ROOM_PARTS  16u

/* Returns the first index of the new log, for a state that ends at `last_index`.
 *
 * The same state may be restored again after the first new log is lost too. So the place within the
 * span follows the wall clock, by way of the token floor. The second log then starts above all of
 * the first, or else far below it, where the first one's indexes are refused as not yet reached. */
static inline uint64_t log_gap_first_index(uint64_t last_index, uint64_t token_floor)
{
    uint64_t span = last_index / LOG_GAP_INDEXES + 2;
    return span * LOG_GAP_INDEXES + token_floor / LOG_GAP_TOKENS_PER_INDEX % LOG_GAP_INDEXES;
}

/* Returns the value from which the token counter goes on, given the operator's or the wall clock's
 * `floor`, for a state whose counter is at `last_token`.
 *
 * Tokens go backwards at the next loss if the clock has not passed them by then. So the gap never
 * takes the counter past the clock, and is small for a floor that is just ahead of it. But if the
 * state is ahead of the clock, or the floor far ahead, the lost tokens may be too. Then only the
 * gap separates the new tokens from those, so it does not shrink. */
static inline uint64_t log_gap_token_floor(uint64_t floor, uint64_t clock_floor,
                                           uint64_t last_token)
{
    uint64_t room = (floor <= LOG_GAP_TOKEN_EXACT ? LOG_GAP_TOKEN_EXACT : TOKEN_FLOOR_MAX) - floor;
    uint64_t gap = min_u64(LOG_GAP_TOKENS, room / LOG_GAP_ROOM_PARTS);
    if (floor <= clock_floor) {
        return min_u64(floor + gap, clock_floor);
    }
    if (last_token <= clock_floor && floor - clock_floor <= LOG_GAP_LEAD_SHORT) {
        gap = min_u64(gap, LOG_GAP_TOKENS_MIN);
    }
    return floor + gap;
}

#endif
