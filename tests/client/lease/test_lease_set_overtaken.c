/* Acquires of one key that are under way together: the answer to one comes behind what another one,
 * or a renewal, has heard since. Times are seconds of a clock of the test's own. */
#include "client/lease/lease_set.h"
#include "fsm/base/units.h"
#include "tests/client/lease/lease_set_bed.h"
#include "tests/unit.h"

#define TTL_MS    12000u /* a third of it is four seconds */
#define S(second) ((uint64_t)(second)*1000 * NS_PER_MS)

static const struct outcome granted_5 = {.kind = OUTCOME_KIND_GRANTED, .token = 5};
static const struct outcome granted_17 = {.kind = OUTCOME_KIND_GRANTED, .token = 17};
static const struct outcome renewed_5 = {.kind = OUTCOME_KIND_RENEWED, .token = 5};
static const struct outcome grace = {.kind = OUTCOME_KIND_GRACE};
static const struct outcome lapsed = {.kind = OUTCOME_KIND_LAPSED};

static struct held_lease_answer answer_of(uint64_t number, uint64_t sent_ns,
                                          const struct outcome *outcome, uint64_t index)
{
    return (struct held_lease_answer){.number = number,
                                      .sent_ns = sent_ns,
                                      .ttl_ms = TTL_MS,
                                      .outcome = outcome,
                                      .position = {.index = index},
                                      .owner = slice_text("me")};
}

struct table {
    struct lease_set keeping;
    struct lease_set_entry *kept; /* "a" */
};

static uint64_t begin_acquire_for(struct table *table, uint64_t now_ns, uint64_t ttl_ms)
{
    uint64_t number = 0;
    const struct lease_set_request wish = {
        .ns = slice_text("default"), .key = slice_text("a"), .sent_ns = now_ns, .ttl_ms = ttl_ms};
    table->kept = lease_set_acquire(&table->keeping, &wish, &number);
    return number;
}

static uint64_t begin_acquire(struct table *table, uint64_t now_ns)
{
    return begin_acquire_for(table, now_ns, TTL_MS);
}

static void end_acquire(struct table *table, uint64_t number, uint64_t now_ns,
                        const struct outcome *outcome, uint64_t index)
{
    const struct held_lease_answer answer = answer_of(number, now_ns, outcome, index);
    lease_set_acquired(&table->keeping, table->kept, &answer, nullptr, now_ns);
}

static void renew(struct table *table, uint64_t now_ns, const struct outcome *outcome,
                  uint64_t index)
{
    struct lease_set_entry *due = nullptr;
    bool reestablish = false;
    assert_int_equal(gather_due(&table->keeping, now_ns, &due, 1, &reestablish), 1);
    const struct held_lease_answer answer = answer_of(due->renewal, now_ns, outcome, index);
    lease_set_renewed(&table->keeping, due, &answer, now_ns);
}

/* One thing, and nothing else. */
static void expect_told(struct table *table, uint64_t now_ns, enum held_lease_state state,
                        bool is_final)
{
    struct lease_set_event event;
    assert_true(lease_set_news(&table->keeping, now_ns, &event));
    assert_int_equal(event.state, state);
    assert_int_equal(event.is_final, is_final);
    assert_false(lease_set_news(&table->keeping, now_ns, &event));
}

static int set_up(void **state);
static int tear_down(void **state);

/* The acquire was answered before somebody took the key, and is heard of after that. */
UNIT_WITH(test_lease_set__a_grant_from_before_a_loss_is_not_believed, set_up, tear_down)
{
    static const struct outcome taken = {.kind = OUTCOME_KIND_LOST,
                                         .holder = {.token = 18, .state = LEASE_STATE_OWN}};
    struct table *table = *state;
    end_acquire(table, begin_acquire(table, S(1)), S(1), &granted_5, 50);
    expect_told(table, S(1), HELD_LEASE_STATE_SAFE, false);
    uint64_t number = begin_acquire(table, S(5));
    renew(table, S(5), &taken, 101);
    expect_told(table, S(5), HELD_LEASE_STATE_LOST, true);
    end_acquire(table, number, S(5), &granted_17, 100);
    assert_false(lease_set_believes(table->kept, S(5)));
    expect_told(table, S(5), HELD_LEASE_STATE_LOST, true);
}

