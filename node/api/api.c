/* Splits the stream of each connection (port.h) into messages, and tracks which replies have been
 * written.
 *
 * A connection is read only while it has fewer than API_IN_FLIGHT_MAX calls whose replies are not
 * fully written, less than OUTPUT_SOFT_LEN of queued output, and no message that waits for the
 * memory budget. Otherwise its input stays in the socket. A connection whose queued output would
 * exceed OUTPUT_HARD_LEN is closed.
 *
 * Lost calls and unwritten replies of a closed connection are reported from its close callback, and
 * so never from inside a function that the owner called.
 *
 * A direct (in-process) connection has no socket and no output queue. Its client gets each reply
 * immediately, but on_written is still called at the end of the turn, as for other connections. */
#include "node/api/api.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <uv.h>

#include "client/protocol/protocol.h"
#include "client/rpc/time_namespace.h"
#include "fsm/base/alloc.h"
#include "fsm/base/units.h"
#include "node/api/access.h"
#include "node/api/api_peer.h"
#include "node/api/port.h"

#define OUTPUT_SOFT_LEN (1024u * 1024u)
#define OUTPUT_HARD_LEN (32u * 1024u * 1024u)
#define OUTPUT_ALL_LEN  (256u * 1024u * 1024u)

/* The longest unauthenticated input, and how long its sender is safe from being closed for a newer
 * connection. */
#define LOGIN_LEN_MAX  API_SMALL_LEN
#define LOGIN_GRACE_NS NS_PER_S

#define DROP_LOG_NS NS_PER_S /* the interval between log lines about dropped network clients */

/* The `end` of a reply that waits to be encrypted with the others of its loop turn. */
#define END_UNSEALED (UINT64_MAX - 1)

#define REQUEST_LEAD 0x94 /* the first byte of a request: a MessagePack array of four */

/* conn.h may exceed this limit by a quarter plus one message, so this leaves room for that. */
#define POOL_LEN_MAX ((API_INPUT_LEN_MAX - MESSAGE_LEN_MAX) / 5 * 4)

/* How far a connection of the network port has come. Other connections start at LOGIN_STAGE_DONE.
 */
enum login_stage {
    LOGIN_STAGE_DONE,
    LOGIN_STAGE_NEW,   /* it may send its first message */
    LOGIN_STAGE_ASKED, /* the service has that message, and nothing more is read */
};

struct api {
    struct loop *loop;
    struct api_callbacks callbacks;
    struct api_socket socket;
    struct port *port;
    struct port *network; /* NULL if there is no network port */
    unsigned port_count;  /* ports that have not finished closing */
    uint32_t logins_max;
    uint32_t login_count; /* open connections of the network port that have logged in */
    uint64_t drop_log_ns; /* the earliest time of the next log line about a dropped client */
    struct api_network_stats network_stats;
    struct log *log;
    uint32_t overflow_uid;
    struct list direct; /* in-process connections, which have no socket */

    /* Connections with output to write at the end of this event loop turn. */
    struct list dirty;

    /* Connections that are not being read, because they have reached a limit on calls in progress,
     * queued output or memory. */
    struct list held;

    /* The encoded error reply for a new connection when too many are open. */
    struct buf busy;

    struct buf malformed; /* the encoded error sent before closing on malformed input */
    struct buf needs_tls; /* the encoded error for a plaintext client of the network port */
    struct api_stats stats;

    /* Bytes of memory that all calls in progress hold, as reported to api_call_keep(). */
    size_t retained_len;

    bool closing;
    void (*on_closed)(void *ctx);
    void *closed_ctx;
};

struct api_conn {
    /* The socket side of the connection. An in-process connection has no socket, and its
     * client.conn is NULL. */
    struct port_client client;

    struct api *api;

    /* The client's callbacks if this is an in-process connection; unused for a socket. */
    struct api_direct direct;

    /* True if this in-process connection is to be closed at the end of this event loop turn. */
    bool refused;

    struct api_peer peer;
    enum login_stage login_stage;
    struct proto_scanner scanner; /* progress in scanning the current, incomplete message */

    /* Links an in-process connection into the list of all such connections, api->direct. */
    struct list link;

