/* What a holder believes: both sides of every deadline, answers that overtake each other, writes
 * whose fate is open. Times are seconds of a clock of the test's own. */
#include "client/lease/held_lease.h"
#include "fsm/base/units.h"
#include "tests/unit.h"

#define TTL_MS    10000u
#define S(second) ((second) * 1000 * NS_PER_MS)
/* One hundredth of the TTL is given up. */
#define HELD_NS (ms_to_ns(TTL_MS) - ms_to_ns(TTL_MS) / 100)

static uint64_t last_index;

/* Answers `number`, which was sent at `sent_ns`, at the next place of the log. */
static void answer_at(struct held_lease *holding, uint64_t number, uint64_t sent_ns,
                      const struct outcome *outcome, uint64_t index)
{
    struct held_lease_answer answer = {
        .number = number,
        .sent_ns = sent_ns,
        .ttl_ms = TTL_MS,
        .outcome = outcome,
        .position = {.index = index},
        .owner = slice_text("me"),
    };
    held_lease_answered(holding, &answer);
    last_index = index > last_index ? index : last_index;
}

static void answer(struct held_lease *holding, uint64_t number, uint64_t sent_ns,
                   const struct outcome *outcome)
{
    answer_at(holding, number, sent_ns, outcome, last_index + 1);
}

static const struct outcome granted_5 = {.kind = OUTCOME_KIND_GRANTED, .token = 5};
static const struct outcome renewed_5 = {.kind = OUTCOME_KIND_RENEWED, .token = 5};

/* Held with token 5 since second 1. */
static struct held_lease held(void)
{
    struct held_lease holding;
    held_lease_init(&holding);
    last_index = 0;
    answer(&holding, held_lease_ask(&holding, S(1), TTL_MS), S(1), &granted_5);
    enum held_lease_state state;
    assert_true(held_lease_news(&holding, S(1), &state));
    assert_int_equal(state, HELD_LEASE_STATE_SAFE);
    return holding;
}

static struct outcome refusal(enum outcome_kind kind, const char *owner, uint64_t token)
{
    struct outcome outcome = {.kind = kind};
    if (owner != nullptr) {
        outcome.holder = (struct holder){.owner = slice_text(owner), .token = token};
    }
    return outcome;
}

UNIT(test_held_lease__counts_from_before_it_asked_and_ends_early_T12)
{
    struct held_lease holding = held();
    assert_true(held_lease_believes(&holding, S(1) + HELD_NS - 1));
    assert_false(held_lease_believes(&holding, S(1) + HELD_NS));
    enum held_lease_state now;
    assert_false(held_lease_news(&holding, S(1) + HELD_NS - 1, &now));
    assert_true(held_lease_news(&holding, S(1) + HELD_NS, &now));
    assert_int_equal(now, HELD_LEASE_STATE_LOST);
    assert_false(held_lease_news(&holding, S(100), &now));
}

UNIT(test_held_lease__nothing_is_believed_before_an_answer)
{
    struct held_lease holding;
    held_lease_init(&holding);
    uint64_t number = held_lease_ask(&holding, S(1), TTL_MS);
    assert_false(held_lease_believes(&holding, S(1)));
    held_lease_unknown(&holding, number);
    assert_false(held_lease_believes(&holding, S(1)));
    assert_true(held_lease_renew_ns(&holding, S(1)) == UINT64_MAX);
}

UNIT(test_held_lease__the_higher_position_counts_whatever_came_first)
{
    struct held_lease holding = held();
    uint64_t first = held_lease_ask(&holding, S(2), TTL_MS);
    uint64_t second = held_lease_ask(&holding, S(3), TTL_MS);
    answer_at(&holding, second, S(3), &renewed_5, 12);
    answer_at(&holding, first, S(2), &renewed_5, 11);
    assert_true(held_lease_until_ns(&holding) == S(3) + HELD_NS);

    /* A peer took it at 14, we renewed at 13: told in the other order. */
    uint64_t renewal = held_lease_ask(&holding, S(4), TTL_MS);
    uint64_t claim = held_lease_ask(&holding, S(4), TTL_MS);
    struct outcome lost = refusal(OUTCOME_KIND_HELD, "peer", 9);
    answer_at(&holding, claim, S(4), &lost, 14);
    answer_at(&holding, renewal, S(4), &renewed_5, 13);
    assert_false(held_lease_believes(&holding, S(5)));
}

