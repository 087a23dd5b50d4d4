/* The keeper against a real node of its own, whose program is named by the first argument: what a
 * gateway's process sees while leases are renewed, lost, taken by others, and while the node is
 * stopped. */
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/wait.h>
#include <unistd.h>

#include "client/rpc/client.h"
#include "tests/bench/time_bound.h"
#include "tests/client/fake_node.h"
#include "tests/client/keeper/keeper_bed.h"
#include "tests/unit.h"

UNIT_WITH(test_keeper__a_lease_outlives_its_ttl, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    uint64_t token = claim(fixture, "box");
    expect_event(fixture, TENURE_EVENT_SAFE, "box");
    for (unsigned i = 0; i < 20; i++) { /* four times as long */
        assert_true(holds(fixture, "box"));
        sleep_ms(TTL_MS / 5);
    }
    struct tenure_reply *reply = nullptr;
    const struct tenure_item item = {.key = "box"};
    const struct tenure_call call = {.items = &item, .item_count = 1};
    assert_int_equal(tenure_owner(fixture->other, &call, &reply, nullptr), TENURE_ERROR_NONE);
    assert_string_equal(reply->leases[0].owner, "gateway-a");
    assert_int_equal(reply->leases[0].token, token);
    tenure_reply_free(reply);
    assert_int_equal(tenure_keeper_release(fixture->keeper, &call, &reply, nullptr),
                     TENURE_ERROR_NONE);
    assert_int_equal(reply->outcomes[0].kind, TENURE_OUTCOME_RELEASED);
    tenure_reply_free(reply);
    assert_false(holds(fixture, "box"));
    assert_int_equal(fixture->told_count, 1);
}

/* What another process may be told, which has to act at that time by itself. */
UNIT_WITH(test_keeper__says_until_when_a_lease_is_ours, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    uint64_t ttl_ns = TTL_MS * 1000000ull;
    uint64_t before_ns = tenure_now_ns();
    assert_int_equal(tenure_keeper_until_ns(fixture->keeper, nullptr, "box"), 0);
    (void)claim(fixture, "box");
    uint64_t until_ns = tenure_keeper_until_ns(fixture->keeper, nullptr, "box");
    assert_in_range(until_ns, before_ns + ttl_ns - ttl_ns / 100,
                    tenure_now_ns() + ttl_ns - ttl_ns / 100);
    while (tenure_keeper_until_ns(fixture->keeper, nullptr, "box") == until_ns) {
        sleep_ms(1); /* until it is renewed */
    }
    assert_true(tenure_keeper_until_ns(fixture->keeper, nullptr, "box") > until_ns);
    take_away(fixture, "box");
    while (holds(fixture, "box")) {
        sleep_ms(1);
    }
    assert_int_equal(tenure_keeper_until_ns(fixture->keeper, nullptr, "box"), 0);
}

static void count_up(void *ctx)
{
    (*(unsigned *)ctx)++;
}

UNIT_WITH(test_keeper__says_who_was_taken_away_and_whose_verdict_counts,
          gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    unsigned drops = 0;
    uint64_t token = claim(fixture, "box");
    expect_event(fixture, TENURE_EVENT_SAFE, "box");
    for (unsigned round = 0; round < 2; round++) {
        take_away(fixture, "box");
        struct told told = next_event(fixture);
        assert_true(told.kind == TENURE_EVENT_LOST && told.final && told.token == token);
        assert_false(holds(fixture, "box"));
        const struct tenure_verdict verdict = {
            .ns = "default", .key = "box", .token = told.token, .epoch = told.epoch};
        if (round == 0) { /* it is acquired again before anybody acts upon that */
            released_by_other(fixture, "box");
            token = claim(fixture, "box");
            expect_event(fixture, TENURE_EVENT_SAFE, "box");
        }
        assert_int_equal(tenure_keeper_drop(fixture->keeper, &verdict, count_up, &drops),
                         round == 1);
        assert_int_equal(holds(fixture, "box"), round == 0);
    }
    assert_int_equal(drops, 1);
}

