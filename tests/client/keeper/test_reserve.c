/* A gateway against itself: its reaper and its acquires are one owner to the node, whose program is
 * named by the first argument, and must not get one sandbox both. */
#include <limits.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "tests/client/fake_node.h"
#include "tests/client/keeper/keeper_bed.h"
#include "tests/unit.h"

static const struct tenure_call teardown_call = {.ttl_ms = TTL_MS};

static struct tenure_reservation *reserve(struct fixture *fixture, const char *key)
{
    return tenure_keeper_reserve(fixture->keeper, nullptr, key, nullptr, nullptr);
}

static bool reusable(struct fixture *fixture, const char *key)
{
    return tenure_keeper_reusable(fixture->keeper, nullptr, key);
}

static struct tenure_reply *claim_many(struct fixture *fixture, const char *const *keys,
                                       size_t count, const struct tenure_call *how)
{
    struct tenure_reply *reply = nullptr;
    struct tenure_item items[8] = {{0}};
    struct tenure_call call = *how;
    assert_true(count <= 8);
    for (size_t i = 0; i < count; i++) {
        items[i].key = keys[i];
    }
    call.ttl_ms = TTL_MS;
    call.items = items;
    call.item_count = count;
    assert_int_equal(tenure_keeper_claim(fixture->keeper, &call, &reply, nullptr),
                     TENURE_ERROR_NONE);
    assert_int_equal(reply->outcome_count, count);
    for (size_t i = 0; i < count; i++) {
        assert_string_equal(reply->outcomes[i].key, keys[i]);
    }
    return reply;
}

static void expect_outcomes(struct tenure_reply *reply, const enum tenure_outcome_kind *kinds)
{
    for (size_t i = 0; i < reply->outcome_count; i++) {
        assert_int_equal(reply->outcomes[i].kind, kinds[i]);
    }
    tenure_reply_free(reply);
}

UNIT_WITH(test_reserve__a_reserved_key_is_refused_and_the_others_are_not,
          gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    static const char *const keys[] = {"a", "box", "held", "box", "b"};
    static const enum tenure_outcome_kind while_reserved[] = {
        TENURE_OUTCOME_GRANTED, TENURE_OUTCOME_TEARDOWN, TENURE_OUTCOME_HELD,
        TENURE_OUTCOME_TEARDOWN, TENURE_OUTCOME_GRANTED};
    static const enum tenure_outcome_kind afterwards[] = {
        TENURE_OUTCOME_GRANTED, TENURE_OUTCOME_GRANTED, TENURE_OUTCOME_HELD, TENURE_OUTCOME_GRANTED,
        TENURE_OUTCOME_GRANTED};
    const struct tenure_call plain = {0};
    take_away(fixture, "held");
    struct tenure_reservation *reservation = reserve(fixture, "box");
    assert_non_null(reservation);
    assert_null(reserve(fixture, "box"));
    struct tenure_reply *reply = claim_many(fixture, keys, 5, &plain);
    assert_string_equal(reply->outcomes[1].holder.owner, "gateway-a");
    assert_string_equal(reply->outcomes[2].holder.owner, "gateway-b");
    assert_true(reply->outcomes[4].token > reply->outcomes[0].token);
    expect_outcomes(reply, while_reserved);
    assert_true(holds(fixture, "a") && holds(fixture, "b") && !holds(fixture, "box"));
    expect_outcomes(claim_many(fixture, &keys[1], 1, &plain), &while_reserved[1]);
    assert_int_equal(claimed_by_other(fixture, "box"), TENURE_OUTCOME_GRANTED); /* nobody asked */
    released_by_other(fixture, "box");

    tenure_reservation_end(reservation);
    expect_outcomes(claim_many(fixture, keys, 5, &plain), afterwards);
}

/* Duty of a gateway that starts: adopt what nobody owns, all of it in one call. */
UNIT_WITH(test_reserve__many_are_adopted_in_one_call, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    static const char *const keys[] = {"a", "held", "box", "b"};
    static const enum tenure_outcome_kind too_early[] = {
        TENURE_OUTCOME_GRACE, TENURE_OUTCOME_HELD, TENURE_OUTCOME_TEARDOWN, TENURE_OUTCOME_GRACE};
    static const enum tenure_outcome_kind in_time[] = {TENURE_OUTCOME_GRANTED, TENURE_OUTCOME_HELD,
                                                       TENURE_OUTCOME_TEARDOWN,
                                                       TENURE_OUTCOME_GRANTED};
    take_away(fixture, "held");
    struct tenure_reservation *reservation = reserve(fixture, "box");
    const struct tenure_call patient = {.adopt = true, .grace_ms = 600000};
    struct tenure_reply *reply = claim_many(fixture, keys, 4, &patient);
    assert_in_range(reply->outcomes[0].grace_ms_left, 1, 600000);
    expect_outcomes(reply, too_early);
    assert_false(holds(fixture, "a"));
    const struct tenure_call eager = {.adopt = true};
    expect_outcomes(claim_many(fixture, keys, 4, &eager), in_time);
    assert_true(holds(fixture, "a") && holds(fixture, "b") && !holds(fixture, "held"));
    tenure_reservation_end(reservation);
}

