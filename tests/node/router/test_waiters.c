/* Who waits for a key: order, whose refusal has seen which change, what ends a wait, and that
 * nobody asks in vain or is forgotten. */
#include "node/router/waiters.h"

#include <stdio.h>
#include <stdlib.h>

#include "fsm/base/rng.h"
#include "tests/unit.h"

#define MS NS_PER_MS
#define T0 (1000 * MS)

/* The waiters of a node, and what the test says of the log. */
struct bed {
    struct waiters *waiters;
    struct changes *changes;
};

/* One request. */
struct asker {
    const char *owner;
    enum op_kind kind;
    bool destroy;
    struct waiter *waiter;
};

static struct bed bed_new(void)
{
    return (struct bed){.waiters = waiters_create(), .changes = changes_create()};
}

static void bed_end(struct bed *bed)
{
    waiters_destroy(bed->waiters);
    changes_destroy(bed->changes);
}

static void arrive_for(struct bed *bed, struct asker *asker, const char *key, uint64_t wait_ms)
{
    struct key_item item = {.key = slice_text(key)};
    struct op op = {
        .kind = asker->kind,
        .ns = slice_text("ns"),
        .owner = slice_text(asker->owner),
        .destroy = asker->destroy,
        .keys = &item,
        .key_count = 1,
    };
    asker->waiter = waiters_add(bed->waiters, &op, T0, T0 + wait_ms * MS, asker);
    assert_non_null(asker->waiter);
}

static struct asker *claims(struct bed *bed, struct asker *asker, const char *owner)
{
    *asker = (struct asker){.owner = owner, .kind = OP_KIND_CLAIM};
    arrive_for(bed, asker, "k", 1000);
    return asker;
}

static struct asker *takes(struct bed *bed, struct asker *asker, const char *owner)
{
    *asker = (struct asker){.owner = owner, .kind = OP_KIND_TAKE};
    arrive_for(bed, asker, "k", 1000);
    return asker;
}

/* True: it waits on. */
static bool answer(struct bed *bed, struct asker *asker, const struct outcome *outcome,
                   uint64_t index, uint64_t now_ns)
{
    struct keyed_outcome keyed = {.outcome = *outcome, .position = {.index = index}};
    return waiters_answered(bed->waiters, asker->waiter, &keyed, now_ns);
}

static bool held(struct bed *bed, struct asker *asker, const char *holder, uint64_t index)
{
    struct outcome outcome = {
        .kind = OUTCOME_KIND_HELD,
        .holder = {.owner = slice_text(holder), .state = LEASE_STATE_OWN},
    };
    return answer(bed, asker, &outcome, index, T0);
}

static void granted(struct bed *bed, struct asker *asker, uint64_t index)
{
    struct outcome outcome = {.kind = OUTCOME_KIND_GRANTED};
    assert_false(answer(bed, asker, &outcome, index, T0));
    waiters_remove(bed->waiters, asker->waiter);
}

static bool graced(struct bed *bed, struct asker *asker, uint64_t left_ms, uint64_t index)
{
    struct outcome outcome = {.kind = OUTCOME_KIND_GRACE, .grace_ms_left = left_ms};
    return answer(bed, asker, &outcome, index, T0);
}

static void change_key(struct bed *bed, const char *key, enum change_kind kind, const char *owner,
                       uint64_t index)
{
    struct change change = {
        .kind = kind,
        .position = {.index = index},
        .ns = slice_text("ns"),
        .key = slice_text(key),
        .owner = slice_text(owner),
        .state = kind == CHANGE_KIND_TEARDOWN ? LEASE_STATE_DEL : LEASE_STATE_OWN,
    };
    changes_clear(bed->changes);
    changes_add(bed->changes, &change);
    waiters_changed(bed->waiters, bed->changes);
}

static void changed(struct bed *bed, enum change_kind kind, const char *owner, uint64_t index)
{
    change_key(bed, "k", kind, owner, index);
}

/* Who is submitted again now; NULL: nobody. */
static struct asker *submitted(struct bed *bed)
{
    void *request = nullptr;
    enum waiters_step step = waiters_next(bed->waiters, T0, &request);
    assert_int_not_equal(step, WAITERS_STEP_ANSWER);
    return step == WAITERS_STEP_SUBMIT ? request : nullptr;
}