/* W8: long before the next renewal, whether the keeper watches already or not yet. */
UNIT_WITH(test_keeper__a_loss_is_told_when_it_happens, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    const struct tenure_item item = {.key = "box"};
    const struct tenure_call call = {.ttl_ms = 30 * WAIT_MS, .items = &item, .item_count = 1};
    for (unsigned round = 0; round < 20; round++) {
        struct tenure_reply *reply = nullptr;
        assert_int_equal(tenure_keeper_take(fixture->keeper, &call, &reply, nullptr),
                         TENURE_ERROR_NONE);
        tenure_reply_free(reply);
        expect_event(fixture, TENURE_EVENT_SAFE, "box");
        take_away(fixture, "box");
        struct told told = next_event(fixture);
        assert_true(told.kind == TENURE_EVENT_LOST && told.final);
    }
}

/* D18: likewise when another process acquires it under our name. Our own acquires are none. */
UNIT_WITH(test_keeper__a_grant_to_our_name_elsewhere_is_a_loss, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    const struct tenure_item item = {.key = "box"};
    const struct tenure_call call = {.ttl_ms = 30 * WAIT_MS, .items = &item, .item_count = 1};
    struct tenure_client *twin = gateway_connect(fixture, "gateway-a");
    struct tenure_reply *reply = nullptr;
    for (unsigned round = 0; round < 20; round++) {
        assert_int_equal(tenure_keeper_claim(fixture->keeper, &call, &reply, nullptr),
                         TENURE_ERROR_NONE);
        tenure_reply_free(reply);
        assert_true(holds(fixture, "box"));
    }
    assert_int_equal(tenure_claim(twin, &call, &reply, nullptr), TENURE_ERROR_NONE);
    assert_int_equal(reply->outcomes[0].kind, TENURE_OUTCOME_GRANTED);
    tenure_reply_free(reply);
    struct told told = next_event(fixture);
    while (told.kind != TENURE_EVENT_LOST) { /* it was safe, or a renewal met an acquire */
        told = next_event(fixture);
    }
    assert_true(told.final);
    assert_false(holds(fixture, "box"));
    tenure_client_destroy(twin);
}

/* C3, D14: the node stands still: the deadline passes without it, and when it is back so is the
 * lease. */
UNIT_WITH(test_keeper__a_silent_node_ends_belief_in_time, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    (void)claim(fixture, "box");
    expect_event(fixture, TENURE_EVENT_SAFE, "box");
    assert_int_equal(kill(fixture->node, SIGSTOP), 0);
    expect_event(fixture, TENURE_EVENT_JEOPARDY, "box");
    struct told told = next_event(fixture);
    assert_true(told.kind == TENURE_EVENT_LOST && !told.final);
    assert_false(holds(fixture, "box"));
    assert_int_equal(kill(fixture->node, SIGCONT), 0);
}

/* D18: two processes have one owner's name. The node can't tell them apart, but their tokens do:
 * whoever was granted the key last has it, and the other one hears of that once. */
UNIT_WITH(test_keeper__of_two_namesakes_the_last_one_holds, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    struct tenure_client *namesake = gateway_connect(fixture, "gateway-a");
    struct tenure_keeper *keeper = nullptr;
    struct tenure_reply *reply = nullptr;
    const struct tenure_item item = {.key = "box"};
    const struct tenure_call call = {.ttl_ms = TTL_MS, .items = &item, .item_count = 1};
    uint64_t token = claim(fixture, "box");
    expect_event(fixture, TENURE_EVENT_SAFE, "box");
    assert_int_equal(tenure_keeper_create(namesake, nullptr, &keeper, nullptr), TENURE_ERROR_NONE);
    assert_int_equal(tenure_keeper_claim(keeper, &call, &reply, nullptr), TENURE_ERROR_NONE);
    assert_int_equal(reply->outcomes[0].kind, TENURE_OUTCOME_GRANTED);
    assert_true(reply->outcomes[0].token > token);
    struct told told = next_event(fixture);
    assert_int_equal(told.present_token, reply->outcomes[0].token);
    tenure_reply_free(reply);
    assert_true(told.kind == TENURE_EVENT_LOST && told.final && told.token == token);
    for (unsigned i = 0; i < 10; i++) { /* twice as long as a lease lasts */
        assert_true(tenure_keeper_holds(keeper, nullptr, "box"));
        assert_false(holds(fixture, "box"));
        sleep_ms(TTL_MS / 5);
    }
    assert_int_equal(fixture->told_count, fixture->seen);
    tenure_keeper_destroy(keeper);
    tenure_client_destroy(namesake);
}

