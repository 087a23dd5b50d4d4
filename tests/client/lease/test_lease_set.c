/* Many leases of one process in virtual time: when they are renewed, what its owner hears, and
 * whose verdict still counts. Times are seconds of a clock of the test's own. */
#include "client/lease/lease_set.h"

#include <stdio.h>
#include <string.h>

#include "fsm/base/units.h"
#include "tests/client/lease/lease_set_bed.h"
#include "tests/unit.h"

#define TTL_MS    12000u /* a third of it is four seconds */
#define S(second) ((uint64_t)(second)*1000 * NS_PER_MS)

static uint64_t last_index;

static struct held_lease_answer answer_of(uint64_t number, uint64_t sent_ns,
                                          const struct outcome *outcome)
{
    return (struct held_lease_answer){
        .number = number,
        .sent_ns = sent_ns,
        .ttl_ms = TTL_MS,
        .outcome = outcome,
        .position = {.index = ++last_index},
        .owner = slice_text("me"),
    };
}

static struct lease_set_request wish_of(const char *key, uint64_t now_ns)
{
    return (struct lease_set_request){
        .ns = slice_text("default"), .key = slice_text(key), .sent_ns = now_ns, .ttl_ms = TTL_MS};
}

static void acquire(struct lease_set *keeping, const char *key, uint64_t token, uint64_t now_ns)
{
    uint64_t number = 0;
    struct lease_set_request wish = wish_of(key, now_ns);
    struct outcome granted = {.kind = OUTCOME_KIND_GRANTED, .token = token};
    struct lease_set_entry *kept = lease_set_acquire(keeping, &wish, &number);
    struct held_lease_answer answer = answer_of(number, now_ns, &granted);
    const struct lease_set_attached attached = {.meta = slice_text("url")};
    lease_set_acquired(keeping, kept, &answer, &attached, now_ns);
}

/* What is due gets that answer; returns how many were. */
static unsigned renew(struct lease_set *keeping, uint64_t now_ns, const struct outcome *outcome)
{
    static struct lease_set_entry *due[LEASE_SET_BATCH_MAX];
    bool reestablish = false;
    unsigned count = gather_due(keeping, now_ns, due, LEASE_SET_BATCH_MAX, &reestablish);
    for (unsigned i = 0; i < count; i++) {
        if (outcome == nullptr) {
            lease_set_not_renewed(keeping, due[i], true, now_ns);
        } else {
            struct held_lease_answer answer = answer_of(due[i]->renewal, now_ns, outcome);
            lease_set_renewed(keeping, due[i], &answer, now_ns);
        }
    }
    return count;
}

static void expect_news(struct lease_set *keeping, uint64_t now_ns, enum held_lease_state state)
{
    struct lease_set_event event;
    assert_true(lease_set_news(keeping, now_ns, &event));
    assert_int_equal(event.state, state);
    assert_false(lease_set_news(keeping, now_ns, &event));
}

static void expect_count(struct lease_set *keeping, uint64_t now_ns, unsigned count)
{
    struct lease_set_event event;
    unsigned told = 0;
    while (lease_set_news(keeping, now_ns, &event)) {
        told++;
    }
    assert_int_equal(told, count);
}

static const struct outcome renewed_5 = {.kind = OUTCOME_KIND_RENEWED, .token = 5};
static const struct outcome lapsed = {.kind = OUTCOME_KIND_LAPSED};
static const struct outcome lost = {.kind = OUTCOME_KIND_LOST,
                                    .holder = {.token = 6, .state = LEASE_STATE_OWN}};

static void expect_final_loss(struct lease_set *keeping, uint64_t now_ns)
{
    struct lease_set_event event;
    assert_true(lease_set_news(keeping, now_ns, &event));
    assert_true(event.state == HELD_LEASE_STATE_LOST && event.is_final);
    assert_false(lease_set_news(keeping, now_ns, &event));
}