    /* Links the connection into api->dirty while it has output to write in this loop turn. */
    struct list dirty;

    /* Links the connection into api->held while reading from it is paused. */
    struct list held;

    struct list calls;   /* calls that have not been answered */
    struct list replied; /* answered calls whose replies are not fully written, in stream order */

    /* The number of calls that are unanswered, or whose replies are not fully written. */
    uint32_t in_flight;

    /* The size in bytes of a received request that must wait until other calls free enough memory;
     * 0 if no request waits. */
    size_t waiting_len;
};

_Static_assert(offsetof(struct api_conn, client) == 0, "the port allocates the connection");
_Static_assert(MESSAGE_LEN_MAX < API_RETAINED_LEN_MAX, "every message fits when nothing is kept");

static void on_listening(void *ctx);
static bool on_open(void *ctx, struct port_client *client);
static void on_network_listening(void *ctx);
static bool on_network_open(void *ctx, struct port_client *client);
static size_t on_network_bytes(struct port_client *client, struct slice bytes);
static void on_network_drop(struct port_client *client, enum port_wait cause, const char *why);
static void seal_replies(struct api_conn *conn);
static size_t output_len_of(const struct port *port);
static struct api_conn *most_unread(struct port *port, struct api_conn *most);
static void init_conn(struct api *api, struct api_conn *conn);
static size_t on_bytes(struct port_client *client, struct slice bytes);
static void on_written(struct port_client *client, uint64_t position);
static void on_conn_closed(struct port_client *client);
static void on_drop(struct port_client *client, enum port_wait cause, const char *why);
static void on_port_closed(void *ctx);
static void give_up_calls(struct api_conn *conn);
static void flush_direct(struct api_conn *conn);
static void report_handed_over(struct api_conn *conn);
static void end_direct(struct api_conn *conn);
static bool has_room(const struct api_conn *conn);
static bool may_keep(const struct api *api, size_t len);
static void forget_call(struct api *api, struct api_call *call);
static void hold(struct api_conn *conn);
static void refuse_bytes(struct api_conn *conn);
static void retry_held(struct api *api);
static void mark_dirty(struct api_conn *conn);
static void make_room(struct api *api, size_t len);
static void end_unread(struct api_conn *conn);
static void prepare_errors(struct api *api);

enum status api_open(struct loop *loop, const struct api_config *config,
                     const struct api_callbacks *callbacks, char *out_why, struct api **out_api)
{
    static const struct port_callbacks port_callbacks = {
        .on_open = on_open,
        .on_bytes = on_bytes,
        .on_written = on_written,
        .on_drop = on_drop,
        .on_closed = on_conn_closed,
        .on_listening = on_listening,
    };
    struct api_socket socket;
    enum status st = api_socket_bind(config, &socket, out_why);
    if (st != STATUS_OK) {
        return st;
    }
    struct api *api = xcalloc(1, sizeof *api);
    api->loop = loop;
    api->callbacks = *callbacks;
    api->socket = socket;
    api->log = config->log;
    api->overflow_uid = api_peer_overflow_uid();
    list_init(&api->direct);
    list_init(&api->dirty);
    list_init(&api->held);
    prepare_errors(api);
    api->port = port_open(&(struct port_config){
        .loop = loop,
        .log = config->log,
        .callbacks = &port_callbacks,
        .ctx = api,
        .client_size = sizeof(struct api_conn),
        .socket = &api->socket,
        .connections_max =
            config->connections_max > 0 ? config->connections_max : API_CONNECTIONS_MAX,
        .full_reply = buf_slice(&api->busy),
        .input_len_max = POOL_LEN_MAX,
        .wait_ns = {[PORT_WAIT_MESSAGE] = ms_to_ns(API_MESSAGE_AGE_MS_MAX),
                    [PORT_WAIT_READ] = ms_to_ns(config->unread_ms_max > 0 ? config->unread_ms_max
                                                                          : API_UNREAD_MS_MAX)},
    });
    api->port_count = 1;
    *out_api = api;
    return STATUS_OK;
}

