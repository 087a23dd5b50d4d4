/* A connection has at most one call at the dispatcher. Its reply counts as delivered once it is
 * encoded: a grant made through this port is never rolled back, so a slow reader delays no other
 * client. Replies go to the socket straight from the session's buffer, and only the part that the
 * kernel does not accept is copied.
 *
 * As in Redis, every whole command that was read is run, even if the client has finished sending or
 * is gone. The connection closes when these commands are answered. But such a command must not undo
 * what its client has done since: see hang_up.h. */
#include "node/api/resp/client.h"

#include <stdio.h>
#include <uv.h>

#include "node/api/front_end.h"
#include "node/api/resp/hang_up.h"
#include "node/api/resp/session.h"
#include "node/api/resp/turns.h"
#include "node/net/tls/server_tls.h"

/* A command or transaction beyond this many bytes is large. */
#define LARGE_LEN (2 * CONN_SMALL_LEN)

struct client {
    struct port_client base;
    struct resp_clients *clients;
    struct list dirty_link;
    struct caller caller;
    struct login login;
    bool has_verdict; /* the login had to wait, and the session has not fetched its verdict yet */
    bool revoked;     /* its token was revoked, so it must log in again or be closed */
    struct dispatch_call call;
    struct lua_job job;
    struct resp_turn turn;
    struct resp_hang_up hang_up;

    /* The digest of the client's last script if that exceeded even the large budget. The same
     * script then skips the small one, where it would hold up others or crash the process again. */
    char exhausted_digest[RESP_DIGEST_LEN + 1];

    /* What the session waits for. While it is RESP_NEXT_ASK, the dispatcher is executing the
     * client's request. */
    enum resp_next next;

    /* The capacity in bytes of this client's input and transaction, as last added to the total for
     * all clients. */
    size_t input_cap;

    /* The session's count of commands when the client's timeouts were last updated. If the count
     * has grown since, the client has made progress. */
    uint64_t command_count;

    struct resp_session session;
};
static_assert(offsetof(struct client, base) == 0, "the port allocates the client");

static bool on_open(void *ctx, struct port_client *base);
static void on_refused(void *ctx);
static void on_listening(void *ctx);
static size_t on_bytes(struct port_client *base, struct slice bytes);
static void advance(struct client *client);
static enum resp_next run_session(struct client *client, uint64_t now_ns);
static void end_turn(struct client *client);
static enum status log_in(struct resp_caller *session_caller, const struct resp_login *given);
static void on_login(struct login *login);
static void on_policy_change(struct access_listener *listener);
static bool locate(struct resp_caller *session_caller, struct resp_master *out_master);
static bool may_read(const struct resp_task *task, struct slice ns);
static enum status submit_request(struct client *client, uint64_t now_ns, const char **out_detail);
static void on_done(struct dispatch_call *call, const struct proto_reply *reply);
static void submit_job(struct client *client);
static void on_job_done(struct lua_job *job, const struct lua_message *answer);
static void on_refusal(struct resp_caller *session_caller);
static void on_port_closed(void *ctx);
static void bound_input(struct client *client);
static size_t input_cap_max(const struct resp_clients *clients);
static void flush_client(struct client *client);
static void write_replies(struct client *client);
static void on_written(struct port_client *base, uint64_t position);
static void on_input_end(struct port_client *base);
static void on_hang_up(struct port_client *base);
static void order_call(struct client *client);
static void mark_dirty(struct client *client);
static void on_drop(struct port_client *base, enum port_wait cause, const char *why);
static void on_closing(struct port_client *base);
static void on_closed(struct port_client *base);