/* A restore, a recovery and a new cluster begin the log at a lower index. */
UNIT(test_held_lease__what_is_asked_later_counts_in_a_log_that_began_anew)
{
    struct held_lease holding = held();
    answer_at(&holding, held_lease_ask(&holding, S(2), TTL_MS), S(2), &renewed_5, 5000);
    uint64_t earlier = held_lease_ask(&holding, S(3), TTL_MS);
    answer_at(&holding, held_lease_ask(&holding, S(4), TTL_MS), S(4), &renewed_5, 11);
    /* There the order is settled by the position again. */
    answer_at(&holding, earlier, S(3), &renewed_5, 10);
    assert_true(held_lease_until_ns(&holding) == S(4) + HELD_NS);

    struct outcome lost = refusal(OUTCOME_KIND_LOST, "peer", 900);
    answer_at(&holding, held_lease_ask(&holding, S(5), TTL_MS), S(5), &lost, 3);
    assert_false(held_lease_believes(&holding, S(5)));
    assert_true(holding.is_final);
}

UNIT(test_held_lease__an_open_write_may_have_shortened_it)
{
    struct held_lease holding = held();
    uint64_t number = held_lease_ask(&holding, S(2), 1000);
    assert_true(held_lease_until_ns(&holding) == S(2) + 990 * NS_PER_MS);
    held_lease_not_done(&holding, number);
    assert_true(held_lease_until_ns(&holding) == S(1) + HELD_NS);

    number = held_lease_ask(&holding, S(2), 1000);
    held_lease_unknown(&holding, number);
    assert_true(held_lease_until_ns(&holding) == S(2) + 990 * NS_PER_MS);
    /* Whatever is answered that was sent after it has seen it. */
    answer(&holding, held_lease_ask(&holding, S(2) + 1, TTL_MS), S(2) + 1, &renewed_5);
    assert_true(held_lease_until_ns(&holding) == S(2) + 1 + HELD_NS);
}

UNIT(test_held_lease__what_was_asked_before_a_write_failed_has_not_seen_it)
{
    struct held_lease holding = held();
    uint64_t heartbeat = held_lease_ask(&holding, S(2), 1000);
    uint64_t renewal = held_lease_ask(&holding, S(2), TTL_MS);
    held_lease_unknown(&holding, heartbeat);
    answer(&holding, renewal, S(2), &renewed_5);
    assert_true(held_lease_until_ns(&holding) == S(2) + 990 * NS_PER_MS);
    answer(&holding, held_lease_ask(&holding, S(2), TTL_MS), S(2), &renewed_5);
    assert_true(held_lease_until_ns(&holding) == S(2) + HELD_NS);
}

UNIT(test_held_lease__many_open_writes_are_taken_together)
{
    struct held_lease holding = held();
    uint64_t numbers[2 * HELD_LEASE_OPEN_MAX];
    for (unsigned i = 0; i < 2 * HELD_LEASE_OPEN_MAX; i++) {
        numbers[i] = held_lease_ask(&holding, S(2) + i, i == 0 ? 1000 : 2000);
    }
    assert_true(held_lease_until_ns(&holding) == S(2) + 990 * NS_PER_MS);
    for (unsigned i = 0; i < 2 * HELD_LEASE_OPEN_MAX; i++) {
        held_lease_not_done(&holding, numbers[i]);
    }
    assert_true(held_lease_until_ns(&holding) == S(1) + HELD_NS);
}

UNIT(test_held_lease__verdicts_end_it_for_good)
{
    struct outcome verdicts[] = {
        refusal(OUTCOME_KIND_LOST, "peer", 6), refusal(OUTCOME_KIND_HELD, "peer", 6),
        refusal(OUTCOME_KIND_LAPSED, nullptr, 0), refusal(OUTCOME_KIND_STALE, "me", 7),
        refusal(OUTCOME_KIND_GRACE, nullptr, 0),
    };
    for (size_t i = 0; i < sizeof verdicts / sizeof verdicts[0]; i++) {
        struct held_lease holding = held();
        answer(&holding, held_lease_ask(&holding, S(2), TTL_MS), S(2), &verdicts[i]);
        enum held_lease_state now;
        assert_true(held_lease_news(&holding, S(2), &now));
        assert_int_equal(now, HELD_LEASE_STATE_LOST);
        assert_true(held_lease_renew_ns(&holding, S(2)) == UINT64_MAX);
        answer(&holding, held_lease_ask(&holding, S(3), TTL_MS), S(3), &renewed_5);
        assert_false(held_lease_news(&holding, S(3), &now));
    }
}

