/* Watching a node that does what a script says: breaks, gaps, refusals, absence (C9), forks (C7).
 */
#include <stdlib.h>

#include <stdio.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/wait.h>
#include <unistd.h>

#include "client/tenure.h"
#include "tests/client/fake_node.h"
#include "tests/unit.h"

#define LONG_MS  20000u /* for hangs */
#define SHORT_MS 50u
#define TEXT(literal)                                                                              \
    {                                                                                              \
        .base = (const uint8_t *)(literal), .len = sizeof(literal) - 1                             \
    }
#define GRANTED(name, at_index)                                                                    \
    {                                                                                              \
        .kind = CHANGE_KIND_GRANTED, .position = {.index = (at_index)}, .ns = TEXT("default"),     \
        .key = TEXT(name), .owner = TEXT("a"), .state = LEASE_STATE_OWN, .token = 7                \
    }
#define STEP(what, array, name)                                                                    \
    {                                                                                              \
        .kind = FAKE_STEP_##what, .changes = {                                                     \
            .resume = TEXT(name),                                                                  \
            .changes = (array),                                                                    \
            .change_count = sizeof(array) / sizeof(array)[0]                                       \
        }                                                                                          \
    }

static const struct change first[] = {GRANTED("k1", 5)};
static const struct change second[] = {GRANTED("k2", 6)};
static const struct fake_step quiet = {.kind = FAKE_STEP_CHANGES, .changes = {.resume = TEXT("q")}};

struct bed {
    struct fake_node *node;
    struct tenure_client *client;
    struct tenure_watch *watch;
};

static struct bed start(const struct fake_step *steps, size_t count,
                        const struct tenure_watch_options *options)
{
    struct bed bed = {.node = fake_node_start(steps, count)};
    const struct tenure_options here = {.socket = fake_node_path(bed.node)};
    assert_int_equal(tenure_client_create(&here, &bed.client, nullptr), TENURE_ERROR_NONE);
    assert_int_equal(tenure_watch_create(bed.client, options, &bed.watch, nullptr),
                     TENURE_ERROR_NONE);
    return bed;
}

static void stop(struct bed *bed)
{
    tenure_watch_destroy(bed->watch);
    tenure_client_destroy(bed->client);
    fake_node_stop(bed->node, false);
}

static const struct tenure_change *next(struct bed *bed, uint64_t deadline_ms)
{
    const struct tenure_change *change = nullptr;
    assert_int_equal(tenure_watch_next(bed->watch, deadline_ms, &change, nullptr),
                     TENURE_ERROR_NONE);
    return change;
}

/* `key` NULL: that it has to be listed. */
static void expect(struct bed *bed, const char *key)
{
    const struct tenure_change *change = next(bed, LONG_MS);
    assert_non_null(change);
    assert_int_equal(change->kind,
                     key != nullptr ? TENURE_CHANGE_GRANTED : TENURE_CHANGE_LIST_AGAIN);
    assert_true(key == nullptr || strcmp(change->key, key) == 0);
}

UNIT(test_watch__a_change_arrives_with_everything)
{
    static const struct change taken[] = {{.kind = CHANGE_KIND_TRANSFERRED,
                                           .position = {.index = 5, .place = 3},
                                           .ns = TEXT("default"),
                                           .key = TEXT("sbx-1"),
                                           .owner = TEXT("b"),
                                           .previous_owner = TEXT("a"),
                                           .state = LEASE_STATE_OWN,
                                           .token = 9}};
    const struct fake_step step = STEP(CHANGES, taken, "\x01\xfe");
    struct bed bed = start(&step, 1, &(struct tenure_watch_options){.prefix = "sbx-"});
    assert_null(tenure_watch_resume(bed.watch));
    expect(&bed, nullptr);
    const struct tenure_change *change = next(&bed, LONG_MS);
    assert_non_null(change);
    assert_int_equal(change->kind, TENURE_CHANGE_TRANSFERRED);
    assert_string_equal(tenure_change_name(change->kind), "transferred");
    assert_string_equal(change->ns, "default");
    assert_string_equal(change->key, "sbx-1");
    assert_string_equal(change->owner, "b");
    assert_string_equal(change->previous_owner, "a");
    assert_int_equal(change->state, TENURE_STATE_OWN);
    assert_int_equal(change->token, 9);
    assert_int_equal(change->index, 5);
    assert_int_equal(change->place, 3);
    assert_string_equal(tenure_watch_resume(bed.watch), "01fe");
    assert_string_equal(fake_node_seen(bed.node).prefix, "sbx-");
    stop(&bed);
}

