/* The pool is an array of atomic pointers, so it has no lock that a fork could leave held in the
 * child. */
#include "client/rpc/pooled_conn.h"
#include "client/rpc/base/process.h"
#include "client/rpc/base/time_namespace.h"
#include "fsm/base/alloc.h"

#include <stdlib.h>

static enum retry_event pooled_conn_open(struct tenure_client *client, struct pooled_conn *pooled,
                                         const struct pooled_use *use, enum status *out_status);
static enum status pooled_conn_check(struct tenure_client *client, struct pooled_conn *pooled,
                                     const struct pooled_use *use);
static struct pooled_conn *pooled_conn_create(void);
static bool pooled_conn_adopt_idle(struct tenure_client *client, struct pooled_conn *pooled);
static void pooled_conn_adopt(struct tenure_client *client, struct pooled_conn *pooled,
                              _Atomic(struct pooled_conn *) *place);
static void pooled_conn_trim(struct pooled_conn *pooled, size_t len_max);
static bool pooled_conn_leave(_Atomic(struct pooled_conn *) *place, struct pooled_conn *pooled);
static void pooled_conn_destroy(const struct io *io, struct pooled_conn *pooled);

enum retry_event pooled_conn_connect(struct tenure_client *client, struct pooled_conn *pooled,
                                     const struct pooled_use *use, enum status *out_status)
{
    enum retry_event event = pooled_conn_open(client, pooled, use, out_status);
    if (event == RETRY_EVENT_CONNECT_FAILED || !use->closes_channel) {
        return event;
    }
    *out_status = remote_close_channel(client->remote, pooled->conn, use->need.deadline_ns,
                                       use->need.cancel_fd);
    return *out_status == STATUS_OK ? event : RETRY_EVENT_CONNECT_FAILED;
}

static enum retry_event pooled_conn_open(struct tenure_client *client, struct pooled_conn *pooled,
                                         const struct pooled_use *use, enum status *out_status)
{
    const struct io *io = client->io;
    bool fresh = use->fresh && client->remote == nullptr;
    if (pooled->conn < 0 && !fresh) {
        /* A view may have gained a connection since the call began, and opening a new one may be
         * impossible. */
        pooled_conn_adopt(client, pooled, &client->dedicated);
    }
    while (pooled->conn >= 0 || pooled_conn_adopt_idle(client, pooled)) {
        buf_clear(&pooled->in);
        enum status health = fresh ? STATUS_NOT_CONNECTED : pooled_conn_check(client, pooled, use);
        if (health == STATUS_OK) {
            return RETRY_EVENT_REUSED;
        }
        if (health == STATUS_DEADLINE) {
            *out_status = STATUS_NOT_CONNECTED;
            return RETRY_EVENT_CONNECT_FAILED;
        }
        pooled_conn_disconnect(io, pooled);
        /* A restore may have changed it. */
        pooled->clock_offset_ns = time_namespace_offset_ns("self");
    }
    enum status st = client_connect(client, &use->need, &pooled->conn);
    if (st != STATUS_OK) {
        pooled->conn = -1;
        *out_status = st;
        return RETRY_EVENT_CONNECT_FAILED;
    }
    pooled->process = process_stamp();
    pooled->is_new = client->remote == nullptr;
    return RETRY_EVENT_CONNECTED;
}

/* Like remote_reuse(), for any client. At a socket, an idle and healthy connection has nothing to
 * read: neither an end of stream nor unexpected bytes. */
static enum status pooled_conn_check(struct tenure_client *client, struct pooled_conn *pooled,
                                     const struct pooled_use *use)
{
    if (client->remote != nullptr) {
        return remote_reuse(client->remote, pooled->conn, &use->need);
    }
    enum status st = client->io->receive(client->io->ctx, pooled->conn, &pooled->in, 0);
    return st == STATUS_DEADLINE ? STATUS_OK : STATUS_NOT_CONNECTED;
}

void pooled_conn_date(const struct pooled_conn *pooled, struct proto_request *request)
{
    if (pooled->clock_offset_ns != 0) {
        request->host_deadline_ns =
            time_namespace_shift(request->deadline_ns, -pooled->clock_offset_ns);
    }
}

void pooled_conn_encode(struct pooled_conn *pooled, struct proto_request *request)
{
    pooled_conn_date(pooled, request);
    struct proto_request sent = *request;
    char host[HOST_NAME_MAX + 1];
    if (pooled->is_new && request->op.key_count < POOLED_CONN_BULK_KEYS_MIN) { /* it has room */
        process_introduce(&sent, host);
        pooled->is_new = false;
    }
    proto_encode_request(&sent, &pooled->out);
}

void pooled_conn_disconnect(const struct io *io, struct pooled_conn *pooled)
{
    if (pooled->conn >= 0) {
        io->close(io->ctx, pooled->conn, pooled->process == process_stamp());
        pooled->conn = -1;
    }
}