void api_listen(struct api *api, const struct api_network *network)
{
    static const struct port_callbacks port_callbacks = {
        .on_open = on_network_open,
        .on_bytes = on_network_bytes,
        .on_written = on_written,
        .on_drop = on_network_drop,
        .on_closed = on_conn_closed,
        .on_listening = on_network_listening,
    };
    CHECK(api->network == NULL && network->connections_max < network->descriptors);
    api->logins_max = network->connections_max;
    api->port_count++;
    api->network = port_open(&(struct port_config){
        .loop = api->loop,
        .log = api->log,
        .callbacks = &port_callbacks,
        .ctx = api,
        .client_size = sizeof(struct api_conn),
        .tcp_fd = network->fd,
        .tls = network->tls,
        .certificate_renewed_event = "api_certificate_renewed",
        .certificate_retained_event = "api_certificate_retained",
        .plaintext_lead = REQUEST_LEAD,
        .plaintext_reply = buf_slice(&api->needs_tls),
        .connections_max = network->descriptors,
        .unauthenticated_max = API_UNAUTHENTICATED_MAX,
        .login_grace_ns = LOGIN_GRACE_NS,
        .dead_peer_s = API_DEAD_PEER_S,
        .input_len_max = POOL_LEN_MAX,
        .wait_ns = {[PORT_WAIT_LOGIN] = ms_to_ns(API_LOGIN_MS_MAX),
                    [PORT_WAIT_MESSAGE] = ms_to_ns(API_MESSAGE_AGE_MS_MAX),
                    [PORT_WAIT_READ] = ms_to_ns(API_UNREAD_MS_MAX)},
    });
}

void api_conn_note_login(struct api_conn *conn)
{
    if (conn->login_stage != LOGIN_STAGE_DONE) {
        conn->login_stage = LOGIN_STAGE_DONE;
        conn->api->login_count++;
        port_note_login(&conn->client);
    }
}

void api_call_begin(struct api_conn *conn, struct api_call *call)
{
    call->conn = conn;
    call->end = 0;
    call->retained_len = 0;
    list_init(&call->link);
    list_append(&conn->calls, &call->link);
    conn->in_flight++;
}

void api_call_keep(struct api *api, struct api_call *call, size_t len)
{
    CHECK(call->conn != NULL && call->conn->api == api);
    api->retained_len = api->retained_len - call->retained_len + len;
    call->retained_len = len;
}

void api_call_reply(struct api *api, struct api_call *call, struct slice reply)
{
    struct api_conn *conn = call->conn;
    CHECK(conn != NULL && conn->api == api && call->end == 0);
    list_remove(&call->link);
    list_append(&conn->replied, &call->link);
    if (conn->client.conn == NULL) {
        bool delivered = conn->direct.on_reply(conn->direct.ctx, reply);
        call->end = delivered ? 1 : UINT64_MAX;
        conn->api->stats.unread += delivered || conn->refused ? 0 : 1;
        conn->refused = conn->refused || !delivered;
        mark_dirty(conn);
        return;
    }
    make_room(api, reply.len);
    if (conn_output_len(conn->client.conn) + reply.len > OUTPUT_HARD_LEN) {
        end_unread(conn);
    }
    if (conn_closing(conn->client.conn)) {
        call->end = UINT64_MAX; /* never written; reported when the connection has closed */
        return;
    }
    port_queue(&conn->client, reply);
    call->end = conn->peer.remote ? END_UNSEALED : conn_position(conn->client.conn);
    mark_dirty(conn);
}

void api_conn_refuse(struct api_conn *conn)
{
    if (conn->client.conn == NULL) {
        conn->api->stats.refused += conn->refused ? 0 : 1;
        conn->refused = true;
        mark_dirty(conn);
    } else if (!conn_closing(conn->client.conn)) {
        conn->api->stats.refused++;
        port_client_close(&conn->client);
    }
}

struct api_conn *api_direct_open(struct api *api, const struct api_direct *direct)
{
    struct api_conn *conn = xcalloc(1, sizeof *conn);
    init_conn(api, conn);
    conn->direct = *direct;
    conn->peer = (struct api_peer){.uid = geteuid(), .gid = getegid(), .pid = getpid()};
    conn->peer.own_offset_ns = time_namespace_offset_ns("self");
    list_append(&api->direct, &conn->link);
    return conn;
}