UNIT(test_lease_set__renews_each_third_however_long_answers_take)
{
    struct lease_set keeping;
    lease_set_init(&keeping);
    acquire(&keeping, "a", 5, S(1));
    expect_news(&keeping, S(1), HELD_LEASE_STATE_SAFE);
    assert_int_equal(renew(&keeping, S(3), &renewed_5), 0);
    for (unsigned i = 1; i < 10; i++) {
        assert_int_equal(lease_set_due_ns(&keeping), S(1 + 4 * i));
        assert_int_equal(renew(&keeping, S(1 + 4 * i) + S(i % 3), &renewed_5), 1);
        assert_int_equal(renew(&keeping, S(1 + 4 * i) + S(i % 3), &renewed_5), 0);
    }
    struct lease_set_event event;
    assert_false(lease_set_news(&keeping, S(40), &event));
    lease_set_deinit(&keeping);
}

/* By what somebody else has seen, as far as that is news. */
UNIT(test_lease_set__a_lease_in_doubt_is_renewed_at_once)
{
    struct lease_set keeping;
    lease_set_init(&keeping);
    acquire(&keeping, "a", 5, S(1));
    acquire(&keeping, "b", 5, S(1));
    expect_count(&keeping, S(1), 2);
    struct slice ns = slice_text("default");
    const struct position seen = {.index = last_index};
    const struct position next = {.index = last_index + 1};
    lease_set_suspect(&keeping, ns, slice_text("b"), seen, S(2));
    lease_set_suspect(&keeping, ns, slice_text("c"), next, S(2));
    assert_int_equal(lease_set_due_ns(&keeping), S(5));
    lease_set_suspect(&keeping, ns, slice_text("b"), next, S(2));
    assert_int_equal(renew(&keeping, S(2), &lost), 1);
    expect_final_loss(&keeping, S(2));
    assert_int_equal(lease_set_due_ns(&keeping), S(5));
    lease_set_suspect_all(&keeping, S(3));
    assert_int_equal(renew(&keeping, S(3), &renewed_5), 1); /* what is lost is not in doubt */
    assert_int_equal(lease_set_due_ns(&keeping), S(5));
    lease_set_deinit(&keeping);
}

/* It holds for a grant that is not heard of yet, too. */
UNIT(test_lease_set__a_doubt_outlasts_an_acquire)
{
    static const struct outcome granted = {.kind = OUTCOME_KIND_GRANTED, .token = 5};
    struct lease_set keeping;
    lease_set_init(&keeping);
    for (unsigned round = 0; round < 2; round++) {
        uint64_t number = 0;
        struct lease_set_request wish = wish_of("a", S(1));
        struct lease_set_entry *kept = lease_set_acquire(&keeping, &wish, &number);
        struct held_lease_answer answer = answer_of(number, S(1), &granted);
        const struct position next = {.index = ++last_index};
        if (round == 0) {
            lease_set_suspect(&keeping, wish.ns, wish.key, next, S(1));
        } else {
            lease_set_suspect_all(&keeping, S(1));
        }
        lease_set_acquired(&keeping, kept, &answer, nullptr, answer.sent_ns);
        expect_news(&keeping, S(1), HELD_LEASE_STATE_SAFE);
        assert_int_equal(renew(&keeping, S(1), &lost), 1);
        expect_final_loss(&keeping, S(1));
        acquire(&keeping, "a", 7, S(2));
        assert_int_equal(lease_set_due_ns(&keeping), S(6)); /* that one is in no doubt */
        lease_set_released(&keeping, lease_set_release(&keeping, wish.ns, wish.key), false);
    }
    lease_set_deinit(&keeping);
}

/* Two threads wait for one key, longer than its TTL; the first one gets it. */
UNIT(test_lease_set__who_waits_for_a_key_does_not_shorten_its_lease)
{
    static const struct outcome granted = {.kind = OUTCOME_KIND_GRANTED, .token = 5};
    struct lease_set keeping;
    uint64_t numbers[2];
    lease_set_init(&keeping);
    struct lease_set_request wish = wish_of("a", S(1));
    struct lease_set_entry *kept = lease_set_acquire(&keeping, &wish, &numbers[0]);
    (void)lease_set_acquire(&keeping, &wish, &numbers[1]);
    struct held_lease_answer answer = answer_of(numbers[0], S(20), &granted);
    lease_set_acquired(&keeping, kept, &answer, nullptr, answer.sent_ns);
    expect_news(&keeping, S(20), HELD_LEASE_STATE_SAFE);
    assert_true(lease_set_believes(kept, S(31)));
    assert_int_equal(renew(&keeping, S(24), &renewed_5), 1);
    assert_true(lease_set_believes(kept, S(35)));
    lease_set_not_acquired(&keeping, kept, numbers[1], false, S(35));
    lease_set_deinit(&keeping);
}