struct pooled_conn *pooled_conn_take(struct tenure_client *client, uint32_t key_count)
{
    bool bulk = key_count >= POOLED_CONN_BULK_KEYS_MIN;
    struct tenure_client *root = client_root(client);
    struct pooled_conn *pooled = bulk ? atomic_exchange(&root->idle_bulk, nullptr) : nullptr;
    if (pooled == nullptr && client != root) {
        pooled = atomic_exchange(&client->dedicated, nullptr);
    }
    for (size_t i = 0; i < CLIENT_IDLE_MAX && pooled == nullptr; i++) {
        pooled = atomic_exchange(&root->idle[i], nullptr);
    }
    if (pooled == nullptr) {
        pooled = pooled_conn_create();
    } else if (pooled->process != process_stamp()) {
        pooled_conn_disconnect(client->io, pooled);
    }
    if (pooled->conn < 0) {
        pooled->clock_offset_ns = time_namespace_offset_ns("self");
    }
    pooled->bulk = bulk;
    return pooled;
}

void pooled_conn_return(struct tenure_client *client, struct pooled_conn *pooled)
{
    pooled_conn_trim(pooled, POOLED_CONN_BULK_LEN_MAX);
    if (client->parent != nullptr && pooled_conn_leave(&client->dedicated, pooled)) {
        return;
    }
    struct tenure_client *root = client_root(client);
    if (client->remote != nullptr && pooled->conn >= 0 &&
        remote_give(client->remote, pooled->conn, atomic_load(&root->idle[0]) == nullptr)) {
        pooled->conn = -1;
    }
    if (pooled->bulk && pooled_conn_leave(&root->idle_bulk, pooled)) {
        return;
    }
    pooled_conn_trim(pooled, POOLED_CONN_LEN_MAX);
    for (size_t i = 0; i < CLIENT_IDLE_MAX; i++) {
        if (pooled_conn_leave(&root->idle[i], pooled)) {
            return;
        }
    }
    pooled_conn_destroy(client->io, pooled);
}

void pooled_conn_move(struct tenure_client *view, struct tenure_client *to)
{
    struct pooled_conn *pooled = atomic_exchange(&view->dedicated, nullptr);
    if (pooled != nullptr && to != view->parent) {
        pooled = atomic_exchange(&to->dedicated, pooled);
    }
    if (pooled != nullptr) {
        pooled_conn_return(view->parent, pooled);
    }
}

void pooled_conns_clear(struct tenure_client *client)
{
    pooled_conn_destroy(client->io, atomic_exchange(&client->idle_bulk, nullptr));
    for (size_t i = 0; i < CLIENT_IDLE_MAX; i++) {
        pooled_conn_destroy(client->io, atomic_exchange(&client->idle[i], nullptr));
    }
}

static struct pooled_conn *pooled_conn_create(void)
{
    struct pooled_conn *pooled = xcalloc(1, sizeof *pooled);
    pooled->conn = -1;
    buf_init(&pooled->out, MESSAGE_LEN_MAX);
    buf_init(&pooled->in, MESSAGE_LEN_MAX);
    pooled->decoder = proto_decoder_create();
    return pooled;
}

/* Moves an idle connection of the pool into `pooled` if that saves a handshake. Returns false if
 * it does not, or if there is none. */
static bool pooled_conn_adopt_idle(struct tenure_client *client, struct pooled_conn *pooled)
{
    for (size_t i = 0; client->remote != nullptr && i < CLIENT_IDLE_MAX && pooled->conn < 0; i++) {
        pooled_conn_adopt(client, pooled, &client_root(client)->idle[i]);
    }
    return pooled->conn >= 0;
}

/* Moves the connection in the slot `place` into `pooled`, if this process has one there. */
static void pooled_conn_adopt(struct tenure_client *client, struct pooled_conn *pooled,
                              _Atomic(struct pooled_conn *) *place)
{
    struct pooled_conn *other = atomic_exchange(place, nullptr);
    if (other != nullptr && other->process == process_stamp()) {
        pooled->conn = other->conn;
        pooled->process = other->process;
        other->conn = -1;
    }
    pooled_conn_destroy(client->io, other);
}

static void pooled_conn_trim(struct pooled_conn *pooled, size_t len_max)
{
    if (pooled->in.cap > len_max || pooled->out.cap > len_max) {
        buf_deinit(&pooled->in);
        buf_deinit(&pooled->out);
        proto_decoder_destroy(pooled->decoder);
        pooled->decoder = proto_decoder_create();
    }
}

/* Stores `pooled` in the pool slot `place`. Returns false if the slot is taken or `pooled` is not
 * connected. */
static bool pooled_conn_leave(_Atomic(struct pooled_conn *) *place, struct pooled_conn *pooled)
{
    struct pooled_conn *nobody = nullptr;
    return pooled->conn >= 0 && atomic_compare_exchange_strong(place, &nobody, pooled);
}

static void pooled_conn_destroy(const struct io *io, struct pooled_conn *pooled)
{
    if (pooled == nullptr) {
        return;
    }
    pooled_conn_disconnect(io, pooled);
    buf_deinit(&pooled->in);
    buf_deinit(&pooled->out);
    proto_decoder_destroy(pooled->decoder);
    free(pooled);
}