static bool say_no(void *ctx)
{
    (*(unsigned *)ctx)++;
    return false;
}

UNIT_WITH(test_reserve__what_is_in_use_stays_free, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    unsigned asked = 0;
    assert_null(tenure_keeper_reserve(fixture->keeper, nullptr, "box", say_no, &asked));
    assert_int_equal(asked, 1);
    (void)claim(fixture, "box");
    assert_null(tenure_keeper_reserve(fixture->keeper, nullptr, "box", say_no, &asked));
    assert_int_equal(asked, 2);
    assert_true(reusable(fixture, "box"));
}

static void *claim_box(void *ctx)
{
    (void)claim(ctx, "box");
    return nullptr;
}

/* The node stands still, and the acquire with it: then nobody is asked whether it is idle. */
UNIT_WITH(test_reserve__what_is_being_acquired_is_left_alone, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    pthread_t thread;
    assert_int_equal(kill(fixture->node, SIGSTOP), 0);
    assert_int_equal(pthread_create(&thread, nullptr, claim_box, fixture), 0);
    unsigned asked = 0;
    for (unsigned before = UINT_MAX; asked != before; sleep_ms(1)) { /* until it has begun */
        before = asked;
        assert_null(tenure_keeper_reserve(fixture->keeper, nullptr, "box", say_no, &asked));
    }
    assert_int_equal(kill(fixture->node, SIGCONT), 0);
    assert_int_equal(pthread_join(thread, nullptr), 0);
    assert_true(holds(fixture, "box"));
}