/* T8: a tenth of a second is a life like any other: renewed for ten seconds by answers that take a
 * fifth of it, nobody notices anything; then it ends in time. */
UNIT(test_lease_set__short_leases_work)
{
    enum { TTL = 100, ROUND_TRIP = 20 };
    struct lease_set keeping;
    uint64_t number = 0;
    uint64_t now_ns = S(1);
    struct lease_set_request wish = wish_of("a", now_ns);
    struct outcome granted = {.kind = OUTCOME_KIND_GRANTED, .token = 5};
    lease_set_init(&keeping);
    wish.ttl_ms = TTL;
    struct lease_set_entry *kept = lease_set_acquire(&keeping, &wish, &number);
    struct held_lease_answer answer = answer_of(number, now_ns, &granted);
    answer.ttl_ms = TTL;
    lease_set_acquired(&keeping, kept, &answer, nullptr, now_ns);
    expect_news(&keeping, now_ns, HELD_LEASE_STATE_SAFE);
    unsigned renewals = 0;
    uint64_t sent_ns = now_ns;
    for (; now_ns < S(11); renewals++) {
        struct lease_set_entry *due = nullptr;
        bool reestablish = false;
        sent_ns = max_u64(lease_set_due_ns(&keeping), now_ns);
        assert_int_equal(gather_due(&keeping, sent_ns, &due, 1, &reestablish), 1);
        now_ns = sent_ns + ROUND_TRIP * NS_PER_MS;
        expect_count(&keeping, now_ns, 0);
        answer = answer_of(due->renewal, sent_ns, &renewed_5);
        answer.ttl_ms = TTL;
        lease_set_renewed(&keeping, due, &answer, now_ns);
        assert_true(lease_set_believes(kept, now_ns));
    }
    assert_in_range(renewals, 299, 301);
    assert_true(lease_set_believes(kept, sent_ns + 98 * NS_PER_MS));
    assert_false(lease_set_believes(kept, sent_ns + 99 * NS_PER_MS));
    expect_news(&keeping, sent_ns + 99 * NS_PER_MS, HELD_LEASE_STATE_LOST);
    lease_set_deinit(&keeping);
}

UNIT(test_lease_set__takes_along_who_is_due_soon)
{
    struct lease_set keeping;
    lease_set_init(&keeping);
    char key[16];
    for (unsigned i = 0; i < 1000; i++) { /* within four seconds */
        (void)snprintf(key, sizeof key, "k%u", i);
        acquire(&keeping, key, 5, S(1) + i * 4 * NS_PER_MS);
    }
    struct lease_set_event event;
    unsigned told = 0;
    while (lease_set_news(&keeping, S(5), &event)) {
        told++;
    }
    assert_int_equal(told, 1000);
    unsigned calls = 0;
    unsigned renewals = 0;
    for (uint64_t now_ns = lease_set_due_ns(&keeping); now_ns < S(45);
         now_ns = lease_set_due_ns(&keeping)) {
        unsigned count = renew(&keeping, now_ns, &renewed_5);
        assert_true(count > 0);
        renewals += count;
        calls++;
    }
    assert_in_range(renewals, 9500, 10500); /* ten periods */
    assert_in_range(calls, 10, 60);
    assert_false(lease_set_news(&keeping, S(45), &event)); /* nobody was in danger */
    lease_set_deinit(&keeping);
}

