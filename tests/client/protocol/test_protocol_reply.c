/* Replies: every status travels, an unknown one is never taken for "not done" (P8), and none is
 * longer than was promised. */
#include "client/protocol/protocol.h"

#include <stdlib.h>
#include <string.h>

#include "fsm/codec/result.h"
#include "tests/client/protocol/protocol_bed.h"
#include "tests/unit.h"

UNIT_WITH(test_protocol__every_status_travels, bed_set_up, bed_tear_down)
{
    struct protocol_bed *bed = *state;
    for (int i = STATUS_OK + 1; i < STATUS_COUNT; i++) {
        struct proto_reply reply = {.id = 1, .method = PROTO_METHOD_TAKE, .status = (enum status)i};
        buf_clear(&bed->bytes);
        proto_encode_reply(&reply, &bed->bytes);
        assert_int_equal(proto_decode_reply(bed->decoder, buf_slice(&bed->bytes), PROTO_METHOD_TAKE,
                                            &bed->reply),
                         STATUS_OK);
        assert_int_equal(bed->reply.status, i);
    }
}

static enum status decode_error(struct protocol_bed *bed, const char *code, const char *name)
{
    msgpack_packer packer;
    buf_clear(&bed->bytes);
    msgpack_packer_init(&packer, &bed->bytes, buf_write_cb);
    msgpack_pack_array(&packer, 4);
    msgpack_pack_int(&packer, 1);
    msgpack_pack_int(&packer, 1);
    msgpack_pack_map(&packer, 3);
    bed_pack_str(&packer, "code");
    bed_pack_str(&packer, code);
    bed_pack_str(&packer, "status");
    bed_pack_str(&packer, name);
    bed_pack_str(&packer, "message");
    bed_pack_str(&packer, "the moon is full");
    msgpack_pack_nil(&packer);
    assert_int_equal(
        proto_decode_reply(bed->decoder, buf_slice(&bed->bytes), PROTO_METHOD_TAKE, &bed->reply),
        STATUS_OK);
    return bed->reply.status;
}

/* U6: a newer node's words; P8: what is not known is never called "not done". */
UNIT_WITH(test_protocol__an_unknown_status_is_judged_by_its_code, bed_set_up, bed_tear_down)
{
    struct protocol_bed *bed = *state;
    assert_int_equal(status_class(decode_error(bed, "UNAVAILABLE", "MOON")), STATUS_CLASS_NOT_DONE);
    assert_true(slice_equal(bed->reply.detail, slice_text("the moon is full")));
    assert_int_equal(decode_error(bed, "UNKNOWN", "MOON"), STATUS_UNKNOWN);
    assert_int_equal(decode_error(bed, "INVALID", "MOON"), STATUS_INVALID);
    assert_int_equal(decode_error(bed, "DENIED", "MOON"), STATUS_DENIED);
    assert_int_equal(decode_error(bed, "INCOMPATIBLE", "MOON"), STATUS_INCOMPATIBLE);
    assert_int_equal(decode_error(bed, "INTERNAL", "MOON"), STATUS_INTERNAL);
    assert_int_equal(decode_error(bed, "TIDE", "MOON"), STATUS_UNKNOWN);
    /* a name of another code is not believed */
    assert_int_equal(decode_error(bed, "UNKNOWN", "NO_LEADER"), STATUS_UNKNOWN);
}

/* Whoever believes that it has a lease must know its token and its end. */
UNIT_WITH(test_protocol__a_lease_without_token_or_end_is_none, bed_set_up, bed_tear_down)
{
    struct protocol_bed *bed = *state;
    static const char begin[] = "\x94\x01\x07\xc0\x84\xa5index\x01\xa5place\x01"
                                "\xa8"
                                "clock_ms\x01\xa8outcomes\x91";
    static const char *const names[] = {"outcome", "token", "ms_left"};
    static const char *const kinds[] = {"GRANTED", "RENEWED", "REESTABLISHED"};
    for (size_t kind = 0; kind < 3; kind++) {
        for (size_t missing = 1; missing <= 3; missing++) { /* 3: none */
            msgpack_packer packer;
            buf_clear(&bed->bytes);
            msgpack_packer_init(&packer, &bed->bytes, buf_write_cb);
            buf_append(&bed->bytes, begin, sizeof begin - 1);
            msgpack_pack_map(&packer, missing == 3 ? 3 : 2);
            bed_pack_str(&packer, names[0]);
            bed_pack_str(&packer, kinds[kind]);
            for (size_t i = 1; i < 3; i++) {
                if (i != missing) {
                    bed_pack_str(&packer, names[i]);
                    msgpack_pack_int(&packer, 1);
                }
            }
            assert_int_equal(proto_decode_reply(bed->decoder, buf_slice(&bed->bytes),
                                                PROTO_METHOD_RENEW, &bed->reply),
                             missing == 3 ? STATUS_OK : STATUS_MALFORMED);
        }
    }
}