void resp_clients_open(struct resp_clients *clients, struct api_socket *socket, int tcp_fd)
{
    static const struct port_callbacks callbacks = {
        .on_open = on_open,
        .on_bytes = on_bytes,
        .on_written = on_written,
        .on_input_end = on_input_end,
        .on_hang_up = on_hang_up,
        .on_drop = on_drop,
        .on_closing = on_closing,
        .on_closed = on_closed,
        .on_refused = on_refused,
        .on_listening = on_listening,
    };
    list_init(&clients->dirty);
    list_init(&clients->turns);
    clients->shared->log_in = log_in;
    clients->shared->on_refusal = on_refusal;
    clients->shared->table.may_read = may_read;
    clients->lua = lua_pool_open(clients->config->loop, clients->config->log);
    clients->shared->runs_lua = lua_pool_why_down(clients->lua) == nullptr;
    clients->shared->sentinel.locate = locate;
    clients->port = port_open(&(struct port_config){
        .loop = clients->config->loop,
        .log = clients->config->log,
        .callbacks = &callbacks,
        .ctx = clients,
        .client_size = sizeof(struct client),
        .socket = socket,
        .tcp_fd = tcp_fd,
        .tls = clients->tls,
        .certificate_renewed_event = "redis_certificate_renewed",
        .certificate_retained_event = "redis_certificate_kept",
        .plaintext_lead = '*',
        .plaintext_reply = slice_text("-INVALID this port needs TLS: use rediss://\r\n"),
        .connections_max = clients->config->connections_max,
        .full_reply = slice_text("-ERR max number of clients reached\r\n"),
        .needs_password = clients->shared->password != nullptr,
        .unauthenticated_max = RESP_UNAUTHENTICATED_MAX,
        .input_len_max = RESP_RETAINED_LEN_MAX,
        .wait_ns = {[PORT_WAIT_LOGIN] = RESP_UNAUTHENTICATED_NS,
                    [PORT_WAIT_MESSAGE] = RESP_INCOMPLETE_NS,
                    [PORT_WAIT_READ] = RESP_UNREAD_NS},
    });
    clients->listener.on_change = on_policy_change;
    access_listen(clients->config->node.access, &clients->listener);
}

void resp_clients_find_hang_ups(struct resp_clients *clients)
{
    struct redis_counts counts = dispatch_redis_counts(clients->config->dispatch);
    counts.index = max_u64(counts.index, clients->reply_index);
    if (clients->has_new_input || memcmp(&counts, &clients->counts, sizeof counts) != 0) {
        port_find_hang_ups(clients->port);
        clients->counts = counts;
        clients->has_new_input = false;
    }
}

void resp_clients_flush(struct resp_clients *clients)
{
    resp_clients_find_hang_ups(clients); /* a client may act on its reply before the next turn */
    for (struct list *link; (link = list_pop(&clients->dirty)) != nullptr;) {
        flush_client(CONTAINER_OF(link, struct client, dirty_link));
    }
    port_turn(clients->port);
    lua_pool_flush(clients->lua);
    clients->shared->runs_lua = lua_pool_why_down(clients->lua) == nullptr;
}

void resp_clients_announce(struct resp_clients *clients)
{
    const struct list *all = port_clients(clients->port);
    for (struct list *link = all->next; link != all; link = link->next) {
        struct client *client = CONTAINER_OF(link, struct client, base.link);
        if (client->session.caller.sentinel.count > 0 && client->next != RESP_NEXT_END) {
            resp_announce_master(&client->session.caller);
            mark_dirty(client);
        }
    }
}

void resp_clients_dismiss(struct resp_clients *clients)
{
    const struct list *all = port_clients(clients->port);
    for (struct list *link = all->next; link != all; link = link->next) {
        struct client *client = CONTAINER_OF(link, struct client, base.link);
        client->session.caller.quit = true;
        if (client->next == RESP_NEXT_READ) {
            advance(client);
        }
    }
}

void resp_clients_close(struct resp_clients *clients, void (*cb)(void *ctx), void *ctx)
{
    access_unlisten(&clients->listener);
    for (struct list *link; (link = list_first(port_clients(clients->port))) != nullptr;) {
        struct client *client = CONTAINER_OF(link, struct client, base.link);
        client->next = client->session.asking ? client->next : RESP_NEXT_END;
        write_replies(client);
        port_client_close(&client->base);
    }
    clients->on_closed = cb;
    clients->closed_ctx = ctx;
    port_close(clients->port, on_port_closed, clients);
}

static void on_port_closed(void *ctx)
{
    struct resp_clients *clients = ctx;
    lua_pool_close(clients->lua, clients->on_closed, clients->closed_ctx);
}

