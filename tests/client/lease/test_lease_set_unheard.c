/* What happens to a lease unheard: while its listener is busy or its process stands still, behind
 * an answer that was lost, or to another process under our name. Times are seconds of a clock of
 * the test's own. */
#include "client/lease/lease_set.h"
#include "fsm/base/units.h"
#include "tests/client/lease/lease_set_bed.h"
#include "tests/unit.h"

#define TTL_MS    12000u /* a third of it is four seconds */
#define S(second) ((uint64_t)(second)*1000 * NS_PER_MS)

static const struct outcome renewed_5 = {.kind = OUTCOME_KIND_RENEWED, .token = 5};
static const struct outcome lapsed = {.kind = OUTCOME_KIND_LAPSED};

/* Our own lease, under another token. */
static struct outcome stale_of(uint64_t token)
{
    return (struct outcome){
        .kind = OUTCOME_KIND_STALE,
        .holder = {.owner = slice_text("me"), .state = LEASE_STATE_OWN, .token = token}};
}

struct bed {
    struct lease_set keeping;
    struct lease_set_entry *kept; /* "a", held with token 5 since second 1, which was told */
    uint64_t last_index;
};

static struct held_lease_answer answer_of(struct bed *bed, uint64_t number, uint64_t sent_ns,
                                          const struct outcome *outcome)
{
    return (struct held_lease_answer){.number = number,
                                      .sent_ns = sent_ns,
                                      .ttl_ms = TTL_MS,
                                      .outcome = outcome,
                                      .position = {.index = ++bed->last_index},
                                      .owner = slice_text("me")};
}

static uint64_t begin_acquire(struct bed *bed, uint64_t now_ns, uint64_t ttl_ms)
{
    uint64_t number = 0;
    const struct lease_set_request wish = {
        .ns = slice_text("default"), .key = slice_text("a"), .sent_ns = now_ns, .ttl_ms = ttl_ms};
    bed->kept = lease_set_acquire(&bed->keeping, &wish, &number);
    return number;
}

static void grant(struct bed *bed, uint64_t number, uint64_t now_ns, uint64_t token)
{
    const struct outcome granted = {.kind = OUTCOME_KIND_GRANTED, .token = token};
    const struct held_lease_answer answer = answer_of(bed, number, now_ns, &granted);
    lease_set_acquired(&bed->keeping, bed->kept, &answer, nullptr, now_ns);
}

static void expect_news(struct bed *bed, uint64_t now_ns, enum held_lease_state state,
                        uint64_t token)
{
    struct lease_set_event event;
    assert_true(lease_set_news(&bed->keeping, now_ns, &event));
    assert_int_equal(event.state, state);
    assert_int_equal(event.token, token);
}

static void expect_silence(struct bed *bed, uint64_t now_ns)
{
    struct lease_set_event event;
    assert_false(lease_set_news(&bed->keeping, now_ns, &event));
}

static int set_up(void **state)
{
    static struct bed bed;
    bed = (struct bed){0};
    lease_set_init(&bed.keeping);
    grant(&bed, begin_acquire(&bed, S(1), TTL_MS), S(1), 5);
    expect_news(&bed, S(1), HELD_LEASE_STATE_SAFE, 5);
    *state = &bed;
    return 0;
}

static int tear_down(void **state)
{
    struct bed *bed = *state;
    lease_set_deinit(&bed->keeping);
    return 0;
}

/* It is due now, to be renewed or to be established again, and gets that answer. */
static void renew(struct bed *bed, uint64_t now_ns, bool reestablish, const struct outcome *outcome)
{
    struct lease_set_entry *due = nullptr;
    bool reestablishes = !reestablish;
    assert_int_equal(gather_due(&bed->keeping, now_ns, &due, 1, &reestablishes), 1);
    assert_int_equal(reestablishes, reestablish);
    const struct held_lease_answer answer = answer_of(bed, due->renewal, now_ns, outcome);
    lease_set_renewed(&bed->keeping, due, &answer, now_ns);
}

static void expect_late(struct bed *bed, uint64_t token)
{
    struct lease_set_entry *late[2] = {nullptr};
    assert_int_equal(lease_set_late(&bed->keeping, late, 2), token != 0);
    if (token != 0) {
        assert_ptr_equal(late[0], bed->kept);
        assert_int_equal(bed->kept->leftover, token);
    }
}

/* --- a busy listener, or a process that stood still ------------------------------------------- */

