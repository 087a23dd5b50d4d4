/* A connection has at most one call at the dispatcher. Its reply counts as delivered once it is
 * encoded: nothing that came through this port is ever taken back, so a slow reader holds up
 * nobody. Replies go to the socket straight from the session's buffer, and only what the kernel
 * does not take is copied.
 *
 * As in Redis, every whole command that was read is run, even if the client has finished sending or
 * is gone. The connection closes when these commands are answered. */
#include "node/api/resp/client.h"

#include <stdlib.h>
#include <uv.h>

#include "node/api/front_end.h"
#include "node/api/resp/session.h"

#define SWEEP_NS    (500 * NS_PER_MS)
#define KEEPALIVE_S 300u /* Redis's default */

/* Of TLS handshakes between two turn ends. One costs a signature, and needs no password. */
#define HANDSHAKES_NS (2 * NS_PER_MS)

struct resp_clients {
    const struct resp_config *config;
    struct resp_shared *shared;
    struct server_tls *tls;
    struct conn_pool pool;
    struct buf plain;      /* scratch of TLS */
    struct buf sealed;     /* likewise */
    struct list all;       /* that are not closing */
    struct list strangers; /* of these, oldest first */
    struct list dirty;     /* have something to do at the end of the turn */
    struct list waiting;   /* for time to go on with their handshake, oldest first */
    uint64_t handshakes_ns; /* spent since the last turn end */
    uint32_t stranger_count;
    uint32_t unfreed_count;
    size_t input_cap; /* of all sessions */
    uint64_t sweep_ns;
    void (*on_closed)(void *ctx); /* NULL until they are to close */
    void *closed_ctx;
};

struct client {
    struct resp_clients *clients;
    struct conn *conn;
    struct server_tls_session *tls; /* NULL: plaintext */
    struct list link;
    struct list stranger_link;
    struct list dirty_link;
    struct list waiting_link;
    struct dispatch_call call;
    enum resp_next next; /* ASK: the dispatcher has the call */
    bool input_ended;    /* no more commands will arrive */
    bool broken;         /* replies cannot be written any more, and are discarded */
    size_t input_cap;    /* as it is counted */
    uint64_t received_len;
    uint64_t accepted_ns;
    uint64_t submitted_ns; /* of `call` */
    uint64_t command_count; /* of the session, when it was seen last */
    uint64_t incomplete_ns; /* since when the next command has been so; 0: it is not */
    uint64_t unread_ns;     /* since when no reply was taken; 0: none waits */
    struct resp_session session;
};

static struct client *create_client(struct resp_clients *clients, enum conn_kind kind);
static bool make_room_for_client(struct resp_clients *clients);
static void resume_handshakes(struct resp_clients *clients);
static size_t on_bytes(void *ctx, struct slice bytes);
static bool feed_sealed(struct client *client, struct slice bytes);
static void advance(struct client *client);
static enum status submit_request(struct client *client, uint64_t now_ns);
static void on_done(struct dispatch_call *call, const struct proto_reply *reply);
static void bound_input(struct client *client, uint64_t now_ns);
static void flush_client(struct client *client);
static void write_replies(struct client *client);
static void write_bytes(struct client *client, struct slice bytes);
static void on_written(void *ctx, uint64_t position);
static void sweep_clients(struct resp_clients *clients, uint64_t now_ns);
static void mark_dirty(struct client *client);
static void forget_stranger(struct client *client);
static void drop_client(struct client *client, const char *why);
static void close_client(struct client *client);
static void on_eof(void *ctx);
static void on_end(void *ctx, enum status status);
static void on_conn_closed(void *ctx);
static void free_if_closed(struct resp_clients *clients);