static bool on_open(void *ctx, struct port_client *base)
{
    struct resp_clients *clients = ctx;
    struct client *client = CONTAINER_OF(base, struct client, base);
    client->clients = clients;
    list_init(&client->dirty_link);
    resp_turn_init(&client->turn);
    uv_os_fd_t fd = -1;
    (void)uv_fileno((const uv_handle_t *)conn_stream(base->conn), &fd);
    caller_init(&client->caller, CALLER_REDIS, fd);
    client->login.on_done = on_login;
    resp_session_init(&client->session, clients->shared, port_stats(clients->port)->accepted + 1);
    return true;
}

static void on_refused(void *ctx)
{
    const struct resp_clients *clients = ctx;
    LOG_EVENT(clients->config->log, LOG_LEVEL_WARN, "redis_connection_refused",
              log_u64("connections_max", clients->config->connections_max));
}

static void on_listening(void *ctx)
{
    const struct resp_clients *clients = ctx;
    LOG_EVENT(clients->config->log, clients->exposed ? LOG_LEVEL_WARN : LOG_LEVEL_INFO,
              "redis_listening", log_text("address", clients->address),
              log_text("transport", clients->tls != nullptr ? "tls" : "plaintext"),
              log_u64("connections_max", clients->config->connections_max));
}

static size_t on_bytes(struct port_client *base, struct slice bytes)
{
    struct client *client = CONTAINER_OF(base, struct client, base);
    client->clients->has_new_input = true;
    resp_session_feed(&client->session, bytes);
    if (client->next == RESP_NEXT_READ) {
        advance(client);
    }
    bound_input(client);
    return bytes.len;
}

/* Runs the client's buffered Redis commands until it must wait: for more input, for the
 * dispatcher's or the Lua process's reply, or for its output to be written. */
static void advance(struct client *client)
{
    uint64_t now_ns = loop_now_ns(client->clients->config->loop);
    struct resp_session *session = &client->session;
    session->writes_little =
        !client_memory_has_room(port_pool(client->clients->port)->memory, CLIENT_USE_OUTPUT);
    while ((client->next = run_session(client, now_ns)) == RESP_NEXT_ASK) {
        const char *detail = nullptr;
        enum status st = submit_request(client, now_ns, &detail);
        if (st == STATUS_OK) {
            break;
        }
        resp_session_answer(
            session, &(struct proto_reply){.status = st,
                                           .detail = slice_text(detail != nullptr ? detail : "")});
    }
    if (client->next == RESP_NEXT_LUA) {
        submit_job(client);
    }
    client->base.input_ended = client->base.input_ended || client->next == RESP_NEXT_END;
    if (session->caller.writer.bytes.len > 0 || client->base.input_ended) {
        mark_dirty(client);
    }
}

/* Runs the session, and holds its request back while another transaction has the key's turn. */
static enum resp_next run_session(struct client *client, uint64_t now_ns)
{
    struct resp_task *task = &client->session.task;
    if (!client->session.asking) {
        end_turn(client);
    }
    enum resp_next next = resp_session_run(&client->session, now_ns);
    if (next != RESP_NEXT_ASK || task->action.verb != RESP_VERB_TRANSACTION ||
        resp_turn_take(&client->turn, &client->clients->turns, resp_task_key_hash(task),
                       task->attempts > 0)) {
        return next;
    }
    resp_task_read_again(task);
    return RESP_NEXT_TURN;
}

/* The next client resumes in flush_client(), so that a long queue does not deepen the stack. */
static void end_turn(struct client *client)
{
    struct resp_turn *next = resp_turn_end(&client->turn, &client->clients->turns);
    if (next != nullptr) {
        mark_dirty(CONTAINER_OF(next, struct client, turn));
        loop_turn_again(client->clients->config->loop);
    }
}

static enum status log_in(struct resp_caller *session_caller, const struct resp_login *given)
{
    struct client *client = CONTAINER_OF(session_caller, struct client, session.caller);
    struct access *access = client->clients->config->node.access;
    bool is_token = given->token.base != nullptr;
    if (!client->has_verdict &&
        !(is_token
              ? access_login(access, &client->login, &client->caller, given->name, given->token)
              : access_login_password(access, &client->login, &client->caller, given->matches))) {
        return STATUS_BUSY;
    }
    client->has_verdict = false;
    if (client->login.status == STATUS_OK && !is_token) {
        client->caller.has_token = false;
    }
    client->revoked = client->revoked && client->login.status != STATUS_OK;
    return client->login.status;
}