/* Whose wait has ended. */
static struct asker *ended(struct bed *bed, uint64_t now_ns)
{
    void *request = nullptr;
    enum waiters_step step = waiters_next(bed->waiters, now_ns, &request);
    assert_int_not_equal(step, WAITERS_STEP_SUBMIT);
    return step == WAITERS_STEP_ANSWER ? request : nullptr;
}

UNIT(test_waiters__one_after_the_other_in_order_of_arrival)
{
    struct bed bed = bed_new();
    struct asker a;
    struct asker b;
    struct asker c;
    claims(&bed, &a, "a");
    claims(&bed, &b, "b");
    claims(&bed, &c, "c");
    /* Refused in another order than they came. */
    assert_true(held(&bed, &c, "x", 10) && held(&bed, &a, "x", 11) && held(&bed, &b, "x", 12));
    assert_null(submitted(&bed));
    changed(&bed, CHANGE_KIND_RELEASED, "x", 20);
    assert_ptr_equal(submitted(&bed), &a);
    assert_null(submitted(&bed)); /* one at a time */
    changed(&bed, CHANGE_KIND_GRANTED, "a", 21);
    granted(&bed, &a, 21);
    assert_null(submitted(&bed)); /* the others would be refused */
    changed(&bed, CHANGE_KIND_EXPIRED, "a", 30);
    assert_ptr_equal(submitted(&bed), &b);
    assert_true(held(&bed, &b, "y", 31)); /* another node was faster */
    assert_null(submitted(&bed));
    changed(&bed, CHANGE_KIND_GRANTED, "y", 31);
    assert_null(submitted(&bed));
    changed(&bed, CHANGE_KIND_SETTLED, "y", 40);
    assert_ptr_equal(submitted(&bed), &b);
    bed_end(&bed);
}

UNIT(test_waiters__a_change_counts_if_the_refusal_has_not_seen_it)
{
    struct bed bed = bed_new();
    struct asker a;
    claims(&bed, &a, "a");
    changed(&bed, CHANGE_KIND_RELEASED, "x", 19);
    assert_true(held(&bed, &a, "y", 19)); /* refused there: seen */
    assert_null(submitted(&bed));
    changed(&bed, CHANGE_KIND_RELEASED, "x", 18); /* applied here after the refusal came */
    assert_null(submitted(&bed));
    changed(&bed, CHANGE_KIND_RELEASED, "y", 20);
    assert_ptr_equal(submitted(&bed), &a);
    /* The key changes while it is asked for, and the refusal comes last. */
    changed(&bed, CHANGE_KIND_GRANTED, "z", 21);
    changed(&bed, CHANGE_KIND_RELEASED, "z", 23);
    assert_true(held(&bed, &a, "z", 22));
    assert_ptr_equal(submitted(&bed), &a);
    bed_end(&bed);
}

UNIT(test_waiters__keys_and_namespaces_do_not_meet)
{
    struct bed bed = bed_new();
    struct asker a;
    struct asker b = {.owner = "b", .kind = OP_KIND_CLAIM};
    claims(&bed, &a, "a");
    arrive_for(&bed, &b, "kk", 1000);
    assert_true(held(&bed, &a, "x", 10) && held(&bed, &b, "x", 10));
    change_key(&bed, "kk", CHANGE_KIND_RELEASED, "x", 20);
    assert_ptr_equal(submitted(&bed), &b);
    assert_null(submitted(&bed));
    change_key(&bed, "other", CHANGE_KIND_RELEASED, "x", 21);
    assert_null(submitted(&bed));
    bed_end(&bed);
}

UNIT(test_waiters__grace_ends_to_the_millisecond)
{
    struct bed bed = bed_new();
    struct asker a;
    struct asker b;
    claims(&bed, &a, "a");
    claims(&bed, &b, "b");
    assert_true(held(&bed, &a, "x", 9) && held(&bed, &b, "x", 9));
    changed(&bed, CHANGE_KIND_EXPIRED, "x", 10);
    assert_ptr_equal(submitted(&bed), &a);
    assert_true(graced(&bed, &a, 200, 11)); /* it wants to adopt; the next one may not */
    assert_ptr_equal(submitted(&bed), &b);
    assert_true(graced(&bed, &b, UINT64_MAX, 12));
    assert_null(submitted(&bed));
    assert_int_equal(waiters_next_timer_ns(bed.waiters), T0 + 200 * MS);
    void *request = nullptr;
    assert_int_equal(waiters_next(bed.waiters, T0 + 200 * MS - 1, &request), WAITERS_STEP_NONE);
    assert_int_equal(waiters_next(bed.waiters, T0 + 200 * MS, &request), WAITERS_STEP_SUBMIT);
    assert_ptr_equal(request, &a);
    assert_int_equal(waiters_next_timer_ns(bed.waiters), T0 + 1000 * MS);
    bed_end(&bed);
}

