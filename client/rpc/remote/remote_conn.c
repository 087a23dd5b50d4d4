/* The socket is written and closed through the system's io, which keeps SIGPIPE and forked children
 * away from it. */
#include "client/rpc/remote/remote_conn.h"

#include <errno.h>
#include <linux/tcp.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#include "client/rpc/base/io.h"
#include "client/rpc/base/process.h"
#include "fsm/base/alloc.h"
#include "fsm/base/units.h"

#define HELLO_ID REMOTE_CONN_ID_FIRST
#define CLOSE_ID (REMOTE_CONN_ID_FIRST + 1) /* the id after it is that of a watch's probe */

#define RECORD_LEN 16384u /* the most plaintext in a TLS record */
#define READ_LEN   (RECORD_LEN + 512u)
#define IDLE_CAP   65536u /* an empty buffer keeps at most this many bytes allocated */

/* How long a node may take no bytes before it counts as frozen. */
#define STALL_NS (2500 * NS_PER_MS)

static void decrypt(struct remote_conn *conn, struct slice bytes);
static void send_own(struct remote_conn *conn, struct slice bytes, bool encrypted);
static void sort_messages(struct remote_conn *conn);
static bool take_own_reply(struct remote_conn *conn, struct slice message);
static void read_hello(struct remote_conn *conn, const struct proto_reply *reply);
static void copy_text(char *out_text, size_t size, struct slice text);
static void begin_scan(struct remote_conn *conn);
static void break_conn(struct remote_conn *conn, const char *why);

struct remote_conn *remote_conn_create(int fd, struct client_tls_session *tls)
{
    struct remote_conn *conn = xcalloc(1, sizeof *conn);
    conn->fd = fd;
    conn->process = process_stamp();
    conn->tls = tls;
    buf_init(&conn->plain, (size_t)2 * MESSAGE_LEN_MAX);
    buf_init(&conn->cipher, MESSAGE_LEN_MAX);
    conn->decoder = proto_decoder_create();
    begin_scan(conn);
    if (tls != nullptr) {
        decrypt(conn, (struct slice){0});
    }
    return conn;
}

void remote_conn_destroy(struct remote_conn *conn)
{
    if (conn == nullptr) {
        return;
    }
    io_system()->close(nullptr, conn->fd, conn->process == process_stamp());
    client_tls_session_destroy(conn->tls);
    buf_deinit(&conn->plain);
    buf_deinit(&conn->cipher);
    proto_decoder_destroy(conn->decoder);
    free(conn);
}

enum status remote_conn_send(struct remote_conn *conn, struct slice bytes, uint64_t deadline_ns,
                             int cancel_fd)
{
    const struct io *io = io_system();
    if (conn->tls == nullptr) {
        return io->send(nullptr, conn->fd, bytes, deadline_ns, cancel_fd);
    }
    for (size_t at = 0; at < bytes.len && conn->why_broken == nullptr; at += RECORD_LEN) {
        struct slice piece = slice_from(bytes.base + at, min_u64(bytes.len - at, RECORD_LEN));
        uint64_t stall_ns = io->now(nullptr) + STALL_NS;
        buf_clear(&conn->cipher);
        enum status st = client_tls_send(conn->tls, piece, &conn->cipher)
                             ? io->send(nullptr, conn->fd, buf_slice(&conn->cipher),
                                        min_u64(deadline_ns, stall_ns), cancel_fd)
                             : STATUS_NOT_CONNECTED;
        if (st == STATUS_DEADLINE && io->now(nullptr) < stall_ns) {
            return st;
        }
        if (st != STATUS_OK) {
            break_conn(conn, st == STATUS_DEADLINE ? "it does not read" : "the connection broke");
        }
    }
    return conn->why_broken == nullptr ? STATUS_OK : STATUS_NOT_CONNECTED;
}