/* Without --redis-announce, finds the address that the client has dialled, as far as the node can
 * know it. A host name from the TLS handshake is preferred, because the client will compare the
 * certificate with it. */
static bool locate(struct resp_caller *session_caller, struct resp_master *out_master)
{
    const struct client *client = CONTAINER_OF(session_caller, struct client, session.caller);
    if (client->clients->announced != nullptr) {
        *out_master = *client->clients->announced;
        return true;
    }
    const uv_stream_t *stream = conn_stream(client->base.conn);
    union {
        struct sockaddr any;
        struct sockaddr_in v4;
        struct sockaddr_in6 v6;
    } local;
    int len = sizeof local;
    if (stream->type != UV_TCP ||
        uv_tcp_getsockname((const uv_tcp_t *)stream, &local.any, &len) != 0) {
        return false;
    }
    char *host = out_master->host;
    bool is_v6 = local.any.sa_family == AF_INET6;
    out_master->port = ntohs(is_v6 ? local.v6.sin6_port : local.v4.sin_port);
    const char *name =
        client->base.tls != nullptr ? server_tls_host_name(client->base.tls) : nullptr;
    if (name != nullptr && endpoint_is_name(slice_text(name))) {
        (void)snprintf(host, sizeof out_master->host, "%s", name);
        return true;
    }
    if (is_v6 && IN6_IS_ADDR_V4MAPPED(&local.v6.sin6_addr)) {
        return uv_inet_ntop(AF_INET, &local.v6.sin6_addr.s6_addr[12], host, INET_ADDRSTRLEN) == 0;
    }
    return uv_ip_name(&local.any, host, sizeof out_master->host) == 0;
}

static void on_login(struct login *login)
{
    struct client *client = CONTAINER_OF(login, struct client, login);
    client->has_verdict = !login->is_learned;
    advance(client);
    bound_input(client);
    loop_turn_again(client->clients->config->loop);
}

/* Treats the clients whose token was revoked like those that have not logged in: they are closed
 * after the login timeout, or sooner if others need their places. */
static void on_policy_change(struct access_listener *listener)
{
    const struct resp_clients *clients = CONTAINER_OF(listener, struct resp_clients, listener);
    const struct list *all = port_clients(clients->port);
    for (struct list *link = all->next; link != all; link = link->next) {
        struct client *client = CONTAINER_OF(link, struct client, base.link);
        if (!client->revoked && access_is_revoked(clients->config->node.access, &client->caller)) {
            client->revoked = true;
            port_note_logout(&client->base);
        }
    }
}

static bool may_read(const struct resp_task *task, struct slice ns)
{
    const struct client *client = CONTAINER_OF_CONST(task, struct client, session.task);
    return access_may_read(client->clients->config->node.access, &client->caller, ns);
}

static enum status submit_request(struct client *client, uint64_t now_ns, const char **out_detail)
{
    client->call = (struct dispatch_call){
        .request = &client->session.task.request,
        .deadline_ns = client->session.deadline_ns,
        .on_done = on_done,
        .ctx = client,
        .role = resp_task_role(&client->session.task),
        .redis.connection = client->session.caller.id,
    };
    order_call(client);
    const struct front_end front_end = {.dispatch = client->clients->config->dispatch,
                                        .access = client->clients->config->node.access,
                                        .durations = &client->clients->shared->stats.durations};
    struct front_end_refusal refusal = {0};
    enum status st = front_end_submit(&front_end, &client->caller, &client->call, now_ns, &refusal);
    *out_detail = refusal.detail;
    /* The session has validated its input, and would mistake INVALID for an answer of the state
     * machine. */
    return refusal.violation.field != nullptr ? STATUS_DENIED : st;
}

static void on_done(struct dispatch_call *call, const struct proto_reply *reply)
{
    struct client *client = call->ctx;
    const struct resp_config *config = client->clients->config;
    uint64_t now_ns = loop_now_ns(config->loop);
    resp_hang_up_note_reply(&client->hang_up, &client->session.task, call, reply);
    if (reply->status == STATUS_OK) {
        client->clients->reply_index = reply->position.index;
    }
    resp_session_answer(&client->session, reply);
    dispatch_delivered(config->dispatch, call, true, now_ns);
    advance(client);
    bound_input(client);
}