UNIT(test_lease_set__danger_loss_and_return_are_told_once)
{
    struct lease_set keeping;
    lease_set_init(&keeping);
    acquire(&keeping, "a", 5, S(1));
    expect_news(&keeping, S(1), HELD_LEASE_STATE_SAFE);
    assert_int_equal(renew(&keeping, S(5), nullptr), 1);
    expect_news(&keeping, S(5), HELD_LEASE_STATE_JEOPARDY);
    assert_int_equal(renew(&keeping, S(9), nullptr), 1);
    struct lease_set_event event;
    assert_false(lease_set_news(&keeping, S(9), &event));
    assert_true(lease_set_news_ns(&keeping) < S(13)); /* one hundredth of the TTL early */
    expect_news(&keeping, S(13), HELD_LEASE_STATE_LOST);
    bool reestablish = true;
    struct lease_set_entry *due = nullptr;
    assert_int_equal(gather_due(&keeping, S(13), &due, 1, &reestablish), 1);
    assert_false(reestablish); /* its owner counts it as lost: nobody wants a new one */
    struct held_lease_answer answer = answer_of(due->renewal, S(13), &renewed_5);
    lease_set_renewed(&keeping, due, &answer, S(13));
    expect_news(&keeping, S(13), HELD_LEASE_STATE_SAFE);
    assert_int_equal(renew(&keeping, S(17), &lost), 1);
    assert_true(lease_set_news(&keeping, S(17), &event));
    assert_true(event.state == HELD_LEASE_STATE_LOST && event.is_final);
    assert_int_equal(lease_set_due_ns(&keeping), UINT64_MAX); /* no more to ask */
    lease_set_deinit(&keeping);
}

UNIT(test_lease_set__what_the_table_has_lost_is_established_again)
{
    static const struct outcome again = {.kind = OUTCOME_KIND_REESTABLISHED, .token = 8};
    struct lease_set keeping;
    struct lease_set_entry *due = nullptr;
    bool reestablish = false;
    lease_set_init(&keeping);
    acquire(&keeping, "a", 5, S(1));
    expect_count(&keeping, S(1), 1);
    assert_int_equal(renew(&keeping, S(5), &lapsed), 1);
    expect_news(&keeping, S(5), HELD_LEASE_STATE_JEOPARDY);
    assert_int_equal(gather_due(&keeping, S(5), &due, 1, &reestablish), 1); /* at once */
    assert_true(reestablish);
    assert_true(slice_equal(buf_slice(&due->meta), slice_text("url")));
    lease_set_not_renewed(&keeping, due, false, S(5));
    assert_in_range(lease_set_due_ns(&keeping), S(5) + 1, S(6)); /* soon, not at once */
    assert_int_equal(renew(&keeping, S(6), &lapsed), 1);
    assert_int_equal(renew(&keeping, S(6), &again), 1);
    expect_news(&keeping, S(6), HELD_LEASE_STATE_SAFE);
    /* Somebody had it between the two questions: it is not lost by the table but by us. */
    assert_int_equal(renew(&keeping, S(9), &lapsed), 1);
    assert_int_equal(renew(&keeping, S(9), &lapsed), 1);
    expect_final_loss(&keeping, S(9));
    assert_int_equal(lease_set_due_ns(&keeping), UINT64_MAX);
    lease_set_deinit(&keeping);
}

/* What nobody believes in any more nobody wants back. */
UNIT(test_lease_set__after_its_deadline_nothing_is_established_again)
{
    struct lease_set keeping;
    struct lease_set_entry *due = nullptr;
    bool reestablish = true;
    lease_set_init(&keeping);
    acquire(&keeping, "a", 5, S(1));
    expect_news(&keeping, S(1), HELD_LEASE_STATE_SAFE);
    assert_int_equal(renew(&keeping, S(12), &lapsed), 1);
    expect_news(&keeping, S(13), HELD_LEASE_STATE_LOST); /* before that could be said */
    assert_int_equal(gather_due(&keeping, S(17), &due, 1, &reestablish), 1);
    assert_false(reestablish);
    lease_set_not_renewed(&keeping, due, true, S(17));
    lease_set_deinit(&keeping);
}

