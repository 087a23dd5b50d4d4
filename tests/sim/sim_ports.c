/* The product never looks behind its pointers to an HTTP request or a port's connection. Here both
 * are the simulated connection. */
#include "tests/sim/sim_ports.h"

#include <netinet/tcp.h>
#include <stdlib.h>
#include <uv.h>

#include "fsm/base/alloc.h"
#include "node/api/json/json_call.h"
#include "node/api/resp/hang_up.h"
#include "node/dispatch/revocations.h"
#include "node/router/request.h"

#define RTT_US            200u
#define UNCHECKED_REFUSAL 2u /* see REFUSALS_MAX in redis_order.c */

struct sim_connection {
    struct list link;
    struct sim_node *node;
    struct sim_write write;
    uint64_t number;
    uint64_t opened_ns;
    bool is_read;
    bool has_hung_up;
    bool is_reset;
    bool has_ended;
    struct key_item item;
    struct json_call call; /* every port uses its request, dispatch and state */
    uint64_t note;
    struct resp_hang_up hang_up;
};

/* What one process keeps for its front ends. */
struct front_ends {
    struct list connections;
    struct json_api json;
    struct redis_counts counts;
    uint64_t reply_index;
};

struct sim_ports {
    struct front_ends nodes[SIM_NODES_MAX];
    uint64_t connection_count;
    struct resp_session session; /* lent to each Redis connection in turn */
};

/* The connection whose descriptor the product has asked for last. */
static const struct sim_connection *asked;

static struct front_ends *front_ends_of(const struct sim_node *node)
{
    return &node->sim->ports->nodes[node->idx];
}

static struct sim_connection *connection_of(struct json_call *call)
{
    return CONTAINER_OF(call, struct sim_connection, call);
}

/* --- the kernel and the servers */

struct uv_stream_s *conn_stream(struct conn *conn)
{
    return (struct uv_stream_s *)(void *)conn;
}

int uv_fileno(const uv_handle_t *handle, uv_os_fd_t *out_fd)
{
    asked = (const void *)handle;
    *out_fd = 0;
    return 0;
}

int http_client_fd(const struct http_request *request)
{
    asked = (const void *)request;
    return 0;
}

int getsockopt(int fd, int level, int optname, void *optval, socklen_t *optlen)
{
    CHECK(fd == 0 && level == IPPROTO_TCP && optname == TCP_INFO &&
          *optlen >= sizeof(struct tcp_info));
    uint32_t age_ms = (uint32_t)((asked->node->sim->clock.now_ns - asked->opened_ns) / SIM_MS);
    const struct tcp_info info = {
        .tcpi_state = asked->has_hung_up ? TCP_CLOSE_WAIT : TCP_ESTABLISHED,
        .tcpi_last_data_sent = age_ms,
        .tcpi_last_data_recv = age_ms,
        .tcpi_rtt = RTT_US,
    };
    memcpy(optval, &info, sizeof info);
    *optlen = sizeof info;
    return 0;
}

int setsockopt(int fd, int level, int optname, const void *optval, socklen_t optlen)
{
    CHECK(fd == 0 && level == IPPROTO_TCP && optname == TCP_QUICKACK && optval != nullptr &&
          optlen > 0);
    return 0;
}

uint64_t *http_connection_note(struct http_request *request)
{
    return &((struct sim_connection *)(void *)request)->note;
}

bool http_tls_has_ended(const struct http_request *)
{
    return false;
}

bool http_is_caught_up(const struct http *http)
{
    const struct list *all = &((const struct front_ends *)(const void *)http)->connections;
    return list_empty(all) || CONTAINER_OF(all->prev, struct sim_connection, link)->is_read;
}

/* --- in the place of json_api.c and of the Redis port's client.c */

static const struct resp_session *session_of(const struct sim_connection *connection)
{
    struct resp_session *session = &connection->node->sim->ports->session;
    enum proto_method method = connection->write.method;
    session->task.request = connection->call.request;
    session->task.action.key = connection->item.key;
    session->task.action.verb = method == PROTO_METHOD_RELEASE ? RESP_VERB_RELEASE
                                : method == PROTO_METHOD_CLAIM ? RESP_VERB_SET_NX
                                                               : RESP_VERB_OBTAIN;
    return session;
}

