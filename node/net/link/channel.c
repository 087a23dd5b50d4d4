/* The underlying connection buffers no input: TLS consumes all its bytes at once, and the decrypted
 * bytes are kept here. */
#include "node/net/link/channel.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/base/units.h"
#include "node/os/loop.h"

#define KEEP_CAP 65536u /* a buffer that is empty keeps at most this much memory */

/* The most bytes that are encrypted in one step, which takes about half a millisecond. */
#define ENCRYPT_LEN_MAX (1u << 20)

/* The time for handshakes in one turn of the event loop. One takes about half of it. The limit lets
 * a leader send its heartbeats while many nodes dial it at once. */
#define HANDSHAKES_NS (2 * NS_PER_MS)

struct channel {
    struct conn *conn;
    struct tls_session *session; /* NULL: plaintext */
    bool dialled;
    bool allows_clear;
    struct conn_callbacks callbacks;
    void *ctx;
    struct conn_pool *pool;
    struct buf input;   /* decrypted bytes that the owner has not consumed */
    struct buf output;  /* bytes queued for encryption */
    size_t output_from; /* the bytes of `output` before this offset are already encrypted */
    /* Encrypted bytes that the TLS session has produced, before they are passed to the
     * connection. */
    struct buf ciphertext;
    enum status verdict; /* the TLS session's error, or STATUS_OK */
    bool ended;
    struct channel_pacer *pacer; /* NULL: the handshake is never deferred */
    struct list waiting;         /* in pacer->waiting */
    struct buf deferred;         /* the input of a deferred handshake; reading is paused */
};

static size_t on_bytes(void *ctx, struct slice bytes);
static void shake_hands(struct channel *channel, struct slice bytes);
static size_t decrypt(struct channel *channel, struct slice bytes);
static void on_written(void *ctx, uint64_t position);
static void on_end(void *ctx, enum status status);
static void on_closed(void *ctx);

static void shrink(struct buf *buf)
{
    if (buf->len == 0 && buf->cap > KEEP_CAP) {
        buf_deinit(buf);
    }
}

struct channel *channel_create(struct conn_pool *pool, struct tls *tls, bool dialled,
                               const struct conn_callbacks *callbacks, void *ctx)
{
    static const struct conn_callbacks below = {
        .on_bytes = on_bytes,
        .on_written = on_written,
        .on_end = on_end,
        .on_closed = on_closed,
    };
    struct channel *channel = xcalloc(1, sizeof *channel);
    channel->conn = conn_create(pool, CONN_KIND_TCP, &below, channel);
    channel->session = tls != nullptr ? tls_session_create(tls, dialled) : nullptr;
    channel->dialled = dialled;
    channel->callbacks = *callbacks;
    channel->ctx = ctx;
    channel->pool = pool;
    buf_init(&channel->input, SIZE_MAX / 2);
    buf_init(&channel->output, SIZE_MAX / 2);
    buf_init(&channel->ciphertext, SIZE_MAX / 2);
    buf_init(&channel->deferred, SIZE_MAX / 2);
    list_init(&channel->waiting);
    return channel;
}

void channel_pace(struct channel *channel, struct channel_pacer *pacer)
{
    channel->pacer = pacer;
}

void channel_pacer_resume(struct channel_pacer *pacer)
{
    struct list *first;
    while ((first = list_pop(&pacer->waiting)) != nullptr) {
        struct channel *channel = CONTAINER_OF(first, struct channel, waiting);
        conn_read(channel->conn);
        shake_hands(channel, buf_slice(&channel->deferred));
        buf_deinit(&channel->deferred);
        if (pacer->spent_ns >= HANDSHAKES_NS) {
            return;
        }
    }
}

void channel_allow_plaintext(struct channel *channel)
{
    channel->allows_clear = true;
}

void channel_use_secret(struct channel *channel, const struct tls_secret *secret)
{
    CHECK(channel->session != nullptr);
    tls_session_use_secret(channel->session, secret);
}

bool channel_proves_secret(const struct channel *channel)
{
    return channel->session != nullptr && tls_session_proves_secret(channel->session);
}

