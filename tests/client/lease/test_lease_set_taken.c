/* A lease that somebody else was granted, heard of before any renewal is answered. Times are
 * seconds of a clock of the test's own. */
#include "client/lease/lease_set.h"
#include "fsm/base/units.h"
#include "tests/client/lease/lease_set_bed.h"
#include "tests/unit.h"

#define TTL_MS    12000u /* a third of it is four seconds */
#define S(second) ((uint64_t)(second)*1000 * NS_PER_MS)

/* "a", which is ours by token 5, granted at index 10. */
struct table {
    struct lease_set keeping;
    struct lease_set_entry *kept;
};

static struct held_lease_answer answer_of(uint64_t number, const struct outcome *outcome,
                                          uint64_t index)
{
    return (struct held_lease_answer){.number = number,
                                      .sent_ns = S(1),
                                      .ttl_ms = TTL_MS,
                                      .outcome = outcome,
                                      .position = {.index = index},
                                      .owner = slice_text("me")};
}

static struct lease_set_entry *begin_acquire(struct table *table, uint64_t *out_number)
{
    const struct lease_set_request wish = {
        .ns = slice_text("default"), .key = slice_text("a"), .sent_ns = S(1), .ttl_ms = TTL_MS};
    return lease_set_acquire(&table->keeping, &wish, out_number);
}

static void acquire(struct table *table, uint64_t token, uint64_t index)
{
    uint64_t number = 0;
    const struct outcome granted = {.kind = OUTCOME_KIND_GRANTED, .token = token};
    table->kept = begin_acquire(table, &number);
    const struct held_lease_answer answer = answer_of(number, &granted, index);
    lease_set_acquired(&table->keeping, table->kept, &answer, nullptr, answer.sent_ns);
}

/* What is told next; NONE: nothing. */
static enum held_lease_state told(struct table *table, bool *out_is_final)
{
    struct lease_set_event event;
    bool news = lease_set_news(&table->keeping, S(1), &event);
    *out_is_final = news && event.is_final;
    return news ? event.state : HELD_LEASE_STATE_NONE;
}

static void expect_told(struct table *table, enum held_lease_state state, bool is_final)
{
    bool told_final = false;
    assert_int_equal(told(table, &told_final), state);
    assert_int_equal(told_final, is_final);
    assert_int_equal(told(table, &told_final), HELD_LEASE_STATE_NONE);
}

static void set_up(struct table *table)
{
    lease_set_init(&table->keeping);
    acquire(table, 5, 10);
    expect_told(table, HELD_LEASE_STATE_SAFE, false);
}

/* The peer has it by token 6, since that index. */
static void hear_of_loss(struct table *table, uint64_t index)
{
    const struct lease_set_loss loss = {.ns = slice_text("default"),
                                        .key = slice_text("a"),
                                        .owner = slice_text("peer"),
                                        .token = 6,
                                        .position = {.index = index}};
    lease_set_taken(&table->keeping, &loss, S(1));
}

/* Also in a log that began anew, and whatever comes of a renewal that is under way. */
UNIT(test_lease_set__who_is_taken_from_asks_nobody)
{
    static const struct outcome answers[] = {
        {.kind = OUTCOME_KIND_RENEWED, .token = 5},
        {.kind = OUTCOME_KIND_LOST, .holder = {.token = 6, .state = LEASE_STATE_OWN}},
        {.kind = OUTCOME_KIND_UNAVAILABLE},
        {.kind = OUTCOME_KIND_UNKNOWN},
    };
    static const uint64_t indexes[] = {20, 2};
    for (unsigned i = 0; i < 8; i++) {
        struct table table;
        struct lease_set_entry *due = nullptr;
        bool reestablish = false;
        set_up(&table);
        assert_int_equal(gather_due(&table.keeping, S(5), &due, 1, &reestablish), 1);
        hear_of_loss(&table, indexes[i % 2]);
        assert_false(lease_set_believes(table.kept, S(1)));
        expect_told(&table, HELD_LEASE_STATE_LOST, true);
        const struct held_lease_answer answer =
            answer_of(due->renewal, &answers[i / 2], indexes[i % 2] + 1 - (i / 2 == 0 ? 2 : 0));
        lease_set_renewed(&table.keeping, due, &answer, S(5));
        expect_told(&table, HELD_LEASE_STATE_NONE, false); /* once */
        assert_false(lease_set_believes(table.kept, S(1)));
        lease_set_deinit(&table.keeping);
    }
}

/* A watch may repeat what it has told. */
UNIT(test_lease_set__a_later_grant_of_ours_is_not_taken)
{
    struct table table;
    set_up(&table);
    hear_of_loss(&table, 20);
    expect_told(&table, HELD_LEASE_STATE_LOST, true);
    acquire(&table, 7, 30);
    expect_told(&table, HELD_LEASE_STATE_SAFE, false);
    uint64_t due_ns = lease_set_due_ns(&table.keeping);
    hear_of_loss(&table, 20);
    expect_told(&table, HELD_LEASE_STATE_NONE, false);
    assert_int_equal(lease_set_due_ns(&table.keeping), due_ns);
    lease_set_deinit(&table.keeping);
}

/* An acquire that is under way, or ended UNKNOWN, may have got it back: the node knows. */
UNIT(test_lease_set__who_may_have_it_again_asks)
{
    for (unsigned round = 0; round < 2; round++) {
        struct table table;
        uint64_t number = 0;
        set_up(&table);
        (void)begin_acquire(&table, &number);
        if (round == 1) {
            lease_set_not_acquired(&table.keeping, table.kept, number, true, S(1));
            expect_told(&table, HELD_LEASE_STATE_JEOPARDY, false);
        }
        hear_of_loss(&table, 20);
        expect_told(&table, HELD_LEASE_STATE_NONE, false);
        assert_true(lease_set_believes(table.kept, S(1)));
        assert_int_equal(lease_set_due_ns(&table.keeping), S(1));
        if (round == 0) {
            lease_set_not_acquired(&table.keeping, table.kept, number, false, S(1));
        }
        lease_set_deinit(&table.keeping);
    }
}

/* Our lease goes on under a token that an acquire without an answer has drawn, behind the loss. */
UNIT(test_lease_set__what_we_had_back_before_a_loss_was_heard_is_ours)
{
    static const struct outcome stale = {.kind = OUTCOME_KIND_STALE,
                                         .holder = {.token = 7, .state = LEASE_STATE_OWN}};
    struct table table;
    struct lease_set_entry *due = nullptr;
    bool reestablish = false;
    uint64_t number = 0;
    set_up(&table);
    (void)begin_acquire(&table, &number);
    lease_set_not_acquired(&table.keeping, table.kept, number, true, S(1));
    assert_int_equal(gather_due(&table.keeping, S(1), &due, 1, &reestablish), 1);
    const struct held_lease_answer answer = answer_of(due->renewal, &stale, 30);
    lease_set_renewed(&table.keeping, due, &answer, S(1));
    hear_of_loss(&table, 20);
    assert_true(lease_set_believes(table.kept, S(1)));
    lease_set_deinit(&table.keeping);
}
