/* When a node's writes count as stalled, and when that ends. */
#include "fsm/base/units.h"
#include "node/router/write_watchdog.h"
#include "tests/unit.h"

static const struct write_sample waiting = {
    .cluster_commits = true, .waiting = true, .timeout_ns = 8 * NS_PER_S};
static const struct write_sample idle = {.cluster_commits = true, .timeout_ns = 8 * NS_PER_S};

static bool is_stalled_after(struct write_watchdog *watchdog, struct write_sample sample,
                             unsigned ms)
{
    for (unsigned i = 0; i < ms / 100; i++) {
        write_watchdog_update(watchdog, &sample, watchdog->sampled_ns + 100 * NS_PER_MS);
    }
    return watchdog->stalled;
}

UNIT(test_write_watchdog__rare_answers_are_no_stall_and_one_ends_it)
{
    struct write_watchdog watchdog = {0};
    struct write_sample sample = waiting;
    for (sample.answers = 0; sample.answers < 5; sample.answers++) {
        assert_false(is_stalled_after(&watchdog, sample, 7900));
    }
    assert_true(is_stalled_after(&watchdog, sample, 8100));
    sample.answers++;
    assert_false(is_stalled_after(&watchdog, sample, 100));
}

UNIT(test_write_watchdog__gaps_hide_no_stall_but_idleness_ends_it)
{
    struct write_watchdog watchdog = {0};
    assert_false(is_stalled_after(&watchdog, waiting, 5000));
    assert_false(is_stalled_after(&watchdog, idle, 1000));
    assert_true(is_stalled_after(&watchdog, waiting, 4000));
    assert_true(is_stalled_after(&watchdog, waiting, 60000));
    assert_true(is_stalled_after(&watchdog, idle, 7900));
    assert_false(is_stalled_after(&watchdog, idle, 100));
}

UNIT(test_write_watchdog__an_outage_or_a_pause_is_no_stall)
{
    struct write_watchdog watchdog = {0};
    struct write_sample outage = waiting;
    outage.cluster_commits = false;
    assert_false(is_stalled_after(&watchdog, outage, 60000));
    write_watchdog_update(&watchdog, &waiting, watchdog.sampled_ns + 60 * NS_PER_S);
    assert_false(is_stalled_after(&watchdog, waiting, 7000));
}