bool api_direct_message(struct api_conn *conn, struct slice message)
{
    struct api *api = conn->api;
    if (api->closing || !may_keep(api, message.len)) {
        return false;
    }
    api->stats.messages++;
    api->callbacks.on_message(api->callbacks.ctx, conn, &conn->peer, message);
    return true;
}

void api_direct_close(struct api_conn *conn)
{
    report_handed_over(conn);
    list_remove(&conn->link);
    list_remove(&conn->dirty);
    give_up_calls(conn);
    free(conn);
}

void api_flush(struct api *api)
{
    struct list *link;
    while ((link = list_pop(&api->dirty)) != NULL) {
        struct api_conn *conn = CONTAINER_OF(link, struct api_conn, dirty);
        if (conn->client.conn == NULL) {
            flush_direct(conn);
            continue;
        }
        seal_replies(conn);
        port_flush(&conn->client);
        if (conn->login_stage != LOGIN_STAGE_DONE ||
            (conn->peer.refused && list_empty(&conn->calls))) {
            port_client_close(&conn->client); /* it has its answer, and has not logged in */
        }
    }
    retry_held(api);
    port_turn(api->port);
    if (api->network != NULL) {
        port_turn(api->network);
    }
}

void api_stats(const struct api *api, struct api_stats *out_stats)
{
    *out_stats = api->stats;
    out_stats->connections = port_stats(api->port)->connections;
    out_stats->connections_accepted = port_stats(api->port)->accepted;
    out_stats->connections_refused = port_stats(api->port)->refused;
    out_stats->input_len = port_pool(api->port)->input_len;
    out_stats->input_len += api->network != NULL ? port_pool(api->network)->input_len : 0;
    out_stats->retained_len = api->retained_len;
}

void api_network_stats(const struct api *api, struct api_network_stats *out_stats)
{
    *out_stats = api->network_stats;
    out_stats->connections = port_stats(api->network)->connections;
    out_stats->accepted = port_stats(api->network)->accepted;
    out_stats->refused += port_stats(api->network)->refused;
}

const char *api_why_unreachable(const struct api *api)
{
    return api->socket.why_unreachable[0] != '\0' ? api->socket.why_unreachable : NULL;
}

void api_close(struct api *api, void (*cb)(void *ctx), void *ctx)
{
    CHECK(!api->closing);
    api->closing = true;
    api->on_closed = cb;
    api->closed_ctx = ctx;
    port_close(api->port, on_port_closed, api);
    if (api->network != NULL) {
        port_close(api->network, on_port_closed, api);
    }
}

static void on_listening(void *ctx)
{
    struct api *api = ctx;
    if (api->socket.exposed && api->log != NULL) {
        LOG_EVENT(api->log, LOG_LEVEL_WARN, "insecure_socket_folder",
                  log_text("socket", api->socket.path),
                  log_text("why", "every user who can reach its folder may replace the socket"));
    }
}

static bool on_open(void *ctx, struct port_client *client)
{
    struct api *api = ctx;
    struct api_conn *conn = CONTAINER_OF(client, struct api_conn, client);
    init_conn(api, conn);
    uv_os_fd_t fd;
    return uv_fileno((const uv_handle_t *)conn_stream(client->conn), &fd) == 0 &&
           api_peer_read(fd, api->socket.path, api->overflow_uid, &conn->peer);
}

static void on_network_listening(void *ctx)
{
    (void)ctx;
}

static bool on_network_open(void *ctx, struct port_client *client)
{
    struct api_conn *conn = CONTAINER_OF(client, struct api_conn, client);
    init_conn(ctx, conn);
    conn->peer = (struct api_peer){.uid = UINT32_MAX, .gid = UINT32_MAX, .remote = true};
    conn->login_stage = LOGIN_STAGE_NEW;
    uv_os_fd_t fd = -1;
    (void)uv_fileno((const uv_handle_t *)conn_stream(client->conn), &fd);
    access_caller_init(&conn->peer.caller, CALLER_NETWORK, fd);
    return true;
}

