/* What a caller is told at its deadline: that it was not done, where every sending was refused or
 * taken back, and that nobody knows, where one may still be executed. */
#include "node/router/router.h"

#include "tests/node/router/router_bed.h"
#include "tests/unit.h"

UNIT_WITH(test_router__deadline_without_a_leader_is_unavailable, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_orphan(bed);
    uint32_t call = bed_take(bed, "k", "a", 100);
    bed_run(bed, 99);
    assert_int_equal(bed->calls[call].replies, 0);
    bed_run(bed, 1);
    assert_int_equal(bed->calls[call].replies, 1);
    assert_int_equal(bed->calls[call].status, STATUS_NO_LEADER);
    assert_int_equal(bed->sending_count, 0);
    assert_int_equal(bed_stats(bed).settles, 0);
}

UNIT_WITH(test_router__deadline_after_refusals_only_is_unavailable, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed_follow(bed, 2, 1);
    uint32_t call = bed_take(bed, "k", "a", 100);
    while (bed->calls[call].replies == 0) {
        bed_refuse(bed, bed->sending_count - 1, STATUS_WRONG_TERM);
        bed_run(bed, 1);
    }
    assert_int_equal(bed->calls[call].replied_ns, bed->calls[call].deadline_ns);
    assert_int_equal(bed->calls[call].status, STATUS_WRONG_TERM);
    assert_true(router_idle(bed->router));
    assert_int_equal(bed_stats(bed).unconfirmed, 0);
}

UNIT_WITH(test_router__not_done_after_maybe_stays_maybe, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed_follow(bed, 2, 1);
    uint32_t call = bed_take(bed, "k", "a", 1000);
    bed_follow(bed, 3, 2); /* the first sending is lost */
    bed_refuse(bed, 1, STATUS_NOT_SERVING);
    bed_run(bed, 1000);
    assert_int_equal(bed->calls[call].status, STATUS_UNKNOWN);
    assert_int_equal(bed_stats(bed).settling, 1);
}

UNIT_WITH(test_router__a_late_refusal_of_every_copy_makes_it_not_done, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed_follow(bed, 2, 1);
    uint32_t call = bed_take(bed, "k", "a", 1000);
    bed_follow(bed, 3, 2);
    bed_refuse(bed, 0, STATUS_NOT_LEADER);
    bed_orphan(bed);
    bed_refuse(bed, 1, STATUS_NOT_SERVING);
    bed_run(bed, 1000);
    assert_int_equal(status_api_error(bed->calls[call].status), API_ERROR_UNAVAILABLE);
    assert_int_equal(bed_stats(bed).settling, 0);
}

UNIT_WITH(test_router__nothing_is_sent_at_or_after_the_deadline, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed_follow(bed, 2, 1);
    uint32_t call = bed_take(bed, "k", "a", 500); /* the same moment as sending again */
    bed_run(bed, 500);
    assert_int_equal(bed->sendings[bed->sending_count - 1].kind, OP_KIND_SETTLE);
    assert_int_equal(bed->sending_count, 2);
    assert_int_equal(bed->calls[call].status, STATUS_UNKNOWN);
    assert_int_equal(bed->calls[call].replied_ns, bed->calls[call].deadline_ns);
}

/* A certain refusal stays one however often it was repeated until the deadline. */
UNIT_WITH(test_router__any_number_of_refusals_is_not_done, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed_follow(bed, 2, 1);
    uint32_t call = bed_take(bed, "k", "a", 60000);
    for (unsigned i = 0; i < 200; i++) {
        uint32_t last = bed->sending_count - 1;
        bed_refuse(bed, last, STATUS_NOT_SERVING);
        while (bed->sending_count == last + 1) {
            bed_run(bed, 1);
        }
    }
    bed_refuse(bed, bed->sending_count - 1, STATUS_DISK_FULL);
    bed_orphan(bed);
    bed_run(bed, 60000);
    assert_int_equal(bed->sending_count, 201);
    assert_int_equal(bed->calls[call].status, STATUS_DISK_FULL);
    assert_int_equal(bed_stats(bed).settles, 0);
    assert_int_equal(bed_stats(bed).unconfirmed, 0);
}