void channel_claim(struct channel *channel, const uint8_t cluster_id[CLUSTER_ID_LEN])
{
    if (channel->session != nullptr) {
        tls_session_claim(channel->session, cluster_id);
    }
}

bool channel_claimed(const struct channel *channel, uint8_t out_cluster_id[CLUSTER_ID_LEN])
{
    return channel->session != nullptr && tls_session_claimed(channel->session, out_cluster_id);
}

bool channel_is_of_client(const struct channel *channel)
{
    return channel->session != nullptr && tls_session_is_of_client(channel->session);
}

bool channel_met_other_cluster(const struct channel *channel)
{
    return channel->session != nullptr && tls_session_met_other_cluster(channel->session);
}

bool channel_uses_tls(const struct channel *channel)
{
    return channel->session != nullptr;
}

struct uv_stream_s *channel_stream(struct channel *channel)
{
    return conn_stream(channel->conn);
}

static void send_ciphertext(struct channel *channel)
{
    conn_send(channel->conn, buf_slice(&channel->ciphertext));
    buf_clear(&channel->ciphertext);
    shrink(&channel->ciphertext);
}

void channel_start(struct channel *channel)
{
    if (channel->session != nullptr && channel->dialled) {
        tls_session_begin(channel->session, &channel->ciphertext);
        send_ciphertext(channel);
        conn_flush(channel->conn);
    }
    conn_read(channel->conn);
}

/* --- out -------------------------------------------------------------------------------------- */

void channel_send(struct channel *channel, struct slice bytes)
{
    if (channel->session == nullptr) {
        conn_send(channel->conn, bytes);
    } else if (!channel->ended && !conn_closing(channel->conn)) {
        buf_append(&channel->output, bytes.base, bytes.len);
    }
}

static void encrypt_output(struct channel *channel)
{
    size_t len = channel->output.len - channel->output_from;
    struct slice next = slice_from(channel->output.base + channel->output_from,
                                   len < ENCRYPT_LEN_MAX ? len : ENCRYPT_LEN_MAX);
    tls_session_send(channel->session, next, &channel->ciphertext);
    channel->output_from += next.len;
    if (channel->output_from == channel->output.len) {
        channel->output_from = 0;
        buf_clear(&channel->output);
        shrink(&channel->output);
    } else if (channel->output_from >= channel->output.len / 2) {
        /* On a slow link the queue may never drain. Compacting now moves no more bytes than were
         * encrypted. */
        buf_consume(&channel->output, channel->output_from);
        channel->output_from = 0;
    }
    send_ciphertext(channel);
}

void channel_flush(struct channel *channel)
{
    bool sealing = channel->session != nullptr && tls_session_ready(channel->session);
    do {
        if (conn_closing(channel->conn) || conn_writing(channel->conn)) {
            return;
        }
        if (sealing && channel->output.len > 0) {
            encrypt_output(channel);
        }
        conn_flush(channel->conn);
    } while (sealing && channel->output.len > 0 && !channel->ended);
}

size_t channel_output_len(const struct channel *channel)
{
    return channel->output.len - channel->output_from + conn_output_len(channel->conn);
}

bool channel_writing(const struct channel *channel)
{
    return conn_writing(channel->conn);
}

/* --- in --------------------------------------------------------------------------------------- */

static void end(struct channel *channel, enum status status)
{
    if (!channel->ended && !conn_closing(channel->conn)) {
        channel->ended = true;
        /* The session's error takes precedence: sending the alert may have failed too. */
        channel->callbacks.on_end(channel->ctx,
                                  channel->verdict != STATUS_OK ? channel->verdict : status);
    }
}

static void give_on(struct channel *channel, size_t retained_before)
{
    if (channel->input.len > retained_before) {
        size_t used = channel->callbacks.on_bytes(channel->ctx, buf_slice(&channel->input));
        CHECK(used <= channel->input.len);
        buf_consume(&channel->input, used);
        shrink(&channel->input);
    }
    channel->pool->input_len += channel->input.len;
    channel->pool->input_len -= retained_before;
}