void remote_conn_send_hello(struct remote_conn *conn, struct slice token)
{
    struct buf out;
    buf_init(&out, RECORD_LEN);
    CHECK(buf_reserve(&out, 1024) != nullptr); /* one copy of the token, to be wiped */
    struct proto_request hello = {.id = HELLO_ID, .method = PROTO_METHOD_HELLO, .token = token};
    char host[HOST_NAME_MAX + 1];
    if (token.len > 0) {
        process_introduce(&hello, host);
    }
    proto_encode_request(&hello, &out);
    conn->hello.sent_ns = io_system()->now(nullptr);
    send_own(conn, buf_slice(&out), false);
    explicit_bzero(out.base, out.len);
    buf_deinit(&out);
}

void remote_conn_encode_close(struct remote_conn *conn, struct client_channel channel,
                              uint32_t timeout_ms, struct buf *out)
{
    const struct proto_request request = {.id = CLOSE_ID,
                                          .method = PROTO_METHOD_CLOSE_CHANNEL,
                                          .timeout_ms = timeout_ms,
                                          .op = {.channel = channel}};
    proto_encode_request(&request, out);
    conn->close = (struct remote_request){.sent_ns = io_system()->now(nullptr)};
    conn->closed_channel = channel.id;
}

uint64_t remote_conn_path_ns(const struct remote_conn *conn)
{
    struct tcp_info info = {0};
    socklen_t len = sizeof info;
    (void)getsockopt(conn->fd, IPPROTO_TCP, TCP_INFO, &info, &len);
    return info.tcpi_min_rtt != UINT32_MAX ? info.tcpi_min_rtt * (NS_PER_MS / 1000) : 0;
}

bool remote_conn_read(struct remote_conn *conn)
{
    if (conn->why_broken != nullptr) {
        return false;
    }
    uint8_t bytes[READ_LEN];
    ssize_t len = -1;
    do {
        len = recv(conn->fd, bytes, sizeof bytes, MSG_DONTWAIT);
    } while (len < 0 && errno == EINTR);
    if (len <= 0) {
        if (len == 0 || errno != EAGAIN) {
            break_conn(conn, len == 0 ? "it closed the connection" : "the connection broke");
        }
        return false;
    }
    conn->heard_ns = io_system()->now(nullptr);
    if (conn->tls != nullptr) {
        decrypt(conn, slice_from(bytes, (size_t)len));
    } else {
        buf_append(&conn->plain, bytes, (size_t)len);
    }
    sort_messages(conn);
    return true;
}

bool remote_conn_deliver(struct remote_conn *conn, struct buf *in)
{
    size_t len = min_u64(conn->ready_len, in->len_max - in->len);
    if (len == 0) {
        return false;
    }
    buf_append(in, conn->plain.base, len);
    buf_consume(&conn->plain, len);
    conn->ready_len -= len;
    if (conn->plain.len == 0 && conn->plain.cap > IDLE_CAP) {
        buf_deinit(&conn->plain);
    }
    return true;
}

void remote_conn_discard(struct remote_conn *conn)
{
    buf_consume(&conn->plain, conn->ready_len);
    conn->ready_len = 0;
}

static void decrypt(struct remote_conn *conn, struct slice bytes)
{
    struct client_tls_failure failure;
    buf_clear(&conn->cipher);
    bool goes_on = client_tls_receive(conn->tls, bytes, &conn->plain, &conn->cipher, &failure);
    if (!goes_on) {
        break_conn(conn, failure.why);
        conn->untrusted = failure.untrusted;
    }
    if (conn->cipher.len > 0) {
        send_own(conn, buf_slice(&conn->cipher), true);
    }
}

/* Sends a few bytes without waiting. A socket that has no room even for those is of no use. */
static void send_own(struct remote_conn *conn, struct slice bytes, bool encrypted)
{
    enum status st = encrypted ? io_system()->send(nullptr, conn->fd, bytes, 0, 0)
                               : remote_conn_send(conn, bytes, 0, 0);
    if (st != STATUS_OK) {
        break_conn(conn, st == STATUS_DEADLINE ? "it does not read" : "the connection broke");
    }
}

