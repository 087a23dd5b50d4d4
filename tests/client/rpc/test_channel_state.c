/* A remote client closes every channel on which a write may be under way, and no other. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "client/rpc/channel_state.h"

static void test_channel_state__spoiled_channel_is_replaced_and_closed(void **unused)
{
    (void)unused;
    struct channel_state state = {.clock_ms = 5};
    struct client_channel first = channel_state_use(&state);
    state.clock_ms = 9;
    assert_int_equal(channel_state_use(&state).opened_ms, 5);
    channel_state_spoil(&state, first.id);
    struct client_channel second = channel_state_use(&state);
    assert_int_not_equal(second.id, first.id);
    assert_int_equal(second.opened_ms, 9);
    assert_int_equal(state.closing.id, first.id);
    channel_state_spoil(&state, first.id); /* by another thread */
    channel_state_note_closed(&state, first.id);
    assert_int_equal(state.closing.id, 0);
    assert_int_equal(channel_state_use(&state).id, second.id);
}

static void test_channel_state__second_failure_waits_for_the_first_close(void **unused)
{
    (void)unused;
    struct channel_state state = {0};
    uint64_t first = channel_state_use(&state).id;
    channel_state_spoil(&state, first);
    uint64_t second = channel_state_use(&state).id;
    channel_state_spoil(&state, second);
    assert_int_equal(channel_state_use(&state).id, second);
    assert_int_equal(state.closing.id, first);
    channel_state_note_closed(&state, first);
    channel_state_note_closed(&state, first); /* by another thread */
    assert_int_equal(state.closing.id, second);
    uint64_t third = channel_state_use(&state).id;
    channel_state_note_closed(&state, second);
    assert_int_equal(state.closing.id, 0);
    assert_int_equal(channel_state_use(&state).id, third);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_channel_state__spoiled_channel_is_replaced_and_closed),
        cmocka_unit_test(test_channel_state__second_failure_waits_for_the_first_close),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
