/* Where a message ends and what is none: parts, noise, headers that claim too much (hazards I1,
 * I2), and whether there is an id to answer to (I4). */
#include "client/protocol/protocol.h"

#include <string.h>

#include "tests/client/protocol/protocol_bed.h"
#include "tests/client/samples.h"
#include "tests/unit.h"

UNIT_WITH(test_protocol__a_part_of_a_message_asks_for_more, bed_set_up, bed_tear_down)
{
    struct protocol_bed *bed = *state;
    size_t count = 0;
    const struct request_sample *samples = request_samples(&count);
    for (size_t i = 0; i < count; i++) {
        buf_clear(&bed->bytes);
        proto_encode_request(&samples[i].request, &bed->bytes);
        struct slice whole = buf_slice(&bed->bytes);
        size_t len = 0;
        struct proto_scanner scanner;
        proto_scanner_init(&scanner);
        for (size_t part = 0; part < whole.len; part++) {
            struct slice cut = slice_from(whole.base, part);
            assert_int_equal(proto_scan(cut, &len), PROTO_VERDICT_MORE);
            assert_int_equal(proto_scanner_look(&scanner, cut, &len), PROTO_VERDICT_MORE);
            assert_int_equal(
                proto_decode_request(bed->decoder, cut, BED_NOW_NS, &bed->request, &bed->violation),
                STATUS_MALFORMED);
        }
        assert_int_equal(proto_scanner_look(&scanner, whole, &len), PROTO_VERDICT_WHOLE);
        assert_int_equal(len, whole.len);
        assert_int_equal(proto_scan(whole, &len), PROTO_VERDICT_WHOLE);
        assert_int_equal(len, whole.len);
        buf_append(&bed->bytes, "\x94", 1); /* the next one begins */
        assert_int_equal(proto_scan(buf_slice(&bed->bytes), &len), PROTO_VERDICT_WHOLE);
        assert_int_equal(len, bed->bytes.len - 1);
        assert_int_equal(bed_decode(bed), STATUS_MALFORMED);
    }
}

/* Each byte of each sample takes all 256 values. The decoder must end with one of its documented
 * statuses, and a request that it refuses as invalid or incompatible must name the broken rule. */
UNIT_WITH(test_protocol__changed_bytes_never_do_harm, bed_set_up, bed_tear_down)
{
    struct protocol_bed *bed = *state;
    size_t count = 0;
    const struct request_sample *requests = request_samples(&count);
    size_t len = 0;
    for (size_t i = 0; i < count; i++) {
        buf_clear(&bed->bytes);
        proto_encode_request(&requests[i].request, &bed->bytes);
        for (size_t at = 0; at < bed->bytes.len; at++) {
            uint8_t right = bed->bytes.base[at];
            for (unsigned value = 0; value < 256; value++) {
                bed->bytes.base[at] = (uint8_t)value;
                (void)proto_scan(buf_slice(&bed->bytes), &len);
                enum status st = bed_decode(bed);
                assert_true(st == STATUS_OK || st == STATUS_INVALID || st == STATUS_INCOMPATIBLE ||
                            st == STATUS_MALFORMED);
                assert_true(st == STATUS_OK || st == STATUS_MALFORMED ||
                            bed->violation.rule != nullptr);
            }
            bed->bytes.base[at] = right;
        }
    }
    const struct reply_sample *replies = reply_samples(&count);
    for (size_t i = 0; i < count; i++) {
        buf_clear(&bed->bytes);
        proto_encode_reply(&replies[i].reply, &bed->bytes);
        enum proto_method method = replies[i].reply.method;
        method = method == 0 ? PROTO_METHOD_TAKE : method;
        for (size_t at = 0; at < bed->bytes.len; at++) {
            uint8_t right = bed->bytes.base[at];
            for (unsigned value = 0; value < 256; value++) {
                bed->bytes.base[at] = (uint8_t)value;
                enum status st =
                    proto_decode_reply(bed->decoder, buf_slice(&bed->bytes), method, &bed->reply);
                assert_true(st == STATUS_OK || st == STATUS_MALFORMED);
            }
            bed->bytes.base[at] = right;
        }
    }
}

/* I1 */
UNIT_WITH(test_protocol__a_header_that_claims_billions_costs_nothing, bed_set_up, bed_tear_down)
{
    struct protocol_bed *bed = *state;
    static const char *const headers[] = {
        "\xdd\xff\x00\x00\x00", "\xdf\xff\x00\x00\x00", "\xdb\xff\x00\x00\x00",
        "\xc6\xff\x00\x00\x00", "\xc9\xff\x00\x00\x00",
    };
    size_t len = 0;
    for (size_t i = 0; i < sizeof headers / sizeof headers[0]; i++) {
        assert_int_equal(proto_scan(slice_from(headers[i], 5), &len), PROTO_VERDICT_REFUSED);
        assert_int_equal(bed_decode_bytes(bed, headers[i], 5), STATUS_MALFORMED);
        buf_clear(&bed->bytes);
        buf_append(&bed->bytes, "\x94\x00\x07\xa4take\x81\xa3key", 13);
        buf_append(&bed->bytes, headers[i], 5);
        assert_int_equal(proto_scan(buf_slice(&bed->bytes), &len), PROTO_VERDICT_REFUSED);
        assert_int_equal(bed_decode(bed), STATUS_MALFORMED);
    }
}

