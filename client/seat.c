/* Seats lie in atomic pointers, so that there is no lock that a fork could leave locked in the
 * child. */
#include "client/seat.h"

#include <stdlib.h>
#include <unistd.h>

#define SEAT_LEN_MAX (256u * 1024u) /* a seat that grew beyond gives its memory back */

static void seat_destroy(const struct io *io, struct seat *seat);

void seat_disconnect(const struct io *io, struct seat *seat)
{
    if (seat->conn >= 0) {
        io->close(io->ctx, seat->conn, seat->pid == getpid());
        seat->conn = -1;
    }
}

struct seat *seat_take(struct tenure_client *client)
{
    for (size_t i = 0; i < CLIENT_IDLE_MAX; i++) {
        struct seat *seat = atomic_exchange(&client->idle[i], NULL);
        if (seat == NULL) {
            continue;
        }
        if (seat->pid != getpid()) {
            seat_disconnect(client->io, seat);
        }
        return seat;
    }
    struct seat *seat = calloc(1, sizeof *seat);
    CHECK(seat != NULL);
    seat->conn = -1;
    buf_init(&seat->out, MESSAGE_LEN_MAX);
    buf_init(&seat->in, MESSAGE_LEN_MAX);
    seat->decoder = proto_decoder_create();
    return seat;
}

void seat_return(struct tenure_client *client, struct seat *seat)
{
    if (seat->in.cap > SEAT_LEN_MAX || seat->out.cap > SEAT_LEN_MAX) {
        buf_deinit(&seat->in);
        buf_deinit(&seat->out);
        proto_decoder_destroy(seat->decoder);
        seat->decoder = proto_decoder_create();
    }
    for (size_t i = 0; i < CLIENT_IDLE_MAX && seat->conn >= 0; i++) {
        struct seat *nobody = NULL;
        if (atomic_compare_exchange_strong(&client->idle[i], &nobody, seat)) {
            return;
        }
    }
    seat_destroy(client->io, seat);
}

void seats_clear(struct tenure_client *client)
{
    for (size_t i = 0; i < CLIENT_IDLE_MAX; i++) {
        struct seat *seat = atomic_exchange(&client->idle[i], NULL);
        if (seat != NULL) {
            seat_destroy(client->io, seat);
        }
    }
}

static void seat_destroy(const struct io *io, struct seat *seat)
{
    seat_disconnect(io, seat);
    buf_deinit(&seat->in);
    buf_deinit(&seat->out);
    proto_decoder_destroy(seat->decoder);
    free(seat);
}
