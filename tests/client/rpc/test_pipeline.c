/* Calls in flight together, at a node that does what a script says: each ends by itself, once. */
#include "client/rpc/pipeline.h"
#include "tests/client/fake_node.h"
#include "tests/unit.h"

#define CALLS   3u
#define LONG_MS 20000u /* for hangs */
#define RENEWED(idx)                                                                               \
    {                                                                                              \
        .outcomes = &renewed[idx], .outcome_count = 1                                              \
    }

static const struct keyed_outcome renewed[CALLS] = {
    {.outcome = {.kind = OUTCOME_KIND_RENEWED, .token = 10}},
    {.outcome = {.kind = OUTCOME_KIND_RENEWED, .token = 11}},
    {.outcome = {.kind = OUTCOME_KIND_RENEWED, .token = 12}},
};

struct results {
    unsigned ended;
    size_t order[CALLS];
    uint64_t value[CALLS]; /* the token, or the error */
    struct fake_seen seen;
};

static void on_done(void *ctx, size_t idx, enum tenure_error error,
                    const struct tenure_reply *reply)
{
    struct results *results = ctx;
    assert_true(results->ended < CALLS && results->value[idx] == 0);
    results->order[results->ended++] = idx;
    results->value[idx] = error == TENURE_ERROR_NONE ? reply->outcomes[0].token : error;
}

static struct results run(const struct fake_step *steps, size_t count, uint64_t first_deadline_ms)
{
    static const struct tenure_item item = {.key = "box"};
    struct fake_node *node = fake_node_start(steps, count);
    const struct tenure_options options = {.socket = fake_node_path(node)};
    struct tenure_client *client = nullptr;
    struct pipeline_call calls[CALLS];
    struct results results = {0};
    for (unsigned i = 0; i < CALLS; i++) {
        calls[i] =
            (struct pipeline_call){.method = PROTO_METHOD_RENEW,
                                   .call = {.ttl_ms = LONG_MS,
                                            .deadline_ms = i == 0 ? first_deadline_ms : LONG_MS,
                                            .items = &item,
                                            .item_count = 1}};
    }
    assert_int_equal(tenure_client_create(&options, &client, nullptr), TENURE_ERROR_NONE);
    pipeline_run(client, calls, CALLS, on_done, &results);
    results.seen = fake_node_seen(node);
    tenure_client_destroy(client);
    fake_node_stop(node, false);
    return results;
}

static void expect(const struct results *results, uint64_t first, uint64_t second, uint64_t third)
{
    assert_int_equal(results->value[0], first);
    assert_int_equal(results->value[1], second);
    assert_int_equal(results->value[2], third);
}

UNIT(test_pipeline__replies_are_matched_in_any_order)
{
    const struct fake_step steps[] = {{.kind = FAKE_STEP_BEHIND, .reply = RENEWED(0)},
                                      {.reply = RENEWED(1)},
                                      {.kind = FAKE_STEP_STRAY_FIRST, .reply = RENEWED(2)}};
    struct results results = run(steps, 3, LONG_MS);
    expect(&results, 10, 11, 12);
    assert_int_equal(results.order[0], 1);
    assert_int_equal(results.seen.connections, 1);
}

UNIT(test_pipeline__only_what_was_not_done_is_sent_again)
{
    const struct fake_step steps[] = {{.reply = {.status = STATUS_NO_LEADER}},
                                      {.reply = {.status = STATUS_INTERNAL}},
                                      {.reply = RENEWED(2)},
                                      {.reply = RENEWED(0)}};
    struct results results = run(steps, 4, LONG_MS);
    expect(&results, 10, TENURE_ERROR_INTERNAL, 12);
    assert_int_equal(results.seen.requests, 4);
}

UNIT(test_pipeline__a_broken_connection_leaves_the_unanswered_unknown)
{
    const enum fake_step_kind kinds[] = {FAKE_STEP_HANG_UP, FAKE_STEP_GARBAGE};
    for (size_t i = 0; i < 2; i++) {
        const struct fake_step steps[] = {{.reply = RENEWED(0)}, {.kind = kinds[i]}};
        struct results results = run(steps, 2, LONG_MS);
        expect(&results, 10, TENURE_ERROR_UNKNOWN, TENURE_ERROR_UNKNOWN);
    }
}

UNIT(test_pipeline__all_are_sent_again_after_a_refused_connection)
{
    const struct fake_step steps[] = {{.kind = FAKE_STEP_REFUSE_ALL}, {.reply = RENEWED(0)}};
    struct results results = run(steps, 2, LONG_MS);
    expect(&results, 10, 10, 10);
}

UNIT(test_pipeline__one_that_times_out_costs_the_others_nothing)
{
    const struct fake_step steps[] = {
        {.kind = FAKE_STEP_SILENCE},
        {.reply = RENEWED(1)},
        {.kind = FAKE_STEP_LATE, .reply = RENEWED(2), .delay_ms = 700}};
    struct results results = run(steps, 3, 500);
    expect(&results, TENURE_ERROR_UNKNOWN, 11, 12);
}
