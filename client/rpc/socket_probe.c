/* A node answers `hello` without a commit. So a node with slow commits answers on the old
 * connection, and a paused node on none. In both cases the caller should go on waiting. */
#include "client/rpc/socket_probe.h"
#include "client/rpc/remote/remote.h"

#include "fsm/base/units.h"

/* How long the old connection may lag behind the new one, and how long it is asked alone. */
#define LAG_NS (50 * NS_PER_MS)

static bool send_hello(struct tenure_client *client, int conn, uint64_t until_ns)
{
    const struct proto_request hello = {.id = client_draw_ids(client, 1),
                                        .method = PROTO_METHOD_HELLO};
    struct buf out;
    buf_init(&out, MESSAGE_LEN_MAX);
    proto_encode_request(&hello, &out);
    enum status st = client->io->send(client->io->ctx, conn, buf_slice(&out), until_ns, 0);
    buf_deinit(&out);
    return st == STATUS_OK;
}

static bool stays_silent(const struct io *io, int conn)
{
    return io->await(io->ctx, conn, 0, io->now(io->ctx) + LAG_NS) != IO_EVENT_READABLE;
}

bool socket_probe_is_stuck(struct tenure_client *client, int conn, uint64_t until_ns)
{
    const struct io *io = client->io;
    if (!send_hello(client, conn, until_ns)) {
        return true;
    }
    int other = -1;
    enum status answer = STATUS_DEADLINE;
    struct buf in;
    buf_init(&in, MESSAGE_LEN_MAX);
    while (answer == STATUS_DEADLINE && io->now(io->ctx) + LAG_NS < until_ns &&
           stays_silent(io, conn)) {
        if (other < 0) {
            const struct remote_need need = {.deadline_ns = io->now(io->ctx) + LAG_NS};
            if (client_connect(client, &need, &other) != STATUS_OK) {
                other = -1;
                continue;
            }
            (void)send_hello(client, other, until_ns); /* the receive reports a failure */
        }
        (void)stays_silent(io, other);
        answer = io->receive(io->ctx, other, &in, 0);
    }
    buf_deinit(&in);
    if (other >= 0) {
        io->close(io->ctx, other, true);
    }
    return answer == STATUS_OK && stays_silent(io, conn);
}
