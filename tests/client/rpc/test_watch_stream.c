/* What becomes of a stream's bytes: each change once and in order, over breaks and gaps. */
#include <stdlib.h>

#include "client/rpc/base/watch_stream.h"
#include "tests/unit.h"

#define TEXT(literal)                                                                              \
    {                                                                                              \
        .base = (const uint8_t *)(literal), .len = sizeof(literal) - 1                             \
    }
#define CHANGE(name, at_index, at_place)                                                           \
    {                                                                                              \
        .kind = CHANGE_KIND_GRANTED, .position = {.index = (at_index), .place = (at_place)},       \
        .ns = TEXT("default"), .key = TEXT(name), .owner = TEXT("a"), .state = LEASE_STATE_OWN,    \
        .token = (at_index)                                                                        \
    }

struct bed {
    struct watch_stream watching;
    struct buf request;
};

static int set_up(void **state)
{
    struct bed *bed = calloc(1, sizeof *bed);
    CHECK(bed != nullptr);
    buf_init(&bed->request, MESSAGE_LEN_MAX);
    watch_stream_init(&bed->watching, &(struct proto_request){.prefix = TEXT("k")},
                      (struct slice){0});
    *state = bed;
    return 0;
}

static int tear_down(void **state)
{
    struct bed *bed = *state;
    watch_stream_deinit(&bed->watching);
    buf_deinit(&bed->request);
    free(bed);
    return 0;
}

/* Asks, and returns from where; "": from now on. */
static const char *ask(struct bed *bed)
{
    static char from[32];
    struct proto_decoder *decoder = proto_decoder_create();
    struct proto_request request;
    struct violation violation;
    watch_stream_encode_request(&bed->watching, &bed->request);
    assert_int_equal(
        proto_decode_request(decoder, buf_slice(&bed->request), 1, &request, &violation),
        STATUS_OK);
    assert_int_equal(request.method, PROTO_METHOD_WATCH);
    assert_int_equal(request.id, bed->watching.request.id);
    assert_true(slice_equal(request.prefix, bed->watching.request.prefix));
    CHECK(request.from.len < sizeof from);
    memset(from, 0, sizeof from);
    if (request.from.len > 0) {
        memcpy(from, request.from.base, request.from.len);
    }
    proto_decoder_destroy(decoder);
    return from;
}

static void hear(struct bed *bed, const char *resume, const struct change *changes, uint32_t count)
{
    const struct proto_changes part = {.id = bed->watching.request.id,
                                       .resume = slice_text(resume),
                                       .changes = changes,
                                       .change_count = count};
    proto_encode_changes(&part, &bed->watching.in);
}

static void hear_reply(struct bed *bed, struct proto_reply reply)
{
    reply.id = bed->watching.request.id;
    reply.method = PROTO_METHOD_WATCH;
    proto_encode_reply(&reply, &bed->watching.in);
}

static void expect(struct bed *bed, enum watch_stream_step step)
{
    struct change change;
    assert_int_equal(watch_stream_next(&bed->watching, &change), step);
}

static void expect_change(struct bed *bed, const char *key, uint64_t index)
{
    struct change change;
    assert_int_equal(watch_stream_next(&bed->watching, &change), WATCH_STREAM_STEP_CHANGE);
    assert_true(slice_equal(change.key, slice_text(key)));
    assert_int_equal(change.position.index, index);
}

UNIT_WITH(test_watch_stream__a_stream_begins_with_list, set_up, tear_down)
{
    struct bed *bed = *state;
    const struct change changes[] = {CHANGE("k1", 5, 0), CHANGE("k2", 6, 0)};
    assert_string_equal(ask(bed), "");
    expect(bed, WATCH_STREAM_STEP_READ);
    hear(bed, "at 7", changes, 2);
    expect(bed, WATCH_STREAM_STEP_LIST_AGAIN);
    expect_change(bed, "k1", 5);
    expect_change(bed, "k2", 6);
    expect(bed, WATCH_STREAM_STEP_READ);
}

/* Where to resume counts when nothing before it is left. */
UNIT_WITH(test_watch_stream__it_resumes_behind_what_was_given_away, set_up, tear_down)
{
    struct bed *bed = *state;
    const struct change changes[] = {CHANGE("k1", 5, 0), CHANGE("k2", 6, 0)};
    (void)ask(bed);
    hear(bed, "at 4", nullptr, 0);
    expect(bed, WATCH_STREAM_STEP_LIST_AGAIN);
    hear(bed, "at 7", changes, 2);
    expect_change(bed, "k1", 5);
    assert_true(slice_equal(buf_slice(&bed->watching.resume), slice_text("at 4")));
    expect_change(bed, "k2", 6);
    assert_true(slice_equal(buf_slice(&bed->watching.resume), slice_text("at 7")));
}