/* `refused` further sendings are refused while the first one is open; then it is refused too. */
static enum status first_refused_last(struct bed *bed, unsigned refused)
{
    bed_open(bed);
    bed_follow(bed, 2, 1);
    uint32_t call = bed_take(bed, "k", "a", 60000);
    bed_follow(bed, 3, 2);
    for (unsigned i = 0; i < refused; i++) {
        uint32_t last = bed->sending_count - 1;
        bed_refuse(bed, last, STATUS_NOT_SERVING);
        bed_refuse(bed, last, STATUS_NOT_SERVING); /* a copy that the network made */
        while (bed->sending_count == last + 1) {
            bed_run(bed, 1);
        }
    }
    bed_orphan(bed);
    bed_refuse(bed, bed->sending_count - 1, STATUS_NOT_SERVING);
    bed_refuse(bed, 0, STATUS_NOT_LEADER);
    bed_run(bed, 60000);
    return bed->calls[call].status;
}

UNIT_WITH(test_router__a_refusal_counts_for_the_63_that_came_after_it, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    enum status st = first_refused_last(bed, 62);
    assert_int_equal(status_api_error(st), API_ERROR_UNAVAILABLE);
    assert_int_equal(bed_stats(bed).settles, 0);
}

UNIT_WITH(test_router__what_is_open_for_longer_stays_unknown, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    assert_int_equal(first_refused_last(bed, 63), STATUS_UNKNOWN);
    assert_int_equal(bed_stats(bed).settling, 1);
}

/* --- what the replica here has not submitted */

UNIT_WITH(test_router__what_still_waits_at_the_deadline_was_not_done, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed->withdrawable = true;
    uint32_t call = bed_take(bed, "k", "a", 100);
    bed_run(bed, 99);
    assert_int_equal(bed->withdrawn, 0);
    bed_run(bed, 1);
    assert_true(bed->sendings[0].withdrawn);
    assert_int_equal(bed->calls[call].status, STATUS_DEADLINE);
    assert_int_equal(bed_stats(bed).settles, 0);
    assert_int_equal(bed_stats(bed).unconfirmed, 0);
    assert_true(router_idle(bed->router));
}

UNIT_WITH(test_router__what_is_under_way_at_the_deadline_is_unknown, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    uint32_t call = bed_take(bed, "k", "a", 100);
    bed_run(bed, 100);
    assert_int_equal(bed->withdrawn, 0);
    assert_int_equal(bed->calls[call].status, STATUS_UNKNOWN);
    assert_int_equal(bed_stats(bed).settling, 1);
    bed_refuse(bed, 0, STATUS_DEADLINE); /* its completion finds nobody */
    assert_int_equal(bed_stats(bed).settling, 1);
}

/* Taking the last sending back says nothing of an earlier one. */
UNIT_WITH(test_router__what_is_taken_back_leaves_earlier_sendings_open, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed_follow(bed, 2, 1);
    uint32_t call = bed_take(bed, "k", "a", 100);
    bed_lead(bed, 2);
    bed->withdrawable = true;
    bed_run(bed, 100);
    assert_true(bed->sendings[1].withdrawn);
    assert_int_equal(bed->calls[call].status, STATUS_UNKNOWN);
    assert_int_equal(bed_stats(bed).settling, 1);
}

UNIT_WITH(test_router__what_was_answered_is_not_taken_back, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed->withdrawable = true;
    uint32_t call = bed_take(bed, "k", "a", 100);
    bed_refuse(bed, 0, STATUS_DEADLINE); /* the replica was first */
    bed_run(bed, 100);
    while (bed->sending_count > 1 && bed->calls[call].replies == 0) {
        bed_refuse(bed, bed->sending_count - 1, STATUS_DEADLINE);
    }
    assert_false(bed->sendings[0].withdrawn);
    assert_int_equal(bed->calls[call].status, STATUS_DEADLINE);
    assert_int_equal(bed_stats(bed).settles, 0);
}

UNIT_WITH(test_router__a_caller_that_leaves_takes_back_what_waits, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed->withdrawable = true;
    uint32_t call = bed_take(bed, "k", "a", 5000);
    bed_abandon(bed, call);
    assert_true(bed->sendings[0].withdrawn);
    assert_true(router_idle(bed->router));
    assert_int_equal(bed_stats(bed).settles, 0);
}

UNIT_WITH(test_router__settles_are_never_taken_back, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed_take(bed, "k", "a", 100);
    bed_run(bed, 100);
    bed->withdrawable = true;
    assert_int_equal(bed->sendings[1].kind, OP_KIND_SETTLE);
    bed_run(bed, 60000);
    router_end(bed->router, bed->now_ns);
    assert_int_equal(bed->withdrawn, 0);
    assert_true(router_idle(bed->router));
}