/* I2 */
UNIT_WITH(test_protocol__nesting_is_bounded, bed_set_up, bed_tear_down)
{
    struct protocol_bed *bed = *state;
    size_t len = 0;
    uint8_t deep[10000];
    memset(deep, 0x91, sizeof deep);
    assert_int_equal(proto_scan(slice_from(deep, sizeof deep), &len), PROTO_VERDICT_REFUSED);
    deep[0] = 0x94;
    assert_int_equal(proto_scan(slice_from(deep, sizeof deep), &len), PROTO_VERDICT_REFUSED);
    for (unsigned nested = 0; nested < 10; nested++) {
        /* the message and its parameters are two */
        msgpack_packer packer = bed_begin(bed, "status", 1);
        bed_pack_str(&packer, "later");
        for (unsigned i = 0; i < nested; i++) {
            msgpack_pack_array(&packer, 1);
        }
        msgpack_pack_nil(&packer);
        bool fits = nested + 2 <= PROTOCOL_DEPTH_MAX;
        assert_int_equal(proto_scan(buf_slice(&bed->bytes), &len),
                         fits ? PROTO_VERDICT_WHOLE : PROTO_VERDICT_REFUSED);
        assert_int_equal(bed_decode(bed), fits ? STATUS_OK : STATUS_MALFORMED);
    }
}

/* I4: no id is known, so the connection is closed. */
UNIT_WITH(test_protocol__what_has_no_id_is_malformed, bed_set_up, bed_tear_down)
{
    struct protocol_bed *bed = *state;
    static const struct {
        const char *bytes;
        size_t len;
    } rows[] = {
        {"", 0},
        {"\xc1", 1},
        {"\xc0", 1},
        {"\x90", 1},
        {"\x80", 1},
        {"\x91\x00", 2},
        {"\x93\x02\xa4take\x80", 8},                                      /* a notification */
        {"\x94\x01\x07\xc0\x80", 5},                                      /* a reply */
        {"\x94\x02\x07\xa4take\x80", 9},                                  /* an unknown type */
        {"\x94\xa1\x30\x07\xa4take\x80", 10},                             /* type "0" */
        {"\x94\x00\x00\xa4take\x80", 9},                                  /* id 0 */
        {"\x94\x00\xff\xa4take\x80", 9},                                  /* id -1 */
        {"\x94\x00\xc0\xa4take\x80", 9},                                  /* id nil */
        {"\x94\x00\xc3\xa4take\x80", 9},                                  /* id true */
        {"\x94\x00\xa1\x37\xa4take\x80", 10},                             /* id "7" */
        {"\x94\x00\x90\xa4take\x80", 9},                                  /* id [] */
        {"\x94\x00\xca\x40\xe0\x00\x00\xa4take\x80", 13},                 /* id 7.0 */
        {"\x94\x00\xcf\x00\x00\x00\x01\x00\x00\x00\x00\xa4take\x80", 17}, /* id 2^32 */
    };
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        assert_int_equal(bed_decode_bytes(bed, rows[i].bytes, rows[i].len), STATUS_MALFORMED);
    }
}

UNIT_WITH(test_protocol__what_has_an_id_is_answered, bed_set_up, bed_tear_down)
{
    struct protocol_bed *bed = *state;
    static const struct {
        const char *bytes;
        size_t len;
        const char *field;
        enum status status;
    } rows[] = {
        {"\x92\x00\x07", 3, "request", STATUS_INVALID},
        {"\x95\x00\x07\xa4take\x80\x80", 10, "request", STATUS_INVALID},
        {"\x94\x00\x07\x05\x80", 5, "method", STATUS_INVALID},
        {"\x94\x00\x07\xc0\x80", 5, "method", STATUS_INVALID},
        {"\x94\x00\x07\xa4look\x80", 9, "method", STATUS_INCOMPATIBLE},
        {"\x94\x00\x07\xa4take\x90", 9, "parameters", STATUS_INVALID},
        {"\x94\x00\x07\xa4take\xc0", 9, "parameters", STATUS_INVALID},
        {"\x94\x00\x07\xa4take\x81\x05\x05", 11, "parameters", STATUS_INVALID},
    };
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        assert_int_equal(bed_decode_bytes(bed, rows[i].bytes, rows[i].len), rows[i].status);
        assert_int_equal(bed->request.id, 7);
        assert_string_equal(bed->violation.field, rows[i].field);
    }
    /* The id has any width. */
    assert_int_equal(bed_decode_bytes(bed, "\x94\x00\xce\xff\xff\xff\xff\xa6status\x80", 15),
                     STATUS_OK);
    assert_int_equal(bed->request.id, UINT32_MAX);
}
