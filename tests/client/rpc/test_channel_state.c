/* A remote client closes every channel on which a write may be under way, and no other. */
#include <stdio.h>

#include "client/rpc/remote/channel_state.h"
#include "client/rpc/remote/remote_internal.h"
#include "tests/unit.h"

UNIT(test_channel_state__spoiled_channel_is_replaced_and_closed)
{
    struct channel_state local = {.clock_ms = 5};
    struct client_channel first = channel_state_use(&local);
    local.clock_ms = 9;
    assert_int_equal(channel_state_use(&local).opened_ms, 5);
    channel_state_spoil(&local, first.id, nullptr);
    struct client_channel second = channel_state_use(&local);
    assert_int_not_equal(second.id, first.id);
    assert_int_equal(second.opened_ms, 9);
    assert_int_equal(local.closing.id, first.id);
    channel_state_spoil(&local, first.id, nullptr); /* by another thread */
    channel_state_note_closed(&local, first.id);
    assert_int_equal(local.closing.id, 0);
    assert_int_equal(channel_state_use(&local).id, second.id);
}

UNIT(test_channel_state__second_failure_waits_for_the_first_close)
{
    struct channel_state local = {0};
    uint64_t first = channel_state_use(&local).id;
    channel_state_spoil(&local, first, nullptr);
    uint64_t second = channel_state_use(&local).id;
    channel_state_spoil(&local, second, nullptr);
    assert_int_equal(channel_state_use(&local).id, second);
    assert_int_equal(local.closing.id, first);
    channel_state_note_closed(&local, first);
    channel_state_note_closed(&local, first); /* by another thread */
    assert_int_equal(local.closing.id, second);
    uint64_t third = channel_state_use(&local).id;
    channel_state_note_closed(&local, second);
    assert_int_equal(local.closing.id, 0);
    assert_int_equal(channel_state_use(&local).id, third);
}

static struct op op_of(struct key_item *item, const char *key, uint64_t ttl_ms)
{
    *item = (struct key_item){.key = slice_text(key != nullptr ? key : "")};
    return (struct op){.ns = slice_text("ns"), .owner = slice_text("me"), .keys = item,
                       .key_count = key != nullptr ? 1 : 0, .ttl_ms = ttl_ms};
}

static void lose(struct channel_state *state, uint64_t id, const char *key, uint64_t ttl_ms)
{
    struct key_item item;
    const struct op write = op_of(&item, key, ttl_ms);
    channel_state_spoil(state, id, &write);
}

static bool waits(const struct channel_state *state, const char *key, uint64_t ttl_ms)
{
    struct key_item item;
    const struct op renewal = op_of(&item, key, ttl_ms);
    return channel_state_may_shorten(state, &renewal);
}

UNIT(test_channel_state__renewal_waits_only_for_a_shorter_write_of_its_key)
{
    struct channel_state local = {0};
    uint64_t first = channel_state_use(&local).id;
    lose(&local, first, "a", 100);
    lose(&local, first, "released", 0);
    uint64_t second = channel_state_use(&local).id;
    lose(&local, second, "b", 100);
    assert_true(waits(&local, "a", 101) && waits(&local, "b", 101));
    assert_true(waits(&local, "released", 10) && waits(&local, nullptr, 10));
    assert_false(waits(&local, "a", 100) || waits(&local, "c", 101));
    channel_state_note_closed(&local, first);
    lose(&local, first, "a", 100); /* by another thread */
    assert_true(waits(&local, "b", 101));
    assert_false(waits(&local, "a", 101) || waits(&local, nullptr, 100));
    lose(&local, second, nullptr, 50);
    assert_true(waits(&local, "c", 51));
    channel_state_note_closed(&local, second);
    assert_false(waits(&local, nullptr, 1000));
}

UNIT(test_channel_state__no_write_is_forgotten_among_many)
{
    struct channel_state local = {0};
    uint64_t id = channel_state_use(&local).id;
    char keys[3 * UNRESOLVED_KEYS_MAX][8];
    for (unsigned i = 0; i < 3 * UNRESOLVED_KEYS_MAX; i++) {
        (void)snprintf(keys[i], sizeof keys[i], "%u", i);
        lose(&local, id, keys[i], 100);
    }
    lose(&local, id, "released", 0);
    for (unsigned i = 0; i < 3 * UNRESOLVED_KEYS_MAX; i++) {
        assert_true(waits(&local, keys[i], 101));
        assert_false(waits(&local, keys[i], 100));
    }
    assert_true(waits(&local, "released", 100));
}

UNIT(test_channel_state__lost_call_holds_back_a_longer_renewal)
{
    const char *rule = nullptr;
    struct remote *remote = remote_create("tenure://127.0.0.1:1?token_file=/none", &rule);
    struct key_item item;
    const struct proto_request take = {.method = PROTO_METHOD_TAKE, .op = op_of(&item, "a", 100)};
    struct proto_request renew = {.method = PROTO_METHOD_RENEW, .op = take.op};
    struct remote_call call;
    struct retry retry;
    (void)retry_start(&retry, UINT64_MAX, false, 1);
    remote_call_begin(remote, &call, &take, &retry);
    remote_lock(remote);
    call.channel_id = channel_state_use(&remote->channel).id;
    remote_unlock();
    (void)retry_step(&retry, RETRY_EVENT_CONNECTED, STATUS_OK, 0);
    (void)retry_step(&retry, RETRY_EVENT_SENT, STATUS_OK, 0);
    const struct remote_step lost = {.event = RETRY_EVENT_LOST, .conn = -1};
    (void)remote_call_step(remote, &call, &retry, &lost);
    assert_false(remote_call_waits_for_close(remote, &renew));
    renew.op.ttl_ms++;
    assert_true(remote_call_waits_for_close(remote, &renew));
    channel_state_note_closed(&remote->channel, call.channel_id);
    assert_false(remote_call_waits_for_close(remote, &renew));
    remote_destroy(remote);
}
