/* The rule by which timeouts follow `election` and stretch. */
#include "raft/timing/timeouts.h"

#include "tests/unit.h"

static uint64_t ms_of(const struct timeouts *timeouts, enum timeout timeout)
{
    return ns_to_ms_floor(timeouts_ns(timeouts, timeout));
}

/* Reports three delays, which end at 101, 102 and 103 s. */
static struct timeouts *after_three(enum delay kind, uint64_t delay_ms)
{
    struct timeouts *timeouts = timeouts_create(500);
    for (uint64_t at_s = 101; at_s <= 103; at_s++) {
        assert_int_equal(ms_of(timeouts, TIMEOUT_ELECTION), 500);
        timeouts_note(timeouts, kind, ms_to_ns(delay_ms), at_s * NS_PER_S);
    }
    return timeouts;
}

UNIT(test_timeouts__follow_the_option)
{
    struct timeouts *timeouts = timeouts_create(3000);
    assert_int_equal(ms_of(timeouts, TIMEOUT_SILENT), 1800);
    timeouts_destroy(timeouts);
    timeouts = timeouts_create(200);
    assert_int_equal(ms_of(timeouts, TIMEOUT_ELECTION), 200);
    assert_int_equal(ms_of(timeouts, TIMEOUT_SILENT), 300);
    timeouts_destroy(timeouts);
}

UNIT(test_timeouts__one_gap_changes_nothing_however_often_it_is_reported)
{
    struct timeouts *timeouts = timeouts_create(500);
    for (uint64_t ms = 0; ms < 5; ms++) {
        timeouts_note(timeouts, DELAY_PAUSE, ms_to_ns(900 + ms), ms_to_ns(100000 + ms));
    }
    assert_int_equal(ms_of(timeouts, TIMEOUT_SILENT), 300);
    assert_int_equal(timeouts_starvation(timeouts).last_ns, 0);
    timeouts_destroy(timeouts);
}

UNIT(test_timeouts__repeated_pauses_stretch_them_until_they_end)
{
    struct timeouts *timeouts = after_three(DELAY_PAUSE, 750);
    assert_int_equal(ms_of(timeouts, TIMEOUT_ELECTION), 3000);
    assert_int_equal(ms_of(timeouts, TIMEOUT_SILENT), 1800);
    timeouts_tick(timeouts, 113 * NS_PER_S);
    assert_int_equal(ms_of(timeouts, TIMEOUT_SILENT), 300);
    assert_int_equal(timeouts_starvation(timeouts).pause_ns, ms_to_ns(750));
    timeouts_destroy(timeouts);
}

UNIT(test_timeouts__slow_commits_do_not_hide_a_hung_leader)
{
    struct timeouts *timeouts = after_three(DELAY_COMMIT, 1000);
    assert_int_equal(ms_of(timeouts, TIMEOUT_ELECTION), 4000);
    assert_int_equal(ms_of(timeouts, TIMEOUT_SILENT), 300);
    timeouts_destroy(timeouts);
}

UNIT(test_timeouts__failovers_are_no_late_heartbeats)
{
    struct timeouts *timeouts = timeouts_create(500);
    for (uint64_t at_s = 1; at_s <= 8; at_s++) {
        timeouts_note_heartbeat(timeouts, min_u64(at_s, 5), ms_to_ns(50), at_s * NS_PER_S);
        assert_int_equal(ms_of(timeouts, TIMEOUT_ELECTION), at_s < 8 ? 500 : 3800);
    }
    timeouts_destroy(timeouts);
}

UNIT(test_timeouts__failed_elections_lengthen_the_next_up_to_a_limit)
{
    struct timeouts *timeouts = timeouts_create(500);
    timeouts_set_failed_elections(timeouts, 1);
    assert_int_equal(ms_of(timeouts, TIMEOUT_ELECTION), 1000);
    timeouts_set_failed_elections(timeouts, 100);
    assert_int_equal(ms_of(timeouts, TIMEOUT_ELECTION), 2000);
    timeouts_destroy(timeouts);
}

UNIT(test_timeouts__a_pausing_voter_stretches_elections_but_hides_no_hung_leader)
{
    struct timeouts *timeouts = after_three(DELAY_VOTER, 750);
    assert_int_equal(ms_of(timeouts, TIMEOUT_ELECTION), 3000);
    assert_int_equal(ms_of(timeouts, TIMEOUT_SILENT), 300);
    timeouts_destroy(timeouts);
}