static void order_redis_call(struct sim_connection *connection)
{
    resp_hang_up_order(&connection->hang_up, session_of(connection),
                       &front_ends_of(connection->node)->counts, connection->node->dispatch,
                       &connection->call.dispatch);
}

static void on_done(struct dispatch_call *dispatch_call, const struct proto_reply *reply)
{
    struct json_call *call = dispatch_call->ctx;
    struct sim_connection *connection = connection_of(call);
    call->state = JSON_CALL_STATE_ANSWERED;
    if (connection->write.port == SIM_PORT_REDIS && reply->status == STATUS_OK) {
        front_ends_of(connection->node)->reply_index = reply->position.index;
    }
    if (connection->write.port != SIM_PORT_HTTP || !json_order_answered(call, reply)) {
        json_call_end(call, reply);
    }
}

void json_call_submit(struct json_call *call)
{
    struct sim_connection *connection = connection_of(call);
    struct proto_request *request = &call->request;
    uint64_t now_ns = sim_local_ns(connection->node);
    request->deadline_ns = now_ns + call->timeout_ms * SIM_MS;
    call->dispatch = (struct dispatch_call){
        .request = request,
        .deadline_ns = request->deadline_ns,
        .client_waits =
            request->op.ordered && !request->has_index ? json_order_client_waits : nullptr,
        .on_done = on_done,
        .ctx = call,
        .submitted_ns = now_ns,
        .caller_group = CALLER_GROUP_NO_TOKEN, /* without a group, a forward has no count */
        .redis.connection = connection->number,
    };
    if (connection->write.port == SIM_PORT_REDIS) {
        order_redis_call(connection);
    }
    enum status st = dispatch_submit(connection->node->dispatch, &call->dispatch, now_ns);
    if (st == STATUS_OK) {
        call->state = JSON_CALL_STATE_ASKED;
    } else {
        json_call_end(call, &(struct proto_reply){.status = st});
    }
}

void json_call_leave_dispatcher(struct json_call *call)
{
    struct sim_node *node = connection_of(call)->node;
    if (call->state == JSON_CALL_STATE_ASKED) {
        dispatch_abandon(node->dispatch, &call->dispatch, sim_local_ns(node));
    } else if (call->state == JSON_CALL_STATE_ANSWERED) {
        dispatch_delivered(node->dispatch, &call->dispatch, true, sim_local_ns(node));
    }
    call->state = JSON_CALL_STATE_IDLE;
    sim_turn_soon(node);
}

/* The memory stays until the end of the turn. */
static void close_connection(struct sim_connection *connection)
{
    json_call_leave_dispatcher(&connection->call);
    json_order_deinit(&connection->call);
    connection->has_ended = true;
}

void json_call_end(struct json_call *call, const struct proto_reply *reply)
{
    struct sim_connection *connection = connection_of(call);
    if (connection->write.port == SIM_PORT_HTTP) {
        json_order_replying(call);
    }
    if (!connection->has_hung_up) {
        connection->write.on_reply(connection->write.ctx, reply);
    }
    close_connection(connection);
}

static void read_request(struct sim_connection *connection)
{
    const struct sim_write *write = &connection->write;
    struct json_call *call = &connection->call;
    connection->is_read = true;
    connection->item.key = slice_text(write->key);
    call->api = &front_ends_of(connection->node)->json;
    call->http = (struct http_request *)(void *)connection;
    call->timeout_ms = write->timeout_ms;
    call->request = (struct proto_request){
        .method = write->method,
        .has_index = write->has_index,
        .index = write->index,
        .op = {.kind = proto_method_op(write->method),
               .ns = slice_text(write->port == SIM_PORT_REDIS ? "redis:0" : "abandoned"),
               .owner = slice_text(write->owner),
               .ttl_ms = write->ttl_ms,
               .keys = &connection->item,
               .key_count = 1,
               .redis = write->port == SIM_PORT_REDIS,
               .remote = write->port == SIM_PORT_HTTP},
    };
    struct op *op = &call->request.op;
    op->may_be_late = op->remote && op->ttl_ms != 0;
    if (op->redis && op->kind != OP_KIND_RELEASE) {
        op->reestablish = op->kind == OP_KIND_RENEW;
        connection->item.meta = op->owner;
        connection->item.identity = slice_from(&connection->number, sizeof connection->number);
    }
    if (op->remote) {
        json_order_submit(call);
    } else {
        json_call_submit(call);
    }
}

