/* Which token a release through the keeper means, at a real node whose program the first argument
 * names. */
#include <signal.h>
#include <stdlib.h>
#include <string.h>

#include "client/tenure.h"
#include "tests/client/fake_node.h"
#include "tests/client/keeper/keeper_bed.h"
#include "tests/unit.h"

static const struct tenure_item box = {.key = "box"};
static const struct tenure_call box_call = {.ttl_ms = WAIT_MS, .items = &box, .item_count = 1};

static enum tenure_outcome_kind release(struct tenure_keeper *keeper, struct tenure_item item)
{
    struct tenure_reply *reply = nullptr;
    const struct tenure_call call = {.items = &item, .item_count = 1};
    assert_int_equal(tenure_keeper_release(keeper, &call, &reply, nullptr), TENURE_ERROR_NONE);
    enum tenure_outcome_kind kind = reply->outcomes[0].kind;
    tenure_reply_free(reply);
    return kind;
}

UNIT_WITH(test_keeper_release__leaves_the_marker_of_a_teardown, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    struct tenure_teardown *teardown = nullptr;
    struct tenure_reply *reply = nullptr;
    (void)claim(fixture, "box");
    assert_int_equal(tenure_teardown_begin(fixture->client, &box_call, &teardown, &reply, nullptr),
                     TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    enum tenure_outcome_kind first = release(fixture->keeper, box);
    enum tenure_outcome_kind second = release(fixture->keeper, box); /* it has no token any more */
    enum tenure_outcome_kind peer = claimed_by_other(fixture, "box");
    assert_int_equal(tenure_teardown_end(teardown, 0, nullptr), TENURE_ERROR_NONE);
    assert_int_equal(peer, TENURE_OUTCOME_HELD);
    assert_int_equal(first, TENURE_OUTCOME_NOT_OWNER);
    assert_int_equal(second, TENURE_OUTCOME_NOT_OWNER);
    assert_false(holds(fixture, "box"));
}

UNIT_WITH(test_keeper_release__leaves_the_lease_of_another_keeper,
          gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    struct tenure_keeper *second = nullptr;
    (void)claim(fixture, "box");
    assert_int_equal(tenure_keeper_create(fixture->client, nullptr, &second, nullptr),
                     TENURE_ERROR_NONE);
    enum tenure_outcome_kind kind = release(second, box);
    tenure_keeper_destroy(second);
    assert_int_equal(kind, TENURE_OUTCOME_NOT_OWNER);
    assert_int_equal(claimed_by_other(fixture, "box"), TENURE_OUTCOME_HELD);
    assert_int_equal(release(fixture->keeper, box), TENURE_OUTCOME_RELEASED);
}

UNIT_WITH(test_keeper_release__of_another_token_may_fail_and_the_lease_is_kept,
          gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    struct tenure_reply *reply = nullptr;
    const struct tenure_item old = {
        .key = "box", .has_if_token = true, .if_token = claim(fixture, "box")};
    const struct tenure_call call = {.deadline_ms = 20, .items = &old, .item_count = 1};
    (void)claim(fixture, "box");
    assert_int_equal(kill(fixture->node, SIGSTOP), 0);
    sleep_ms(20); /* until it has stopped */
    assert_int_not_equal(tenure_keeper_release(fixture->keeper, &call, &reply, nullptr),
                         TENURE_ERROR_NONE);
    assert_int_equal(kill(fixture->node, SIGCONT), 0);
    sleep_ms(TTL_MS + TTL_MS / 5);
    assert_true(holds(fixture, "box"));
    assert_int_equal(claimed_by_other(fixture, "box"), TENURE_OUTCOME_HELD);
}

UNIT_WITH(test_keeper_release__that_is_invalid_lets_nothing_go, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    struct tenure_reply *reply = nullptr;
    const struct tenure_item items[] = {box, {.key = "line\nbreak"}};
    const struct tenure_call call = {.items = items, .item_count = 2};
    (void)claim(fixture, "box");
    assert_int_equal(tenure_keeper_release(fixture->keeper, &call, &reply, nullptr),
                     TENURE_ERROR_INVALID);
    assert_true(holds(fixture, "box"));
}

/* A second claim is not answered, and has drawn token 9. */
UNIT(test_keeper_release__follows_a_grant_that_it_has_not_heard_of)
{
    const struct keyed_outcome outcomes[] = {
        {.outcome = {.kind = OUTCOME_KIND_GRANTED, .token = 5}},
        {.outcome = {.kind = OUTCOME_KIND_STALE,
                     .holder = {.owner = slice_text("me"), .state = LEASE_STATE_OWN, .token = 9}}},
        {.outcome = {.kind = OUTCOME_KIND_RELEASED}}};
    const struct fake_step steps[] = {
        {.reply = {.outcomes = &outcomes[0], .outcome_count = 1}},
        {.kind = FAKE_STEP_HANG_UP},
        {.kind = FAKE_STEP_HANG_UP}, /* the renewal that asks what came of it */
        {.reply = {.outcomes = &outcomes[1], .outcome_count = 1}},
        {.reply = {.outcomes = &outcomes[2], .outcome_count = 1}}};
    struct fake_node *node = fake_node_start(steps, 5);
    const struct tenure_options options = {.socket = fake_node_path(node), .owner = "me"};
    struct tenure_client *client = nullptr;
    struct tenure_keeper *keeper = nullptr;
    struct tenure_reply *reply = nullptr;
    assert_int_equal(tenure_client_create(&options, &client, nullptr), TENURE_ERROR_NONE);
    assert_int_equal(tenure_keeper_create(client, nullptr, &keeper, nullptr), TENURE_ERROR_NONE);
    assert_int_equal(tenure_keeper_claim(keeper, &box_call, &reply, nullptr), TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    assert_int_equal(tenure_keeper_claim(keeper, &box_call, &reply, nullptr), TENURE_ERROR_UNKNOWN);
    for (unsigned waited_ms = 0; fake_node_seen(node).requests < 3; waited_ms++) {
        assert_true(waited_ms < WAIT_MS);
        sleep_ms(1);
    }
    assert_int_equal(release(keeper, box), TENURE_OUTCOME_RELEASED);
    tenure_keeper_destroy(keeper);
    tenure_client_destroy(client);
    fake_node_stop(node, false);
}

/* Claims the box as token 5 at a node that then plays `steps`, and releases it. Returns the
 * outcome, or UNKNOWN for that error. */
static enum tenure_outcome_kind release_at(const struct fake_step *steps, unsigned count)
{
    const struct keyed_outcome grant = {.outcome = {.kind = OUTCOME_KIND_GRANTED, .token = 5}};
    struct fake_step script[FAKE_NODE_STEPS_MAX] = {
        {.reply = {.outcomes = &grant, .outcome_count = 1}}};
    memcpy(script + 1, steps, count * sizeof *steps);
    struct fake_node *node = fake_node_start(script, count + 1);
    const struct tenure_options options = {.socket = fake_node_path(node), .owner = "me"};
    const struct tenure_call call = {.items = &box, .item_count = 1};
    struct tenure_client *client = nullptr;
    struct tenure_keeper *keeper = nullptr;
    struct tenure_reply *reply = nullptr;
    assert_int_equal(tenure_client_create(&options, &client, nullptr), TENURE_ERROR_NONE);
    assert_int_equal(tenure_keeper_create(client, nullptr, &keeper, nullptr), TENURE_ERROR_NONE);
    assert_int_equal(tenure_keeper_claim(keeper, &box_call, &reply, nullptr), TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    reply = nullptr;
    enum tenure_error error = tenure_keeper_release(keeper, &call, &reply, nullptr);
    assert_int_equal(error, reply != nullptr ? TENURE_ERROR_NONE : TENURE_ERROR_UNKNOWN);
    enum tenure_outcome_kind kind = reply ? reply->outcomes[0].kind : TENURE_OUTCOME_UNKNOWN;
    tenure_reply_free(reply);
    assert_false(tenure_keeper_holds(keeper, nullptr, "box"));
    assert_int_equal(fake_node_seen(node).requests, count + 1);
    tenure_keeper_destroy(keeper);
    tenure_client_destroy(client);
    fake_node_stop(node, false);
    return kind;
}

UNIT(test_keeper_release__is_repeated_until_it_is_answered)
{
    const struct keyed_outcome unknown = {.outcome = {.kind = OUTCOME_KIND_UNKNOWN}};
    const struct keyed_outcome released = {.outcome = {.kind = OUTCOME_KIND_RELEASED}};
    const struct fake_step steps[] = {{.kind = FAKE_STEP_HANG_UP},
                                      {.reply = {.outcomes = &unknown, .outcome_count = 1}},
                                      {.kind = FAKE_STEP_HANG_UP},
                                      {.reply = {.outcomes = &released, .outcome_count = 1}}};
    assert_int_equal(release_at(steps, 4), TENURE_OUTCOME_RELEASED);
    assert_int_equal(release_at(steps + 1, 3), TENURE_OUTCOME_RELEASED);
}

UNIT(test_keeper_release__that_is_repeated_leaves_a_later_lease_of_our_owner)
{
    const struct keyed_outcome later = {
        .outcome = {.kind = OUTCOME_KIND_STALE,
                    .holder = {.owner = slice_text("me"), .state = LEASE_STATE_OWN, .token = 9}}};
    const struct fake_step steps[] = {{.kind = FAKE_STEP_HANG_UP},
                                      {.reply = {.outcomes = &later, .outcome_count = 1}}};
    assert_int_equal(release_at(steps, 2), TENURE_OUTCOME_UNKNOWN);
}

static void *wait_for_the_box(void *ctx)
{
    struct tenure_reply *reply = nullptr;
    struct tenure_call call = box_call;
    call.wait_ms = 300;
    (void)tenure_keeper_claim(ctx, &call, &reply, nullptr);
    tenure_reply_free(reply);
    return nullptr;
}

UNIT_WITH(test_keeper_release__is_not_blocked_by_a_cancelled_thread,
          gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    struct tenure_reply *reply = nullptr;
    pthread_t thread;
    assert_int_equal(tenure_claim(fixture->other, &box_call, &reply, nullptr), TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    assert_int_equal(pthread_create(&thread, nullptr, wait_for_the_box, fixture->keeper), 0);
    assert_int_equal(pthread_cancel(thread), 0);
    assert_int_equal(pthread_join(thread, nullptr), 0);
    assert_int_equal(release(fixture->keeper, box), TENURE_OUTCOME_NOT_OWNER);
}