/* A peer takes the key and lets it go between two renewals: it is lost all the same, at once. */
UNIT_WITH(test_keeper__a_loss_that_nobody_saw_is_found, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    (void)claim(fixture, "box");
    expect_event(fixture, TENURE_EVENT_SAFE, "box");
    take_away(fixture, "box");
    released_by_other(fixture, "box");
    struct told told = next_event(fixture);
    if (told.kind == TENURE_EVENT_JEOPARDY) {
        told = next_event(fixture);
    }
    assert_true(told.kind == TENURE_EVENT_LOST && told.final);
    assert_false(holds(fixture, "box"));
    take_away(fixture, "box"); /* the keeper has left nothing there */
}

/* Returns what failed; NULL: nothing. */
static void *claim_and_release(void *ctx)
{
    struct fixture *fixture = ctx;
    struct tenure_failure failure;
    const struct tenure_item item = {.key = "box"};
    const struct tenure_call call = {
        .ttl_ms = TTL_MS, .deadline_ms = WAIT_MS, .items = &item, .item_count = 1};
    const struct tenure_call release = {.deadline_ms = WAIT_MS, .items = &item, .item_count = 1};
    for (unsigned i = 0; i < 200; i++) {
        struct tenure_reply *reply = nullptr;
        if (tenure_keeper_claim(fixture->keeper, &call, &reply, &failure) != TENURE_ERROR_NONE) {
            return strdup(failure.message);
        }
        tenure_reply_free(reply);
        if (tenure_keeper_release(fixture->keeper, &release, &reply, &failure) !=
            TENURE_ERROR_NONE) {
            return strdup(failure.message);
        }
        tenure_reply_free(reply);
    }
    return nullptr;
}

/* D12: whatever crosses, nobody believes in what the table has not, and nothing is left there. */
UNIT_WITH(test_keeper__claims_and_releases_do_not_cross, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    pthread_t threads[4];
    for (unsigned i = 0; i < 4; i++) {
        assert_int_equal(pthread_create(&threads[i], nullptr, claim_and_release, fixture), 0);
    }
    for (unsigned i = 0; i < 4; i++) {
        void *failed = nullptr;
        assert_int_equal(pthread_join(threads[i], &failed), 0);
        if (failed != nullptr) {
            fail_msg("%s", (const char *)failed);
        }
    }
    struct tenure_reply *reply = nullptr;
    const struct tenure_item item = {.key = "box"};
    const struct tenure_call call = {.items = &item, .item_count = 1};
    assert_int_equal(tenure_owner(fixture->other, &call, &reply, nullptr), TENURE_ERROR_NONE);
    assert_int_equal(reply->leases[0].key != nullptr, holds(fixture, "box"));
    assert_false(holds(fixture, "box"));
    tenure_reply_free(reply);
}

#define RACERS       16u
#define RACES        100u /* for each of them */
#define RACE_TTL_MS  30u  /* renewed each 10 ms, while releases come after 0 to 15 */
#define RACE_REST_MS (10 * RACE_TTL_MS)

struct racer {
    struct tenure_keeper *keeper;
    unsigned number;
};

static enum status count_renewals_and_send(void *ctx, int conn, struct slice bytes,
                                           uint64_t deadline_ns, int cancel_fd)
{
    if (memmem(bytes.base, bytes.len, "renew", 5) != nullptr) {
        (void)atomic_fetch_add((atomic_uint *)ctx, 1);
    }
    return io_system()->send(nullptr, conn, bytes, deadline_ns, cancel_fd);
}

/* Each key once, so that a renewal which goes on is not ended by the next claim. */
static void *claim_and_release_anew(void *ctx)
{
    const struct racer *racer = ctx;
    char key[32];
    const struct tenure_item item = {.key = key};
    const struct tenure_call call = {
        .ttl_ms = RACE_TTL_MS, .deadline_ms = WAIT_MS, .items = &item, .item_count = 1};
    const struct tenure_call release = {.deadline_ms = WAIT_MS, .items = &item, .item_count = 1};
    for (unsigned i = 0; i < RACES; i++) {
        struct tenure_reply *reply = nullptr;
        (void)snprintf(key, sizeof key, "box-%u-%u", racer->number, i);
        if (tenure_keeper_claim(racer->keeper, &call, &reply, nullptr) != TENURE_ERROR_NONE) {
            return ctx;
        }
        tenure_reply_free(reply);
        sleep_ms((i + racer->number) % 16);
        if (tenure_keeper_release(racer->keeper, &release, &reply, nullptr) != TENURE_ERROR_NONE) {
            return ctx;
        }
        tenure_reply_free(reply);
    }
    return nullptr;
}

