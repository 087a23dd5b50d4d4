/* Seats lie in atomic pointers, so that there is no lock that a fork could leave locked in the
 * child. */
#include "client/rpc/pooled_conn.h"
#include "client/rpc/process.h"
#include "client/rpc/time_namespace.h"

#include <stdlib.h>

static struct seat *seat_create(void);
static bool seat_fits(const struct seat *seat, size_t len_max);
static bool seat_leave(_Atomic(struct seat *) *place, struct seat *seat);
static void seat_destroy(const struct io *io, struct seat *seat);

enum session_event seat_connect(struct tenure_client *client, struct seat *seat, bool fresh,
                                enum status *out_status)
{
    const struct io *io = client->io;
    if (seat->conn >= 0) {
        /* Idle and healthy is one that has nothing to say: neither an end nor bytes that nobody
         * asked for. */
        buf_clear(&seat->in);
        if (!fresh && io->receive(io->ctx, seat->conn, &seat->in, 0) == STATUS_DEADLINE) {
            return SESSION_EVENT_REUSED;
        }
        seat_disconnect(io, seat);
        seat->clock_offset_ns = time_namespace_offset_ns("self"); /* we may have been restored */
    }
    enum status st = io->connect(io->ctx, client->socket, &seat->conn);
    if (st != STATUS_OK) {
        seat->conn = -1;
        *out_status = st;
        return SESSION_EVENT_CONNECT_FAILED;
    }
    seat->process = process_stamp();
    return SESSION_EVENT_CONNECTED;
}

void seat_encode(struct seat *seat, struct proto_request *request)
{
    if (seat->clock_offset_ns != 0) {
        request->host_deadline_ns =
            time_namespace_shift(request->deadline_ns, -seat->clock_offset_ns);
    }
    proto_encode_request(request, &seat->out);
}

void seat_disconnect(const struct io *io, struct seat *seat)
{
    if (seat->conn >= 0) {
        io->close(io->ctx, seat->conn, seat->process == process_stamp());
        seat->conn = -1;
    }
}

struct seat *seat_take(struct tenure_client *client, uint32_t key_count)
{
    bool bulk = key_count >= SEAT_BULK_KEYS_MIN;
    struct seat *seat = bulk ? atomic_exchange(&client->idle_bulk, NULL) : NULL;
    for (size_t i = 0; i < CLIENT_IDLE_MAX && seat == NULL; i++) {
        seat = atomic_exchange(&client->idle[i], NULL);
    }
    if (seat == NULL) {
        seat = seat_create();
    } else if (seat->process != process_stamp()) {
        seat_disconnect(client->io, seat);
    }
    if (seat->conn < 0) {
        seat->clock_offset_ns = time_namespace_offset_ns("self");
    }
    seat->bulk = bulk;
    return seat;
}

void seat_return(struct tenure_client *client, struct seat *seat)
{
    if (seat->bulk && seat_fits(seat, SEAT_BULK_LEN_MAX) && seat_leave(&client->idle_bulk, seat)) {
        return;
    }
    if (!seat_fits(seat, SEAT_LEN_MAX)) {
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

static struct seat *seat_create(void)
{
    struct seat *seat = calloc(1, sizeof *seat);
    CHECK(seat != NULL);
    seat->conn = -1;
    buf_init(&seat->out, MESSAGE_LEN_MAX);
    buf_init(&seat->in, MESSAGE_LEN_MAX);
    seat->decoder = proto_decoder_create();
    return seat;
}

static bool seat_fits(const struct seat *seat, size_t len_max)
{
    return seat->in.cap <= len_max && seat->out.cap <= len_max;
}

/* True: it is there for the next call. */
static bool seat_leave(_Atomic(struct seat *) *place, struct seat *seat)
{
    struct seat *nobody = NULL;
    return seat->conn >= 0 && atomic_compare_exchange_strong(place, &nobody, seat);
}

static void seat_destroy(const struct io *io, struct seat *seat)
{
    if (seat == NULL) {
        return;
    }
    seat_disconnect(io, seat);
    buf_deinit(&seat->in);
    buf_deinit(&seat->out);
    proto_decoder_destroy(seat->decoder);
    free(seat);
}
