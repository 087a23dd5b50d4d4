/* Bounds on times in unit tests. A busy machine misses them, so they are enforced only by
 * `tests/bench/run bounds`, in the programs that have the label `time_bound`. */
#ifndef TESTS_BENCH_TIME_BOUND_H_
#define TESTS_BENCH_TIME_BOUND_H_

#include <stdlib.h>

static inline bool time_bounds_apply(void)
{
    return getenv("TENURE_TIME_BOUNDS") != nullptr;
}

#endif