UNIT(test_watch__a_lost_connection_costs_nothing)
{
    const struct fake_step steps[] = {
        STEP(CHANGES_CLOSE, first, "r1"),
        {.kind = FAKE_STEP_HANG_UP},
        {.kind = FAKE_STEP_GARBAGE},
        {.kind = FAKE_STEP_ANSWER, .reply = {.status = STATUS_NO_LEADER}},
        {.kind = FAKE_STEP_REFUSE_ALL},
        STEP(CHANGES, second, "r2"),
    };
    struct bed bed = start(steps, 6, nullptr);
    expect(&bed, nullptr);
    expect(&bed, "k1");
    expect(&bed, "k2");
    struct fake_seen seen = fake_node_seen(bed.node);
    assert_string_equal(seen.from, "r1");
    assert_int_equal(seen.requests, 6);
    stop(&bed);
}

UNIT(test_watch__what_was_missed_is_to_be_listed)
{
    const struct fake_step steps[] = {
        STEP(CHANGES_CLOSE, first, "r1"),
        {.kind = FAKE_STEP_ANSWER, .reply = {.list_again = true}},
        STEP(CHANGES, second, "r2"),
    };
    struct bed bed = start(steps, 3, nullptr);
    expect(&bed, nullptr);
    expect(&bed, "k1");
    expect(&bed, nullptr);
    expect(&bed, "k2");
    struct fake_seen seen = fake_node_seen(bed.node);
    assert_string_equal(seen.from, "");
    assert_int_equal(seen.connections, 2);
    stop(&bed);
}

/* Where nothing happens it says so in time, or as soon as it is told. */
UNIT(test_watch__a_quiet_stream_is_no_error)
{
    const struct tenure_watch_options options = {.cancel_fd = eventfd(0, EFD_CLOEXEC)};
    struct bed bed = start(&quiet, 1, &options);
    expect(&bed, nullptr);
    assert_null(next(&bed, SHORT_MS));
    assert_null(next(&bed, SHORT_MS));
    assert_int_equal(fake_node_seen(bed.node).requests, 1);
    assert_int_equal(eventfd_write(options.cancel_fd, 1), 0);
    uint64_t began_ns = tenure_now_ns();
    assert_null(next(&bed, LONG_MS));
    assert_true(tenure_now_ns() - began_ns < LONG_MS / 2 * NS_PER_MS);
    (void)close(options.cancel_fd);
    stop(&bed);
}

UNIT(test_watch__an_absent_node_is_unavailable_until_it_comes)
{
    const struct fake_step step = STEP(CHANGES, second, "r2");
    struct bed bed = start(&quiet, 1, nullptr);
    expect(&bed, nullptr);
    char path[160];
    (void)snprintf(path, sizeof path, "%s", fake_node_path(bed.node));
    fake_node_stop(bed.node, true);
    const struct tenure_change *change = nullptr;
    struct tenure_failure failure;
    (void)tenure_watch_next(bed.watch, SHORT_MS, &change, nullptr); /* in which the stream ends */
    for (int i = 0; i < 2; i++) {
        assert_int_equal(tenure_watch_next(bed.watch, SHORT_MS, &change, &failure),
                         TENURE_ERROR_UNAVAILABLE);
        assert_string_equal(failure.status, "NOT_CONNECTED");
        assert_null(change);
    }
    bed.node = fake_node_start_at(path, &step, 1);
    expect(&bed, "k2");
    assert_string_equal(fake_node_seen(bed.node).from, "q");
    stop(&bed);
}

