/* Seats lie in atomic pointers, so that there is no lock that a fork could leave locked in the
 * child. */
#include "client/rpc/pooled_conn.h"
#include "client/rpc/process.h"
#include "client/rpc/time_namespace.h"
#include "fsm/base/alloc.h"

#include <stdlib.h>

static struct pooled_conn *pooled_conn_create(void);
static bool pooled_conn_fits(const struct pooled_conn *pooled, size_t len_max);
static bool pooled_conn_leave(_Atomic(struct pooled_conn *) *place, struct pooled_conn *pooled);
static void pooled_conn_destroy(const struct io *io, struct pooled_conn *pooled);

enum retry_event pooled_conn_connect(struct tenure_client *client, struct pooled_conn *pooled,
                                     bool fresh, enum status *out_status)
{
    const struct io *io = client->io;
    if (pooled->conn >= 0) {
        /* Idle and healthy is one that has nothing to say: neither an end nor bytes that nobody
         * asked for. */
        buf_clear(&pooled->in);
        if (!fresh && io->receive(io->ctx, pooled->conn, &pooled->in, 0) == STATUS_DEADLINE) {
            return RETRY_EVENT_REUSED;
        }
        pooled_conn_disconnect(io, pooled);
        pooled->clock_offset_ns = time_namespace_offset_ns("self"); /* we may have been restored */
    }
    enum status st = io->connect(io->ctx, client->socket, &pooled->conn);
    if (st != STATUS_OK) {
        pooled->conn = -1;
        *out_status = st;
        return RETRY_EVENT_CONNECT_FAILED;
    }
    pooled->process = process_stamp();
    return RETRY_EVENT_CONNECTED;
}

void pooled_conn_encode(struct pooled_conn *pooled, struct proto_request *request)
{
    if (pooled->clock_offset_ns != 0) {
        request->host_deadline_ns =
            time_namespace_shift(request->deadline_ns, -pooled->clock_offset_ns);
    }
    proto_encode_request(request, &pooled->out);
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
    struct pooled_conn *pooled = bulk ? atomic_exchange(&client->idle_bulk, NULL) : NULL;
    for (size_t i = 0; i < CLIENT_IDLE_MAX && pooled == NULL; i++) {
        pooled = atomic_exchange(&client->idle[i], NULL);
    }
    if (pooled == NULL) {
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
    if (pooled->bulk && pooled_conn_fits(pooled, POOLED_CONN_BULK_LEN_MAX) &&
        pooled_conn_leave(&client->idle_bulk, pooled)) {
        return;
    }
    if (!pooled_conn_fits(pooled, POOLED_CONN_LEN_MAX)) {
        buf_deinit(&pooled->in);
        buf_deinit(&pooled->out);
        proto_decoder_destroy(pooled->decoder);
        pooled->decoder = proto_decoder_create();
    }
    for (size_t i = 0; i < CLIENT_IDLE_MAX; i++) {
        if (pooled_conn_leave(&client->idle[i], pooled)) {
            return;
        }
    }
    pooled_conn_destroy(client->io, pooled);
}

void pooled_conns_clear(struct tenure_client *client)
{
    pooled_conn_destroy(client->io, atomic_exchange(&client->idle_bulk, NULL));
    for (size_t i = 0; i < CLIENT_IDLE_MAX; i++) {
        pooled_conn_destroy(client->io, atomic_exchange(&client->idle[i], NULL));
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

static bool pooled_conn_fits(const struct pooled_conn *pooled, size_t len_max)
{
    return pooled->in.cap <= len_max && pooled->out.cap <= len_max;
}

/* True: it is there for the next call. */
static bool pooled_conn_leave(_Atomic(struct pooled_conn *) *place, struct pooled_conn *pooled)
{
    struct pooled_conn *nobody = NULL;
    return pooled->conn >= 0 && atomic_compare_exchange_strong(place, &nobody, pooled);
}

static void pooled_conn_destroy(const struct io *io, struct pooled_conn *pooled)
{
    if (pooled == NULL) {
        return;
    }
    pooled_conn_disconnect(io, pooled);
    buf_deinit(&pooled->in);
    buf_deinit(&pooled->out);
    proto_decoder_destroy(pooled->decoder);
    free(pooled);
}