UNIT_WITH(test_reserve__its_teardown_keeps_everybody_out, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    struct tenure_reply *reply = nullptr;
    struct tenure_teardown *teardown = nullptr;
    (void)claim(fixture, "box");
    expect_event(fixture, TENURE_EVENT_SAFE, "box");
    struct tenure_reservation *reservation = reserve(fixture, "box");
    assert_non_null(reservation);
    assert_true(holds(fixture, "box"));
    assert_false(reusable(fixture, "box"));
    assert_int_equal(
        tenure_reservation_promote(&reservation, &teardown_call, &teardown, &reply, nullptr),
        TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    assert_non_null(teardown);
    assert_null(reservation);
    assert_false(holds(fixture, "box"));
    for (unsigned i = 0; i < 8; i++) { /* longer than the TTL */
        assert_int_equal(claimed_by_other(fixture, "box"), TENURE_OUTCOME_HELD);
        assert_null(reserve(fixture, "box"));
        sleep_ms(TTL_MS / 5);
    }
    assert_int_equal(tenure_teardown_end(teardown, 0, nullptr), TENURE_ERROR_NONE);
    assert_int_equal(fixture->told_count, 1); /* what one tears down oneself is not lost */
    (void)claim(fixture, "box");
}

/* A peer has it: the reaper leaves the sandbox alone, and the keeper finds out what became of its
 * own lease. */
UNIT_WITH(test_reserve__a_refused_teardown_leaves_it_reserved, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    struct tenure_reply *reply = nullptr;
    struct tenure_teardown *teardown = nullptr;
    struct tenure_failure failure;
    const struct tenure_item item = {.key = "other"};
    const struct tenure_call strange = {.ttl_ms = TTL_MS, .items = &item, .item_count = 1};
    take_away(fixture, "box");
    struct tenure_reservation *reservation = reserve(fixture, "box");
    assert_int_equal(
        tenure_reservation_promote(&reservation, &strange, &teardown, &reply, &failure),
        TENURE_ERROR_INVALID);
    assert_string_equal(failure.field, "keys");
    assert_int_equal(
        tenure_reservation_promote(&reservation, &teardown_call, &teardown, &reply, nullptr),
        TENURE_ERROR_NONE);
    assert_int_equal(reply->outcomes[0].kind, TENURE_OUTCOME_HELD);
    tenure_reply_free(reply);
    assert_null(teardown);
    assert_non_null(reservation);
    assert_null(reserve(fixture, "box"));
    tenure_reservation_end(reservation);
    tenure_reservation_end(reserve(fixture, "box"));
}

UNIT_WITH(test_reserve__a_refused_teardown_tells_that_the_lease_is_lost,
          gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    struct tenure_reply *reply = nullptr;
    struct tenure_teardown *teardown = nullptr;
    (void)claim(fixture, "box");
    expect_event(fixture, TENURE_EVENT_SAFE, "box");
    struct tenure_reservation *reservation = reserve(fixture, "box");
    take_away(fixture, "box");
    assert_int_equal(
        tenure_reservation_promote(&reservation, &teardown_call, &teardown, &reply, nullptr),
        TENURE_ERROR_NONE);
    assert_int_equal(reply->outcomes[0].kind, TENURE_OUTCOME_HELD);
    tenure_reply_free(reply);
    assert_false(holds(fixture, "box"));
    struct told told = next_event(fixture);
    assert_true(told.kind == TENURE_EVENT_LOST && told.final);
    tenure_reservation_end(reservation);
}

/* The lease may have become a marker that ends long before it. */
UNIT(test_reserve__a_teardown_that_may_have_begun_shortens_belief)
{
    struct fixture fixture = {0};
    struct tenure_reply *reply = nullptr;
    struct tenure_teardown *teardown = nullptr;
    struct keyed_outcome granted = {
        .outcome = {.kind = OUTCOME_KIND_GRANTED, .token = 5, .expiry_ms = 1000 + TTL_MS},
        .position = {.index = 1, .place = 1},
        .clock_ms = 1000};
    const struct fake_step steps[] = {
        {.kind = FAKE_STEP_ANSWER,
         .reply = {.position = granted.position, .outcomes = &granted, .outcome_count = 1}},
        {.kind = FAKE_STEP_HANG_UP}};
    const struct tenure_call brief = {.ttl_ms = 100, .deadline_ms = 1000};
    struct fake_node *node = fake_node_start(steps, 2);
    (void)snprintf(fixture.socket, sizeof fixture.socket, "%s", fake_node_path(node));
    fixture.client = gateway_connect(&fixture, "me");
    assert_int_equal(tenure_keeper_create(fixture.client, nullptr, &fixture.keeper, nullptr),
                     TENURE_ERROR_NONE);
    (void)claim(&fixture, "box");
    struct tenure_reservation *reservation = reserve(&fixture, "box");
    assert_int_equal(tenure_reservation_promote(&reservation, &brief, &teardown, &reply, nullptr),
                     TENURE_ERROR_UNKNOWN);
    assert_false(holds(&fixture, "box"));
    tenure_reservation_end(reservation);
    tenure_keeper_destroy(fixture.keeper);
    tenure_client_destroy(fixture.client);
    fake_node_stop(node, false);
}

/* Holds a lease, and promotes its reservation. The reply to the first claim of the marker is lost,
 * and the `count` steps of `then` answer the further claims. */
static void expect_unknown_teardown(const struct fake_step *then, size_t count)
{
    struct fixture fixture = {0};
    struct tenure_reply *reply = nullptr;
    struct tenure_teardown *teardown = nullptr;
    struct tenure_failure failure;
    struct keyed_outcome granted = {
        .outcome = {.kind = OUTCOME_KIND_GRANTED, .token = 5, .expiry_ms = 1000 + WAIT_MS},
        .position = {.index = 1, .place = 1},
        .clock_ms = 1000};
    struct fake_step steps[FAKE_NODE_STEPS_MAX] = {
        {.kind = FAKE_STEP_ANSWER,
         .reply = {.position = granted.position, .outcomes = &granted, .outcome_count = 1}},
        {.kind = FAKE_STEP_HANG_UP}};
    memcpy(steps + 2, then, count * sizeof *then);
    const struct tenure_item item = {.key = "box"};
    const struct tenure_call lasting = {.ttl_ms = WAIT_MS, .items = &item, .item_count = 1};
    const struct tenure_call brief = {.ttl_ms = 10, .deadline_ms = WAIT_MS, .wait_ms = WAIT_MS / 2};
    struct fake_node *node = fake_node_start(steps, 2 + count);
    (void)snprintf(fixture.socket, sizeof fixture.socket, "%s", fake_node_path(node));
    fixture.client = gateway_connect(&fixture, "me");
    assert_int_equal(tenure_keeper_create(fixture.client, nullptr, &fixture.keeper, nullptr),
                     TENURE_ERROR_NONE);
    assert_int_equal(tenure_keeper_claim(fixture.keeper, &lasting, &reply, nullptr),
                     TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    struct tenure_reservation *reservation = reserve(&fixture, "box");
    assert_int_equal(tenure_reservation_promote(&reservation, &brief, &teardown, &reply, &failure),
                     TENURE_ERROR_UNKNOWN);
    assert_int_equal(failure.error, TENURE_ERROR_UNKNOWN);
    assert_false(holds(&fixture, "box"));
    tenure_reservation_end(reservation);
    tenure_keeper_destroy(fixture.keeper);
    tenure_client_destroy(fixture.client);
    fake_node_stop(node, false);
}

UNIT(test_reserve__a_limit_does_not_rule_out_an_unknown_teardown)
{
    struct keyed_outcome limited = {
        .outcome = {.kind = OUTCOME_KIND_UNAVAILABLE, .limit = LIMIT_KIND_LEASES},
        .position = {.index = 3, .place = 1}};
    const struct fake_step then = {
        .kind = FAKE_STEP_ANSWER,
        .reply = {.position = limited.position, .outcomes = &limited, .outcome_count = 1}};
    expect_unknown_teardown(&then, 1);
}

/* The marker has expired and a peer has the key. The claim that waits for the peer fails. */
UNIT(test_reserve__a_failed_wait_does_not_rule_out_an_unknown_teardown)
{
    struct keyed_outcome held = {.outcome = {.kind = OUTCOME_KIND_HELD,
                                             .holder = {.owner = slice_text("peer"),
                                                        .state = LEASE_STATE_OWN,
                                                        .token = 7,
                                                        .ms_left = TTL_MS}},
                                 .position = {.index = 3, .place = 1}};
    const struct fake_step then[] = {
        {.kind = FAKE_STEP_ANSWER,
         .reply = {.position = held.position, .outcomes = &held, .outcome_count = 1}},
        {.kind = FAKE_STEP_ANSWER, .reply = {.status = STATUS_LIMIT}}};
    expect_unknown_teardown(then, 2);
}

static void *release_box(void *ctx)
{
    struct fixture *fixture = ctx;
    struct tenure_reply *reply = nullptr;
    const struct tenure_item item = {.key = "box"};
    const struct tenure_call call = {.deadline_ms = WAIT_MS, .items = &item, .item_count = 1};
    (void)tenure_keeper_release(fixture->keeper, &call, &reply, nullptr);
    tenure_reply_free(reply);
    return nullptr;
}

/* Behind a release of the key, to which the node says nothing. */
UNIT_WITH(test_reserve__a_teardown_that_can_not_begin_ends_at_its_deadline,
          gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    struct tenure_reply *reply = nullptr;
    struct tenure_teardown *teardown = nullptr;
    const struct tenure_call brief = {.ttl_ms = TTL_MS, .deadline_ms = 100};
    pthread_t releaser;
    (void)claim(fixture, "box");
    assert_int_equal(kill(fixture->node, SIGSTOP), 0);
    assert_int_equal(pthread_create(&releaser, nullptr, release_box, fixture), 0);
    while (holds(fixture, "box")) {
        sleep_ms(1); /* until it has begun */
    }
    struct tenure_reservation *reservation = reserve(fixture, "box");
    uint64_t began_ns = tenure_now_ns();
    assert_int_equal(tenure_reservation_promote(&reservation, &brief, &teardown, &reply, nullptr),
                     TENURE_ERROR_UNAVAILABLE);
    assert_true(tenure_now_ns() < began_ns + WAIT_MS / 2 * NS_PER_MS);
    assert_int_equal(kill(fixture->node, SIGCONT), 0);
    assert_int_equal(pthread_join(releaser, nullptr), 0);
    tenure_reservation_end(reservation);
}

static void expect_release(struct fixture *fixture, const struct tenure_item *items, size_t count,
                           const enum tenure_outcome_kind *kinds)
{
    struct tenure_reply *reply = nullptr;
    const struct tenure_call call = {.items = items, .item_count = count};
    assert_int_equal(tenure_keeper_release(fixture->keeper, &call, &reply, nullptr),
                     TENURE_ERROR_NONE);
    assert_int_equal(reply->outcome_count, count);
    expect_outcomes(reply, kinds);
}

/* It comes from a user that has gone, and means the lease. */
UNIT_WITH(test_reserve__a_release_of_ours_leaves_the_marker, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    struct tenure_reply *reply = nullptr;
    struct tenure_teardown *teardown = nullptr;
    struct tenure_item items[] = {{.key = "a"}, {.key = "box"}, {.key = "b"}};
    static const enum tenure_outcome_kind kinds[] = {
        TENURE_OUTCOME_RELEASED, TENURE_OUTCOME_NOT_OWNER, TENURE_OUTCOME_RELEASED};
    for (unsigned i = 0; i < 3; i++) {
        (void)claim(fixture, items[i].key);
    }
    struct tenure_reservation *reservation = reserve(fixture, "box");
    assert_int_equal(
        tenure_reservation_promote(&reservation, &teardown_call, &teardown, &reply, nullptr),
        TENURE_ERROR_NONE);
    uint64_t token = reply->outcomes[0].token;
    tenure_reply_free(reply);
    expect_release(fixture, items, 3, kinds);
    assert_int_equal(claimed_by_other(fixture, "box"), TENURE_OUTCOME_HELD);
    assert_int_equal(claimed_by_other(fixture, "a"), TENURE_OUTCOME_GRANTED);
    items[1].has_if_token = true; /* who names the marker means it */
    items[1].if_token = token;
    expect_release(fixture, &items[1], 1, &kinds[0]);
    assert_int_equal(tenure_teardown_end(teardown, 0, nullptr), TENURE_ERROR_NONE);
    (void)claim(fixture, "box");
    items[1].has_if_token = false;
    expect_release(fixture, &items[1], 1, &kinds[0]);
}

/* --- users and a reaper that go by the books ---------------------------------------------------
 */

#define ROUNDS 200u

struct books {
    struct fixture *fixture;
    atomic_uint users;
    atomic_uint stops; /* odd while the sandbox is being stopped */
    atomic_uint served;
    atomic_uint hurt; /* users whose sandbox was stopped */
    atomic_uint working;
};

static bool is_granted(struct fixture *fixture)
{
    struct tenure_reply *reply = nullptr;
    const struct tenure_item item = {.key = "box"};
    const struct tenure_call call = {.ttl_ms = 10 * TTL_MS, .items = &item, .item_count = 1};
    bool granted =
        tenure_keeper_claim(fixture->keeper, &call, &reply, nullptr) == TENURE_ERROR_NONE &&
        reply->outcomes[0].kind == TENURE_OUTCOME_GRANTED;
    tenure_reply_free(reply);
    return granted;
}

static void *use(void *ctx)
{
    struct books *books = ctx;
    for (unsigned i = 0; i < ROUNDS; i++) {
        (void)atomic_fetch_add(&books->users, 1);
        if (reusable(books->fixture, "box") || is_granted(books->fixture)) {
            unsigned stops = atomic_load(&books->stops);
            sleep_ms(1);
            bool held = holds(books->fixture, "box");
            bool hurt = !held || stops % 2 == 1 || stops != atomic_load(&books->stops);
            (void)atomic_fetch_add(&books->hurt, hurt);
            (void)atomic_fetch_add(&books->served, 1);
        }
        (void)atomic_fetch_sub(&books->users, 1);
        sleep_ms(1);
    }
    (void)atomic_fetch_sub(&books->working, 1);
    return nullptr;
}

static bool nobody_uses_it(void *ctx)
{
    return atomic_load(&((struct books *)ctx)->users) == 0;
}

/* Returns whether there was something to reap. */
static bool reap(struct books *books)
{
    struct tenure_reply *reply = nullptr;
    struct tenure_teardown *teardown = nullptr;
    struct tenure_reservation *reservation =
        tenure_keeper_reserve(books->fixture->keeper, nullptr, "box", nobody_uses_it, books);
    if (reservation == nullptr) {
        return false;
    }
    sleep_ms(1); /* time enough for a user to come */
    assert_int_equal(
        tenure_reservation_promote(&reservation, &teardown_call, &teardown, &reply, nullptr),
        TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    assert_non_null(teardown);
    (void)atomic_fetch_add(&books->stops, 1);
    sleep_ms(1);
    (void)atomic_fetch_add(&books->stops, 1);
    assert_int_equal(tenure_teardown_end(teardown, 0, nullptr), TENURE_ERROR_NONE);
    return true;
}

UNIT_WITH(test_reserve__nobody_is_handed_what_is_being_stopped, gateway_set_up, gateway_tear_down)
{
    struct books books = {.fixture = *state, .working = 2};
    pthread_t threads[2];
    unsigned reaped = 0;
    for (unsigned i = 0; i < 2; i++) {
        assert_int_equal(pthread_create(&threads[i], nullptr, use, &books), 0);
    }
    while (atomic_load(&books.working) > 0) {
        reaped += reap(&books);
        sleep_ms(1);
    }
    for (unsigned i = 0; i < 2; i++) {
        assert_int_equal(pthread_join(threads[i], nullptr), 0);
    }
    reaped += reap(&books); /* now it is idle in any case */
    assert_true(reaped > 0 && atomic_load(&books.served) > 0);
    assert_int_equal(atomic_load(&books.hurt), 0);
}
