/* An inquiry that is denied asks once more, with the secret's decoded key: the other node may have
 * the same secret in a file that was saved differently. */
#include "node/net/link/inquiry.h"

#include <stdlib.h>
#include <string.h>
#include <uv.h>

#include "fsm/base/alloc.h"
#include "node/net/link/link_internal.h"

struct inquiry {
    struct conn_pool pool;
    struct channel *channel;
    uv_connect_t connect;
    /* Called with the result of the request. NULL once the inquiry has finished. */
    void (*on_reply)(void *ctx, enum status status, struct slice reply);
    void *ctx;
    struct loop *loop;
    struct address address;
    struct tls_secret secret;
    struct buf question;
    /* A second attempt at the request, with the key derived from the decoded text of the secret
     * instead of its raw bytes. NULL if there is none. Owned. */
    struct inquiry *retry;
};

static void on_connect(uv_connect_t *connect, int st);
static size_t on_bytes(void *ctx, struct slice bytes);
static void on_end(void *ctx, enum status status);
static void on_retry_reply(void *ctx, enum status status, struct slice reply);
static void on_closed(void *ctx);
static void finish(struct inquiry *inquiry, enum status status, struct slice reply);

struct inquiry *inquiry_open(struct loop *loop, const struct inquiry_options *options)
{
    static const struct conn_callbacks callbacks = {
        .on_bytes = on_bytes, .on_end = on_end, .on_closed = on_closed};
    CHECK(options->question.len <= LINK_FRAME_HELLO_LEN_MAX);
    struct inquiry *inquiry = xmalloc(sizeof *inquiry);
    *inquiry = (struct inquiry){.on_reply = options->on_reply,
                                .ctx = options->ctx,
                                .loop = loop,
                                .address = options->address,
                                .secret = *options->secret};
    buf_init(&inquiry->question, LINK_FRAME_HELLO_LEN_MAX);
    buf_append(&inquiry->question, options->question.base, options->question.len);
    conn_pool_init(&inquiry->pool, loop, FRAME_LEN_MAX);
    struct tls *tls = tls_create_anonymous();
    inquiry->channel = channel_create(&inquiry->pool, tls, true, &callbacks, inquiry);
    tls_destroy(tls); /* the session keeps it */
    channel_use_secret(inquiry->channel, options->secret);

    struct buf head;
    buf_init(&head, LINK_FRAME_HEADER_LEN);
    link_frame_head(FRAME_TYPE_JOIN, options->question.len, &head);
    channel_send(inquiry->channel, buf_slice(&head));
    channel_send(inquiry->channel, options->question);
    buf_deinit(&head);

    struct sockaddr_storage name;
    link_socket_address(&options->address, &name);
    inquiry->connect.data = inquiry;
    if (uv_tcp_connect(&inquiry->connect, (uv_tcp_t *)channel_stream(inquiry->channel),
                       (const struct sockaddr *)&name, on_connect) != 0) {
        inquiry_close(inquiry);
        return NULL;
    }
    return inquiry;
}

void inquiry_close(struct inquiry *inquiry)
{
    inquiry->on_reply = NULL;
    if (inquiry->retry != NULL) {
        inquiry->retry->on_reply = NULL;
        channel_close(inquiry->retry->channel);
    }
    channel_close(inquiry->channel);
}

static void on_connect(uv_connect_t *connect, int st)
{
    struct inquiry *inquiry = connect->data;
    if (st != 0) {
        finish(inquiry, STATUS_IO, (struct slice){0});
    } else if (inquiry->on_reply != NULL) {
        (void)uv_tcp_nodelay((uv_tcp_t *)channel_stream(inquiry->channel), 1);
        channel_start(inquiry->channel);
    }
}

static size_t on_bytes(void *ctx, struct slice bytes)
{
    struct inquiry *inquiry = ctx;
    CHECK(channel_proves_secret(inquiry->channel)); /* no certificate is trusted */
    struct link_frame frame;
    size_t len = 0;
    enum link_frame_verdict verdict = link_frame_scan(bytes, &frame, &len);
    if (verdict == LINK_FRAME_VERDICT_MORE) {
        return 0;
    }
    if (verdict != LINK_FRAME_VERDICT_WHOLE || frame.type != FRAME_TYPE_JOIN_REPLY) {
        finish(inquiry, STATUS_MALFORMED, (struct slice){0});
    } else {
        finish(inquiry, frame.payload.len > 0 ? STATUS_OK : STATUS_IO, frame.payload);
    }
    return bytes.len;
}

static void on_end(void *ctx, enum status status)
{
    struct inquiry *inquiry = ctx;
    if (status == STATUS_DENIED && inquiry->on_reply != NULL && !inquiry->secret.offers_decoded) {
        inquiry->secret.offers_decoded = true;
        struct inquiry_options options = {.address = inquiry->address,
                                          .secret = &inquiry->secret,
                                          .question = buf_slice(&inquiry->question),
                                          .on_reply = on_retry_reply,
                                          .ctx = inquiry};
        inquiry->retry = inquiry_open(inquiry->loop, &options);
    }
    if (inquiry->retry == NULL) {
        finish(inquiry, status == STATUS_OK ? STATUS_IO : status, (struct slice){0});
    }
}

/* Finishes an inquiry (one request authenticated by a shared secret) with the result of its second
 * attempt, which used the secret's other key after the first was denied. Any failure is reported as
 * STATUS_DENIED, because a node that does not know that key fails in several ways. */
static void on_retry_reply(void *ctx, enum status status, struct slice reply)
{
    finish(ctx, status == STATUS_OK ? STATUS_OK : STATUS_DENIED, reply);
}

static void on_closed(void *ctx)
{
    struct inquiry *inquiry = ctx;
    conn_pool_deinit(&inquiry->pool);
    buf_deinit(&inquiry->question);
    explicit_bzero(&inquiry->secret, sizeof inquiry->secret);
    free(inquiry);
}

static void finish(struct inquiry *inquiry, enum status status, struct slice reply)
{
    void (*on_reply)(void *ctx, enum status status, struct slice reply) = inquiry->on_reply;
    inquiry->on_reply = NULL;
    if (on_reply != NULL) {
        on_reply(inquiry->ctx, status, reply);
    }
}