/* A peer has taken it and released it between them. */
UNIT_WITH(test_lease_set__a_grant_from_before_nobody_had_it_is_not_believed, set_up, tear_down)
{
    struct table *table = *state;
    uint64_t first = begin_acquire(table, S(1));
    uint64_t second = begin_acquire(table, S(1));
    end_acquire(table, second, S(1), &grace, 105);
    end_acquire(table, first, S(1), &granted_17, 100);
    assert_false(lease_set_believes(table->kept, S(1)));
    expect_told(table, S(1), HELD_LEASE_STATE_LOST, true);
}

/* The lease of before is believed until it is asked for again. */
static void grant_behind(struct table *table, const struct outcome *absent)
{
    end_acquire(table, begin_acquire(table, S(1)), S(1), &granted_5, 50);
    uint64_t number = begin_acquire(table, S(5));
    if (absent->kind == OUTCOME_KIND_GRACE) {
        end_acquire(table, begin_acquire(table, S(5)), S(5), absent, 105);
    } else {
        renew(table, S(5), absent, 105);
    }
    end_acquire(table, number, S(5), &granted_17, 100);
    assert_true(lease_set_due_ns(&table->keeping) <= S(5));
    renew(table, S(5), &lapsed, 106);
    renew(table, S(5), &lapsed, 107); /* nor can it be established again */
    assert_false(lease_set_believes(table->kept, S(5)));
}

UNIT_WITH(test_lease_set__a_grant_from_before_a_grace_is_in_doubt, set_up, tear_down)
{
    grant_behind(*state, &grace);
}

UNIT_WITH(test_lease_set__a_grant_from_before_a_lapse_is_in_doubt, set_up, tear_down)
{
    grant_behind(*state, &lapsed);
}

/* A second acquire with a TTL of one second would have shortened it, and the process stood still
 * for longer than that: nobody may have believed in it since, though that was not done. `refusal`
 * NULL: there was no answer. */
static void stand_still(struct table *table, const struct outcome *refusal)
{
    end_acquire(table, begin_acquire(table, S(1)), S(1), &granted_5, 50);
    expect_told(table, S(1), HELD_LEASE_STATE_SAFE, false);
    uint64_t number = begin_acquire_for(table, S(2), 1000);
    assert_false(lease_set_believes(table->kept, S(3)));
    if (refusal != nullptr) {
        const struct held_lease_answer answer = answer_of(number, S(2), refusal, 51);
        lease_set_acquired(&table->keeping, table->kept, &answer, nullptr, S(4));
    } else {
        lease_set_not_acquired(&table->keeping, table->kept, number, false, S(4));
    }
    assert_false(lease_set_believes(table->kept, S(4)));
    expect_told(table, S(4), HELD_LEASE_STATE_LOST, false);
    renew(table, S(5), &renewed_5, 52);
    expect_told(table, S(5), HELD_LEASE_STATE_SAFE, false);
}

UNIT_WITH(test_lease_set__what_ended_during_an_acquire_is_lost, set_up, tear_down)
{
    stand_still(*state, nullptr);
}

UNIT_WITH(test_lease_set__what_ended_before_a_refusal_is_lost, set_up, tear_down)
{
    const struct outcome teardown = {
        .kind = OUTCOME_KIND_TEARDOWN,
        .holder = {.owner = slice_text("me"), .token = 5, .ms_left = TTL_MS - 2000}};
    stand_still(*state, &teardown);
}

static int set_up(void **state)
{
    static struct table table;
    lease_set_init(&table.keeping);
    *state = &table;
    return 0;
}

static int tear_down(void **state)
{
    struct table *table = *state;
    lease_set_deinit(&table->keeping);
    return 0;
}
