/* Counts of durations in fixed buckets from 0.1 ms to 10 s. Adding one is a few comparisons, so it
 * may be done for each request. Zeroed, it is empty. */
#ifndef FSM_BASE_HISTOGRAM_H_
#define FSM_BASE_HISTOGRAM_H_

#include <stdint.h>

#include "fsm/base/check.h"

#define HISTOGRAM_BUCKETS 17u

struct histogram {
    uint64_t counts[HISTOGRAM_BUCKETS]; /* durations per bucket; not cumulative */
    uint64_t sum_ns;
};

/* Returns the inclusive upper bound of bucket `idx` in nanoseconds; UINT64_MAX for the last
 * bucket. */
static inline uint64_t histogram_bound_ns(unsigned idx)
{
    static const uint64_t bounds_ns[HISTOGRAM_BUCKETS] = {
        100000,     250000,     500000,     1000000,     2500000,    5000000,
        10000000,   25000000,   50000000,   100000000,   250000000,  500000000,
        1000000000, 2500000000, 5000000000, 10000000000, UINT64_MAX,
    };
    CHECK(idx < HISTOGRAM_BUCKETS);
    return bounds_ns[idx];
}

static inline void histogram_add(struct histogram *histogram, uint64_t duration_ns)
{
    unsigned idx = 0;
    while (duration_ns > histogram_bound_ns(idx)) {
        idx++;
    }
    histogram->counts[idx]++;
    histogram->sum_ns += duration_ns;
}

#endif