struct resp_clients *resp_clients_create(const struct resp_config *config,
                                         struct resp_shared *shared, struct server_tls *tls)
{
    struct resp_clients *clients = calloc(1, sizeof *clients);
    CHECK(clients != NULL);
    clients->config = config;
    clients->shared = shared;
    clients->tls = tls;
    conn_pool_init(&clients->pool, config->loop, RESP_KEPT_LEN_MAX);
    buf_init(&clients->plain, SIZE_MAX / 2);
    buf_init(&clients->sealed, SIZE_MAX / 2);
    list_init(&clients->all);
    list_init(&clients->strangers);
    list_init(&clients->dirty);
    list_init(&clients->waiting);
    return clients;
}

void resp_clients_accept(struct resp_clients *clients, struct uv_stream_s *server,
                         enum conn_kind kind)
{
    bool has_room = make_room_for_client(clients);
    struct client *client = create_client(clients, kind);
    struct uv_stream_s *stream = conn_stream(client->conn);
    if (uv_accept(server, stream) != 0) {
        close_client(client);
        return;
    }
    if (!has_room) {
        clients->shared->stats.connections_refused++;
        LOG_EVENT(clients->config->log, LOG_LEVEL_WARN, "redis_connection_refused",
                  log_u64("connections_max", clients->config->connections_max));
        if (clients->tls == NULL) {
            write_bytes(client, slice_text("-ERR max number of clients reached\r\n"));
        }
        close_client(client);
        return;
    }
    clients->shared->stats.connections_accepted++;
    if (kind == CONN_KIND_TCP) {
        (void)uv_tcp_nodelay((uv_tcp_t *)stream, 1);
        (void)uv_tcp_keepalive((uv_tcp_t *)stream, 1, KEEPALIVE_S);
    }
    if (clients->tls != NULL) {
        client->tls = server_tls_accept(clients->tls);
    }
    if (clients->tls != NULL || clients->shared->password != NULL) {
        list_append(&clients->strangers, &client->stranger_link);
        clients->stranger_count++;
    }
    conn_read(client->conn);
}

void resp_clients_flush(struct resp_clients *clients)
{
    resume_handshakes(clients);
    for (struct list *link; (link = list_pop(&clients->dirty)) != NULL;) {
        flush_client(CONTAINER_OF(link, struct client, dirty_link));
    }
    conn_pool_turn(&clients->pool);
    uint64_t now_ns = loop_now_ns(clients->config->loop);
    if (now_ns >= clients->sweep_ns) {
        clients->sweep_ns = now_ns + SWEEP_NS;
        sweep_clients(clients, now_ns);
    }
}

void resp_clients_close(struct resp_clients *clients, void (*cb)(void *ctx), void *ctx)
{
    clients->on_closed = cb;
    clients->closed_ctx = ctx;
    for (struct list *link; (link = list_first(&clients->all)) != NULL;) {
        struct client *client = CONTAINER_OF(link, struct client, link);
        client->next = client->next == RESP_NEXT_ASK ? RESP_NEXT_ASK : RESP_NEXT_END;
        write_replies(client);
        close_client(client);
    }
    free_if_closed(clients);
}

static struct client *create_client(struct resp_clients *clients, enum conn_kind kind)
{
    static const struct conn_callbacks callbacks = {
        .on_bytes = on_bytes,
        .on_written = on_written,
        .on_end = on_end,
        .on_eof = on_eof,
        .on_closed = on_conn_closed,
    };
    struct client *client = calloc(1, sizeof *client);
    CHECK(client != NULL);
    client->clients = clients;
    client->conn = conn_create(&clients->pool, kind, &callbacks, client);
    client->accepted_ns = loop_now_ns(clients->config->loop);
    list_init(&client->link);
    list_init(&client->stranger_link);
    list_init(&client->dirty_link);
    list_init(&client->waiting_link);
    list_append(&clients->all, &client->link);
    clients->unfreed_count++;
    struct resp_stats *stats = &clients->shared->stats;
    stats->connections++;
    resp_session_init(&client->session, clients->shared, stats->connections_accepted + 1);
    return client;
}

