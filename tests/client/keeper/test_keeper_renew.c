/* Renewals beside other calls, at a real node whose program the first argument names. */
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "client/keeper/keeper.h"
#include "client/rpc/client.h"
#include "client/tenure_admin.h"
#include "fsm/base/units.h"
#include "tests/client/keeper/keeper_bed.h"
#include "tests/unit.h"

#define LEASES          1200u

static bool had_the_lock;

static void *want_the_lock(void *ctx)
{
    keeper_lock(ctx);
    had_the_lock = true;
    keeper_unlock(ctx);
    return nullptr;
}

UNIT(test_keeper_renew__who_waits_for_the_lock_has_it_between_slices)
{
    struct tenure_keeper keeper = {.door = PTHREAD_MUTEX_INITIALIZER,
                                   .gate = PTHREAD_MUTEX_INITIALIZER,
                                   .lock = PTHREAD_MUTEX_INITIALIZER};
    pthread_t waiter;
    keeper_lock(&keeper);
    assert_int_equal(pthread_create(&waiter, nullptr, want_the_lock, &keeper), 0);
    while (pthread_mutex_trylock(&keeper.gate) == 0) { /* until he waits */
        (void)pthread_mutex_unlock(&keeper.gate);
        sleep_ms(1);
    }
    keeper_yield(&keeper);
    bool had = had_the_lock;
    keeper_unlock(&keeper);
    assert_int_equal(pthread_join(waiter, nullptr), 0);
    assert_true(had);
}

#define ASKERS 8u
#define TURNS  50u

struct crowd {
    struct tenure_keeper keeper;
    unsigned passed; /* had the lock while a thread of the keeper waited for it */
    unsigned asked;
    bool over;
};

static void *ask_in_a_loop(void *ctx)
{
    struct crowd *crowd = ctx;
    for (bool over = false; !over;) {
        keeper_lock(&crowd->keeper);
        crowd->passed += atomic_load(&crowd->keeper.door_shut) ? 1 : 0;
        crowd->asked++;
        over = crowd->over;
        keeper_unlock(&crowd->keeper);
    }
    return nullptr;
}

UNIT(test_keeper_renew__who_asks_in_a_loop_passes_the_renewer_once)
{
    struct crowd crowd = {.keeper = {.door = PTHREAD_MUTEX_INITIALIZER,
                                     .gate = PTHREAD_MUTEX_INITIALIZER,
                                     .lock = PTHREAD_MUTEX_INITIALIZER}};
    pthread_t askers[ASKERS];
    for (unsigned i = 0; i < ASKERS; i++) {
        assert_int_equal(pthread_create(&askers[i], nullptr, ask_in_a_loop, &crowd), 0);
    }
    uint64_t passed_max = 0;
    for (unsigned turn = 0; turn < TURNS;) {
        keeper_lock_first(&crowd.keeper);
        passed_max = max_u64(passed_max, crowd.passed);
        turn += crowd.asked > 0 ? 1 : 0;
        crowd.passed = 0;
        crowd.asked = 0;
        crowd.over = turn == TURNS;
        keeper_unlock(&crowd.keeper);
    }
    for (unsigned i = 0; i < ASKERS; i++) {
        assert_int_equal(pthread_join(askers[i], nullptr), 0);
    }
    assert_in_range(passed_max, 0, ASKERS);
}

static uint64_t count_leases(struct tenure_client *client)
{
    struct tenure_reply *reply = nullptr;
    assert_int_equal(tenure_count(client, nullptr, &reply, nullptr), TENURE_ERROR_NONE);
    uint64_t count = reply->count;
    tenure_reply_free(reply);
    return count;
}