UNIT(test_held_lease__a_refusal_that_names_this_lease_leaves_it_D5)
{
    struct held_lease holding = held();
    struct outcome own = refusal(OUTCOME_KIND_TEARDOWN, "me", 5);
    own.holder.ms_left = TTL_MS - 1000;
    answer(&holding, held_lease_ask(&holding, S(2), TTL_MS), S(2), &own);
    assert_true(held_lease_until_ns(&holding) == S(1) + HELD_NS);
}

UNIT(test_held_lease__a_refusal_tells_what_an_unknown_write_has_left)
{
    struct held_lease holding = held();
    /* A heartbeat with a short TTL was done, and nobody heard so. */
    held_lease_unknown(&holding, held_lease_ask(&holding, S(2), 1000));
    struct outcome own = refusal(OUTCOME_KIND_LOST, "me", 5);
    own.holder.ms_left = 500;
    answer(&holding, held_lease_ask(&holding, S(2) + 1, TTL_MS), S(2) + 1, &own);
    assert_true(held_lease_until_ns(&holding) == S(2) + 1 + 495 * NS_PER_MS);
}

UNIT(test_held_lease__after_the_deadline_only_the_same_token_brings_it_back)
{
    enum held_lease_state now;
    struct held_lease holding = held();
    assert_true(held_lease_news(&holding, S(20), &now));
    answer(&holding, held_lease_ask(&holding, S(20), TTL_MS), S(20), &renewed_5);
    assert_true(held_lease_news(&holding, S(20), &now));
    assert_int_equal(now, HELD_LEASE_STATE_SAFE);

    static const struct outcome again = {.kind = OUTCOME_KIND_REESTABLISHED, .token = 8};
    assert_true(held_lease_news(&holding, S(40), &now));
    answer(&holding, held_lease_ask(&holding, S(40), TTL_MS), S(40), &again);
    assert_false(held_lease_news(&holding, S(40), &now));
    assert_false(held_lease_believes(&holding, S(40)));
}

UNIT(test_held_lease__a_loss_is_told_though_it_is_over)
{
    enum held_lease_state now;
    struct held_lease holding = held();
    held_lease_expire(&holding, S(1) + HELD_NS);
    answer(&holding, held_lease_ask(&holding, S(20), TTL_MS), S(20), &renewed_5);
    assert_true(held_lease_news(&holding, S(20), &now));
    assert_int_equal(now, HELD_LEASE_STATE_LOST);
    assert_int_equal(holding.reported_token, 5);
    assert_true(held_lease_news(&holding, S(20), &now));
    assert_int_equal(now, HELD_LEASE_STATE_SAFE);
    assert_false(held_lease_news(&holding, S(20), &now));
}

/* Whoever is granted it hears so; a peer took it, as another acquire has heard. */
UNIT(test_held_lease__a_grant_that_is_over_when_it_is_heard_of_is_lost)
{
    struct held_lease holding;
    held_lease_init(&holding);
    uint64_t first = held_lease_ask(&holding, S(1), TTL_MS);
    uint64_t second = held_lease_ask(&holding, S(1), TTL_MS);
    const struct outcome held_by_peer = refusal(OUTCOME_KIND_HELD, "peer", 6);
    answer_at(&holding, second, S(1), &held_by_peer, 11);
    assert_false(held_lease_has_news(&holding));
    answer_at(&holding, first, S(1), &granted_5, 10);
    enum held_lease_state now;
    assert_true(held_lease_news(&holding, S(1), &now));
    assert_int_equal(now, HELD_LEASE_STATE_LOST);
    assert_int_equal(holding.reported_token, 5);
    assert_true(holding.is_final);
}

/* Though nobody was told of that, for the process stood still. */
UNIT(test_held_lease__a_loss_is_told_behind_another_and_a_grant)
{
    static const struct outcome granted_8 = {.kind = OUTCOME_KIND_GRANTED, .token = 8};
    static const struct outcome renewed_8 = {.kind = OUTCOME_KIND_RENEWED, .token = 8};
    struct held_lease holding = held();
    enum held_lease_state now;
    assert_true(held_lease_news(&holding, S(20), &now));
    assert_int_equal(now, HELD_LEASE_STATE_LOST);
    answer(&holding, held_lease_ask(&holding, S(20), TTL_MS), S(20), &granted_8);
    held_lease_expire(&holding, S(30));
    answer(&holding, held_lease_ask(&holding, S(30), TTL_MS), S(30), &renewed_8);
    assert_true(held_lease_news(&holding, S(30), &now));
    assert_int_equal(now, HELD_LEASE_STATE_LOST);
    assert_true(held_lease_news(&holding, S(30), &now));
    assert_int_equal(now, HELD_LEASE_STATE_SAFE);
}

