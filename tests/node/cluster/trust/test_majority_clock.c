/* Which of several wall clocks counts. */
#include "node/cluster/trust/majority_clock.h"
#include "tests/unit.h"

#define YEAR_S 31536000u
#define NOW_S  1800000000u

UNIT(test_majority_clock__most_clocks_count_whoever_is_asked_first)
{
    static const struct {
        uint64_t clocks_s[5];
        unsigned count;
        uint64_t expected_s;
    } rows[] = {
        {{0}, 0, 0},
        {{NOW_S}, 1, NOW_S},
        {{NOW_S, NOW_S + MAJORITY_CLOCK_SKEW_S}, 2, NOW_S},
        {{NOW_S, NOW_S + MAJORITY_CLOCK_SKEW_S + 1}, 2, 0},
        {{NOW_S + YEAR_S, NOW_S, NOW_S + 1}, 3, NOW_S},
        {{NOW_S, 0, NOW_S + 1}, 3, NOW_S},
        {{NOW_S, NOW_S - YEAR_S, NOW_S + YEAR_S}, 3, 0},
        {{NOW_S + YEAR_S, NOW_S + YEAR_S, NOW_S, NOW_S}, 4, 0},
        {{NOW_S + YEAR_S, NOW_S + YEAR_S, NOW_S, NOW_S, NOW_S}, 5, NOW_S},
    };
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        assert_int_equal(majority_clock_s(rows[i].clocks_s, rows[i].count), rows[i].expected_s);
    }
}