UNIT_WITH(test_watch_stream__after_a_break_it_goes_on_without_repeats, set_up, tear_down)
{
    struct bed *bed = *state;
    const struct change before[] = {CHANGE("k1", 5, 0), CHANGE("k2", 5, 1)};
    const struct change again[] = {CHANGE("k1", 5, 0), CHANGE("k2", 5, 1), CHANGE("k3", 5, 2)};
    (void)ask(bed);
    hear(bed, "at 5", before, 2);
    expect(bed, WATCH_STREAM_STEP_LIST_AGAIN);
    expect_change(bed, "k1", 5);
    expect_change(bed, "k2", 5);
    buf_append(&bed->watching.in, "\x93\x02", 2); /* the beginning of a message */
    expect(bed, WATCH_STREAM_STEP_READ);
    watch_stream_lost(&bed->watching);
    assert_false(bed->watching.open);
    assert_string_equal(ask(bed), "at 5");
    hear(bed, "at 6", again, 3);
    expect_change(bed, "k3", 5);
    expect(bed, WATCH_STREAM_STEP_READ);
}

/* So have all that one command does, and all that ends by itself in one entry. */
UNIT_WITH(test_watch_stream__changes_may_have_one_position, set_up, tear_down)
{
    struct bed *bed = *state;
    const struct change changes[] = {CHANGE("k1", 5, 9), CHANGE("k2", 5, 9), CHANGE("k3", 5, 9)};
    (void)ask(bed);
    hear(bed, "at 5", nullptr, 0);
    expect(bed, WATCH_STREAM_STEP_LIST_AGAIN);
    hear(bed, "at 6", changes, 3);
    expect_change(bed, "k1", 5);
    expect_change(bed, "k2", 5);
    watch_stream_lost(&bed->watching);
    assert_string_equal(ask(bed), "at 5");
    hear(bed, "at 5", changes, 1);
    expect(bed, WATCH_STREAM_STEP_READ);
    watch_stream_lost(&bed->watching);
    assert_string_equal(ask(bed), "at 5");
    hear(bed, "at 6", changes, 3);
    expect_change(bed, "k3", 5);
    expect(bed, WATCH_STREAM_STEP_READ);
}

/* Also in a cluster that was restored, whose log begins anew. */
UNIT_WITH(test_watch_stream__what_is_forgotten_is_to_be_listed, set_up, tear_down)
{
    struct bed *bed = *state;
    const struct change before[] = {CHANGE("k1", 50, 0)};
    const struct change after[] = {CHANGE("k1", 2, 0)};
    (void)ask(bed);
    hear(bed, "at 51", before, 1);
    expect(bed, WATCH_STREAM_STEP_LIST_AGAIN);
    expect_change(bed, "k1", 50);
    hear_reply(bed, (struct proto_reply){.list_again = true});
    expect(bed, WATCH_STREAM_STEP_ASK);
    assert_string_equal(ask(bed), "");
    hear(bed, "at 3", after, 1);
    expect(bed, WATCH_STREAM_STEP_LIST_AGAIN);
    expect_change(bed, "k1", 2);
}

UNIT_WITH(test_watch_stream__refusals_and_rubbish_are_told_apart, set_up, tear_down)
{
    struct bed *bed = *state;
    (void)ask(bed);
    hear_reply(bed, (struct proto_reply){.status = STATUS_NO_LEADER});
    expect(bed, WATCH_STREAM_STEP_REFUSED);
    assert_int_equal(bed->watching.reply.status, STATUS_NO_LEADER);
    static const char *const rubbish[] = {"\xc1", "\x91\x02", "\x93\x02\xa4true\x80"};
    for (size_t i = 0; i < sizeof rubbish / sizeof rubbish[0]; i++) {
        watch_stream_lost(&bed->watching);
        (void)ask(bed);
        buf_append(&bed->watching.in, rubbish[i], strlen(rubbish[i]));
        expect(bed, WATCH_STREAM_STEP_BROKEN);
    }
    watch_stream_lost(&bed->watching);
    (void)ask(bed);
    hear_reply(bed, (struct proto_reply){0}); /* an end without a reason */
    expect(bed, WATCH_STREAM_STEP_BROKEN);
}

UNIT_WITH(test_watch_stream__one_key_is_not_all_that_begin_so, set_up, tear_down)
{
    struct bed *bed = *state;
    const struct change changes[] = {CHANGE("k", 5, 0), CHANGE("k1", 6, 0)};
    watch_stream_deinit(&bed->watching);
    watch_stream_init(&bed->watching, &(struct proto_request){.from = TEXT("at 5")},
                      slice_text("k"));
    assert_string_equal(ask(bed), "at 5");
    hear(bed, "at 7", changes, 2);
    expect_change(bed, "k", 5);
    expect(bed, WATCH_STREAM_STEP_READ);
    assert_true(slice_equal(buf_slice(&bed->watching.resume), slice_text("at 7")));
}