static void find_hang_up(struct sim_connection *connection)
{
    if (connection->is_reset) {
        close_connection(connection);
    } else if (connection->write.port == SIM_PORT_REDIS && !connection->hang_up.is_seen) {
        const struct port_client client = {.conn = (struct conn *)(void *)connection};
        resp_hang_up_note(&connection->hang_up, session_of(connection), &client,
                          &front_ends_of(connection->node)->counts);
        order_redis_call(connection);
    }
}

/* --- the simulator's side */

void sim_ports_create(struct sim *sim)
{
    sim->ports = xcalloc(1, sizeof *sim->ports);
    for (unsigned i = 0; i < SIM_NODES_MAX; i++) {
        list_init(&sim->ports->nodes[i].connections);
    }
}

void sim_ports_destroy(struct sim *sim)
{
    free(sim->ports);
}

struct sim_connection *sim_ports_send(struct sim_node *node, const struct sim_write *write)
{
    struct sim_connection *connection = xcalloc(1, sizeof *connection);
    connection->node = node;
    connection->write = *write;
    connection->number = ++node->sim->ports->connection_count;
    connection->opened_ns = node->sim->clock.now_ns;
    list_init(&connection->link);
    list_append(&front_ends_of(node)->connections, &connection->link);
    sim_turn_soon(node);
    return connection;
}

void sim_ports_hang_up(struct sim_connection *connection, bool resets)
{
    CHECK(connection->write.port != SIM_PORT_SOCKET); /* sim_socket.h plays those */
    connection->has_hung_up = true;
    connection->is_reset = resets;
    sim_turn_soon(connection->node);
}

void sim_ports_before_turn(struct sim_node *node)
{
    if (node->sim->ports == nullptr) {
        return;
    }
    struct front_ends *ends = front_ends_of(node);
    if (ends->json.config.dispatch == nullptr) {
        ends->json = (struct json_api){
            .config = {.loop = (struct loop *)(void *)node, .dispatch = node->dispatch},
            .http = (struct http *)(void *)ends,
            .has_tokens = true,
            .commit_ns = UINT64_MAX,
        };
        dispatch_expect_ordered_writes(node->dispatch);
    }
    struct redis_counts counts = dispatch_redis_counts(node->dispatch);
    counts.index = max_u64(counts.index, ends->reply_index);
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &ends->connections)
    {
        struct sim_connection *connection = CONTAINER_OF(link, struct sim_connection, link);
        if (!connection->is_read) {
            read_request(connection);
        }
        if (connection->has_hung_up && !connection->has_ended) {
            find_hang_up(connection);
        }
    }
    ends->counts = counts;
}

void sim_ports_after_turn(struct sim_node *node)
{
    if (node->sim->ports == nullptr) {
        return;
    }
    json_api_turn(&front_ends_of(node)->json);
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &front_ends_of(node)->connections)
    {
        struct sim_connection *connection = CONTAINER_OF(link, struct sim_connection, link);
        const struct request *request = connection->call.dispatch.internal;
        if (connection->has_ended) {
            list_remove(link);
            free(connection);
        } else if (connection->write.port == SIM_PORT_REDIS && !connection->has_hung_up &&
                   request != nullptr &&
                   request->overtaken_count >=
                       connection->call.dispatch.redis.earlier_refusals + UNCHECKED_REFUSAL) {
            connection->write.on_unchecked(connection->write.ctx);
        }
    }
}

void sim_ports_node_died(struct sim_node *node)
{
    if (node->sim->ports == nullptr) {
        return;
    }
    struct front_ends *ends = front_ends_of(node);
    for (struct list *link; (link = list_pop(&ends->connections)) != nullptr;) {
        struct sim_connection *connection = CONTAINER_OF(link, struct sim_connection, link);
        if (!connection->has_ended) {
            json_order_deinit(&connection->call);
        }
        if (!connection->has_ended && !connection->has_hung_up) {
            connection->write.on_reply(connection->write.ctx,
                                       &(struct proto_reply){.status = STATUS_UNKNOWN});
        }
        free(connection);
    }
    *ends = (struct front_ends){0};
    list_init(&ends->connections);
}