/* Applies the limits on a client that has not logged in, and passes its bytes on to on_bytes(). */
static size_t on_network_bytes(struct port_client *client, struct slice bytes)
{
    struct api_conn *conn = CONTAINER_OF(client, struct api_conn, client);
    struct api *api = conn->api;
    if (conn->login_stage != LOGIN_STAGE_NEW || bytes.len == 0) {
        return on_bytes(client, bytes);
    }
    if (api->login_count >= api->logins_max) {
        api->network_stats.refused++;
        port_write(client, buf_slice(&api->busy), true);
        port_client_close(client);
        return bytes.len;
    }
    size_t used = on_bytes(client, slice_from(bytes.base, min_u64(bytes.len, LOGIN_LEN_MAX)));
    if (conn->login_stage == LOGIN_STAGE_NEW && conn->waiting_len == 0 &&
        bytes.len >= LOGIN_LEN_MAX && !conn_closing(client->conn)) {
        refuse_bytes(conn);
    } else if (conn->login_stage == LOGIN_STAGE_DONE && bytes.len > LOGIN_LEN_MAX) {
        used += on_bytes(client, slice_from(bytes.base + used, bytes.len - used));
    }
    return used;
}

static void on_network_drop(struct port_client *client, enum port_wait cause, const char *why)
{
    (void)cause;
    struct api *api = CONTAINER_OF(client, struct api_conn, client)->api;
    uint64_t now_ns = loop_now_ns(api->loop);
    api->network_stats.dropped++;
    if (now_ns >= api->drop_log_ns) {
        api->drop_log_ns = now_ns + DROP_LOG_NS;
        LOG_EVENT(api->log, LOG_LEVEL_WARN, "api_connection_dropped", log_text("why", why));
    }
}

/* Encrypts the replies of this loop turn together, and notes where they end in the stream. */
static void seal_replies(struct api_conn *conn)
{
    port_seal(&conn->client);
    for (struct list *link = conn->replied.prev; link != &conn->replied; link = link->prev) {
        struct api_call *call = CONTAINER_OF(link, struct api_call, link);
        if (call->end != END_UNSEALED) {
            break;
        }
        call->end = conn_position(conn->client.conn);
    }
}

static void init_conn(struct api *api, struct api_conn *conn)
{
    conn->api = api;
    proto_scanner_init(&conn->scanner);
    list_init(&conn->link);
    list_init(&conn->dirty);
    list_init(&conn->held);
    list_init(&conn->calls);
    list_init(&conn->replied);
}

static size_t on_bytes(struct port_client *client, struct slice bytes)
{
    struct api_conn *conn = CONTAINER_OF(client, struct api_conn, client);
    struct api *api = conn->api;
    size_t used = 0;
    bool incomplete = false;
    while (used < bytes.len && !conn_closing(conn->client.conn) && has_room(conn)) {
        struct slice rest = slice_from(bytes.base + used, bytes.len - used);
        size_t len = 0;
        enum proto_verdict verdict = proto_scanner_look(&conn->scanner, rest, &len);
        if (verdict == PROTO_VERDICT_REFUSED) {
            refuse_bytes(conn);
            return bytes.len;
        }
        if (verdict == PROTO_VERDICT_MORE) {
            incomplete = true;
            break;
        }
        if (!may_keep(api, len)) {
            conn->waiting_len = len;
            break;
        }
        conn->waiting_len = 0;
        used += len;
        if (conn->login_stage == LOGIN_STAGE_NEW) {
            conn->login_stage = LOGIN_STAGE_ASKED;
        }
        api->stats.messages++;
        api->callbacks.on_message(api->callbacks.ctx, conn, &conn->peer,
                                  slice_from(rest.base, len));
    }
    if (!conn_closing(conn->client.conn)) {
        port_note_input(client, used > 0, incomplete);
        if (!has_room(conn)) {
            hold(conn);
        }
    }
    return used;
}

/* Calls the API's on_written callback for each reply that ends at or before `position`, the offset
 * in the connection's output that the kernel has accepted. That callback may create work after the
 * event loop's end-of-turn hooks have run, so this function requests another loop turn. */