UNIT_WITH(test_keeper_renew__each_lease_comes_back_with_its_own_metadata,
          gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    static char keys[LEASES][12];
    static struct tenure_item items[LEASES];
    static struct tenure_item names[LEASES];
    for (unsigned i = 0; i < LEASES; i++) {
        (void)snprintf(keys[i], sizeof keys[i], "%u-box", i);
        names[i].key = keys[i];
        items[i] = (struct tenure_item){.key = keys[i],
                                        .meta = i % 5 != 0 ? keys[i] : nullptr,
                                        .meta_len = i % 5,
                                        .identity = i % 3 != 0 ? keys[i] + 1 : nullptr,
                                        .identity_len = i % 3};
    }
    struct tenure_keeper *keeper = nullptr;
    struct tenure_reply *reply = nullptr;
    struct tenure_call call = {.ttl_ms = WAIT_MS, .items = items, .item_count = LEASES};
    assert_int_equal(tenure_keeper_create(fixture->other, nullptr, &keeper, nullptr),
                     TENURE_ERROR_NONE);
    assert_int_equal(tenure_keeper_claim(keeper, &call, &reply, nullptr), TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    keeper_lock(keeper); /* so that all are gone when it asks */
    assert_int_equal(tenure_purge(fixture->client, nullptr, &reply, nullptr), TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    lease_set_suspect_all(&keeper->lease_set, tenure_now_ns());
    keeper_unlock(keeper);
    keeper_wake(keeper);
    uint64_t end_ns = tenure_now_ns() + ms_to_ns(WAIT_MS);
    while (count_leases(fixture->client) < LEASES && tenure_now_ns() < end_ns) {
        sleep_ms(1);
    }
    tenure_keeper_destroy(keeper);
    call = (struct tenure_call){.items = names, .item_count = LEASES};
    assert_int_equal(tenure_owner(fixture->client, &call, &reply, nullptr), TENURE_ERROR_NONE);
    for (unsigned i = 0; i < LEASES; i++) {
        const struct tenure_lease *lease = &reply->leases[i];
        assert_non_null(lease->key);
        assert_int_equal(lease->meta_len, items[i].meta_len);
        assert_memory_equal(lease->meta, items[i].meta, lease->meta_len);
        assert_int_equal(lease->identity_len, items[i].identity_len);
        assert_memory_equal(lease->identity, items[i].identity, lease->identity_len);
    }
    tenure_reply_free(reply);
}

/* A renewer who is held up between his table and the socket; `ctx` says while he is. */
static enum status send_renewals_late(void *ctx, int conn, struct slice bytes, uint64_t deadline_ns,
                                      int cancel_fd)
{
    if (memmem(bytes.base, bytes.len, "renew", 5) != nullptr) {
        atomic_store((atomic_bool *)ctx, true);
        sleep_ms(TTL_MS / 5);
        atomic_store((atomic_bool *)ctx, false);
    }
    return io_system()->send(nullptr, conn, bytes, deadline_ns, cancel_fd);
}

UNIT_WITH(test_keeper_renew__nothing_is_sent_after_a_release_D12, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    atomic_bool unsent = false;
    struct io io = *io_system();
    io.ctx = &unsent;
    io.send = send_renewals_late;
    struct tenure_client *client = nullptr;
    struct tenure_keeper *keeper = nullptr;
    struct tenure_reply *reply = nullptr;
    const struct tenure_options options = {.socket = fixture->socket, .deadline_ms = WAIT_MS};
    assert_int_equal(client_create_with(&io, &options, &client, nullptr), TENURE_ERROR_NONE);
    assert_int_equal(tenure_keeper_create(client, nullptr, &keeper, nullptr), TENURE_ERROR_NONE);
    const struct tenure_item item = {.key = "box"};
    struct tenure_call call = {.ttl_ms = TTL_MS, .items = &item, .item_count = 1};
    assert_int_equal(tenure_keeper_claim(keeper, &call, &reply, nullptr), TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    while (!atomic_load(&unsent)) {
        sleep_ms(1);
    }
    call.ttl_ms = 0;
    assert_int_equal(tenure_keeper_release(keeper, &call, &reply, nullptr), TENURE_ERROR_NONE);
    bool sent_after = atomic_load(&unsent);
    tenure_reply_free(reply);
    tenure_keeper_destroy(keeper);
    tenure_client_destroy(client);
    assert_false(sent_after);
}

/* The first renewal hangs, and the others become due behind it. */
UNIT_WITH(test_keeper_renew__each_loss_in_an_outage_follows_a_warning,
          gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    const char *const keys[] = {"0", "1", "2", "3", "4"};
    bool is_warned[5] = {false};
    for (unsigned i = 0; i < 5; i++) {
        (void)claim(fixture, keys[i]);
        sleep_ms(TTL_MS / 15);
    }
    assert_int_equal(kill(fixture->node, SIGSTOP), 0);
    for (unsigned losses = 0; losses < 5;) {
        struct told told = next_event(fixture);
        if (told.kind == TENURE_EVENT_LOST) {
            assert_true(is_warned[told.key[0] - '0']);
            assert_non_null(told.cause);
            assert_string_equal(told.cause, "unreachable");
            losses++;
        }
        is_warned[told.key[0] - '0'] = told.kind == TENURE_EVENT_JEOPARDY;
    }
}