UNIT(test_waiters__the_last_refusal_answers_when_the_wait_ends)
{
    struct bed bed = bed_new();
    struct asker a;
    claims(&bed, &a, "a");
    assert_true(held(&bed, &a, "x", 10));
    assert_int_equal(waiters_next_timer_ns(bed.waiters), T0 + 1000 * MS);
    assert_null(ended(&bed, T0 + 1000 * MS - 1));
    assert_ptr_equal(ended(&bed, T0 + 1000 * MS), &a);
    assert_null(ended(&bed, T0 + 1000 * MS));
    assert_int_equal(waiters_next_timer_ns(bed.waiters), UINT64_MAX);
    waiters_remove(bed.waiters, a.waiter);
    bed_end(&bed);
}

UNIT(test_waiters__what_was_sent_is_waited_for)
{
    struct bed bed = bed_new();
    struct asker first; /* never refused: only an outcome can be its answer */
    struct asker sent;
    struct asker unsent = {.owner = "c", .kind = OP_KIND_CLAIM};
    claims(&bed, &first, "a");
    claims(&bed, &sent, "b");
    arrive_for(&bed, &unsent, "other", 1000);
    assert_true(held(&bed, &sent, "x", 10) && held(&bed, &unsent, "x", 10));
    changed(&bed, CHANGE_KIND_RELEASED, "x", 11);
    change_key(&bed, "other", CHANGE_KIND_RELEASED, "x", 12);
    assert_ptr_equal(submitted(&bed), &sent);
    assert_ptr_equal(submitted(&bed), &unsent);
    waiter_sent(sent.waiter, T0 + 5 * MS);
    assert_false(waiter_waited_in_vain(unsent.waiter, T0 + 1000 * MS - 1));
    assert_true(waiter_waited_in_vain(unsent.waiter, T0 + 1000 * MS));
    assert_false(waiter_waited_in_vain(first.waiter, T0 + 1000 * MS));
    assert_ptr_equal(ended(&bed, T0 + 1000 * MS), &unsent);
    assert_null(ended(&bed, T0 + 1000 * MS));
    /* Their next refusal is the last word. */
    struct outcome outcome = {.kind = OUTCOME_KIND_GRACE, .grace_ms_left = 1};
    assert_false(answer(&bed, &first, &outcome, 20, T0 + 1000 * MS));
    assert_false(answer(&bed, &sent, &outcome, 21, T0 + 1001 * MS));
    bed_end(&bed);
}

UNIT(test_waiters__what_is_no_refusal_is_the_answer)
{
    static const struct {
        enum outcome_kind kind;
        bool waits;
    } cases[] = {
        {OUTCOME_KIND_HELD, true},         {OUTCOME_KIND_TEARDOWN, true},
        {OUTCOME_KIND_GRACE, true},        {OUTCOME_KIND_MISMATCH, true},
        {OUTCOME_KIND_STALE, false},       {OUTCOME_KIND_LAPSED, false},
        {OUTCOME_KIND_UNAVAILABLE, false}, {OUTCOME_KIND_UNKNOWN, false},
        {OUTCOME_KIND_GRANTED, false},
    };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct bed bed = bed_new();
        struct asker a;
        claims(&bed, &a, "a");
        struct outcome outcome = {.kind = cases[i].kind};
        assert_int_equal(answer(&bed, &a, &outcome, 1, T0), cases[i].waits);
        bed_end(&bed);
    }
}