/* D12, as the node sees it: of all that was released nothing is renewed any more, nor there. */
UNIT_WITH(test_keeper__what_was_released_is_left_alone, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    atomic_uint renewals = 0;
    struct io io = *io_system();
    io.ctx = &renewals;
    io.send = count_renewals_and_send;
    struct tenure_client *client = nullptr;
    struct tenure_keeper *keeper = nullptr;
    const struct tenure_options options = {.socket = fixture->socket, .owner = "gateway-c"};
    assert_int_equal(client_create_with(&io, &options, &client, nullptr), TENURE_ERROR_NONE);
    assert_int_equal(tenure_keeper_create(client, nullptr, &keeper, nullptr), TENURE_ERROR_NONE);
    pthread_t threads[RACERS];
    struct racer racers[RACERS];
    void *failed = nullptr;
    for (unsigned i = 0; i < RACERS; i++) {
        racers[i] = (struct racer){.keeper = keeper, .number = i};
        assert_int_equal(pthread_create(&threads[i], nullptr, claim_and_release_anew, &racers[i]),
                         0);
    }
    for (unsigned i = 0; i < RACERS; i++) {
        assert_int_equal(pthread_join(threads[i], &failed), 0);
        assert_null(failed);
    }
    unsigned before = atomic_load(&renewals);
    assert_true(before > RACES);
    sleep_ms(RACE_REST_MS);
    assert_int_equal(atomic_load(&renewals), before);
    struct tenure_reply *reply = nullptr;
    assert_int_equal(tenure_count(fixture->other, nullptr, &reply, nullptr), TENURE_ERROR_NONE);
    assert_int_equal(reply->count, 0);
    tenure_reply_free(reply);
    tenure_keeper_destroy(keeper);
    tenure_client_destroy(client);
}

/* Until the node grants it; returns the error. */
static void *wait_for_box(void *ctx)
{
    struct fixture *fixture = ctx;
    struct tenure_reply *reply = nullptr;
    const struct tenure_item item = {.key = "box"};
    const struct tenure_call call = {.ttl_ms = TTL_MS,
                                     .wait_ms = WAIT_MS,
                                     .deadline_ms = WAIT_MS,
                                     .items = &item,
                                     .item_count = 1};
    enum tenure_error error = tenure_keeper_claim(fixture->keeper, &call, &reply, nullptr);
    tenure_reply_free(reply);
    return (void *)(uintptr_t)error;
}