/* Likewise, where that grant was an older one than what is held. */
UNIT(test_held_lease__a_loss_is_told_behind_a_grant_that_was_overtaken)
{
    static const struct outcome granted_4 = {.kind = OUTCOME_KIND_GRANTED, .token = 4};
    struct held_lease holding = held();
    enum held_lease_state now;
    uint64_t older = held_lease_ask(&holding, S(2), TTL_MS);
    assert_true(held_lease_news(&holding, S(20), &now));
    answer(&holding, held_lease_ask(&holding, S(20), TTL_MS), S(20), &renewed_5);
    answer_at(&holding, older, S(2), &granted_4, 0);
    held_lease_expire(&holding, S(30));
    answer(&holding, held_lease_ask(&holding, S(30), TTL_MS), S(30), &renewed_5);
    assert_true(held_lease_news(&holding, S(30), &now));
    assert_int_equal(now, HELD_LEASE_STATE_LOST);
}

UNIT(test_held_lease__a_failed_renewal_is_jeopardy_D14)
{
    enum held_lease_state now;
    struct held_lease holding = held();
    held_lease_unknown(&holding, held_lease_ask(&holding, S(2), TTL_MS));
    assert_true(held_lease_news(&holding, S(2), &now));
    assert_int_equal(now, HELD_LEASE_STATE_JEOPARDY);
    assert_true(held_lease_believes(&holding, S(2)));
    answer(&holding, held_lease_ask(&holding, S(3), TTL_MS), S(3), &renewed_5);
    assert_true(held_lease_news(&holding, S(3), &now));
    assert_int_equal(now, HELD_LEASE_STATE_SAFE);
}

UNIT(test_held_lease__what_was_let_go_does_not_come_back_D12)
{
    struct held_lease holding = held();
    uint64_t renewal = held_lease_ask(&holding, S(2), TTL_MS);
    held_lease_let_go(&holding);
    assert_false(held_lease_believes(&holding, S(2)));
    answer(&holding, renewal, S(2), &renewed_5);
    assert_false(held_lease_believes(&holding, S(2)));
    static const struct outcome anew = {.kind = OUTCOME_KIND_GRANTED, .token = 9};
    answer(&holding, held_lease_ask(&holding, S(3), TTL_MS), S(3), &anew);
    assert_true(held_lease_believes(&holding, S(3)));
}

/* However late its answer comes, it is not believed in any longer for that. */
UNIT(test_held_lease__a_grant_that_waited_counts_from_its_submission_C4)
{
    const uint64_t delays_ns[] = {0, HELD_NS / 5, HELD_NS - 1, HELD_NS, 2 * HELD_NS};
    for (unsigned i = 0; i < sizeof delays_ns / sizeof delays_ns[0]; i++) {
        enum held_lease_state now;
        struct held_lease holding;
        held_lease_init(&holding);
        struct held_lease_answer waited = {
            .number = held_lease_ask(&holding, S(1), TTL_MS),
            .sent_ns = S(1),
            .waited_ms = 30000,
            .ttl_ms = TTL_MS,
            .outcome = &granted_5,
            .position = {.index = 1},
            .owner = slice_text("me"),
        };
        held_lease_answered(&holding, &waited);
        assert_true(held_lease_until_ns(&holding) == S(31) + HELD_NS);
        uint64_t now_ns = S(31) + delays_ns[i];
        assert_int_equal(held_lease_believes(&holding, now_ns), delays_ns[i] < HELD_NS);
        assert_true(held_lease_news(&holding, now_ns, &now));
        assert_int_equal(now,
                         delays_ns[i] < HELD_NS ? HELD_LEASE_STATE_SAFE : HELD_LEASE_STATE_LOST);
    }
}

UNIT(test_held_lease__renewals_keep_their_schedule)
{
    struct held_lease holding = held();
    uint64_t period_ns = ms_to_ns(TTL_MS) / 3;
    uint64_t due_ns = S(1) + period_ns;
    assert_true(held_lease_renew_ns(&holding, S(1)) == due_ns);
    /* It leaves a little late: the next one does not. */
    answer(&holding, held_lease_ask(&holding, due_ns + 7, TTL_MS), due_ns + 7, &renewed_5);
    assert_true(held_lease_renew_ns(&holding, due_ns + 7) == S(1) + 2 * period_ns);
    /* Behind a pause it is the next one that can be kept. */
    assert_true(held_lease_renew_ns(&holding, S(1) + 4 * period_ns) == S(1) + 5 * period_ns);
}