UNIT(test_waiters__takes_follow_a_transfer_and_no_marker)
{
    struct bed bed = bed_new();
    struct asker claim;
    struct asker a;
    struct asker b;
    claims(&bed, &claim, "c");
    takes(&bed, &a, "a");
    takes(&bed, &b, "b");
    struct outcome marker = {
        .kind = OUTCOME_KIND_TEARDOWN,
        .holder = {.owner = slice_text("x"), .state = LEASE_STATE_DEL},
    };
    assert_true(held(&bed, &claim, "x", 9));
    assert_true(answer(&bed, &a, &marker, 10, T0) && answer(&bed, &b, &marker, 11, T0));
    changed(&bed, CHANGE_KIND_RELEASED, "x", 20);
    changed(&bed, CHANGE_KIND_TEARDOWN, "y", 21);
    assert_null(submitted(&bed));
    changed(&bed, CHANGE_KIND_RELEASED, "y", 22);
    changed(&bed, CHANGE_KIND_GRANTED, "z", 23);
    assert_ptr_equal(submitted(&bed), &a); /* not the claim, which came first */
    granted(&bed, &a, 24);
    assert_ptr_equal(submitted(&bed), &b);
    bed_end(&bed);
}

UNIT(test_waiters__claims_of_the_new_owner_are_granted_with_it)
{
    struct bed bed = bed_new();
    struct asker a;
    struct asker b;
    struct asker c;
    struct asker destroy = {.owner = "me", .kind = OP_KIND_CLAIM, .destroy = true};
    claims(&bed, &a, "m");
    claims(&bed, &b, "me");
    claims(&bed, &c, "men");
    arrive_for(&bed, &destroy, "k", 1000);
    assert_true(held(&bed, &a, "x", 1) && held(&bed, &b, "x", 2) && held(&bed, &c, "x", 3));
    assert_true(held(&bed, &destroy, "x", 4));
    changed(&bed, CHANGE_KIND_TRANSFERRED, "me", 10);
    assert_ptr_equal(submitted(&bed), &b);
    assert_true(held(&bed, &b, "x", 11));
    assert_null(submitted(&bed));
    changed(&bed, CHANGE_KIND_TEARDOWN, "me", 12);
    assert_ptr_equal(submitted(&bed), &destroy);
    granted(&bed, &destroy, 13);
    assert_null(submitted(&bed));
    bed_end(&bed);
}

UNIT(test_waiters__whoever_leaves_makes_room_for_the_next)
{
    struct bed bed = bed_new();
    struct asker a;
    struct asker b;
    struct asker c;
    claims(&bed, &a, "a");
    claims(&bed, &b, "b");
    claims(&bed, &c, "c");
    assert_true(held(&bed, &a, "x", 1) && held(&bed, &b, "x", 1) && held(&bed, &c, "x", 1));
    changed(&bed, CHANGE_KIND_RELEASED, "x", 2);
    assert_ptr_equal(submitted(&bed), &a);
    waiters_remove(bed.waiters, b.waiter); /* while it is ready */
    waiters_remove(bed.waiters, a.waiter); /* while it is asking */
    assert_ptr_equal(submitted(&bed), &c);
    assert_true(held(&bed, &c, "y", 3));
    waiters_remove(bed.waiters, c.waiter); /* while it is parked */
    struct waiters_stats stats;
    waiters_stats(bed.waiters, &stats);
    assert_int_equal(stats.waiting, 0);
    assert_int_equal(stats.submissions, 2);
    assert_null(submitted(&bed));
    bed_end(&bed);
}

UNIT(test_waiters__the_wait_is_counted_to_the_first_sending)
{
    struct bed bed = bed_new();
    struct asker a;
    claims(&bed, &a, "a");
    assert_int_equal(waiter_waited_ms(a.waiter), 0);
    waiter_sent(a.waiter, T0 + 3 * MS - 1);
    waiter_sent(a.waiter, T0 + 50 * MS); /* again, under the same number */
    assert_int_equal(waiter_waited_ms(a.waiter), 2);
    assert_true(held(&bed, &a, "x", 1));
    changed(&bed, CHANGE_KIND_RELEASED, "x", 2);
    assert_ptr_equal(submitted(&bed), &a);
    waiter_sent(a.waiter, T0 + 700 * MS);
    waiter_sent(a.waiter, T0 + 900 * MS);
    struct outcome outcome = {.kind = OUTCOME_KIND_GRANTED};
    assert_false(answer(&bed, &a, &outcome, 3, T0 + 950 * MS));
    assert_int_equal(waiter_waited_ms(a.waiter), 700);
    bed_end(&bed);
}