static size_t on_bytes(void *ctx, struct slice bytes)
{
    struct channel *channel = ctx;
    if (channel->session == nullptr) {
        return channel->callbacks.on_bytes(channel->ctx, bytes);
    }
    if (channel->ended) {
        return bytes.len;
    }
    struct channel_pacer *pacer = channel->pacer;
    if (pacer == nullptr || tls_session_ready(channel->session) || channel->allows_clear) {
        return decrypt(channel, bytes);
    }
    if (pacer->spent_ns < HANDSHAKES_NS && list_empty(&pacer->waiting)) {
        shake_hands(channel, bytes);
    } else {
        conn_pause(channel->conn);
        buf_append(&channel->deferred, bytes.base, bytes.len);
        list_remove(&channel->waiting);
        list_append(&pacer->waiting, &channel->waiting);
    }
    return bytes.len;
}

static void shake_hands(struct channel *channel, struct slice bytes)
{
    uint64_t began_ns = loop_clock_ns();
    size_t used = decrypt(channel, bytes);
    CHECK(used == bytes.len);
    channel->pacer->spent_ns += loop_clock_ns() - began_ns;
}

/* Returns how many bytes were used: all, unless the channel turns out to be plaintext. */
static size_t decrypt(struct channel *channel, struct slice bytes)
{
    size_t retained = channel->input.len;
    bool was_ready = tls_session_ready(channel->session);
    enum status status =
        tls_session_receive(channel->session, bytes, &channel->input, &channel->ciphertext);
    if (status == STATUS_INCOMPATIBLE && channel->allows_clear) { /* only on the first bytes */
        tls_session_destroy(channel->session);
        channel->session = nullptr;
        return channel->callbacks.on_bytes(channel->ctx, bytes);
    }
    bool over = status == STATUS_NOT_CONNECTED;
    channel->verdict = over ? STATUS_OK : status;
    give_on(channel, retained);
    if (channel->ciphertext.len > 0) {
        send_ciphertext(channel); /* handshake messages, or an alert */
        conn_flush(channel->conn);
    }
    if (status != STATUS_OK) {
        end(channel, STATUS_OK);
    } else if (!was_ready) {
        channel_flush(channel); /* output that was waiting for the handshake */
    }
    return bytes.len;
}

static void on_written(void *ctx, uint64_t position)
{
    struct channel *channel = ctx;
    if (channel->callbacks.on_written != nullptr) {
        channel->callbacks.on_written(channel->ctx, position);
    }
}

static void on_end(void *ctx, enum status status)
{
    end(ctx, status);
}

uint64_t channel_peer_id(const struct channel *channel)
{
    return channel->session != nullptr ? tls_session_peer_id(channel->session) : 0;
}

bool channel_is_trusted(const struct channel *channel, const struct tls *tls)
{
    return !channel_uses_tls(channel) || tls_session_is_trusted(channel->session, tls);
}

const char *channel_why(const struct channel *channel)
{
    return channel->session != nullptr ? tls_session_why(channel->session) : "";
}

void channel_use_plaintext(struct channel *channel)
{
    CHECK(channel->ended && channel->verdict == STATUS_INCOMPATIBLE && channel->input.len == 0);
    tls_session_destroy(channel->session);
    channel->session = nullptr;
    channel->ended = false;
    channel->verdict = STATUS_OK;
    buf_deinit(&channel->output);
    channel->output_from = 0;
}

/* --- its end ---------------------------------------------------------------------------------- */

void channel_close(struct channel *channel)
{
    list_remove(&channel->waiting);
    conn_close(channel->conn);
}

static void on_closed(void *ctx)
{
    struct channel *channel = ctx;
    void (*closed)(void *ctx) = channel->callbacks.on_closed;
    void *owner = channel->ctx;
    channel->pool->input_len -= channel->input.len;
    tls_session_destroy(channel->session);
    buf_deinit(&channel->input);
    buf_deinit(&channel->output);
    buf_deinit(&channel->ciphertext);
    buf_deinit(&channel->deferred);
    free(channel);
    closed(owner);
}
