/* The bytes of requests and replies, as another client has to write and read them, and that every
 * field arrives. */
#include "client/protocol/protocol.h"

#include "tests/client/protocol/protocol_bed.h"
#include "tests/client/samples.h"
#include "tests/golden/golden.h"
#include "tests/unit.h"

UNIT_WITH(test_protocol__requests_have_their_golden_bytes, bed_set_up, bed_tear_down)
{
    struct protocol_bed *bed = *state;
    struct golden *golden = golden_open("protocol_requests.hex");
    size_t count = 0;
    const struct request_sample *samples = request_samples(&count);
    struct buf again;
    buf_init(&again, MESSAGE_LEN_MAX);
    for (size_t i = 0; i < count; i++) {
        buf_clear(&bed->bytes);
        proto_encode_request(&samples[i].request, &bed->bytes);
        assert_true(golden_matches(golden, samples[i].name, buf_slice(&bed->bytes)));
        assert_int_equal(bed_decode(bed), STATUS_OK);
        assert_int_equal(bed->request.id, samples[i].request.id);
        assert_int_equal(bed->request.method, samples[i].request.method);
        assert_int_equal(bed->request.op.kind, samples[i].request.op.kind);
        buf_clear(&again);
        proto_encode_request(&bed->request, &again);
        assert_true(slice_equal(buf_slice(&again), buf_slice(&bed->bytes)));
    }
    buf_deinit(&again);
    assert_true(golden_close(golden));
}

UNIT_WITH(test_protocol__replies_have_their_golden_bytes, bed_set_up, bed_tear_down)
{
    struct protocol_bed *bed = *state;
    struct golden *golden = golden_open("protocol_replies.hex");
    size_t count = 0;
    const struct reply_sample *samples = reply_samples(&count);
    struct buf again;
    buf_init(&again, MESSAGE_LEN_MAX);
    for (size_t i = 0; i < count; i++) {
        const struct proto_reply *sample = &samples[i].reply;
        buf_clear(&bed->bytes);
        proto_encode_reply(sample, &bed->bytes);
        assert_true(golden_matches(golden, samples[i].name, buf_slice(&bed->bytes)));
        enum proto_method method = sample->method == 0 ? PROTO_METHOD_TAKE : sample->method;
        uint32_t id = UINT32_MAX;
        assert_int_equal(proto_reply_id(buf_slice(&bed->bytes), &id), STATUS_OK);
        assert_int_equal(id, sample->id);
        assert_int_equal(
            proto_decode_reply(bed->decoder, buf_slice(&bed->bytes), method, &bed->reply),
            STATUS_OK);
        assert_int_equal(bed->reply.status, sample->status);
        buf_clear(&again);
        proto_encode_reply(&bed->reply, &again);
        assert_true(slice_equal(buf_slice(&again), buf_slice(&bed->bytes)));
    }
    buf_deinit(&again);
    assert_true(golden_close(golden));
}

UNIT_WITH(test_protocol__changes_have_their_golden_bytes, bed_set_up, bed_tear_down)
{
    struct protocol_bed *bed = *state;
    static const struct change changes[] = {
        {.kind = CHANGE_KIND_TRANSFERRED,
         .position = {.index = 300, .place = 1},
         .ns = {(const uint8_t *)"default", 7},
         .key = {(const uint8_t *)"sbx-1", 5},
         .owner = {(const uint8_t *)"host:2", 6},
         .previous_owner = {(const uint8_t *)"host:1", 6},
         .state = LEASE_STATE_OWN,
         .token = 77},
        {.kind = CHANGE_KIND_EXPIRED,
         .position = {.index = 301, .place = POSITION_PLACE_END},
         .ns = {(const uint8_t *)"default", 7},
         .key = {(const uint8_t *)"sbx-2", 5},
         .owner = {(const uint8_t *)"host:2", 6},
         .state = LEASE_STATE_DEL,
         .token = 78},
    };
    const struct proto_changes sample = {
        .id = 27, .resume = slice_text("40 bytes"), .changes = changes, .change_count = 2};
    struct golden *golden = golden_open("protocol_changes.hex");
    proto_encode_changes(&sample, &bed->bytes);
    assert_true(golden_matches(golden, "changes", buf_slice(&bed->bytes)));
    assert_true(golden_close(golden));

    struct proto_changes got;
    struct buf again;
    buf_init(&again, MESSAGE_LEN_MAX);
    assert_int_equal(proto_decode_changes(bed->decoder, buf_slice(&bed->bytes), &got), STATUS_OK);
    proto_encode_changes(&got, &again);
    assert_true(slice_equal(buf_slice(&again), buf_slice(&bed->bytes)));
    for (size_t len = 0; len < bed->bytes.len; len++) {
        assert_int_equal(proto_decode_changes(bed->decoder, slice_from(bed->bytes.base, len), &got),
                         STATUS_MALFORMED);
    }
    struct change nowhere = changes[0];
    nowhere.position.index = 0; /* no entry of the log has it */
    buf_clear(&again);
    proto_encode_changes(
        &(struct proto_changes){
            .id = 27, .resume = sample.resume, .changes = &nowhere, .change_count = 1},
        &again);
    assert_int_equal(proto_decode_changes(bed->decoder, buf_slice(&again), &got), STATUS_MALFORMED);
    buf_deinit(&again);
}

