/* A stream on which nothing comes, in virtual time: nothing happens, or the node hangs. */
#include <stdlib.h>

#include "client/protocol/protocol.h"
#include "client/rpc/client.h"
#include "tests/unit.h"

#define CALL_MS 1000u

/* A node at the other end of every connection. */
struct far_end {
    uint64_t now_ns;
    bool hangs;
    unsigned streams; /* that were asked for */
    unsigned probes;
    struct buf said; /* and not received */
    struct proto_decoder *decoder;
};

static enum status far_connect(void *ctx, const char *, int *out_conn)
{
    struct far_end *far = ctx;
    buf_clear(&far->said);
    *out_conn = 7;
    return STATUS_OK;
}

static enum status far_send(void *ctx, int, struct slice bytes, uint64_t, int)
{
    struct far_end *far = ctx;
    struct proto_request request;
    struct violation violation;
    assert_int_equal(proto_decode_request(far->decoder, bytes, far->now_ns, &request, &violation),
                     STATUS_OK);
    bool watches = request.method == PROTO_METHOD_WATCH;
    far->streams += watches ? 1 : 0;
    far->probes += watches ? 0 : 1;
    if (watches && !far->hangs) {
        proto_encode_changes(
            &(struct proto_changes){.id = request.id, .resume = slice_text("here")}, &far->said);
    } else if (!far->hangs) {
        proto_encode_reply(&(struct proto_reply){.id = request.id, .method = request.method},
                           &far->said);
    }
    return STATUS_OK;
}

static enum status far_receive(void *ctx, int, struct buf *in, uint64_t)
{
    struct far_end *far = ctx;
    buf_append(in, far->said.base, far->said.len);
    buf_clear(&far->said);
    return STATUS_OK;
}

static void far_close(void *, int, bool)
{
}

static uint64_t far_now(void *ctx)
{
    return ((struct far_end *)ctx)->now_ns;
}

static enum io_event far_await(void *ctx, int conn, int, uint64_t until_ns)
{
    struct far_end *far = ctx;
    if (conn >= 0 && far->said.len > 0) {
        return IO_EVENT_READABLE;
    }
    far->now_ns = max_u64(far->now_ns, until_ns);
    return IO_EVENT_TIME;
}

struct bed {
    struct far_end far;
    struct io io;
    struct tenure_client *client;
    struct tenure_watch *watch;
};

/* The stream has begun. */
static int set_up(void **state)
{
    struct bed *bed = calloc(1, sizeof *bed);
    CHECK(bed != nullptr);
    bed->far = (struct far_end){.now_ns = NS_PER_S, .decoder = proto_decoder_create()};
    buf_init(&bed->far.said, MESSAGE_LEN_MAX);
    bed->io = (struct io){.ctx = &bed->far,
                          .connect = far_connect,
                          .send = far_send,
                          .receive = far_receive,
                          .close = far_close,
                          .now = far_now,
                          .await = far_await};
    const struct tenure_change *change = nullptr;
    assert_int_equal(client_create_with(&bed->io, nullptr, &bed->client, nullptr),
                     TENURE_ERROR_NONE);
    assert_int_equal(tenure_watch_create(bed->client, nullptr, &bed->watch, nullptr),
                     TENURE_ERROR_NONE);
    assert_int_equal(tenure_watch_next(bed->watch, CALL_MS, &change, nullptr), TENURE_ERROR_NONE);
    assert_int_equal(change->kind, TENURE_CHANGE_LIST_AGAIN);
    *state = bed;
    return 0;
}

static int tear_down(void **state)
{
    struct bed *bed = *state;
    tenure_watch_destroy(bed->watch);
    tenure_client_destroy(bed->client);
    buf_deinit(&bed->far.said);
    proto_decoder_destroy(bed->far.decoder);
    free(bed);
    return 0;
}

static enum tenure_error next(struct bed *bed)
{
    const struct tenure_change *change = nullptr;
    enum tenure_error error = tenure_watch_next(bed->watch, CALL_MS, &change, nullptr);
    assert_null(change);
    return error;
}

UNIT_WITH(test_watch_silent__a_quiet_node_costs_few_requests, set_up, tear_down)
{
    struct bed *bed = *state;
    for (unsigned i = 0; i < 100; i++) {
        assert_int_equal(next(bed), TENURE_ERROR_NONE);
    }
    assert_int_equal(bed->far.streams, 1);
    assert_in_range(bed->far.probes, 10, 20);
}

/* It has to be told soon. */
static void hang(struct bed *bed)
{
    uint64_t began_ns = bed->far.now_ns;
    bed->far.hangs = true;
    while (next(bed) == TENURE_ERROR_NONE) {
        assert_true(bed->far.now_ns - began_ns < 12 * NS_PER_S);
    }
}

UNIT_WITH(test_watch_silent__a_node_that_hangs_is_told, set_up, tear_down)
{
    struct bed *bed = *state;
    hang(bed);
    assert_int_equal(next(bed), TENURE_ERROR_UNAVAILABLE); /* and that goes on */
    assert_int_equal(bed->far.probes, 1);
}

/* It goes on with the stream that is asked for then, from where the other one was. */
UNIT_WITH(test_watch_silent__a_node_that_is_back_goes_on, set_up, tear_down)
{
    struct bed *bed = *state;
    hang(bed);
    bed->far.hangs = false;
    proto_encode_changes(&(struct proto_changes){.id = 2, .resume = slice_text("here")},
                         &bed->far.said);
    for (unsigned i = 0; i < 10; i++) {
        assert_int_equal(next(bed), TENURE_ERROR_NONE);
    }
    assert_int_equal(bed->far.streams, 2);
}