/* D18: another process under the same name, or an acquire of our own that was not answered. */
UNIT(test_lease_set__another_token_is_a_loss_unless_it_may_be_ours)
{
    static const struct outcome stale = {
        .kind = OUTCOME_KIND_STALE,
        .holder = {.owner = {.base = (const uint8_t *)"me", .len = 2},
                   .state = LEASE_STATE_OWN,
                   .token = 9}};
    static const struct outcome renewed_9 = {.kind = OUTCOME_KIND_RENEWED, .token = 9};
    struct lease_set keeping;
    struct lease_set_event event;
    uint64_t number = 0;
    lease_set_init(&keeping);
    acquire(&keeping, "a", 5, S(1));
    expect_news(&keeping, S(1), HELD_LEASE_STATE_SAFE);
    struct lease_set_request wish = wish_of("a", S(4));
    struct lease_set_entry *kept = lease_set_acquire(&keeping, &wish, &number);
    lease_set_not_acquired(&keeping, kept, number, true, S(4)); /* it may have been done */
    expect_news(&keeping, S(4), HELD_LEASE_STATE_JEOPARDY);
    assert_int_equal(kept->token, 5);
    assert_int_equal(renew(&keeping, S(5), &stale), 1);
    assert_int_equal(kept->token, 9);
    assert_int_equal(renew(&keeping, S(5), &renewed_9), 1); /* at once */
    expect_news(&keeping, S(5), HELD_LEASE_STATE_SAFE);
    struct outcome other = stale;
    other.holder.token = 12; /* nobody here can have drawn that one */
    assert_int_equal(renew(&keeping, S(9), &other), 1);
    assert_true(lease_set_news(&keeping, S(9), &event));
    assert_true(event.state == HELD_LEASE_STATE_LOST && event.is_final);
    lease_set_deinit(&keeping);
}

static struct outcome stale_of(uint64_t token)
{
    return (struct outcome){
        .kind = OUTCOME_KIND_STALE,
        .holder = {.owner = slice_text("me"), .state = LEASE_STATE_OWN, .token = token}};
}

/* The renewal was asked before the acquire ended: its answer says nothing of that. */
UNIT(test_lease_set__so_it_may_be_where_an_acquire_failed_during_a_renewal)
{
    const struct outcome stale_9 = stale_of(9);
    struct lease_set keeping;
    struct lease_set_entry *due = nullptr;
    uint64_t number = 0;
    bool reestablish = false;
    lease_set_init(&keeping);
    acquire(&keeping, "a", 5, S(1));
    struct lease_set_request wish = wish_of("a", S(5));
    struct lease_set_entry *kept = lease_set_acquire(&keeping, &wish, &number);
    assert_int_equal(gather_due(&keeping, S(5), &due, 1, &reestablish), 1);
    lease_set_not_acquired(&keeping, kept, number, true, S(5));
    struct held_lease_answer answer = answer_of(due->renewal, S(5), &renewed_5);
    lease_set_renewed(&keeping, due, &answer, S(5));
    assert_int_equal(renew(&keeping, lease_set_due_ns(&keeping), &stale_9), 1);
    assert_int_equal(kept->token, 9);
    assert_true(lease_set_believes(kept, S(9)));
    lease_set_deinit(&keeping);
}

UNIT(test_lease_set__so_it_may_be_where_it_was_established_again_unheard)
{
    static const struct outcome renewed_9 = {.kind = OUTCOME_KIND_RENEWED, .token = 9};
    const struct outcome stale_9 = stale_of(9);
    struct lease_set keeping;
    lease_set_init(&keeping);
    acquire(&keeping, "a", 5, S(1));
    expect_news(&keeping, S(1), HELD_LEASE_STATE_SAFE);
    assert_int_equal(renew(&keeping, S(5), &lapsed), 1);
    assert_int_equal(renew(&keeping, S(5), nullptr), 1);
    uint64_t due_ns = lease_set_due_ns(&keeping);
    assert_int_equal(renew(&keeping, due_ns, &stale_9), 1);
    expect_news(&keeping, due_ns, HELD_LEASE_STATE_JEOPARDY);
    assert_int_equal(renew(&keeping, due_ns, &renewed_9), 1);
    expect_news(&keeping, due_ns, HELD_LEASE_STATE_SAFE);
    lease_set_deinit(&keeping);
}