/* Whoever lacks the password must not keep out those who have it. */
static bool make_room_for_client(struct resp_clients *clients)
{
    uint32_t count_max = clients->config->connections_max;
    const struct resp_stats *stats = &clients->shared->stats;
    struct list *oldest = list_first(&clients->strangers);
    if (oldest != NULL &&
        (stats->connections >= count_max || clients->stranger_count >= RESP_STRANGERS_MAX)) {
        drop_client(CONTAINER_OF(oldest, struct client, stranger_link),
                    "it had not authenticated, and another connection needed its place");
    }
    return stats->connections < count_max;
}

static void resume_handshakes(struct resp_clients *clients)
{
    clients->handshakes_ns = 0;
    while (clients->handshakes_ns < HANDSHAKES_NS && !list_empty(&clients->waiting)) {
        conn_retry(CONTAINER_OF(list_pop(&clients->waiting), struct client, waiting_link)->conn);
        loop_turn_again(
            clients->config->loop); /* for the rest, and for a command that came along */
    }
}

static size_t on_bytes(void *ctx, struct slice bytes)
{
    struct client *client = ctx;
    if (client->next == RESP_NEXT_END || client->input_ended) {
        return bytes.len;
    }
    if (client->tls != NULL && !server_tls_ready(client->tls) &&
        client->clients->handshakes_ns >= HANDSHAKES_NS) {
        conn_pause(client->conn);
        list_append(&client->clients->waiting, &client->waiting_link);
        return 0;
    }
    if (client->tls == NULL) {
        resp_session_feed(&client->session, bytes);
    } else if (!feed_sealed(client, bytes)) {
        return bytes.len;
    }
    client->received_len += bytes.len;
    if (client->next == RESP_NEXT_READ) {
        advance(client);
    }
    bound_input(client, loop_now_ns(client->clients->config->loop));
    return bytes.len;
}

/* False: the connection is closed. */
static bool feed_sealed(struct client *client, struct slice bytes)
{
    struct resp_clients *clients = client->clients;
    if (client->received_len == 0 && bytes.base[0] == '*') {
        write_bytes(client, slice_text("-INVALID this port needs TLS: use rediss://\r\n"));
        drop_client(client, "it speaks plaintext, and this port needs TLS");
        return false;
    }
    const char *why = NULL;
    buf_clear(&clients->plain);
    buf_clear(&clients->sealed);
    bool shakes_hands = !server_tls_ready(client->tls);
    uint64_t began_ns = shakes_hands ? loop_clock_ns() : 0;
    bool goes_on = server_tls_receive(client->tls, bytes, &clients->plain, &clients->sealed, &why);
    clients->handshakes_ns += shakes_hands ? loop_clock_ns() - began_ns : 0;
    write_bytes(client, buf_slice(&clients->sealed));
    if (goes_on || why == NULL) {
        client->input_ended = client->input_ended || !goes_on; /* close_notify */
        resp_session_feed(&client->session, buf_slice(&clients->plain));
    } else {
        drop_client(client, why);
    }
    return !conn_closing(client->conn);
}

/* Runs commands until the session waits for something. */
static void advance(struct client *client)
{
    uint64_t now_ns = loop_now_ns(client->clients->config->loop);
    struct resp_session *session = &client->session;
    while ((client->next = resp_session_run(session, now_ns)) == RESP_NEXT_ASK) {
        enum status st = submit_request(client, now_ns);
        if (st == STATUS_OK) {
            break;
        }
        resp_session_answer(session, &(struct proto_reply){.status = st});
    }
    if (session->caller.writer.bytes.len > 0 || client->next == RESP_NEXT_END ||
        client->input_ended) {
        mark_dirty(client);
    }
}

static enum status submit_request(struct client *client, uint64_t now_ns)
{
    client->submitted_ns = now_ns;
    client->call = (struct dispatch_call){
        .request = &client->session.task.request,
        .deadline_ns = client->session.deadline_ns,
        .on_done = on_done,
        .ctx = client,
    };
    const struct front_end front_end = {.dispatch = client->clients->config->dispatch};
    struct refusal refusal = {0};
    enum status st = front_end_submit(&front_end, CALLER_REDIS, &client->call, now_ns, &refusal);
    /* The session has checked its input, and takes INVALID for the state machine's answer. */
    return refusal.violation.field != NULL ? STATUS_DENIED : st;
}