/* It was not ours for a while, which whoever uses it has to hear. */
UNIT_WITH(test_lease_set__a_loss_is_told_before_the_return, set_up, tear_down)
{
    struct bed *bed = *state;
    renew(bed, S(14), false, &renewed_5);
    assert_true(lease_set_believes(bed->kept, S(14)));
    expect_news(bed, S(14), HELD_LEASE_STATE_LOST, 5);
    expect_news(bed, S(14), HELD_LEASE_STATE_SAFE, 5);
    expect_silence(bed, S(14));
}

/* Its owner stopped at the deadline, whether he was told of it or not. */
UNIT_WITH(test_lease_set__what_has_ended_unheard_is_not_established_again, set_up, tear_down)
{
    struct bed *bed = *state;
    renew(bed, S(14), false, &lapsed);
    assert_int_equal(lease_set_due_ns(&bed->keeping), UINT64_MAX);
    expect_news(bed, S(14), HELD_LEASE_STATE_LOST, 5);
    assert_true(bed->kept->lease.is_final);
    expect_silence(bed, S(14));
}

/* Likewise where only the second question would have come too late. */
UNIT_WITH(test_lease_set__what_ends_before_it_is_asked_for_again_is_lost, set_up, tear_down)
{
    struct bed *bed = *state;
    renew(bed, S(12), false, &lapsed);
    renew(bed, S(17), false, &lapsed);
    expect_news(bed, S(17), HELD_LEASE_STATE_LOST, 5);
    assert_true(bed->kept->lease.is_final);
    expect_silence(bed, S(17));
}

/* It was told lost, but not for good; it was back, and taken, before its listener had time. */
UNIT_WITH(test_lease_set__a_final_loss_is_told_behind_another, set_up, tear_down)
{
    struct bed *bed = *state;
    expect_news(bed, S(14), HELD_LEASE_STATE_LOST, 5);
    renew(bed, S(17), false, &renewed_5);
    const struct lease_set_loss loss = {.ns = bed->kept->ns,
                                        .key = bed->kept->key,
                                        .owner = slice_text("peer"),
                                        .token = 8,
                                        .position = {.index = ++bed->last_index}};
    lease_set_taken(&bed->keeping, &loss, S(17));
    expect_news(bed, S(17), HELD_LEASE_STATE_LOST, 5);
    assert_true(bed->kept->lease.is_final);
    expect_silence(bed, S(17));
}

/* Who acquires it hears by that what he has. */
UNIT_WITH(test_lease_set__a_loss_of_before_an_acquire_is_not_told, set_up, tear_down)
{
    struct bed *bed = *state;
    renew(bed, S(14), false, &lapsed);
    grant(bed, begin_acquire(bed, S(15), TTL_MS), S(15), 9);
    expect_news(bed, S(15), HELD_LEASE_STATE_SAFE, 9);
    expect_silence(bed, S(15));
}

/* --- another token ---------------------------------------------------------------------------- */

/* It was back before anybody looked, and whatever it guards refuses the token of before. */
UNIT_WITH(test_lease_set__another_token_is_told, set_up, tear_down)
{
    static const struct outcome again = {.kind = OUTCOME_KIND_REESTABLISHED, .token = 8};
    struct bed *bed = *state;
    renew(bed, S(5), false, &lapsed);
    renew(bed, S(5), true, &again);
    expect_news(bed, S(5), HELD_LEASE_STATE_SAFE, 8);
    expect_silence(bed, S(5));
    grant(bed, begin_acquire(bed, S(6), TTL_MS), S(6), 9); /* for whoever else here uses it */
    expect_news(bed, S(6), HELD_LEASE_STATE_SAFE, 9);
    expect_silence(bed, S(6));
}

/* --- a lost answer ---------------------------------------------------------------------------- */

/* The claim was done, and has left a second of the lease; the next renewal was due in two. */
UNIT_WITH(test_lease_set__what_may_have_been_shortened_is_renewed_at_once, set_up, tear_down)
{
    static const struct outcome renewed_9 = {.kind = OUTCOME_KIND_RENEWED, .token = 9};
    struct bed *bed = *state;
    const struct outcome stale = {
        .kind = OUTCOME_KIND_STALE,
        .holder = {.owner = slice_text("me"), .state = LEASE_STATE_OWN, .token = 9}};
    uint64_t number = begin_acquire(bed, S(3), 1000);
    lease_set_not_acquired(&bed->keeping, bed->kept, number, true, S(3));
    assert_false(lease_set_believes(bed->kept, S(4)));
    renew(bed, S(3), false, &stale);
    renew(bed, S(3), false, &renewed_9);
    assert_true(lease_set_believes(bed->kept, S(14)));
    expect_news(bed, S(4), HELD_LEASE_STATE_SAFE, 9);
    assert_int_equal(lease_set_due_ns(&bed->keeping), S(5));
}