UNIT_WITH(test_protocol__a_reply_is_never_longer_than_was_promised, bed_set_up, bed_tear_down)
{
    struct protocol_bed *bed = *state;
    static uint8_t longest[META_LEN_MAX];
    memset(longest, 'x', sizeof longest);
    struct key_item items[3];
    struct keyed_outcome outcomes[3];
    struct lease_view leases[3];
    for (size_t i = 0; i < 3; i++) {
        items[i] = (struct key_item){.key = slice_from(longest, KEY_LEN_MAX)};
        outcomes[i] = (struct keyed_outcome){
            .outcome = {.kind = OUTCOME_KIND_REESTABLISHED,
                        .token = UINT64_MAX,
                        .expiry_ms = UINT64_MAX,
                        .held_before = true,
                        .holder = {.owner = slice_from(longest, OWNER_LEN_MAX),
                                   .state = LEASE_STATE_OWN,
                                   .token = UINT64_MAX,
                                   .ms_left = UINT64_MAX},
                        .limit = LIMIT_KIND_LEASES_PER_NAMESPACE},
            .position = {.index = UINT64_MAX, .place = UINT32_MAX},
            .clock_ms = 1ull << 40};
        leases[i] = (struct lease_view){.ns = slice_from(longest, NAMESPACE_LEN_MAX),
                                        .key = slice_from(longest, KEY_LEN_MAX),
                                        .owner = slice_from(longest, OWNER_LEN_MAX),
                                        .state = LEASE_STATE_DEL,
                                        .ttl_ms = UINT64_MAX,
                                        .expiry_ms = UINT64_MAX,
                                        .token = UINT64_MAX,
                                        .since_ms = UINT64_MAX,
                                        .meta = slice_from(longest, META_LEN_MAX),
                                        .identity = slice_from(longest, IDENTITY_LEN_MAX)};
    }
    struct proto_reply reply = {.id = UINT32_MAX, .stale = true, .more = true};
    struct proto_request request = {.op = {.keys = items, .key_count = 3}, .limit = 3};
    reply.outcomes = outcomes;
    reply.outcome_count = 3;
    reply.leases = leases;
    reply.lease_count = 3;
    static const enum proto_method methods[] = {PROTO_METHOD_RENEW, PROTO_METHOD_OWNER,
                                                PROTO_METHOD_LIST, PROTO_METHOD_COUNT};
    for (size_t i = 0; i < sizeof methods / sizeof methods[0]; i++) {
        reply.method = methods[i];
        request.method = methods[i];
        buf_clear(&bed->bytes);
        proto_encode_reply(&reply, &bed->bytes);
        assert_true(bed->bytes.len <= proto_reply_len_max(&request));
    }
    struct proto_reply error = {.id = UINT32_MAX, .status = STATUS_INVALID};
    violation_set(&error.violation, "namespace", slice_from(longest, sizeof longest),
                  "must be a duration of some kind that is described at length in this text here");
    buf_clear(&bed->bytes);
    proto_encode_reply(&error, &bed->bytes);
    assert_true(bed->bytes.len <= proto_reply_len_max(&request));
}

/* The largest batch and its reply are within what both ends accept. */
UNIT_WITH(test_protocol__the_largest_batch_fits_a_message, bed_set_up, bed_tear_down)
{
    struct protocol_bed *bed = *state;
    struct keyed_outcome *outcomes = calloc(KEYS_MAX, sizeof *outcomes);
    assert_non_null(outcomes);
    for (uint32_t i = 0; i < KEYS_MAX; i++) {
        outcomes[i].outcome = (struct outcome){.kind = OUTCOME_KIND_STALE,
                                               .holder = {.owner = slice_text("host:1"),
                                                          .state = LEASE_STATE_OWN,
                                                          .token = UINT64_MAX}};
        outcomes[i].position.index = 1ull << 40;
        outcomes[i].clock_ms = i;
    }
    struct proto_reply reply = {
        .id = 1, .method = PROTO_METHOD_RENEW, .outcomes = outcomes, .outcome_count = KEYS_MAX};
    proto_encode_reply(&reply, &bed->bytes);
    assert_true(bed->bytes.len <= MESSAGE_LEN_MAX);
    size_t len = 0;
    assert_int_equal(proto_scan(buf_slice(&bed->bytes), &len), PROTO_VERDICT_WHOLE);
    assert_int_equal(
        proto_decode_reply(bed->decoder, buf_slice(&bed->bytes), PROTO_METHOD_RENEW, &bed->reply),
        STATUS_OK);
    assert_int_equal(bed->reply.outcome_count, KEYS_MAX);
    assert_int_equal(bed->reply.outcomes[KEYS_MAX - 1].clock_ms, KEYS_MAX - 1);
    free(outcomes);
}