UNIT(test_waiters__a_new_state_wakes_one_for_each_key)
{
    struct bed bed = bed_new();
    struct asker a;
    struct asker b;
    struct asker c = {.owner = "c", .kind = OP_KIND_CLAIM};
    claims(&bed, &a, "a");
    claims(&bed, &b, "b");
    arrive_for(&bed, &c, "other", 1000);
    assert_true(held(&bed, &a, "x", 100) && held(&bed, &b, "x", 100) && held(&bed, &c, "x", 100));
    waiters_changed_all(bed.waiters, 50); /* another generation: positions begin anew */
    assert_ptr_equal(submitted(&bed), &a);
    assert_ptr_equal(submitted(&bed), &c);
    assert_null(submitted(&bed));
    assert_true(held(&bed, &a, "x", 51));
    assert_null(submitted(&bed));
    changed(&bed, CHANGE_KIND_RELEASED, "x", 52);
    assert_ptr_equal(submitted(&bed), &a);
    bed_end(&bed);
}

/* As when a node without a table has missed what its next leader does not remember. */
UNIT(test_waiters__a_new_state_submits_256_at_a_time)
{
    struct bed bed = bed_new();
    static struct asker askers[WAITERS_ASKING_MAX + 2];
    for (unsigned i = 0; i < WAITERS_ASKING_MAX + 2; i++) {
        char key[8];
        (void)snprintf(key, sizeof key, "k%u", i);
        askers[i] = (struct asker){.owner = "a", .kind = OP_KIND_CLAIM};
        arrive_for(&bed, &askers[i], key, 1000);
        assert_true(held(&bed, &askers[i], "x", 1));
    }
    waiters_changed_all(bed.waiters, 2);
    struct asker *first = submitted(&bed);
    struct asker *second = submitted(&bed);
    for (unsigned i = 2; i < WAITERS_ASKING_MAX; i++) {
        assert_non_null(submitted(&bed));
    }
    assert_null(submitted(&bed));
    assert_true(held(&bed, first, "x", 3));
    assert_non_null(submitted(&bed));
    assert_null(submitted(&bed));
    waiters_remove(bed.waiters, second->waiter);
    assert_non_null(submitted(&bed));
    assert_null(submitted(&bed));
    bed_end(&bed);
}

UNIT(test_waiters__closing_ends_every_wait)
{
    struct bed bed = bed_new();
    struct asker a;
    struct asker b;
    claims(&bed, &a, "a");
    claims(&bed, &b, "b");
    assert_true(held(&bed, &a, "x", 1));
    waiters_close(bed.waiters);
    assert_ptr_equal(ended(&bed, T0), &a);
    assert_null(ended(&bed, T0));
    assert_true(held(&bed, &b, "x", 2));
    assert_ptr_equal(ended(&bed, T0), &b);
    bed_end(&bed);
}

UNIT(test_waiters__many_wait_and_each_release_costs_one_submission)
{
    struct bed bed = bed_new();
    struct asker *askers = calloc(WAITERS_MAX, sizeof *askers);
    assert_non_null(askers);
    char(*names)[8] = calloc(WAITERS_MAX, sizeof *names);
    assert_non_null(names);
    for (uint32_t i = 0; i < WAITERS_MAX; i++) {
        (void)snprintf(names[i], sizeof names[i], "o%u", i);
        claims(&bed, &askers[i], names[i]);
        assert_true(held(&bed, &askers[i], "x", 1));
    }
    struct key_item item = {.key = slice_text("k")};
    struct op op = {.kind = OP_KIND_TAKE, .ns = slice_text("ns"), .keys = &item, .key_count = 1};
    op.owner = slice_text("one more");
    assert_null(waiters_add(bed.waiters, &op, T0, T0 + MS, nullptr));
    for (uint32_t i = 0; i < WAITERS_MAX; i++) {
        changed(&bed, CHANGE_KIND_RELEASED, "x", 10 + 2 * i);
        assert_ptr_equal(submitted(&bed), &askers[i]);
        granted(&bed, &askers[i], 11 + 2 * i);
        changed(&bed, CHANGE_KIND_GRANTED, names[i], 11 + 2 * i);
        assert_null(submitted(&bed));
    }
    free(names);
    free(askers);
    bed_end(&bed);
}