/* Our claim was done, and a later one of another process under our name: only the first may be
 * ours, also where the renewal by its token fails. */
UNIT_WITH(test_lease_set__a_lost_acquire_excuses_one_token, set_up, tear_down)
{
    struct bed *bed = *state;
    struct lease_set_entry *due = nullptr;
    bool reestablish = false;
    const struct outcome ours = stale_of(9);
    const struct outcome elsewhere = stale_of(12);
    uint64_t number = begin_acquire(bed, S(5), TTL_MS);
    lease_set_not_acquired(&bed->keeping, bed->kept, number, true, S(5));
    renew(bed, S(5), false, &ours);
    assert_int_equal(gather_due(&bed->keeping, S(5), &due, 1, &reestablish), 1);
    assert_int_equal(due->token, 9);
    lease_set_not_renewed(&bed->keeping, due, false, S(5));
    renew(bed, S(6), false, &elsewhere);
    assert_false(lease_set_believes(bed->kept, S(6)));
    expect_news(bed, S(6), HELD_LEASE_STATE_LOST, 5);
    assert_true(bed->kept->lease.is_final);
    expect_late(bed, 0);
}

/* What is lost for good nobody asks for, however an acquire ends. */
UNIT_WITH(test_lease_set__a_lost_acquire_renews_nothing_that_is_lost, set_up, tear_down)
{
    static const struct outcome lost = {.kind = OUTCOME_KIND_LOST, .holder = {.token = 6}};
    struct bed *bed = *state;
    renew(bed, S(5), false, &lost);
    uint64_t number = begin_acquire(bed, S(6), 1000);
    lease_set_not_acquired(&bed->keeping, bed->kept, number, true, S(6));
    assert_int_equal(lease_set_due_ns(&bed->keeping), UINT64_MAX);
}

/* --- another process under our name ----------------------------------------------------------- */

static void hear_regrant(struct bed *bed, uint64_t index, uint64_t now_ns)
{
    const struct position position = {.index = index};
    lease_set_regranted(&bed->keeping, bed->kept->ns, bed->kept->key, position, now_ns);
}

/* D18: it may let the key go long before our next renewal, and somebody else is granted it. */
UNIT_WITH(test_lease_set__a_grant_to_our_name_from_elsewhere_is_a_doubt, set_up, tear_down)
{
    struct bed *bed = *state;
    const struct outcome stale = {
        .kind = OUTCOME_KIND_STALE,
        .holder = {.owner = slice_text("me"), .state = LEASE_STATE_OWN, .token = 9}};
    hear_regrant(bed, ++bed->last_index, S(2));
    renew(bed, S(2), false, &stale);
    expect_news(bed, S(2), HELD_LEASE_STATE_LOST, 5);
    assert_true(bed->kept->lease.is_final);
}

/* Whether it is heard of before the answer or behind it; else each acquire would cost a renewal. */
UNIT_WITH(test_lease_set__a_grant_to_ourselves_is_no_doubt, set_up, tear_down)
{
    struct bed *bed = *state;
    uint64_t numbers[] = {begin_acquire(bed, S(2), TTL_MS), begin_acquire(bed, S(2), TTL_MS)};
    hear_regrant(bed, bed->last_index + 1, S(2));
    hear_regrant(bed, bed->last_index + 2, S(2));
    grant(bed, numbers[0], S(2), 6);
    grant(bed, numbers[1], S(2), 7);
    hear_regrant(bed, bed->last_index, S(2));
    assert_int_equal(lease_set_due_ns(&bed->keeping), S(6));
}

UNIT_WITH(test_lease_set__a_grant_elsewhere_behind_our_own_is_a_doubt, set_up, tear_down)
{
    struct bed *bed = *state;
    uint64_t number = begin_acquire(bed, S(2), TTL_MS);
    hear_regrant(bed, bed->last_index + 2, S(2));
    assert_int_equal(lease_set_due_ns(&bed->keeping), S(5));
    grant(bed, number, S(2), 6);
    assert_true(lease_set_due_ns(&bed->keeping) <= S(2));
}