static void submit_job(struct client *client)
{
    const struct resp_session *session = &client->session;
    client->clients->shared->stats.lua_runs++;
    client->job = (struct lua_job){
        .message = &session->task.job,
        .deadline_ns = session->deadline_ns,
        .heavy = client->exhausted_digest[0] != '\0' &&
                 strcmp(client->exhausted_digest, session->caller.eval.digest) == 0,
        .on_done = on_job_done,
    };
    lua_pool_submit(client->clients->lua, &client->job);
}

static void on_job_done(struct lua_job *job, const struct lua_message *answer)
{
    struct client *client = CONTAINER_OF(job, struct client, job);
    (void)snprintf(client->exhausted_digest, sizeof client->exhausted_digest, "%s",
                   answer->kind == LUA_KIND_EXHAUSTED ? client->session.caller.eval.digest : "");
    resp_session_ran(&client->session, answer);
    advance(client);
    bound_input(client);
}

static void on_refusal(struct resp_caller *session_caller)
{
    const struct client *client = CONTAINER_OF(session_caller, struct client, session.caller);
    const struct resp_config *config = client->clients->config;
    struct resp_stats *stats = &session_caller->shared->stats;
    stats->refused_ns = loop_now_ns(config->loop);
    LOG_EVENT(config->log, LOG_LEVEL_WARN, "redis_command_refused",
              log_u64("client", session_caller->id), log_text("command", stats->refusals.command),
              log_text("script", stats->refusals.digest), log_text("why", stats->refusals.why));
}

/* Updates the client's timeouts and enforces the limits on its input, by pausing or dropping the
 * connection. Call it after the session has been fed or has run.
 *
 * When memory is short, pipelines wait in their sockets. A large command or transaction cannot wait
 * there, since only its end frees the memory that its beginning takes. */
static void bound_input(struct client *client)
{
    struct resp_clients *clients = client->clients;
    const struct resp_session *session = &client->session;
    size_t len = resp_session_input_len(session);
    port_note_input(&client->base, client->command_count != session->command_count,
                    client->next == RESP_NEXT_READ && len > 0);
    client->command_count = session->command_count;
    if (session->caller.authenticated && !client->revoked) {
        port_note_login(&client->base);
    }
    size_t cap = session->input.cap + session->task.transaction.commands.cap +
                 session->caller.eval.command.cap;
    bool grew = cap > max_u64(client->input_cap, CONN_SMALL_LEN);
    clients->input_cap = clients->input_cap - client->input_cap + cap;
    client_memory_recount(port_pool(clients->port)->memory, CLIENT_USE_SMALL_CALLS,
                          &client->input_cap, cap);
    bool is_short = clients->input_cap > input_cap_max(clients) / 4;
    port_read_little(clients->port, is_short);
    size_t incomplete_len = client->next == RESP_NEXT_READ ? len : 0;
    size_t running_len = session->task.transaction.commands.len + session->caller.eval.command.len;
    bool is_large = incomplete_len + running_len > LARGE_LEN;
    if (list_linked(&client->base.wait_links[PORT_WAIT_LOGIN]) && !client->revoked &&
        client->base.received_len > RESP_UNAUTHENTICATED_LEN_MAX) {
        write_replies(client);
        port_client_drop(&client->base, "too many bytes without the password");
    } else if (grew && is_large && clients->input_cap > input_cap_max(clients)) {
        port_client_drop(&client->base, "all connections together keep too much input");
    } else if (len - incomplete_len >= (is_short ? CONN_SMALL_LEN : RESP_COMMAND_LEN_MAX)) {
        conn_pause(client->base.conn);
    } else {
        conn_read(client->base.conn);
    }
}

/* The limit on the input of all connections. */
static size_t input_cap_max(const struct resp_clients *clients)
{
    return min_u64(RESP_RETAINED_LEN_MAX, port_pool(clients->port)->memory->len_max / 2);
}

/* Writes the client's replies, and closes the connection if it has finished. A session that was
 * paused for a full output buffer or for its key's turn resumes here; its next request is
 * dispatched in the next loop turn. */