UNIT_WITH(test_protocol__every_field_of_a_request_arrives, bed_set_up, bed_tear_down)
{
    struct protocol_bed *bed = *state;
    size_t count = 0;
    const struct request_sample *samples = request_samples(&count);
    proto_encode_request(&samples[2].request, &bed->bytes);
    assert_int_equal(bed_decode(bed), STATUS_OK);
    const struct proto_request *got = &bed->request;
    const struct op *op = &samples[2].request.op;
    assert_int_equal(got->deadline_ns, samples[2].request.deadline_ns);
    assert_true(slice_equal(got->op.ns, op->ns));
    assert_true(slice_equal(got->op.owner, op->owner));
    assert_int_equal(got->op.ttl_ms, op->ttl_ms);
    assert_true(got->op.destroy && got->op.adopt && !got->op.reestablish);
    assert_int_equal(got->op.grace_ms, op->grace_ms);
    assert_int_equal(got->op.key_count, 1);
    assert_true(slice_equal(got->op.keys[0].key, op->keys[0].key));
    assert_true(got->op.keys[0].has_if_token);
    assert_true(got->op.keys[0].if_token == UINT64_MAX);
    assert_true(slice_equal(got->op.keys[0].meta, op->keys[0].meta));
    assert_non_null(got->op.keys[0].identity.base); /* present and empty */
    assert_int_equal(got->op.keys[0].identity.len, 0);
}

/* More than 15 parameters need a longer header. */
UNIT_WITH(test_protocol__a_request_may_have_every_parameter_at_once, bed_set_up, bed_tear_down)
{
    struct protocol_bed *bed = *state;
    size_t count = 0;
    struct proto_request request = request_samples(&count)[2].request;
    const struct permit permit = {.key = slice_text("seats"), .weight = 2, .limit = 5};
    request.op.permits = &permit;
    request.op.permit_count = 1;
    request.op.channel = (struct client_channel){.id = 7, .opened_ms = 1};
    request.wait_ms = 9;
    request.host_deadline_ns = 11;
    proto_encode_request(&request, &bed->bytes);
    assert_int_equal(bed_decode(bed), STATUS_OK);
    assert_int_equal(bed->request.op.permits[0].limit, 5);
    assert_true(slice_equal(bed->request.op.ns, request.op.ns));
    assert_int_equal(bed->request.host_deadline_ns, 11);
}

UNIT_WITH(test_protocol__an_outcome_has_its_own_position, bed_set_up, bed_tear_down)
{
    struct protocol_bed *bed = *state;
    size_t count = 0;
    const struct proto_reply *sample = &reply_samples(&count)[1].reply;
    proto_encode_reply(sample, &bed->bytes);
    assert_int_equal(
        proto_decode_reply(bed->decoder, buf_slice(&bed->bytes), PROTO_METHOD_CLAIM, &bed->reply),
        STATUS_OK);
    assert_int_equal(bed->reply.outcome_count, sample->outcome_count);
    for (uint32_t i = 0; i < sample->outcome_count; i++) {
        const struct keyed_outcome *sent = &sample->outcomes[i];
        const struct keyed_outcome *got = &bed->reply.outcomes[i];
        assert_int_equal(got->outcome.kind, sent->outcome.kind);
        assert_int_equal(got->outcome.token, sent->outcome.token);
        assert_int_equal(got->outcome.expiry_ms, sent->outcome.expiry_ms);
        assert_int_equal(got->outcome.held_before, sent->outcome.held_before);
        assert_true(slice_equal(got->outcome.holder.owner, sent->outcome.holder.owner));
        assert_int_equal(got->outcome.holder.state, sent->outcome.holder.state);
        assert_int_equal(got->outcome.holder.token, sent->outcome.holder.token);
        assert_int_equal(got->outcome.holder.ms_left, sent->outcome.holder.ms_left);
        assert_int_equal(got->outcome.grace_ms_left, sent->outcome.grace_ms_left);
        assert_int_equal(got->outcome.limit, sent->outcome.limit);
        assert_int_equal(got->position.index, sent->position.index);
        assert_int_equal(got->position.place, sent->position.place);
        assert_int_equal(got->clock_ms, sent->clock_ms);
    }
}