/* The client that an acquire has just handed out must not be closed for a verdict of before. */
UNIT(test_lease_set__a_verdict_counts_until_the_next_acquire)
{
    struct lease_set keeping;
    struct lease_set_event event;
    struct slice ns = slice_text("default");
    struct slice key = slice_text("a");
    lease_set_init(&keeping);
    acquire(&keeping, "a", 5, S(1));
    expect_news(&keeping, S(1), HELD_LEASE_STATE_SAFE);
    assert_int_equal(renew(&keeping, S(5), &lost), 1);
    assert_true(lease_set_news(&keeping, S(5), &event));
    uint64_t epoch = event.epoch;
    uint64_t number = 0;
    struct lease_set_request wish = wish_of("a", S(6));
    struct lease_set_entry *kept = lease_set_acquire(&keeping, &wish, &number);
    assert_null(lease_set_drop(&keeping, ns, key, epoch)); /* it has begun */
    lease_set_not_acquired(&keeping, kept, number, false, S(6));
    assert_null(lease_set_drop(&keeping, ns, key, epoch)); /* and ended, who knows how */
    assert_true(lease_set_news(&keeping, S(6), &event));   /* so the loss is told again */
    assert_int_equal(event.state, HELD_LEASE_STATE_LOST);
    kept = lease_set_drop(&keeping, ns, key, event.epoch);
    assert_non_null(kept);
    assert_null(lease_set_drop(&keeping, ns, key, event.epoch));
    lease_set_dropped(&keeping, kept);
    assert_null(lease_set_find(&keeping, ns, key));
    lease_set_deinit(&keeping);
}

/* However late its listener is: what is told is the last thing that happened, and no loss is left
 * out. */
UNIT(test_lease_set__each_loss_is_told_to_a_slow_listener)
{
    struct lease_set keeping;
    lease_set_init(&keeping);
    acquire(&keeping, "a", 5, S(1));
    expect_news(&keeping, S(1), HELD_LEASE_STATE_SAFE);
    expect_news(&keeping, S(13), HELD_LEASE_STATE_LOST);
    assert_int_equal(renew(&keeping, S(13), &renewed_5), 1); /* safe, and nobody has looked */
    expect_count(&keeping, S(40), 0);                        /* lost again, as was told */
    acquire(&keeping, "a", 9, S(41));
    expect_news(&keeping, S(60), HELD_LEASE_STATE_LOST); /* another one */
    lease_set_deinit(&keeping);
}

UNIT(test_lease_set__what_is_dropped_is_not_revived)
{
    struct lease_set keeping;
    struct lease_set_event event;
    struct lease_set_entry *due = nullptr;
    bool reestablish = false;
    lease_set_init(&keeping);
    acquire(&keeping, "a", 5, S(1));
    expect_news(&keeping, S(1), HELD_LEASE_STATE_SAFE);
    assert_true(lease_set_news(&keeping, S(13), &event));
    assert_int_equal(gather_due(&keeping, S(13), &due, 1, &reestablish), 1);
    struct lease_set_entry *kept =
        lease_set_drop(&keeping, slice_text("default"), slice_text("a"), event.epoch);
    assert_non_null(kept);
    struct held_lease_answer answer = answer_of(due->renewal, S(13), &renewed_5);
    lease_set_renewed(&keeping, due, &answer, S(13)); /* while it is being dropped */
    assert_false(lease_set_believes(kept, S(13)));
    expect_count(&keeping, S(13), 0);
    lease_set_dropped(&keeping, kept);
    assert_int_equal(keeping.all.count, 0);
    lease_set_deinit(&keeping);
}

UNIT(test_lease_set__a_release_ends_belief_before_it_is_sent)
{
    struct lease_set keeping;
    struct lease_set_entry *due = nullptr;
    bool reestablish = false;
    struct slice ns = slice_text("default");
    struct slice key = slice_text("a");
    lease_set_init(&keeping);
    acquire(&keeping, "a", 5, S(1));
    expect_news(&keeping, S(1), HELD_LEASE_STATE_SAFE);
    for (unsigned round = 0; round < 2; round++) { /* its guard named another token; it did not */
        struct lease_set_entry *kept = lease_set_release(&keeping, ns, key);
        assert_true(lease_set_busy(&keeping, ns, key));
        assert_false(lease_set_believes(kept, S(2)));
        assert_int_equal(gather_due(&keeping, S(9), &due, 1, &reestablish), 0);
        lease_set_released(&keeping, kept, round == 0);
        assert_int_equal(keeping.all.count, round == 0 ? 1 : 0);
        assert_false(lease_set_busy(&keeping, ns, key));
    }
    assert_null(lease_set_find(&keeping, ns, key));
    /* One that is renewed meanwhile stays until the answer is there. */
    acquire(&keeping, "a", 6, S(1));
    assert_int_equal(gather_due(&keeping, S(5), &due, 1, &reestablish), 1);
    lease_set_released(&keeping, lease_set_release(&keeping, ns, key), false);
    assert_int_equal(keeping.all.count, 1);
    struct held_lease_answer answer = answer_of(due->renewal, S(5), &renewed_5);
    lease_set_renewed(&keeping, due, &answer, S(5));
    assert_int_equal(keeping.all.count, 0);
    lease_set_deinit(&keeping);
}