/* Finds the whole messages among the new bytes. Removes the replies to the library's own requests,
 * and counts the others into `ready_len`. */
static void sort_messages(struct remote_conn *conn)
{
    struct buf *plain = &conn->plain;
    while (conn->ready_len < plain->len) {
        uint8_t *start = plain->base + conn->ready_len;
        size_t rest_len = plain->len - conn->ready_len;
        size_t len = 0;
        switch (mp_scanner_look(&conn->scanner, slice_from(start, rest_len), &len)) {
        case MP_SCAN_MORE:
            return;
        case MP_SCAN_REFUSED:
            break_conn(conn, "it does not speak Tenure's protocol: is this the port of --api?");
            return;
        case MP_SCAN_WHOLE:
            break;
        }
        begin_scan(conn);
        if (take_own_reply(conn, slice_from(start, len))) {
            memmove(start, start + len, rest_len - len);
            plain->len -= len;
        } else {
            conn->ready_len += len;
        }
    }
}

/* Returns false if the message is for the user. Until the first `hello` is answered the connection
 * has no user, so every message counts as that reply, also a refusal of the whole connection. */
static bool take_own_reply(struct remote_conn *conn, struct slice message)
{
    uint32_t id = 0;
    bool is_reply = proto_reply_id(message, &id) == STATUS_OK;
    bool greets = conn->hello.round_trip_ns == 0 || (is_reply && id == HELLO_ID);
    if (!greets && !(is_reply && id == CLOSE_ID)) {
        return false;
    }
    struct remote_request *request = greets ? &conn->hello : &conn->close;
    enum proto_method method = greets ? PROTO_METHOD_HELLO : PROTO_METHOD_CLOSE_CHANNEL;
    struct proto_reply reply;
    if (request->sent_ns == 0 ||
        proto_decode_reply(conn->decoder, message, method, &reply) != STATUS_OK) {
        break_conn(conn, "it does not speak Tenure's protocol: is this the port of --api?");
        return true;
    }
    *request = (struct remote_request){
        .answered = true,
        .status = reply.status,
        .clock_ms = reply.clock_ms,
        .round_trip_ns = max_u64(sub_or_zero_u64(conn->heard_ns, request->sent_ns), 1),
    };
    copy_text(request->detail, sizeof request->detail, reply.detail);
    if (greets) {
        read_hello(conn, &reply);
    }
    return true;
}

static void read_hello(struct remote_conn *conn, const struct proto_reply *reply)
{
    conn->has_leader = reply->status == STATUS_DENIED && conn->has_leader;
    for (uint32_t i = 0; reply->status == STATUS_OK && i < reply->field_count; i++) {
        const struct proto_field *field = &reply->fields[i];
        if (slice_equal(field->name, slice_text("has_leader"))) {
            conn->has_leader = field->number != 0;
        } else if (slice_equal(field->name, slice_text("cluster_id"))) {
            copy_text(conn->cluster_id, sizeof conn->cluster_id, field->text);
        } else if (slice_equal(field->name, slice_text("node_id"))) {
            copy_text(conn->node_id, sizeof conn->node_id, field->text);
        }
    }
}

static void copy_text(char *out_text, size_t size, struct slice text)
{
    (void)snprintf(out_text, size, "%.*s", (int)min_u64(text.len, size),
                   text.len > 0 ? (const char *)text.base : "");
}

/* Prepares the scanner for the next message. proto_scan() would refuse a watch's notifications. */
static void begin_scan(struct remote_conn *conn)
{
    const struct mp_scan_limits limits = {
        .depth = PROTOCOL_DEPTH_MAX, .items = MESSAGE_LEN_MAX, .len = MESSAGE_LEN_MAX};
    mp_scanner_init(&conn->scanner, &limits);
}

static void break_conn(struct remote_conn *conn, const char *why)
{
    conn->why_broken = conn->why_broken != nullptr ? conn->why_broken : why;
}
