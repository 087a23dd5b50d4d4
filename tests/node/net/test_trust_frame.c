/* Payloads of the frames that carry keys and certificates: each both ways, every cut and every
 * flipped bit, and the edges of each bound (hazards I1, X5). */
#include <stdlib.h>

#include "node/net/peer_frame.h"
#include "tests/golden/golden.h"
#include "tests/unit.h"

static const uint8_t secret[PEER_FRAME_SECRET_LEN] = {1, 2, 3};

static const struct frame_join join = {PEER_FRAME_JOIN_VERSION, secret, {(uint8_t *)"request", 7}};
static const struct frame_join_reply reply = {
    .status = STATUS_OK,
    .leader_id = 4,
    .address = {(const uint8_t *)"127.0.0.1:1", 11},
    .identity = {.id = {7, 8}, .generation = 1, .generation_random = 5},
    .certificate = {(const uint8_t *)"certificate", 11},
    .trust = {(const uint8_t *)"trust", 5},
};
static const struct frame_join_reply refusal = {
    .status = STATUS_DENIED, .leader_id = 4, .why = {(const uint8_t *)"it has expired", 14}};
static const struct frame_trust_ask ask = {
    .version = 3, .signs = true, .other_key = true, .request = {(const uint8_t *)"request", 7}};
static const struct frame_trust trust = {{(const uint8_t *)"certificate", 11},
                                         {(const uint8_t *)"trust", 5}};

enum kind { KIND_JOIN, KIND_REPLY, KIND_REFUSAL, KIND_ASK, KIND_TRUST, KIND_COUNT };

static void encode(enum kind kind, struct buf *out)
{
    buf_init(out, 1 << 20);
    switch (kind) {
    case KIND_JOIN:
        frame_join_encode(&join, out);
        return;
    case KIND_REPLY:
        frame_join_reply_encode(&reply, out);
        return;
    case KIND_REFUSAL:
        frame_join_reply_encode(&refusal, out);
        return;
    case KIND_ASK:
        frame_trust_ask_encode(&ask, out);
        return;
    case KIND_TRUST:
        frame_trust_encode(&trust, out);
        return;
    case KIND_COUNT:
        break;
    }
    fail();
}

/* Decode, and encode again what was well formed: then it must be the same. */
static enum status decode(enum kind kind, struct slice payload)
{
    struct buf again;
    buf_init(&again, 1 << 20);
    struct frame_join read_join;
    struct frame_join_reply read_reply = {.status = STATUS_OK};
    struct frame_trust_ask read_ask;
    struct frame_trust read_trust;
    enum status st = STATUS_MALFORMED;
    if (kind == KIND_JOIN && (st = frame_join_decode(payload, &read_join)) == STATUS_OK) {
        frame_join_encode(&read_join, &again);
    } else if ((kind == KIND_REPLY || kind == KIND_REFUSAL) &&
               (st = frame_join_reply_decode(payload, &read_reply)) == STATUS_OK) {
        frame_join_reply_encode(&read_reply, &again);
    } else if (kind == KIND_ASK && (st = frame_trust_ask_decode(payload, &read_ask)) == STATUS_OK) {
        frame_trust_ask_encode(&read_ask, &again);
    } else if (kind == KIND_TRUST && (st = frame_trust_decode(payload, &read_trust)) == STATUS_OK) {
        frame_trust_encode(&read_trust, &again);
    }
    bool same = slice_equal(buf_slice(&again), payload);
    assert_true(st != STATUS_OK || same || read_reply.status == STATUS_UNKNOWN);
    buf_deinit(&again);
    return st;
}

UNIT(test_trust_frame__golden)
{
    static const char *const names[KIND_COUNT] = {"join", "join_reply", "join_refusal", "trust_ask",
                                                  "trust"};
    struct golden *golden = golden_open("trust_frames.hex");
    for (unsigned kind = 0; kind < KIND_COUNT; kind++) {
        struct buf bytes;
        encode((enum kind)kind, &bytes);
        assert_true(golden_matches(golden, names[kind], buf_slice(&bytes)));
        assert_int_equal(decode((enum kind)kind, buf_slice(&bytes)), STATUS_OK);
        buf_deinit(&bytes);
    }
    assert_true(golden_close(golden));
}

UNIT(test_trust_frame__cuts_and_flipped_bits_are_refused_or_exact)
{
    for (unsigned kind = 0; kind < KIND_COUNT; kind++) {
        struct buf bytes;
        encode((enum kind)kind, &bytes);
        for (size_t len = 0; len < bytes.len; len++) {
            uint8_t *cut = malloc(len > 0 ? len : 1); /* so that a sanitizer sees its end */
            assert_non_null(cut);
            memcpy(cut, bytes.base, len);
            (void)decode((enum kind)kind, slice_from(cut, len));
            free(cut);
        }
        for (size_t bit = 0; bit < bytes.len * 8; bit++) {
            bytes.base[bit / 8] = (uint8_t)(bytes.base[bit / 8] ^ (1u << (bit % 8)));
            (void)decode((enum kind)kind, buf_slice(&bytes));
            bytes.base[bit / 8] = (uint8_t)(bytes.base[bit / 8] ^ (1u << (bit % 8)));
        }
        buf_deinit(&bytes);
    }
}

UNIT(test_trust_frame__bounds)
{
    uint8_t *large = calloc(1, PEER_FRAME_TRUST_LEN_MAX + 1);
    assert_non_null(large);
    struct buf bytes;
    buf_init(&bytes, 1 << 20);
    struct frame_join longest = join;
    longest.request = slice_from(large, PEER_FRAME_REQUEST_LEN_MAX);
    frame_join_encode(&longest, &bytes);
    assert_int_equal(decode(KIND_JOIN, buf_slice(&bytes)), STATUS_OK);
    buf_append_u8(&bytes, 0);
    assert_int_equal(decode(KIND_JOIN, buf_slice(&bytes)), STATUS_MALFORMED);
    bytes.base[0] = 2;
    assert_int_equal(decode(KIND_JOIN, buf_slice(&bytes)), STATUS_INCOMPATIBLE);

    buf_clear(&bytes);
    struct frame_trust fullest = {slice_from(large, PEER_FRAME_CERTIFICATE_LEN_MAX),
                                  slice_from(large, PEER_FRAME_TRUST_LEN_MAX)};
    frame_trust_encode(&fullest, &bytes);
    assert_int_equal(decode(KIND_TRUST, buf_slice(&bytes)), STATUS_OK);
    buf_append_u8(&bytes, 0);
    assert_int_equal(decode(KIND_TRUST, buf_slice(&bytes)), STATUS_MALFORMED);
    free(large);

    static const uint8_t nothing[] = {0, 0};
    assert_int_equal(decode(KIND_TRUST, slice_from(nothing, 2)), STATUS_MALFORMED);
    buf_clear(&bytes);
    struct frame_join_reply escape = refusal;
    escape.why = slice_text("clear \033[2J");
    frame_join_reply_encode(&escape, &bytes);
    assert_int_equal(decode(KIND_REFUSAL, buf_slice(&bytes)), STATUS_MALFORMED);
    buf_deinit(&bytes);
}