UNIT(test_lease_set__what_it_never_had_is_forgotten)
{
    struct lease_set keeping;
    uint64_t number = 0;
    struct lease_set_request wish = wish_of("b", S(1));
    struct outcome held = {.kind = OUTCOME_KIND_HELD, .holder = {.token = 9}};
    lease_set_init(&keeping);
    struct lease_set_entry *kept = lease_set_acquire(&keeping, &wish, &number);
    struct held_lease_answer answer = answer_of(number, S(1), &held);
    lease_set_acquired(&keeping, kept, &answer, nullptr, answer.sent_ns);
    assert_int_equal(keeping.all.count, 0);
    assert_int_equal(lease_set_due_ns(&keeping), UINT64_MAX);
    assert_int_equal(lease_set_news_ns(&keeping), UINT64_MAX);
    lease_set_deinit(&keeping);
}

/* More than fits a call, each of which takes a third of a period: nobody is left out, and no call
 * is longer than a message. */
UNIT(test_lease_set__many_leases_take_turns)
{
    static struct lease_set_entry *due[LEASE_SET_BATCH_MAX];
    static char meta[1000];
    struct lease_set keeping;
    char key[16];
    lease_set_init(&keeping);
    memset(meta, 'x', sizeof meta);
    for (unsigned i = 0; i < 20000; i++) {
        uint64_t number = 0;
        (void)snprintf(key, sizeof key, "k%u", i);
        struct lease_set_request wish = wish_of(key, S(1));
        struct outcome granted = {.kind = OUTCOME_KIND_GRANTED, .token = 5};
        struct lease_set_entry *kept = lease_set_acquire(&keeping, &wish, &number);
        struct held_lease_answer answer = answer_of(number, S(1), &granted);
        const struct lease_set_attached attached = {.meta = slice_from(meta, sizeof meta)};
        lease_set_acquired(&keeping, kept, &answer, &attached, S(1));
    }
    expect_count(&keeping, S(1), 20000);
    for (uint64_t now_ns = S(5); now_ns < S(60); now_ns += S(1) / 2) {
        bool reestablish = false;
        size_t len = 0;
        unsigned count = gather_due(&keeping, now_ns, due, LEASE_SET_BATCH_MAX, &reestablish);
        for (unsigned i = 0; i < count; i++) {
            struct held_lease_answer answer = answer_of(due[i]->renewal, now_ns, &renewed_5);
            len += due[i]->meta.len;
            lease_set_renewed(&keeping, due[i], &answer, now_ns);
        }
        assert_true(len <= LEASE_SET_BATCH_LEN_MAX);
    }
    expect_count(&keeping, S(60), 0);
    lease_set_deinit(&keeping);
}