static void on_written(struct port_client *client, uint64_t position)
{
    struct api_conn *conn = CONTAINER_OF(client, struct api_conn, client);
    struct api *api = conn->api;
    struct list *link;
    while ((link = list_first(&conn->replied)) != NULL) {
        struct api_call *call = CONTAINER_OF(link, struct api_call, link);
        if (call->end > position) {
            break;
        }
        list_remove(link);
        conn->in_flight--;
        forget_call(api, call);
        loop_turn_again(api->loop);
        api->callbacks.on_written(api->callbacks.ctx, call, true);
    }
    if (!conn_closing(conn->client.conn) && conn_output_len(conn->client.conn) > 0 &&
        list_linked(&client->wait_links[PORT_WAIT_READ])) {
        api->callbacks.on_taken(api->callbacks.ctx, conn);
    }
}

static void on_conn_closed(struct port_client *client)
{
    struct api_conn *conn = CONTAINER_OF(client, struct api_conn, client);
    list_remove(&conn->dirty);
    list_remove(&conn->held);
    if (conn->peer.remote && conn->login_stage == LOGIN_STAGE_DONE) {
        conn->api->login_count--;
    }
    give_up_calls(conn);
}

static void on_drop(struct port_client *client, enum port_wait cause, const char *why)
{
    (void)why;
    struct api_stats *stats = &CONTAINER_OF(client, struct api_conn, client)->api->stats;
    (*(cause == PORT_WAIT_READ ? &stats->unread : &stats->refused))++;
}

static void on_port_closed(void *ctx)
{
    struct api *api = ctx;
    if (--api->port_count > 0) {
        return;
    }
    api->port = NULL;
    struct list *link;
    while ((link = list_first(&api->direct)) != NULL) {
        end_direct(CONTAINER_OF(link, struct api_conn, link));
    }
    void (*cb)(void *ctx) = api->on_closed;
    void *closed_ctx = api->closed_ctx;
    buf_deinit(&api->busy);
    buf_deinit(&api->malformed);
    buf_deinit(&api->needs_tls);
    free(api);
    cb(closed_ctx);
}

static void give_up_calls(struct api_conn *conn)
{
    struct api *api = conn->api;
    struct list *link;
    while ((link = list_pop(&conn->replied)) != NULL) {
        struct api_call *call = CONTAINER_OF(link, struct api_call, link);
        forget_call(api, call);
        api->callbacks.on_written(api->callbacks.ctx, call, false);
    }
    while ((link = list_pop(&conn->calls)) != NULL) {
        struct api_call *call = CONTAINER_OF(link, struct api_call, link);
        forget_call(api, call);
        api->callbacks.on_call_lost(api->callbacks.ctx, call);
    }
}

static void flush_direct(struct api_conn *conn)
{
    report_handed_over(conn);
    if (conn->refused) {
        end_direct(conn);
    }
}

/* Completes the answered calls of an in-process connection: calls the API's on_written callback for
 * each, and says whether the client accepted the reply. */
static void report_handed_over(struct api_conn *conn)
{
    struct api *api = conn->api;
    struct list *link;
    while ((link = list_pop(&conn->replied)) != NULL) {
        struct api_call *call = CONTAINER_OF(link, struct api_call, link);
        conn->in_flight--;
        forget_call(api, call);
        loop_turn_again(api->loop);
        api->callbacks.on_written(api->callbacks.ctx, call, call->end != UINT64_MAX);
    }
}

static void end_direct(struct api_conn *conn)
{
    struct api_direct direct = conn->direct;
    api_direct_close(conn);
    direct.on_end(direct.ctx);
}

static bool has_room(const struct api_conn *conn)
{
    return conn->in_flight < API_IN_FLIGHT_MAX && conn->login_stage != LOGIN_STAGE_ASKED &&
           conn_output_len(conn->client.conn) < OUTPUT_SOFT_LEN &&
           (conn->waiting_len == 0 || may_keep(conn->api, conn->waiting_len));
}

/* Returns true if a request of `len` bytes fits into the memory budget that all requests in
 * progress share (API_RETAINED_LEN_MAX, doubled for a small request). `len` only estimates the
 * memory that handling the request will take. */