static void on_done(struct dispatch_call *call, const struct proto_reply *reply)
{
    struct client *client = call->ctx;
    const struct resp_config *config = client->clients->config;
    uint64_t now_ns = loop_now_ns(config->loop);
    histogram_add(&client->clients->shared->stats.durations, now_ns - client->submitted_ns);
    resp_session_answer(&client->session, reply);
    dispatch_delivered(config->dispatch, call, true, now_ns);
    advance(client);
    bound_input(client, now_ns);
}

/* After the session has been fed, or has run. */
static void bound_input(struct client *client, uint64_t now_ns)
{
    struct resp_clients *clients = client->clients;
    const struct resp_session *session = &client->session;
    size_t len = resp_session_input_len(session);
    if (client->next != RESP_NEXT_READ || len == 0) {
        client->incomplete_ns = 0;
    } else if (client->incomplete_ns == 0 || client->command_count != session->command_count) {
        client->incomplete_ns = now_ns;
    }
    client->command_count = session->command_count;
    if (session->caller.authenticated && (client->tls == NULL || server_tls_ready(client->tls))) {
        forget_stranger(client);
    }
    bool grew = session->input.cap > max_u64(client->input_cap, CONN_SMALL_LEN);
    clients->input_cap = clients->input_cap - client->input_cap + session->input.cap;
    client->input_cap = session->input.cap;
    if (list_linked(&client->stranger_link) && client->received_len > RESP_STRANGER_LEN_MAX) {
        write_replies(client);
        drop_client(client, "too many bytes without the password");
    } else if (grew && clients->input_cap > RESP_KEPT_LEN_MAX) {
        drop_client(client, "all connections together keep too much input");
    } else if (len >= RESP_COMMAND_LEN_MAX) {
        conn_pause(client->conn);
    } else {
        conn_read(client->conn);
    }
}

/* A session that waits for its reader goes on from here, in the next turn's dispatch. */
static void flush_client(struct client *client)
{
    struct resp_clients *clients = client->clients;
    if (client->next == RESP_NEXT_READ && client->input_ended) {
        client->next = RESP_NEXT_END;
    }
    if (client->broken || conn_output_len(client->conn) == 0) {
        write_replies(client);
    }
    if (conn_closing(client->conn)) {
        return;
    }
    bool written = client->broken || conn_output_len(client->conn) == 0;
    if (!written && clients->pool.output_len > RESP_KEPT_LEN_MAX) {
        drop_client(client, "all connections together leave too many replies unread");
    } else if (written && client->next == RESP_NEXT_END) {
        drop_client(client, client->session.fault);
    } else if (written && client->next == RESP_NEXT_WRITE) {
        advance(client);
        bound_input(client, loop_now_ns(clients->config->loop));
        loop_turn_again(clients->config->loop);
    }
}

static void write_replies(struct client *client)
{
    struct buf *sealed = &client->clients->sealed;
    struct slice bytes = buf_slice(&client->session.caller.writer.bytes);
    if (client->tls != NULL) {
        buf_clear(sealed);
        if (!server_tls_send(client->tls, bytes, client->next == RESP_NEXT_END, sealed)) {
            close_client(client);
            return;
        }
        bytes = buf_slice(sealed);
    }
    write_bytes(client, bytes);
    resp_session_clear_output(&client->session);
}

static void write_bytes(struct client *client, struct slice bytes)
{
    if (bytes.len == 0 || client->broken || conn_closing(client->conn)) {
        return;
    }
    size_t taken = 0;
    if (conn_output_len(client->conn) == 0) {
        union {
            const uint8_t *bytes;
            char *for_uv;
        } base = {.bytes = bytes.base};
        uv_buf_t part = uv_buf_init(base.for_uv, (unsigned)bytes.len);
        int len = uv_try_write(conn_stream(client->conn), &part, 1);
        taken = len > 0 ? (size_t)len : 0;
        client->unread_ns = taken < bytes.len ? loop_now_ns(client->clients->config->loop) : 0;
    }
    if (taken < bytes.len) {
        conn_send(client->conn, slice_from(bytes.base + taken, bytes.len - taken));
        conn_flush(client->conn); /* which also finds a broken socket */
    }
}