static void flush_client(struct client *client)
{
    struct resp_clients *clients = client->clients;
    if (client->next == RESP_NEXT_READ && client->base.input_ended) {
        client->next = RESP_NEXT_END;
    }
    if (client->base.broken || conn_output_len(client->base.conn) == 0) {
        write_replies(client);
    }
    if (conn_closing(client->base.conn)) {
        return;
    }
    bool written = client->base.broken || conn_output_len(client->base.conn) == 0;
    if (!written && port_pool(clients->port)->output_len > RESP_RETAINED_LEN_MAX) {
        port_client_drop(&client->base, "all connections together leave too many replies unread");
    } else if (written && client->next == RESP_NEXT_END && client->session.fault != nullptr) {
        port_client_drop(&client->base, client->session.fault);
    } else if (written && client->next == RESP_NEXT_END) {
        port_client_close(&client->base);
    } else if ((written && client->next == RESP_NEXT_WRITE) ||
               (client->next == RESP_NEXT_TURN && resp_turn_is_due(&client->turn))) {
        advance(client);
        bound_input(client);
        loop_turn_again(clients->config->loop);
    }
}

static void write_replies(struct client *client)
{
    port_write(&client->base, buf_slice(&client->session.caller.writer.bytes),
               client->next == RESP_NEXT_END);
    resp_session_clear_output(&client->session);
}

static void on_written(struct port_client *base, uint64_t)
{
    if (conn_output_len(base->conn) == 0) {
        mark_dirty(CONTAINER_OF(base, struct client, base));
    }
}

static void on_input_end(struct port_client *base)
{
    struct client *client = CONTAINER_OF(base, struct client, base);
    on_hang_up(base); /* TLS may end long before its socket does */
    mark_dirty(client);
    loop_turn_again(client->clients->config->loop); /* this may come after the turn's flush */
}

static void on_hang_up(struct port_client *base)
{
    struct client *client = CONTAINER_OF(base, struct client, base);
    resp_hang_up_note(&client->hang_up, &client->session, base, &client->clients->counts);
    if (client->next == RESP_NEXT_ASK) {
        order_call(client);
    }
}

static void order_call(struct client *client)
{
    resp_hang_up_order(&client->hang_up, &client->session, &client->clients->counts,
                       client->clients->config->dispatch, &client->call);
}

static void mark_dirty(struct client *client)
{
    if (!list_linked(&client->dirty_link) && !conn_closing(client->base.conn)) {
        list_append(&client->clients->dirty, &client->dirty_link);
    }
}

static void on_drop(struct port_client *base, enum port_wait cause, const char *why)
{
    struct client *client = CONTAINER_OF(base, struct client, base);
    if (cause == PORT_WAIT_LOGIN && client->revoked) {
        why = "its token was revoked";
    } else if (cause == PORT_WAIT_LOGIN && client->session.caller.sentinel.has_asked) {
        return; /* it is no fault to keep a connection to a sentinel without logging in */
    }
    client->clients->shared->stats.connections_dropped++;
    LOG_EVENT(client->clients->config->log, LOG_LEVEL_WARN, "redis_connection_dropped",
              log_u64("client", client->session.caller.id), log_text("why", why));
}

static void on_closing(struct port_client *base)
{
    struct client *client = CONTAINER_OF(base, struct client, base);
    const struct resp_config *config = client->clients->config;
    if (client->next == RESP_NEXT_ASK) {
        dispatch_abandon(config->dispatch, &client->call, loop_now_ns(config->loop));
        loop_turn_again(config->loop); /* so that the dispatcher settles the abandoned call */
    }
    if (client->next == RESP_NEXT_LUA) {
        lua_pool_cancel(&client->job);
    }
    access_login_cancel(&client->login);
    end_turn(client);
    client->next = RESP_NEXT_END;
    list_remove(&client->dirty_link);
}

static void on_closed(struct port_client *base)
{
    struct client *client = CONTAINER_OF(base, struct client, base);
    client->clients->input_cap -= client->input_cap;
    client_memory_remove(port_pool(base->port)->memory, CLIENT_USE_SMALL_CALLS, client->input_cap);
    resp_session_deinit(&client->session);
}
