/* The lock against a scripted node, whose replies are late or lost. */
#include <poll.h>
#include <string.h>

#include "client/tenure.h"
#include "tests/client/fake_node.h"
#include "tests/unit.h"

#define TTL_MS  1500u /* a busy machine may stand still for a second */
#define HANG_MS 20000u

#define OUTCOME(name, number)                                                                      \
    {                                                                                              \
        .outcome = {.kind = OUTCOME_KIND_##name, .token = (number)}, .position = {                 \
            .index = (number)                                                                      \
        }                                                                                          \
    }
#define REPLY(keyed)    {.outcomes = &(keyed), .outcome_count = 1}
#define ANSWER(keyed)   {.kind = FAKE_STEP_ANSWER, .reply = REPLY(keyed)}
#define LATE(keyed, ms) {.kind = FAKE_STEP_LATE, .reply = REPLY(keyed), .delay_ms = (ms)}
#define HANG_UP         {.kind = FAKE_STEP_HANG_UP}
#define START(steps)    start((steps), sizeof(steps) / sizeof(steps)[0])

static const struct keyed_outcome granted = OUTCOME(GRANTED, 7);
static const struct keyed_outcome granted_again = OUTCOME(GRANTED, 8);
static const struct keyed_outcome renewed = OUTCOME(RENEWED, 7);
static const struct keyed_outcome released = OUTCOME(RELEASED, 0);
static const struct keyed_outcome not_owner = OUTCOME(NOT_OWNER, 0);

struct bed {
    struct fake_node *node;
    struct tenure_client *client;
    struct tenure_lock *lock;
    struct tenure_failure failure;
};

static struct bed start(const struct fake_step *steps, size_t count)
{
    struct bed bed = {.node = fake_node_start(steps, count)};
    const struct tenure_options options = {.socket = fake_node_path(bed.node)};
    assert_int_equal(tenure_client_create(&options, &bed.client, nullptr), TENURE_ERROR_NONE);
    return bed;
}

static void stop(struct bed *bed)
{
    tenure_client_destroy(bed->client);
    fake_node_stop(bed->node, false);
}

static enum tenure_error acquire(struct bed *bed, uint64_t ttl_ms)
{
    const struct tenure_lock_options options = {.ttl_ms = ttl_ms, .no_wait = true};
    return tenure_lock_acquire(bed->client, "report", &options, &bed->lock, &bed->failure);
}

/* Acquires and releases the lock, and returns what the node saw last. */
static struct fake_seen hold_once(struct bed *bed)
{
    assert_int_equal(acquire(bed, 10 * HANG_MS), TENURE_ERROR_NONE);
    assert_int_equal(tenure_lock_release(bed->lock, nullptr), TENURE_ERROR_NONE);
    return fake_node_seen(bed->node);
}

UNIT(test_lock_replies__an_owner_is_used_again_only_if_all_its_requests_were_answered)
{
    const struct fake_step steps[] = {
        ANSWER(granted), ANSWER(released),                    /* all is answered */
        ANSWER(granted), HANG_UP,          ANSWER(not_owner), /* the lost release has worked */
        ANSWER(granted), ANSWER(released),
    };
    struct bed bed = START(steps);
    const struct fake_seen first = hold_once(&bed);
    const struct fake_seen second = hold_once(&bed);
    const struct fake_seen third = hold_once(&bed);
    assert_int_equal(first.connections, 1);
    assert_string_equal(first.owner, second.owner);
    assert_string_not_equal(second.owner, third.owner);
    stop(&bed);
}

/* The next lock would otherwise continue the ticket, and pass those who came before it. */
UNIT(test_lock_replies__an_owner_that_may_still_have_a_ticket_is_not_used_again)
{
    static const struct keyed_outcome held = {
        .outcome = {.kind = OUTCOME_KIND_HELD,
                    .holder = {.owner = {(const uint8_t *)"rival", 5},
                               .state = LEASE_STATE_OWN,
                               .token = 6}}};
    const struct fake_step steps[] = {ANSWER(held), HANG_UP, ANSWER(granted), ANSWER(released)};
    struct bed bed = START(steps);
    const struct tenure_lock_options options = {.wait_ms = HANG_MS};
    assert_int_equal(tenure_lock_acquire(bed.client, "report", &options, &bed.lock, &bed.failure),
                     TENURE_ERROR_UNAVAILABLE);
    const struct fake_seen unanswered = fake_node_seen(bed.node);
    assert_int_equal(unanswered.method, PROTO_METHOD_WITHDRAW);
    const struct fake_seen next = hold_once(&bed);
    assert_string_not_equal(unanswered.owner, next.owner);
    stop(&bed);
}