/* --- what comes too late ---------------------------------------------------------------------- */

/* Established again before the deadline, and answered behind it: nobody believes in that one, and
 * it would keep everybody out. */
UNIT_WITH(test_lease_set__what_comes_back_too_late_is_let_go, set_up, tear_down)
{
    static const struct outcome again = {.kind = OUTCOME_KIND_REESTABLISHED, .token = 8};
    struct bed *bed = *state;
    struct lease_set_entry *due = nullptr;
    bool reestablish = false;
    struct slice ns = slice_text("default");
    struct slice key = slice_text("a");
    renew(bed, S(12), false, &lapsed);
    assert_int_equal(gather_due(&bed->keeping, S(12), &due, 1, &reestablish), 1);
    expect_late(bed, 0);
    const struct held_lease_answer answer = answer_of(bed, due->renewal, S(12), &again);
    lease_set_renewed(&bed->keeping, due, &answer, S(13));
    expect_news(bed, S(13), HELD_LEASE_STATE_LOST, 5);
    expect_late(bed, 8);
    assert_int_equal(lease_set_admission(&bed->keeping, ns, key), LEASE_SET_ADMISSION_WAIT);
    struct lease_set_entry *dropped = lease_set_drop(&bed->keeping, ns, key, bed->kept->epoch);
    assert_ptr_equal(dropped, bed->kept); /* which need not wait */
    lease_set_dropped(&bed->keeping, dropped);
    assert_int_equal(bed->keeping.all.count, 1);
    expect_late(bed, 0);
    lease_set_late_ended(&bed->keeping, bed->kept);
    assert_int_equal(bed->keeping.all.count, 0);
}

/* Likewise where that answer was lost, and its token is heard of behind the deadline. */
UNIT_WITH(test_lease_set__what_may_have_come_back_unheard_is_let_go, set_up, tear_down)
{
    struct bed *bed = *state;
    struct lease_set_entry *due = nullptr;
    bool reestablish = false;
    const struct outcome stale = {
        .kind = OUTCOME_KIND_STALE,
        .holder = {.owner = slice_text("me"), .state = LEASE_STATE_OWN, .token = 8}};
    renew(bed, S(12), false, &lapsed);
    assert_int_equal(gather_due(&bed->keeping, S(12), &due, 1, &reestablish), 1);
    lease_set_not_renewed(&bed->keeping, due, true, S(13));
    renew(bed, S(14), false, &stale);
    assert_true(bed->kept->lease.is_final);
    expect_late(bed, 8);
    lease_set_late_ended(&bed->keeping, bed->kept);
}

/* It was drawn by an acquire without an answer, heard of in time, and extended behind the deadline.
 */
UNIT_WITH(test_lease_set__what_is_renewed_too_late_is_let_go, set_up, tear_down)
{
    static const struct outcome renewed_9 = {.kind = OUTCOME_KIND_RENEWED, .token = 9};
    struct bed *bed = *state;
    struct lease_set_entry *due = nullptr;
    bool reestablish = false;
    const struct outcome stale = stale_of(9);
    uint64_t number = begin_acquire(bed, S(5), TTL_MS);
    lease_set_not_acquired(&bed->keeping, bed->kept, number, true, S(5));
    renew(bed, S(12), false, &stale);
    assert_int_equal(gather_due(&bed->keeping, S(12), &due, 1, &reestablish), 1);
    const struct held_lease_answer answer = answer_of(bed, due->renewal, S(12), &renewed_9);
    lease_set_renewed(&bed->keeping, due, &answer, S(13));
    expect_news(bed, S(13), HELD_LEASE_STATE_LOST, 5);
    assert_true(bed->kept->lease.is_final);
    expect_late(bed, 9);
    lease_set_late_ended(&bed->keeping, bed->kept);
}

