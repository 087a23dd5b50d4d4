/* The cluster clock at both sides of each edge: continuation, fractions, the lead, lost time. */
#include "raft/replica/cluster_clock.h"
#include "tests/unit.h"

#define MS 1000000ull
#define T0 (10000 * MS) /* not zero, so that a mix-up of absolute and relative time shows */

static struct cluster_clock started_at(uint64_t applied_ms)
{
    struct cluster_clock clock;
    cluster_clock_start(&clock, applied_ms, T0);
    return clock;
}

UNIT(test_cluster_clock__continues_from_the_last_applied_stamp)
{
    struct cluster_clock clock = started_at(777);
    assert_int_equal(cluster_clock_stamp(&clock, T0), 777);
    assert_int_equal(cluster_clock_stamp(&clock, T0 + 20 * MS), 797);
}

UNIT(test_cluster_clock__cuts_fractions_but_keeps_them)
{
    struct cluster_clock clock = started_at(0);
    assert_int_equal(cluster_clock_stamp(&clock, T0 + MS - 1), 0);
    assert_int_equal(cluster_clock_stamp(&clock, T0 + MS), 1);
    /* A hundred readings, a third of a millisecond apart, lose nothing. */
    for (uint64_t step = 1; step <= 100; step++) {
        (void)cluster_clock_stamp(&clock, T0 + MS + step * MS / 3);
    }
    assert_int_equal(cluster_clock_stamp(&clock, T0 + MS + 100 * MS / 3), 34);
}

UNIT(test_cluster_clock__stops_at_its_lead_while_nothing_commits)
{
    struct cluster_clock clock = started_at(100);
    assert_int_equal(cluster_clock_stamp(&clock, T0 + 499 * MS), 599);
    assert_int_equal(cluster_clock_stamp(&clock, T0 + 500 * MS), 600);
    assert_int_equal(cluster_clock_stamp(&clock, T0 + 60000 * MS), 600);
}

UNIT(test_cluster_clock__never_catches_up_what_an_outage_cost)
{
    struct cluster_clock clock = started_at(0);
    uint64_t stamp_ms = cluster_clock_stamp(&clock, T0 + 8000 * MS);
    cluster_clock_committed(&clock, stamp_ms, T0 + 8000 * MS);
    assert_int_equal(cluster_clock_stamp(&clock, T0 + 8001 * MS), 501);
    assert_int_equal(clock.lost_ns, 7500 * MS);
}

UNIT(test_cluster_clock__loses_an_outage_that_nobody_looked_at)
{
    struct cluster_clock clock = started_at(0);
    uint64_t stamp_ms = cluster_clock_stamp(&clock, T0 + 10 * MS);
    /* Written before the stall, committed after it. */
    cluster_clock_committed(&clock, stamp_ms, T0 + 9000 * MS);
    assert_int_equal(cluster_clock_stamp(&clock, T0 + 9001 * MS), 501);
}

UNIT(test_cluster_clock__keeps_time_when_commits_are_slow_but_steady)
{
    struct cluster_clock clock = started_at(0);
    uint64_t in_flight_ms = 0;
    /* Each stamp is committed one interval after it was given. */
    for (uint64_t now_ms = 0; now_ms <= 10000; now_ms += 250) {
        cluster_clock_committed(&clock, in_flight_ms, T0 + now_ms * MS);
        in_flight_ms = cluster_clock_stamp(&clock, T0 + now_ms * MS);
    }
    assert_int_equal(in_flight_ms, 10000);
    assert_int_equal(clock.lost_ns, 0);
}

UNIT(test_cluster_clock__ignores_commits_out_of_order)
{
    struct cluster_clock clock = started_at(0);
    cluster_clock_committed(&clock, 300, T0 + 400 * MS);
    cluster_clock_committed(&clock, 100, T0 + 400 * MS);
    assert_int_equal(cluster_clock_stamp(&clock, T0 + 5000 * MS), 800);
}