UNIT(test_lock_replies__a_grant_whose_reply_is_lost_is_released)
{
    const struct fake_step steps[] = {HANG_UP, ANSWER(released), ANSWER(granted), ANSWER(released)};
    struct bed bed = START(steps);
    assert_int_equal(acquire(&bed, TTL_MS), TENURE_ERROR_UNKNOWN);
    const struct fake_seen undone = fake_node_seen(bed.node);
    assert_int_equal(undone.method, PROTO_METHOD_RELEASE);
    const struct fake_seen next = hold_once(&bed);
    assert_string_not_equal(undone.owner, next.owner);
    stop(&bed);
}

UNIT(test_lock_replies__a_late_grant_is_asked_for_again)
{
    const struct fake_step steps[] = {LATE(granted, TTL_MS), ANSWER(granted_again),
                                      ANSWER(released)};
    struct bed bed = START(steps);
    assert_int_equal(acquire(&bed, TTL_MS), TENURE_ERROR_NONE);
    assert_int_equal(tenure_lock_token(bed.lock), 8);
    assert_int_equal(tenure_lock_release(bed.lock, nullptr), TENURE_ERROR_NONE);
    stop(&bed);
}

UNIT(test_lock_replies__a_ttl_that_is_shorter_than_every_answer_is_an_error)
{
    const struct fake_step steps[] = {LATE(granted, 20), LATE(granted, 20), LATE(granted, 20),
                                      LATE(granted, 20), ANSWER(released)};
    struct bed bed = START(steps);
    assert_int_equal(acquire(&bed, 10), TENURE_ERROR_UNAVAILABLE);
    assert_non_null(strstr(bed.failure.message, "too late for its TTL"));
    assert_int_equal(fake_node_seen(bed.node).method, PROTO_METHOD_RELEASE);
    stop(&bed);
}

/* A keeper would go on renewing, and would hold its lease again. */
UNIT(test_lock_replies__renewals_end_at_the_deadline_even_if_nobody_asks)
{
    const struct fake_step silence[] = {ANSWER(granted), {.kind = FAKE_STEP_SILENCE}};
    const struct fake_step renewal = ANSWER(renewed);
    const struct fake_step release = ANSWER(released);
    struct bed bed = START(silence);
    assert_int_equal(acquire(&bed, TTL_MS), TENURE_ERROR_NONE);
    (void)poll(nullptr, 0, TTL_MS);
    fake_node_script(bed.node, &renewal, 1);
    (void)poll(nullptr, 0, TTL_MS);
    assert_false(tenure_lock_holds(bed.lock));
    unsigned requests = fake_node_seen(bed.node).requests;
    (void)poll(nullptr, 0, TTL_MS / 2);
    assert_int_equal(fake_node_seen(bed.node).requests, requests);
    fake_node_script(bed.node, &release, 1);
    assert_int_equal(tenure_lock_release(bed.lock, &bed.failure), TENURE_ERROR_UNKNOWN);
    assert_string_equal(bed.failure.status, "LOST");
    assert_int_equal(fake_node_seen(bed.node).method, PROTO_METHOD_RELEASE);
    stop(&bed);
}

UNIT(test_lock_replies__a_renewal_that_outlasts_its_lock_does_not_touch_the_next)
{
    const struct fake_step steps[] = {ANSWER(granted),
                                      {.kind = FAKE_STEP_SILENCE},
                                      ANSWER(released),
                                      ANSWER(granted_again),
                                      ANSWER(released)};
    struct bed bed = START(steps);
    assert_int_equal(acquire(&bed, 2 * TTL_MS), TENURE_ERROR_NONE);
    for (unsigned ms = 0; fake_node_seen(bed.node).requests < 2; ms += 5) {
        assert_true(ms < HANG_MS);
        (void)poll(nullptr, 0, 5);
    }
    assert_int_equal(tenure_lock_release(bed.lock, nullptr), TENURE_ERROR_NONE);
    const struct fake_seen first = fake_node_seen(bed.node);
    const struct fake_seen next = hold_once(&bed);
    assert_string_not_equal(first.owner, next.owner);
    stop(&bed);
}
