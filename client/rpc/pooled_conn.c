/* Seats lie in atomic pointers, so that there is no lock that a fork could leave locked in the
 * child. */
#include "client/rpc/pooled_conn.h"
#include "client/rpc/process.h"
#include "client/rpc/time_namespace.h"
#include "fsm/base/alloc.h"

#include <stdlib.h>

static struct pooled_conn *seat_create(void);
static bool seat_fits(const struct pooled_conn *seat, size_t len_max);
static bool seat_leave(_Atomic(struct pooled_conn *) *place, struct pooled_conn *seat);
static void seat_destroy(const struct io *io, struct pooled_conn *seat);

enum retry_event pooled_conn_connect(struct tenure_client *client, struct pooled_conn *seat,
                                     bool fresh, enum status *out_status)
{
    const struct io *io = client->io;
    if (seat->conn >= 0) {
        /* Idle and healthy is one that has nothing to say: neither an end nor bytes that nobody
         * asked for. */
        buf_clear(&seat->in);
        if (!fresh && io->receive(io->ctx, seat->conn, &seat->in, 0) == STATUS_DEADLINE) {
            return RETRY_EVENT_REUSED;
        }
        pooled_conn_disconnect(io, seat);
        seat->clock_offset_ns = time_namespace_offset_ns("self"); /* we may have been restored */
    }
    enum status st = io->connect(io->ctx, client->socket, &seat->conn);
    if (st != STATUS_OK) {
        seat->conn = -1;
        *out_status = st;
        return RETRY_EVENT_CONNECT_FAILED;
    }
    seat->process = process_stamp();
    return RETRY_EVENT_CONNECTED;
}

void pooled_conn_encode(struct pooled_conn *seat, struct proto_request *request)
{
    if (seat->clock_offset_ns != 0) {
        request->host_deadline_ns =
            time_namespace_shift(request->deadline_ns, -seat->clock_offset_ns);
    }
    proto_encode_request(request, &seat->out);
}

void pooled_conn_disconnect(const struct io *io, struct pooled_conn *seat)
{
    if (seat->conn >= 0) {
        io->close(io->ctx, seat->conn, seat->process == process_stamp());
        seat->conn = -1;
    }
}

struct pooled_conn *pooled_conn_take(struct tenure_client *client, uint32_t key_count)
{
    bool bulk = key_count >= POOLED_CONN_BULK_KEYS_MIN;
    struct pooled_conn *seat = bulk ? atomic_exchange(&client->idle_bulk, NULL) : NULL;
    for (size_t i = 0; i < CLIENT_IDLE_MAX && seat == NULL; i++) {
        seat = atomic_exchange(&client->idle[i], NULL);
    }
    if (seat == NULL) {
        seat = seat_create();
    } else if (seat->process != process_stamp()) {
        pooled_conn_disconnect(client->io, seat);
    }
    if (seat->conn < 0) {
        seat->clock_offset_ns = time_namespace_offset_ns("self");
    }
    seat->bulk = bulk;
    return seat;
}

void pooled_conn_return(struct tenure_client *client, struct pooled_conn *seat)
{
    if (seat->bulk && seat_fits(seat, POOLED_CONN_BULK_LEN_MAX) &&
        seat_leave(&client->idle_bulk, seat)) {
        return;
    }
    if (!seat_fits(seat, POOLED_CONN_LEN_MAX)) {
        buf_deinit(&seat->in);
        buf_deinit(&seat->out);
        proto_decoder_destroy(seat->decoder);
        seat->decoder = proto_decoder_create();
    }
    for (size_t i = 0; i < CLIENT_IDLE_MAX; i++) {
        if (seat_leave(&client->idle[i], seat)) {
            return;
        }
    }
    seat_destroy(client->io, seat);
}

void seats_clear(struct tenure_client *client)
{
    seat_destroy(client->io, atomic_exchange(&client->idle_bulk, NULL));
    for (size_t i = 0; i < CLIENT_IDLE_MAX; i++) {
        seat_destroy(client->io, atomic_exchange(&client->idle[i], NULL));
    }
}

static struct pooled_conn *seat_create(void)
{
    struct pooled_conn *seat = xcalloc(1, sizeof *seat);
    seat->conn = -1;
    buf_init(&seat->out, MESSAGE_LEN_MAX);
    buf_init(&seat->in, MESSAGE_LEN_MAX);
    seat->decoder = proto_decoder_create();
    return seat;
}

static bool seat_fits(const struct pooled_conn *seat, size_t len_max)
{
    return seat->in.cap <= len_max && seat->out.cap <= len_max;
}

/* True: it is there for the next call. */
static bool seat_leave(_Atomic(struct pooled_conn *) *place, struct pooled_conn *seat)
{
    struct pooled_conn *nobody = NULL;
    return seat->conn >= 0 && atomic_compare_exchange_strong(place, &nobody, seat);
}

static void seat_destroy(const struct io *io, struct pooled_conn *seat)
{
    if (seat == NULL) {
        return;
    }
    pooled_conn_disconnect(io, seat);
    buf_deinit(&seat->in);
    buf_deinit(&seat->out);
    proto_decoder_destroy(seat->decoder);
    free(seat);
}
