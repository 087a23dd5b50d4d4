/* Teardowns of one key under one owner exclude each other, at a real node whose program the first
 * argument names. Each has a client of its own, and shares nothing with the other, as in two
 * processes. */
#include <stdatomic.h>
#include <stdlib.h>

#include "client/rpc/client.h"
#include "tests/client/keeper/keeper_bed.h"
#include "tests/unit.h"

#define RACERS          6u
#define RACES           12u

static const struct tenure_item box = {.key = "box"};
static const struct tenure_item named_box = {.key = "box", .identity = "ann", .identity_len = 3};

/* What the key is when the teardowns begin. */
enum start { START_ABSENT, START_LEASE, START_LEASE_WITH_IDENTITY, START_COUNT };

static void prepare(struct fixture *fixture, unsigned start)
{
    struct tenure_reply *reply = nullptr;
    const struct tenure_call call = {
        .ttl_ms = WAIT_MS, .items = start == START_LEASE ? &box : &named_box, .item_count = 1};
    if (start != START_ABSENT) {
        assert_int_equal(tenure_claim(fixture->client, &call, &reply, nullptr), TENURE_ERROR_NONE);
        assert_int_equal(reply->outcomes[0].kind, TENURE_OUTCOME_GRANTED);
        tenure_reply_free(reply);
    }
}

/* 0: an error. */
static enum tenure_outcome_kind begin(struct tenure_client *client, struct tenure_call call,
                                      struct tenure_teardown **out_teardown)
{
    struct tenure_reply *reply = nullptr;
    call.items = call.items != nullptr ? call.items : &box;
    call.item_count = 1;
    call.ttl_ms = call.ttl_ms != 0 ? call.ttl_ms : WAIT_MS;
    if (tenure_teardown_begin(client, &call, out_teardown, &reply, nullptr) != TENURE_ERROR_NONE) {
        return 0;
    }
    enum tenure_outcome_kind kind = reply->outcomes[0].kind;
    tenure_reply_free(reply);
    return kind;
}

/* Its short TTL must not become the marker's. */
UNIT_WITH(test_teardown_claim__the_second_is_refused_and_changes_nothing,
          gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    struct tenure_client *twin = gateway_connect(fixture, "gateway-a");
    for (unsigned start = 0; start < START_COUNT; start++) {
        struct tenure_teardown *first = nullptr;
        struct tenure_teardown *second = nullptr;
        const struct tenure_call call = {.items = &named_box};
        prepare(fixture, start);
        assert_int_equal(begin(fixture->client, call, &first), TENURE_OUTCOME_GRANTED);
        assert_int_equal(begin(fixture->client, call, &second), TENURE_OUTCOME_TEARDOWN);
        assert_int_equal(begin(twin, (struct tenure_call){.ttl_ms = 10, .wait_ms = 20}, &second),
                         TENURE_OUTCOME_TEARDOWN);
        assert_null(second);
        sleep_ms(50);
        assert_int_equal(claimed_by_other(fixture, "box"), TENURE_OUTCOME_HELD);
        assert_int_equal(tenure_teardown_end(first, 0, nullptr), TENURE_ERROR_NONE);
    }
    tenure_client_destroy(twin);
}

UNIT_WITH(test_teardown_claim__the_identity_of_a_lease_is_still_checked,
          gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    struct tenure_teardown *teardown = nullptr;
    const struct tenure_item wrong = {.key = "box", .identity = "bob", .identity_len = 3};
    prepare(fixture, START_LEASE_WITH_IDENTITY);
    assert_int_equal(begin(fixture->client, (struct tenure_call){.items = &wrong}, &teardown),
                     TENURE_OUTCOME_MISMATCH);
    assert_null(teardown);
}

struct race {
    struct fixture *fixture;
    atomic_uint inside;
    atomic_uint overlaps;
    atomic_uint turns;
};

static void *take_a_turn(void *ctx)
{
    struct race *race = ctx;
    struct tenure_client *client = gateway_connect(race->fixture, "gateway-a");
    struct tenure_teardown *teardown = nullptr;
    const struct tenure_call call = {.deadline_ms = WAIT_MS, .wait_ms = WAIT_MS};
    if (begin(client, call, &teardown) == TENURE_OUTCOME_GRANTED) {
        race->overlaps += race->inside++;
        sleep_ms(5);
        race->inside--;
        race->turns++;
        (void)tenure_teardown_end(teardown, WAIT_MS, nullptr);
    }
    tenure_client_destroy(client);
    return nullptr;
}

UNIT_WITH(test_teardown_claim__those_that_wait_take_turns, gateway_set_up, gateway_tear_down)
{
    struct race race = {.fixture = *state};
    for (unsigned round = 0; round < RACES; round++) {
        pthread_t threads[RACERS];
        prepare(race.fixture, round % START_COUNT);
        for (unsigned i = 0; i < RACERS; i++) {
            assert_int_equal(pthread_create(&threads[i], nullptr, take_a_turn, &race), 0);
        }
        for (unsigned i = 0; i < RACERS; i++) {
            assert_int_equal(pthread_join(threads[i], nullptr), 0);
        }
    }
    assert_int_equal(race.overlaps, 0);
    assert_int_equal(race.turns, RACES * RACERS);
}

/* Loses one reply, when as many have come as `ctx` says, after the node has written it. */
static enum status lose_a_reply(void *ctx, int conn, struct buf *in, uint64_t deadline_ns)
{
    enum status st = io_system()->receive(nullptr, conn, in, deadline_ns);
    return st == STATUS_OK && atomic_fetch_sub((atomic_int *)ctx, 1) == 0 ? STATUS_NOT_CONNECTED
                                                                          : st;
}

UNIT_WITH(test_teardown_claim__a_lost_grant_is_taken_up_where_the_nonce_proves_it,
          gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    atomic_int replies = 0;
    struct io io = *io_system();
    io.ctx = &replies;
    io.receive = lose_a_reply;
    struct tenure_client *client = nullptr;
    struct tenure_teardown *teardown = nullptr;
    const struct tenure_options options = {.socket = fixture->socket, .owner = "gateway-a"};
    assert_int_equal(client_create_with(&io, &options, &client, nullptr), TENURE_ERROR_NONE);
    prepare(fixture, START_LEASE);
    assert_int_equal(begin(client, (struct tenure_call){0}, &teardown), TENURE_OUTCOME_GRANTED);
    assert_int_equal(tenure_teardown_end(teardown, 0, nullptr), TENURE_ERROR_NONE);

    struct tenure_reply *reply = nullptr;
    const struct tenure_call call = {.ttl_ms = WAIT_MS, .items = &box, .item_count = 1};
    prepare(fixture, START_LEASE_WITH_IDENTITY);
    replies = 1; /* the MISMATCH comes, the grant does not */
    assert_int_equal(tenure_teardown_begin(client, &call, &teardown, &reply, nullptr),
                     TENURE_ERROR_UNKNOWN);
    assert_null(teardown);
    tenure_client_destroy(client);
}