/* A reaper of this process and an acquire of this process are one owner to the cluster. */
UNIT(test_lease_set__reserving_and_acquiring_exclude_each_other)
{
    struct lease_set keeping;
    uint64_t number = 0;
    struct slice ns = slice_text("default");
    struct slice key = slice_text("a");
    lease_set_init(&keeping);
    struct lease_set_request wish = wish_of("a", S(1));
    struct lease_set_entry *kept = lease_set_acquire(&keeping, &wish, &number);
    assert_null(lease_set_ask_idle(&keeping, ns, key));
    lease_set_not_acquired(&keeping, kept, number, false, S(1));
    assert_int_equal(lease_set_admission(&keeping, ns, key), LEASE_SET_ADMISSION_FREE);

    kept = lease_set_ask_idle(&keeping, ns, key); /* one that nobody here has */
    assert_int_equal(lease_set_admission(&keeping, ns, key), LEASE_SET_ADMISSION_WAIT);
    assert_null(lease_set_ask_idle(&keeping, ns, key));
    lease_set_unreserve(&keeping, kept); /* it was in use */
    assert_int_equal(keeping.all.count, 0);

    kept = lease_set_ask_idle(&keeping, ns, key);
    lease_set_reserve(&keeping, kept);
    assert_int_equal(lease_set_admission(&keeping, ns, key), LEASE_SET_ADMISSION_RESERVED);
    assert_null(lease_set_ask_idle(&keeping, ns, key));
    assert_ptr_equal(lease_set_release(&keeping, ns, key), kept); /* its teardown is claimed */
    assert_int_equal(lease_set_admission(&keeping, ns, key), LEASE_SET_ADMISSION_RESERVED);
    lease_set_released(&keeping, kept, false);
    assert_ptr_equal(lease_set_find(&keeping, ns, key), kept);
    lease_set_unreserve(&keeping, kept);
    assert_int_equal(keeping.all.count, 0);
    lease_set_deinit(&keeping);
}

/* It may have become a marker that ends earlier, and is asked after at once. */
UNIT(test_lease_set__a_marker_that_may_have_been_claimed_shortens_belief)
{
    static const struct outcome unknown = {.kind = OUTCOME_KIND_UNKNOWN};
    struct slice ns = slice_text("default");
    struct slice key = slice_text("a");
    struct lease_set keeping;
    lease_set_init(&keeping);
    acquire(&keeping, "a", 5, S(1));
    struct lease_set_entry *kept = lease_set_ask_idle(&keeping, ns, key);
    lease_set_reserve(&keeping, kept);
    (void)lease_set_release(&keeping, ns, key);
    struct held_lease_answer answer = answer_of(0, S(2), &unknown);
    answer.ttl_ms = 1000;
    lease_set_claimed(&keeping, kept, &answer, S(2));
    assert_false(lease_set_is_claimed(&keeping, ns, key));
    assert_true(lease_set_believes(kept, S(2) + 989 * NS_PER_MS));
    assert_false(lease_set_believes(kept, S(2) + 990 * NS_PER_MS));
    assert_int_equal(renew(&keeping, S(2), &renewed_5), 1);
    assert_true(lease_set_believes(kept, S(13)));
    lease_set_unreserve(&keeping, kept);
    lease_set_deinit(&keeping);
}

/* Until its teardown is claimed it is a lease like any other. */
UNIT(test_lease_set__what_is_reserved_is_renewed)
{
    struct lease_set keeping;
    lease_set_init(&keeping);
    acquire(&keeping, "a", 5, S(1));
    expect_news(&keeping, S(1), HELD_LEASE_STATE_SAFE);
    struct lease_set_entry *kept =
        lease_set_ask_idle(&keeping, slice_text("default"), slice_text("a"));
    lease_set_reserve(&keeping, kept);
    assert_int_equal(renew(&keeping, S(5), &renewed_5), 1);
    assert_true(lease_set_believes(kept, S(16)));
    lease_set_unreserve(&keeping, kept);
    assert_int_equal(renew(&keeping, S(9), &renewed_5), 1);
    expect_count(&keeping, S(9), 0);
    lease_set_deinit(&keeping);
}

UNIT(test_lease_set__a_process_that_waits_for_an_overdue_renewal_is_not_paused)
{
    struct lease_set lease_set;
    struct lease_set_entry *due[1];
    bool reestablish = false;
    lease_set_init(&lease_set);
    acquire(&lease_set, "a", 1, S(1));
    assert_int_equal(gather_due(&lease_set, S(5), due, 1, &reestablish), 1);
    assert_true(lease_set_overdue(&lease_set, due[0], S(12)));
    expect_news(&lease_set, S(16), HELD_LEASE_STATE_LOST);
    assert_string_equal(due[0]->deadline_cause, "unreachable");
    lease_set_not_renewed(&lease_set, due[0], true, S(16));
    lease_set_deinit(&lease_set);
}
