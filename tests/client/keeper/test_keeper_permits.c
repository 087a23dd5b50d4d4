/* The keeper with permits and queues, against a real node, whose program is named by the first
 * argument. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "client/tenure_admin.h"
#include "tests/client/keeper/keeper_bed.h"
#include "tests/unit.h"

#define WAITERS 20u

struct request {
    struct tenure_keeper *keeper;
    char key[32];
    struct tenure_permit permit; /* none if it has no key */
    bool never_reestablish;
    int cancel_fd; /* if it is set, the call waits until then */
    const char *result;
};

static struct tenure_permit slots(uint64_t weight, uint64_t limit)
{
    return (struct tenure_permit){.key = "slots", .weight = weight, .limit = limit};
}

static void *run_request(void *ctx)
{
    struct request *request = ctx;
    const struct tenure_item item = {.key = request->key};
    const struct tenure_permit_call ask = {
        .call = {.ttl_ms = TTL_MS,
                 .wait_ms = request->cancel_fd != 0 ? TENURE_WAIT_FOREVER : 0,
                 .cancel_fd = request->cancel_fd,
                 .items = &item,
                 .item_count = 1},
        .permits = &request->permit,
        .permit_count = request->permit.key != nullptr ? 1 : 0,
        .never_reestablish = request->never_reestablish,
    };
    struct tenure_reply *reply = nullptr;
    enum tenure_error error = tenure_keeper_acquire(request->keeper, &ask, &reply, nullptr);
    request->result = error == TENURE_ERROR_NONE ? tenure_outcome_name(reply->outcomes[0].kind)
                                                 : tenure_error_name(error);
    tenure_reply_free(reply);
    return nullptr;
}

static void expect_acquire(struct fixture *fixture, struct request request, const char *result)
{
    request.keeper = fixture->keeper;
    (void)run_request(&request);
    assert_string_equal(request.result, result);
}

static struct tenure_description *describe(struct fixture *fixture, const char *key,
                                           struct tenure_call call)
{
    const struct tenure_item item = {.key = key};
    struct tenure_description *description = nullptr;
    call.items = &item;
    call.item_count = 1;
    assert_int_equal(tenure_describe(fixture->other, &call, &description, nullptr),
                     TENURE_ERROR_NONE);
    return description;
}

static bool shows(struct fixture *fixture, const char *key, uint64_t used, uint64_t waiting)
{
    struct tenure_description *description = describe(fixture, key, (struct tenure_call){0});
    bool is_so = description->used == used && description->waiting == waiting;
    tenure_reply_free(&description->reply);
    return is_so;
}

static void await_state(struct fixture *fixture, const char *key, uint64_t used, uint64_t waiting)
{
    for (unsigned ms = 0; !shows(fixture, key, used, waiting); ms += 10) {
        assert_true(ms < WAIT_MS);
        sleep_ms(10);
    }
}

UNIT_WITH(test_keeper_permits__are_counted_again_after_a_loss_whatever_the_limit,
          gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    expect_acquire(fixture, (struct request){.key = "a", .permit = slots(2, 2)}, "GRANTED");
    expect_acquire(fixture, (struct request){.key = "b", .permit = slots(3, 5)}, "GRANTED");
    expect_acquire(fixture, (struct request){.key = "c", .permit = slots(4, 9)}, "GRANTED");
    expect_acquire(fixture, (struct request){.key = "a"}, "GRANTED"); /* keeps its permit */
    expect_acquire(fixture, (struct request){.key = "c", .permit = slots(1, 1)}, "GRANTED");
    expect_acquire(fixture, (struct request){.key = "plain"}, "GRANTED");
    expect_acquire(
        fixture, (struct request){.key = "once", .permit = slots(10, 0), .never_reestablish = true},
        "GRANTED");
    assert_true(shows(fixture, "slots", 16, 0));
    struct tenure_reply *reply = nullptr;
    assert_int_equal(tenure_purge(fixture->other, nullptr, &reply, nullptr), TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    struct told told;
    do {
        told = next_event(fixture);
    } while (told.kind != TENURE_EVENT_LOST);
    assert_string_equal(told.key, "once");
    await_state(fixture, "slots", 6, 0);
    assert_true(holds(fixture, "a") && holds(fixture, "b") && holds(fixture, "plain"));
    struct tenure_description *own = describe(fixture, "b", (struct tenure_call){0});
    assert_string_equal(own->reply.leases[0].owner, "gateway-a");
    assert_true(own->permit_count == 1 && own->permits[0].weight == 3);
    assert_string_equal(own->permits[0].key, "slots");
    tenure_reply_free(&own->reply);
}

UNIT_WITH(test_keeper_permits__a_refused_enlargement_keeps_the_lease,
          gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    expect_acquire(fixture, (struct request){.key = "a", .permit = slots(1, 2)}, "GRANTED");
    expect_acquire(fixture, (struct request){.key = "b", .permit = slots(1, 2)}, "GRANTED");
    expect_acquire(fixture, (struct request){.key = "a", .permit = slots(2, 2)}, "FULL");
    assert_true(holds(fixture, "a"));
    expect_acquire(fixture, (struct request){.key = "c", .permit = slots(3, 2)}, "INVALID");
    assert_true(shows(fixture, "slots", 2, 0));
}

UNIT_WITH(test_keeper_permits__waiters_delay_no_renewal_and_leave_no_ticket,
          gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    expect_acquire(fixture, (struct request){.key = "a", .permit = slots(1, 1)}, "GRANTED");
    int cancel_fd = eventfd(0, EFD_CLOEXEC);
    struct request requests[WAITERS];
    pthread_t threads[WAITERS];
    for (unsigned i = 0; i < WAITERS; i++) {
        requests[i] = (struct request){
            .keeper = fixture->keeper, .permit = slots(1, 1), .cancel_fd = cancel_fd};
        (void)snprintf(requests[i].key, sizeof requests[i].key, "waiter-%u", i);
        assert_int_equal(pthread_create(&threads[i], nullptr, run_request, &requests[i]), 0);
        await_state(fixture, "slots", 1, i + 1);
    }
    sleep_ms(TTL_MS + 100);
    assert_true(holds(fixture, "a"));

    unsigned seen = 0;
    char after[256];
    for (struct tenure_call call = {.limit = 8}; seen < WAITERS; call.after = after) {
        struct tenure_description *page = describe(fixture, "slots", call);
        assert_int_equal(page->holder_count, call.after == nullptr ? 1 : 0);
        for (size_t i = 0; i < page->waiter_count; i++) {
            assert_string_equal(page->waiters[i].key, requests[seen++].key);
        }
        assert_true((page->resume != nullptr) == (seen < WAITERS));
        (void)snprintf(after, sizeof after, "%s", page->resume != nullptr ? page->resume : "");
        tenure_reply_free(&page->reply);
    }

    assert_int_equal(eventfd_write(cancel_fd, 1), 0);
    for (unsigned i = 0; i < WAITERS; i++) {
        assert_int_equal(pthread_join(threads[i], nullptr), 0);
        assert_string_equal(requests[i].result, "UNKNOWN");
    }
    await_state(fixture, "slots", 1, 0);
    assert_true(holds(fixture, "a"));
    assert_int_equal(close(cancel_fd), 0);
}