/* The same, but that another acquire is answered at last: its caller has what was extended. */
UNIT_WITH(test_lease_set__a_grant_is_heard_behind_its_own_renewal, set_up, tear_down)
{
    static const struct outcome granted = {.kind = OUTCOME_KIND_GRANTED, .token = 9};
    static const struct outcome renewed_9 = {.kind = OUTCOME_KIND_RENEWED, .token = 9};
    struct bed *bed = *state;
    struct lease_set_entry *due = nullptr;
    bool reestablish = false;
    const struct outcome stale = stale_of(9);
    uint64_t lost = begin_acquire(bed, S(11), TTL_MS);
    uint64_t number = begin_acquire(bed, S(11), TTL_MS);
    lease_set_not_acquired(&bed->keeping, bed->kept, lost, true, S(11));
    const struct held_lease_answer first = answer_of(bed, number, S(11), &granted);
    renew(bed, S(11), false, &stale);
    assert_int_equal(gather_due(&bed->keeping, S(11), &due, 1, &reestablish), 1);
    const struct held_lease_answer answer = answer_of(bed, due->renewal, S(11), &renewed_9);
    lease_set_renewed(&bed->keeping, due, &answer, S(13));
    lease_set_acquired(&bed->keeping, bed->kept, &first, nullptr, first.sent_ns);
    assert_true(lease_set_believes(bed->kept, S(13)));
    expect_news(bed, S(13), HELD_LEASE_STATE_SAFE, 9);
    expect_late(bed, 0);
}

/* Whoever acquires it meanwhile has it: there is nothing to let go any more. */
UNIT_WITH(test_lease_set__what_is_acquired_again_is_not_let_go, set_up, tear_down)
{
    static const struct outcome again = {.kind = OUTCOME_KIND_REESTABLISHED, .token = 8};
    struct bed *bed = *state;
    struct lease_set_entry *due = nullptr;
    bool reestablish = false;
    renew(bed, S(12), false, &lapsed);
    assert_int_equal(gather_due(&bed->keeping, S(12), &due, 1, &reestablish), 1);
    uint64_t number = begin_acquire(bed, S(13), TTL_MS);
    const struct held_lease_answer answer = answer_of(bed, due->renewal, S(12), &again);
    lease_set_renewed(&bed->keeping, due, &answer, S(13));
    expect_late(bed, 0);
    grant(bed, number, S(13), 9);
    expect_late(bed, 0);
    assert_true(lease_set_believes(bed->kept, S(14)));
}

/* The acquire drew that token, and its answer is read behind the renewal's. */
UNIT_WITH(test_lease_set__a_grant_is_heard_behind_a_renewal_of_before, set_up, tear_down)
{
    static const struct outcome granted = {.kind = OUTCOME_KIND_GRANTED, .token = 9};
    struct bed *bed = *state;
    const struct outcome stale = stale_of(9);
    expect_news(bed, S(14), HELD_LEASE_STATE_LOST, 5);
    uint64_t number = begin_acquire(bed, S(20), TTL_MS);
    const struct held_lease_answer answer = answer_of(bed, number, S(20), &granted);
    renew(bed, S(20), false, &stale);
    lease_set_acquired(&bed->keeping, bed->kept, &answer, nullptr, answer.sent_ns);
    assert_true(lease_set_believes(bed->kept, S(31)));
    expect_news(bed, S(20), HELD_LEASE_STATE_SAFE, 9);
    assert_int_equal(lease_set_due_ns(&bed->keeping), S(24));
    expect_late(bed, 0);
}

/* It was another process under our name: an acquire that was not done has left nothing. */
UNIT_WITH(test_lease_set__what_is_elsewhere_is_not_let_go, set_up, tear_down)
{
    struct bed *bed = *state;
    const struct outcome stale = stale_of(9);
    expect_news(bed, S(14), HELD_LEASE_STATE_LOST, 5);
    uint64_t number = begin_acquire(bed, S(20), TTL_MS);
    renew(bed, S(20), false, &stale);
    lease_set_not_acquired(&bed->keeping, bed->kept, number, false, S(20));
    expect_late(bed, 0);
    renew(bed, S(21), false, &stale);
    expect_late(bed, 0);
    expect_news(bed, S(21), HELD_LEASE_STATE_LOST, 5);
    assert_true(bed->kept->lease.is_final);
}

/* Nor is it renewed, where ours was still held. */
UNIT_WITH(test_lease_set__what_is_elsewhere_is_not_taken_for_ours, set_up, tear_down)
{
    struct bed *bed = *state;
    const struct outcome stale = stale_of(9);
    uint64_t number = begin_acquire(bed, S(5), TTL_MS);
    renew(bed, S(5), false, &stale);
    lease_set_not_acquired(&bed->keeping, bed->kept, number, false, S(5));
    assert_int_equal(bed->kept->token, 5);
    renew(bed, S(6), false, &stale);
    expect_news(bed, S(6), HELD_LEASE_STATE_LOST, 5);
    assert_true(bed->kept->lease.is_final);
    expect_late(bed, 0);
}