/* A key at a leader: submissions are decided there at once, while answers and changes reach the
 * node late and in any order between each other. */
struct far_key {
    struct rng rng;
    struct bed bed;
    uint64_t index;
    const char *holder; /* NULL: it is free */
    struct {
        enum change_kind kind;
        const char *owner;
        uint64_t index;
    } changes[4096];
    uint32_t change_count;
    uint32_t changes_told;
    struct {
        struct asker *asker;
        const char *holder; /* NULL: granted */
        uint64_t index;
    } answers[64];
    uint32_t answer_count;
};

static void far_change(struct far_key *far, enum change_kind kind, const char *owner)
{
    assert_true(far->change_count < 4096);
    far->changes[far->change_count].kind = kind;
    far->changes[far->change_count].owner = owner;
    far->changes[far->change_count++].index = far->index;
    far->holder = kind == CHANGE_KIND_RELEASED ? nullptr : owner;
}

static void far_ask(struct far_key *far, struct asker *asker)
{
    bool refused = far->holder != nullptr && far->holder != asker->owner;
    far->index++;
    far->answers[far->answer_count].asker = asker;
    far->answers[far->answer_count].holder = refused ? far->holder : nullptr;
    far->answers[far->answer_count++].index = far->index;
    if (!refused) {
        far_change(far, far->holder == nullptr ? CHANGE_KIND_GRANTED : CHANGE_KIND_REGRANTED,
                   asker->owner);
    }
}

/* One thing reaches the node; false: there was none. */
static bool far_tell(struct far_key *far)
{
    if (far->answer_count > 0 &&
        (far->changes_told == far->change_count || rng_chance(&far->rng, 500))) {
        uint64_t i = rng_below(&far->rng, far->answer_count);
        struct asker *asker = far->answers[i].asker;
        if (far->answers[i].holder == nullptr) {
            granted(&far->bed, asker, far->answers[i].index);
            asker->waiter = nullptr;
        } else {
            assert_true(held(&far->bed, asker, far->answers[i].holder, far->answers[i].index));
        }
        far->answers[i] = far->answers[--far->answer_count];
    } else if (far->changes_told < far->change_count) {
        uint32_t i = far->changes_told++;
        changed(&far->bed, far->changes[i].kind, far->changes[i].owner, far->changes[i].index);
    } else {
        return false;
    }
    struct asker *next;
    while ((next = submitted(&far->bed)) != nullptr) {
        far_ask(far, next);
    }
    return true;
}

/* All has been told: whoever could have the key has it. Returns how many wait. */
static unsigned far_rest(struct far_key *far, const struct asker *askers, unsigned count)
{
    while (far_tell(far)) {
    }
    unsigned waiting = 0;
    for (unsigned i = 0; i < count; i++) {
        if (askers[i].waiter != nullptr) {
            waiting++;
            assert_non_null(far->holder);
            assert_ptr_not_equal(far->holder, askers[i].owner);
        }
    }
    return waiting;
}

UNIT(test_waiters__nobody_is_forgotten_whatever_comes_first)
{
    enum { ASKERS = 12 };
    static const char *const owners[] = {"a", "b", "c", "d", "e", "f"};
    struct far_key *far = calloc(1, sizeof *far);
    assert_non_null(far);
    for (uint64_t seed = 1; seed <= 1000; seed++) {
        *far = (struct far_key){.bed = bed_new(), .holder = "x"};
        rng_init(&far->rng, seed);
        struct asker askers[ASKERS];
        for (unsigned i = 0; i < ASKERS; i++) {
            far_ask(far, claims(&far->bed, &askers[i], owners[rng_below(&far->rng, 6)]));
        }
        /* Whoever has it lets it go at some time; another node wants it as well. */
        do {
            for (unsigned step = rng_below(&far->rng, 2) == 0 ? 1 : 9; step > 0; step--) {
                far->index++;
                if (far->holder != nullptr) {
                    far_change(far, CHANGE_KIND_RELEASED, far->holder);
                } else if (rng_chance(&far->rng, 300)) {
                    far_change(far, CHANGE_KIND_GRANTED, "y");
                }
                (void)far_tell(far);
            }
        } while (far_rest(far, askers, ASKERS) > 0);
        bed_end(&far->bed);
    }
    free(far);
}