static bool may_keep(const struct api *api, size_t len)
{
    size_t len_max = len <= API_SMALL_LEN ? 2 * API_RETAINED_LEN_MAX : API_RETAINED_LEN_MAX;
    return api->retained_len + len <= len_max;
}

static void forget_call(struct api *api, struct api_call *call)
{
    api->retained_len -= call->retained_len;
    call->retained_len = 0;
    call->conn = NULL;
}

static void hold(struct api_conn *conn)
{
    conn_pause(conn->client.conn);
    if (!list_linked(&conn->held)) {
        list_append(&conn->api->held, &conn->held);
    }
}

/* Sends the error for malformed input, as far as the socket accepts it at once, and closes the
 * connection. */
static void refuse_bytes(struct api_conn *conn)
{
    port_queue(&conn->client, buf_slice(&conn->api->malformed));
    seal_replies(conn);
    conn_flush(conn->client.conn);
    api_conn_refuse(conn);
}

/* Resumes reading on each paused connection that is back within its limits on calls in progress,
 * queued output and memory. */
static void retry_held(struct api *api)
{
    struct list held;
    list_init(&held);
    struct list *link;
    while ((link = list_pop(&api->held)) != NULL) {
        list_append(&held, link);
    }
    while ((link = list_pop(&held)) != NULL) {
        struct api_conn *conn = CONTAINER_OF(link, struct api_conn, held);
        if (conn_closing(conn->client.conn)) {
            continue;
        }
        if (!has_room(conn)) {
            list_append(&api->held, link);
            continue;
        }
        loop_turn_again(api->loop);
        conn_retry(conn->client.conn);
        if (!conn_closing(conn->client.conn) && !list_linked(&conn->held)) {
            conn_read(conn->client.conn);
        }
    }
}

static void mark_dirty(struct api_conn *conn)
{
    if (!list_linked(&conn->dirty)) {
        list_append(&conn->api->dirty, &conn->dirty);
    }
}

/* Closes the connections with the most unread output until `len` more bytes fit below
 * OUTPUT_ALL_LEN. */
static void make_room(struct api *api, size_t len)
{
    while (output_len_of(api->port) + output_len_of(api->network) + len > OUTPUT_ALL_LEN) {
        struct api_conn *most = most_unread(api->network, most_unread(api->port, NULL));
        CHECK(most != NULL && conn_output_len(most->client.conn) > 0);
        end_unread(most);
    }
}

static size_t output_len_of(const struct port *port)
{
    return port != NULL ? port_pool(port)->output_len : 0;
}

/* Returns the connection with the most unread output, among `most` and those of `port`. Either may
 * be NULL. */
static struct api_conn *most_unread(struct port *port, struct api_conn *most)
{
    if (port == NULL) {
        return most;
    }
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, port_clients(port))
    {
        struct api_conn *conn = CONTAINER_OF(link, struct api_conn, client.link);
        if (most == NULL ||
            conn_output_len(conn->client.conn) > conn_output_len(most->client.conn)) {
            most = conn;
        }
    }
    return most;
}

static void end_unread(struct api_conn *conn)
{
    if (!conn_closing(conn->client.conn)) {
        conn->api->stats.unread++;
        port_client_close(&conn->client);
    }
}

/* Encodes in advance the error replies for too many connections, malformed input and plaintext.
 * They answer no request, so their request id is 0. */
static void prepare_errors(struct api *api)
{
    buf_init(&api->busy, MESSAGE_LEN_MAX);
    buf_init(&api->malformed, MESSAGE_LEN_MAX);
    struct proto_reply reply = {
        .method = PROTO_METHOD_HELLO,
        .status = STATUS_OVERLOADED,
        .detail = slice_text("busy: too many connections"),
    };
    proto_encode_reply(&reply, &api->busy);
    reply.status = STATUS_MALFORMED;
    reply.detail = slice_text("not a Tenure protocol message, or too large");
    proto_encode_reply(&reply, &api->malformed);
    buf_init(&api->needs_tls, MESSAGE_LEN_MAX);
    reply.detail = slice_text("this port needs TLS");
    proto_encode_reply(&reply, &api->needs_tls);
}