/* It has to come after the claim, and that one may wait for long. */
UNIT_WITH(test_keeper__a_release_ends_at_its_deadline, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    struct tenure_reply *reply = nullptr;
    const struct tenure_item item = {.key = "box"};
    const struct tenure_call take = {.ttl_ms = 2 * WAIT_MS, .items = &item, .item_count = 1};
    const struct tenure_call release = {.deadline_ms = 200, .items = &item, .item_count = 1};
    assert_int_equal(tenure_take(fixture->other, &take, &reply, nullptr), TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    pthread_t waiter;
    assert_int_equal(pthread_create(&waiter, nullptr, wait_for_box, fixture), 0);
    enum tenure_error error = TENURE_ERROR_NONE;
    uint64_t end_ns = tenure_now_ns() + WAIT_MS / 2 * NS_PER_MS;
    while (error == TENURE_ERROR_NONE && tenure_now_ns() < end_ns) { /* the claim may come later */
        error = tenure_keeper_release(fixture->keeper, &release, &reply, nullptr);
        if (error == TENURE_ERROR_NONE) {
            tenure_reply_free(reply);
        }
    }
    assert_int_equal(error, TENURE_ERROR_UNAVAILABLE);
    assert_true(tenure_now_ns() < end_ns);
    released_by_other(fixture, "box");
    void *failed = nullptr;
    assert_int_equal(pthread_join(waiter, &failed), 0);
    assert_null(failed);
}

/* Acquires the key that is being dropped. */
static void claim_while_dropping(void *ctx)
{
    struct fixture *fixture = ctx;
    const struct tenure_item item = {.key = "box"};
    struct tenure_call call = {
        .ttl_ms = TTL_MS, .deadline_ms = 100, .items = &item, .item_count = 1};
    struct tenure_reply *reply = nullptr;
    uint64_t began_ns = tenure_now_ns();
    assert_int_equal(tenure_keeper_claim(fixture->keeper, &call, &reply, nullptr),
                     TENURE_ERROR_UNAVAILABLE);
    assert_true(tenure_now_ns() >= began_ns + 100 * NS_PER_MS);
    call.deadline_ms = WAIT_MS;
    call.cancel_fd = eventfd(1, 0);
    assert_int_equal(tenure_keeper_take(fixture->keeper, &call, &reply, nullptr),
                     TENURE_ERROR_UNAVAILABLE);
    assert_true(tenure_now_ns() < began_ns + WAIT_MS / 2 * NS_PER_MS);
    (void)close(call.cancel_fd);
}

UNIT_WITH(test_keeper__an_acquire_that_waits_for_its_key_ends_at_its_deadline,
          gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    (void)claim(fixture, "box");
    expect_event(fixture, TENURE_EVENT_SAFE, "box");
    take_away(fixture, "box");
    struct told told = next_event(fixture);
    const struct tenure_verdict verdict = {
        .ns = "default", .key = "box", .token = told.token, .epoch = told.epoch};
    assert_true(tenure_keeper_drop(fixture->keeper, &verdict, claim_while_dropping, fixture));
    released_by_other(fixture, "box");
    (void)claim(fixture, "box");
}

/* What a child of the gateway does must not cost its parent anything. */
UNIT_WITH(test_keeper__a_child_process_holds_nothing, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    (void)claim(fixture, "box");
    pid_t child = fork();
    assert_true(child >= 0);
    if (child == 0) {
        struct tenure_reply *reply = nullptr;
        struct tenure_failure failure;
        const struct tenure_item item = {.key = "box"};
        const struct tenure_call call = {.ttl_ms = TTL_MS, .items = &item, .item_count = 1};
        bool refused = tenure_keeper_release(fixture->keeper, &call, &reply, &failure) ==
                           TENURE_ERROR_INVALID &&
                       !holds(fixture, "box");
        tenure_keeper_destroy(fixture->keeper);
        _exit(refused ? 0 : 1);
    }
    int status = -1;
    assert_int_equal(waitpid(child, &status, 0), child);
    assert_int_equal(status, 0);
    assert_true(holds(fixture, "box"));
}

UNIT_WITH(test_keeper__refuses_what_it_can_not_keep, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    const struct tenure_item item = {.key = "box"};
    const struct tenure_call marker = {
        .ttl_ms = TTL_MS, .destroy = true, .items = &item, .item_count = 1};
    const struct tenure_call strange = {
        .ttl_ms = TTL_MS, .owner = "gateway-b", .items = &item, .item_count = 1};
    assert_int_equal(tenure_keeper_claim(fixture->keeper, &marker, &reply, &failure),
                     TENURE_ERROR_INVALID);
    assert_string_equal(failure.field, "destroy");
    assert_int_equal(tenure_keeper_claim(fixture->keeper, &strange, &reply, &failure),
                     TENURE_ERROR_INVALID);
    assert_string_equal(failure.field, "owner");
    assert_false(holds(fixture, "box"));
}

/* --- held teardown ---------------------------------------------------------------------------- */

static struct tenure_teardown *begin_teardown(struct fixture *fixture)
{
    struct tenure_reply *reply = nullptr;
    struct tenure_teardown *teardown = nullptr;
    const struct tenure_item item = {.key = "box"};
    const struct tenure_call call = {.ttl_ms = TTL_MS, .items = &item, .item_count = 1};
    assert_int_equal(tenure_teardown_begin(fixture->client, &call, &teardown, &reply, nullptr),
                     TENURE_ERROR_NONE);
    assert_int_equal(reply->outcomes[0].kind == TENURE_OUTCOME_GRANTED, teardown != nullptr);
    tenure_reply_free(reply);
    return teardown;
}

/* D3: the stop takes four times the TTL. */
UNIT_WITH(test_teardown__keeps_everybody_out_until_it_ends, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    struct tenure_teardown *teardown = begin_teardown(fixture);
    assert_non_null(teardown);
    for (unsigned i = 0; i < 20; i++) {
        assert_int_equal(claimed_by_other(fixture, "box"), TENURE_OUTCOME_HELD);
        assert_true(tenure_teardown_holds(teardown));
        sleep_ms(TTL_MS / 5);
    }
    assert_int_equal(tenure_teardown_end(teardown, 0, nullptr), TENURE_ERROR_NONE);
    assert_int_equal(claimed_by_other(fixture, "box"), TENURE_OUTCOME_GRANTED);
    assert_null(begin_teardown(fixture)); /* now it is the other one's */
    assert_int_equal(tenure_teardown_end(nullptr, 0, nullptr), TENURE_ERROR_NONE);
}

UNIT_WITH(test_teardown__refuses_what_the_node_refuses, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    struct tenure_reply *reply = nullptr;
    struct tenure_teardown *teardown = nullptr;
    struct tenure_failure failure;
    const struct tenure_item item = {.key = "box"};
    const struct tenure_call calls[] = {
        {.ttl_ms = UINT64_MAX, .items = &item, .item_count = 1},
        {.ttl_ms = TTL_MS, .deadline_ms = UINT64_MAX, .items = &item, .item_count = 1},
    };
    static const char *const fields[] = {"ttl_ms", "deadline_ms"};
    for (unsigned i = 0; i < 2; i++) {
        assert_int_equal(
            tenure_teardown_begin(fixture->client, &calls[i], &teardown, &reply, &failure),
            TENURE_ERROR_INVALID);
        assert_string_equal(failure.field, fields[i]);
        assert_null(teardown);
    }
}

/* D3: who tears down hears of it when others may be let in, and its end is bounded. */
UNIT_WITH(test_teardown__ends_by_itself_when_the_node_is_silent, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    struct tenure_teardown *teardown = begin_teardown(fixture);
    assert_non_null(teardown);
    assert_int_equal(kill(fixture->node, SIGSTOP), 0);
    uint64_t end_ns = tenure_now_ns() + 2ull * TTL_MS * 1000000u;
    uint64_t until_ns = 0;
    uint64_t said_ns = 0;
    while ((said_ns = tenure_teardown_until_ns(teardown)) != 0) {
        assert_true(tenure_now_ns() < end_ns);
        until_ns = said_ns;
        sleep_ms(10);
    }
    assert_false(tenure_teardown_holds(teardown));
    assert_true(tenure_now_ns() >= until_ns);
    uint64_t began_ns = tenure_now_ns();
    assert_int_not_equal(tenure_teardown_end(teardown, 300, nullptr), TENURE_ERROR_NONE);
    assert_true(!time_bounds_apply() || tenure_now_ns() - began_ns < 2000000000u);
    assert_int_equal(kill(fixture->node, SIGCONT), 0);
}

/* Returns how often the node was asked, which does these steps and begins no teardown. */
static unsigned expect_unknown(const struct fake_step *steps, size_t count, uint64_t deadline_ms)
{
    struct fixture fixture = {0};
    struct tenure_reply *reply = nullptr;
    struct tenure_teardown *teardown = nullptr;
    const struct tenure_item item = {.key = "box"};
    const struct tenure_call call = {
        .ttl_ms = TTL_MS, .deadline_ms = deadline_ms, .items = &item, .item_count = 1};
    struct fake_node *node = fake_node_start(steps, count);
    (void)snprintf(fixture.socket, sizeof fixture.socket, "%s", fake_node_path(node));
    fixture.client = gateway_connect(&fixture, "me");
    struct tenure_failure failure;
    assert_int_equal(tenure_teardown_begin(fixture.client, &call, &teardown, &reply, &failure),
                     TENURE_ERROR_UNKNOWN);
    assert_int_equal(failure.error, TENURE_ERROR_UNKNOWN);
    assert_null(teardown);
    assert_null(reply);
    tenure_client_destroy(fixture.client);
    unsigned requests = fake_node_seen(node).requests;
    fake_node_stop(node, false);
    return requests;
}

UNIT(test_teardown__what_may_have_been_claimed_stays_unknown)
{
    const struct fake_step steps[] = {
        {.kind = FAKE_STEP_HANG_UP}, {.kind = FAKE_STEP_ANSWER, .reply = {.status = STATUS_LIMIT}}};
    assert_int_equal(expect_unknown(steps, 2, 0), 2);
}

UNIT(test_teardown__a_node_that_breaks_each_connection_is_not_flooded)
{
    const struct fake_step hang_up = {.kind = FAKE_STEP_HANG_UP};
    assert_in_range(expect_unknown(&hang_up, 1, 1000), 2, 25);
}
