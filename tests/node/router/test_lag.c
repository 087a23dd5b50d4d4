/* When a log position counts as behind its target, and when as caught up again. */
#include "node/router/lag.h"
#include "tests/unit.h"

#define STEP_MS        10u
#define ENTRIES_PER_MS 100u

/* The target grows steadily from `from_ms` to `to_ms`, and the position trails it by `delay_ms`.
 * Returns how often the verdict changed. */
static unsigned trail(struct lag *lag, uint64_t from_ms, uint64_t to_ms, uint64_t delay_ms)
{
    unsigned changes = 0;
    for (uint64_t ms = from_ms; ms < to_ms; ms += STEP_MS) {
        bool before = lag->behind;
        lag_update(lag, ms * ENTRIES_PER_MS, (ms - delay_ms) * ENTRIES_PER_MS, NS_PER_S,
                   ms_to_ns(ms));
        changes += lag->behind != before ? 1 : 0;
    }
    return changes;
}

UNIT(test_lag__a_stuck_position_is_behind_after_a_second)
{
    struct lag lag = {0};
    lag_update(&lag, 8, 7, NS_PER_S, NS_PER_S);
    lag_update(&lag, 8, 7, NS_PER_S, 2 * NS_PER_S - 1);
    assert_false(lag.behind);
    lag_update(&lag, 8, 7, NS_PER_S, 2 * NS_PER_S);
    assert_true(lag.behind);
    assert_int_equal(lag_ns(&lag, 3 * NS_PER_S), 2 * NS_PER_S);
    lag_update(&lag, 8, 8, NS_PER_S, 3 * NS_PER_S);
    assert_false(lag.behind);
    assert_int_equal(lag_ns(&lag, 3 * NS_PER_S), 0);
}

UNIT(test_lag__many_entries_for_a_moment_are_no_lag)
{
    struct lag lag = {0};
    assert_int_equal(trail(&lag, 10000, 60000, 900), 0);
    assert_int_equal(lag_ns(&lag, ms_to_ns(60000)), ms_to_ns(900));
}

UNIT(test_lag__the_verdict_does_not_flap)
{
    struct lag lag = {0};
    assert_int_equal(trail(&lag, 10000, 20000, 1200), 1);
    assert_int_equal(trail(&lag, 20000, 30000, 600), 0);
    assert_true(lag.behind);
    assert_int_equal(trail(&lag, 30000, 40000, 500), 1);
    assert_false(lag.behind);
}

UNIT(test_lag__a_target_that_goes_back_is_not_waited_for)
{
    struct lag lag = {0};
    lag_update(&lag, 100, 7, NS_PER_S, NS_PER_S);
    lag_update(&lag, 9, 8, NS_PER_S, 3 * NS_PER_S);
    assert_false(lag.behind);
}