static void on_written(void *ctx, uint64_t position)
{
    (void)position;
    struct client *client = ctx;
    bool all = conn_output_len(client->conn) == 0;
    client->unread_ns = all ? 0 : loop_now_ns(client->clients->config->loop);
    if (all) {
        mark_dirty(client);
    }
}

static void sweep_clients(struct resp_clients *clients, uint64_t now_ns)
{
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &clients->all)
    {
        struct client *client = CONTAINER_OF(link, struct client, link);
        if (list_linked(&client->stranger_link) &&
            now_ns >= client->accepted_ns + RESP_STRANGER_NS) {
            drop_client(client, "it did not authenticate in time");
        } else if (client->incomplete_ns != 0 &&
                   now_ns >= client->incomplete_ns + RESP_INCOMPLETE_NS) {
            drop_client(client, "its command stayed incomplete");
        } else if (client->unread_ns != 0 && now_ns >= client->unread_ns + RESP_UNREAD_NS) {
            drop_client(client, "it does not read its replies");
        }
    }
}

static void mark_dirty(struct client *client)
{
    if (!list_linked(&client->dirty_link) && !conn_closing(client->conn)) {
        list_append(&client->clients->dirty, &client->dirty_link);
    }
}

static void forget_stranger(struct client *client)
{
    if (list_linked(&client->stranger_link)) {
        list_remove(&client->stranger_link);
        client->clients->stranger_count--;
    }
}

/* `why` is NULL for an orderly end. */
static void drop_client(struct client *client, const char *why)
{
    struct resp_clients *clients = client->clients;
    if (why != NULL && !conn_closing(client->conn)) {
        clients->shared->stats.connections_dropped++;
        LOG_EVENT(clients->config->log, LOG_LEVEL_WARN, "redis_connection_dropped",
                  log_u64("client", client->session.caller.id), log_text("why", why));
    }
    close_client(client);
}

static void close_client(struct client *client)
{
    struct resp_clients *clients = client->clients;
    if (conn_closing(client->conn)) {
        return;
    }
    if (client->next == RESP_NEXT_ASK) {
        dispatch_abandon(clients->config->dispatch, &client->call,
                         loop_now_ns(clients->config->loop));
        loop_turn_again(clients->config->loop); /* its settle */
    }
    client->next = RESP_NEXT_END;
    forget_stranger(client);
    list_remove(&client->link);
    list_remove(&client->dirty_link);
    list_remove(&client->waiting_link);
    clients->shared->stats.connections--;
    conn_close(client->conn);
}

static void on_eof(void *ctx)
{
    struct client *client = ctx;
    client->input_ended = true;
    mark_dirty(client);
}

static void on_end(void *ctx, enum status status)
{
    (void)status;
    struct client *client = ctx;
    client->broken = true;
    client->unread_ns = 0;
    on_eof(client);
    loop_turn_again(client->clients->config->loop); /* this may come after the turn's flush */
}

static void on_conn_closed(void *ctx)
{
    struct client *client = ctx;
    struct resp_clients *clients = client->clients;
    clients->input_cap -= client->input_cap;
    clients->unfreed_count--;
    server_tls_session_destroy(client->tls);
    resp_session_deinit(&client->session);
    free(client);
    free_if_closed(clients);
}

static void free_if_closed(struct resp_clients *clients)
{
    if (clients->on_closed == NULL || clients->unfreed_count > 0) {
        return;
    }
    void (*cb)(void *ctx) = clients->on_closed;
    void *ctx = clients->closed_ctx;
    conn_pool_deinit(&clients->pool);
    buf_deinit(&clients->plain);
    buf_deinit(&clients->sealed);
    free(clients);
    cb(ctx);
}