/* What counts is for how long there was no stream, not when the call began. */
UNIT(test_watch__a_break_at_the_end_of_a_call_is_no_outage)
{
    const struct fake_step steps[] = {
        {.kind = FAKE_STEP_CHANGES_CLOSE, .changes = {.resume = TEXT("q")}, .delay_ms = 500},
        {.kind = FAKE_STEP_SILENCE}};
    struct bed bed = start(steps, 2, nullptr);
    expect(&bed, nullptr);
    assert_null(next(&bed, 1000));
    assert_int_equal(fake_node_seen(bed.node).requests, 2);
    const struct tenure_change *change = nullptr;
    assert_int_equal(tenure_watch_next(bed.watch, 1000, &change, nullptr),
                     TENURE_ERROR_UNAVAILABLE);
    stop(&bed);
}

/* Others may be refused as well, and all of them would come back. */
UNIT(test_watch__a_node_with_too_many_streams_is_left_alone)
{
    const struct fake_step steps[] = {
        {.kind = FAKE_STEP_ANSWER, .reply = {.status = STATUS_OVERLOADED}}, quiet};
    struct bed bed = start(steps, 2, nullptr);
    const struct tenure_change *change = nullptr;
    assert_int_equal(tenure_watch_next(bed.watch, 10 * SHORT_MS, &change, nullptr),
                     TENURE_ERROR_UNAVAILABLE);
    assert_int_equal(fake_node_seen(bed.node).requests, 1);
    expect(&bed, nullptr);
    stop(&bed);
}

UNIT(test_watch__what_no_node_shows_is_told_at_once)
{
    const struct fake_step steps[] = {
        {.kind = FAKE_STEP_ANSWER, .reply = {.status = STATUS_INCOMPATIBLE}},
        {.kind = FAKE_STEP_ANSWER, .reply = {.status = STATUS_UNINITIALISED}},
        quiet};
    struct bed bed = start(steps, 3, nullptr);
    const struct tenure_change *change = nullptr;
    uint64_t began_ns = tenure_now_ns();
    assert_int_equal(tenure_watch_next(bed.watch, LONG_MS, &change, nullptr),
                     TENURE_ERROR_INCOMPATIBLE);
    assert_int_equal(tenure_watch_next(bed.watch, LONG_MS, &change, nullptr),
                     TENURE_ERROR_UNAVAILABLE);
    assert_true(tenure_now_ns() - began_ns < LONG_MS / 2 * NS_PER_MS);
    expect(&bed, nullptr); /* and yet it goes on */
    stop(&bed);
}

UNIT(test_watch__a_later_watch_goes_on)
{
    const struct fake_step step = STEP(CHANGES, second, "r2");
    struct bed bed = start(&step, 1, &(struct tenure_watch_options){.from = "7231"});
    assert_string_equal(tenure_watch_resume(bed.watch), "7231");
    expect(&bed, "k2");
    assert_string_equal(fake_node_seen(bed.node).from, "r1");
    static const struct {
        struct tenure_watch_options options;
        const char *field;
    } rows[] = {
        {{.from = ""}, "from"},
        {{.from = "723"}, "from"},
        {{.from = "7G"}, "from"},
        {{.key = "k", .prefix = "k"}, "prefix"},
    };
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        struct tenure_watch *watch = nullptr;
        struct tenure_failure failure;
        assert_int_equal(tenure_watch_create(bed.client, &rows[i].options, &watch, &failure),
                         TENURE_ERROR_INVALID);
        assert_string_equal(failure.field, rows[i].field);
    }
    stop(&bed);
}

/* C7: the child reads nothing from its parent's connection, nor does it end that. */
UNIT(test_watch__a_child_goes_on_by_itself)
{
    const struct fake_step steps[] = {quiet, STEP(CHANGES, first, "r1"),
                                      STEP(CHANGES, second, "r2")};
    struct bed bed = start(steps, 3, nullptr);
    expect(&bed, nullptr);
    pid_t child = fork();
    if (child == 0) {
        const struct tenure_change *change = nullptr;
        (void)tenure_watch_next(bed.watch, LONG_MS, &change, nullptr);
        bool seen = change != nullptr && strcmp(change->key, "k1") == 0;
        tenure_watch_destroy(bed.watch);
        _exit(seen ? 0 : 1);
    }
    int status = 0;
    assert_int_equal(waitpid(child, &status, 0), child);
    assert_int_equal(status, 0);
    assert_null(next(&bed, SHORT_MS));
    assert_int_equal(fake_node_seen(bed.node).connections, 2);
    stop(&bed);
}
