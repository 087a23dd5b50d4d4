/* See the header. One connection per pair is kept, also after both ends have given it up: what is
 * on its way still comes. */
#include "tests/sim/sim_tls.h"

#include <stdlib.h>
#include <string.h>

#include "fsm/base/check.h"
#include "node/net/tls/session.h"
#include "tests/sim/sim.h"
#include "tests/sim/sim_glue.h"
#include "tests/sim/sim_machine.h"

#define SAID_LEN_MAX (4u * TLS_UNAUTHENTICATED_LEN_MAX) /* more than one end says at once */

struct connection {
    unsigned link;
    struct tls_session *ends[2]; /* of the lower number first */
};

struct sim_tls {
    struct connection connections[SIM_NODES_MAX][SIM_NODES_MAX]; /* lower number first */
    struct buf sealed;
    struct buf plain;
};

static struct connection *connection_of(const struct sim_node *a, const struct sim_node *b)
{
    unsigned low = a->idx < b->idx ? a->idx : b->idx;
    unsigned high = a->idx < b->idx ? b->idx : a->idx;
    return &a->sim->tls->connections[low][high];
}

static void connection_close(struct connection *connection)
{
    tls_session_destroy(connection->ends[0]);
    tls_session_destroy(connection->ends[1]);
    *connection = (struct connection){0};
}

void sim_tls_create(struct sim *sim)
{
    sim->tls = calloc(1, sizeof *sim->tls);
    CHECK(sim->tls != nullptr);
    buf_init(&sim->tls->sealed, TLS_CIPHERTEXT_LEN_MAX(FRAME_LEN_MAX));
    buf_init(&sim->tls->plain, TLS_PLAIN_LEN_MAX(TLS_CIPHERTEXT_LEN_MAX(FRAME_LEN_MAX)));
}

void sim_tls_destroy(struct sim *sim)
{
    for (unsigned a = 0; a < SIM_NODES_MAX; a++) {
        for (unsigned b = 0; b < SIM_NODES_MAX; b++) {
            connection_close(&sim->tls->connections[a][b]);
        }
    }
    buf_deinit(&sim->tls->sealed);
    buf_deinit(&sim->tls->plain);
    free(sim->tls);
}

bool sim_tls_speaks(const struct sim_node *node)
{
    return !node->sim->config.sealed || node->tls != nullptr;
}

/* Each in turn, until nobody has anything to say. NULL, or why one of them has ended it. */
static const char *greet(struct tls_session *dialling, struct tls_session *dialled,
                         const unsigned machines[2])
{
    struct tls_session *ends[] = {dialling, dialled};
    struct buf said[2];
    struct buf plain;
    buf_init(&said[0], SAID_LEN_MAX);
    buf_init(&said[1], SAID_LEN_MAX);
    buf_init(&plain, TLS_PLAIN_LEN_MAX(SAID_LEN_MAX));
    const char *why = nullptr;
    tls_session_begin(dialling, &said[0]);
    for (unsigned i = 0; said[i].len > 0; i = 1 - i) {
        sim_machine_run_on(machines[1 - i]);
        enum status st =
            tls_session_receive(ends[1 - i], buf_slice(&said[i]), &plain, &said[1 - i]);
        buf_clear(&said[i]);
        if (st != STATUS_OK && why == nullptr) {
            why = tls_session_why(ends[1 - i]);
        }
    }
    CHECK(plain.len == 0 && (why != nullptr || tls_session_ready(dialled)));
    buf_deinit(&said[0]);
    buf_deinit(&said[1]);
    buf_deinit(&plain);
    return why;
}

bool sim_tls_greet(struct sim_node *dialled, struct sim_node *by, unsigned link)
{
    struct connection *connection = connection_of(dialled, by);
    connection_close(connection);
    connection->link = link;
    struct tls_session *theirs = tls_session_create(dialled->tls, false);
    struct tls_session *ours = tls_session_create(by->tls, true);
    connection->ends[dialled->idx > by->idx] = theirs;
    connection->ends[dialled->idx < by->idx] = ours;
    const char *why = greet(ours, theirs, (unsigned[]){by->idx, dialled->idx});
    /* As node/net/link/handshake.c has it: who says who it is has to prove it. */
    if (why == nullptr && (tls_session_peer_id(ours) != dialled->node_id ||
                           tls_session_peer_id(theirs) != by->node_id)) {
        why = "its certificate is another node's";
    }
    if (why != nullptr) {
        sim_note(by->sim, "refused", by->idx, dialled->idx);
        sim_glue_refused(by, dialled, why);
        connection_close(connection);
    }
    return why == nullptr;
}

bool sim_tls_admits(const struct sim_node *node, struct tls *stranger)
{
    struct tls_session *ours = tls_session_create(node->tls, false);
    struct tls_session *theirs = tls_session_create(stranger, true);
    bool admitted = greet(theirs, ours, (unsigned[]){node->idx, node->idx}) == nullptr &&
                    tls_session_peer_id(ours) != 0;
    tls_session_destroy(ours);
    tls_session_destroy(theirs);
    return admitted;
}

bool sim_tls_still_trusts(const struct sim_node *node, const struct sim_node *peer)
{
    const struct tls_session *end = connection_of(node, peer)->ends[node->idx > peer->idx];
    return !node->sim->config.sealed || tls_session_is_trusted(end, node->tls);
}

bool sim_tls_carry(const struct sim_node *to, struct sim_arrival *arrival)
{
    const struct sim *sim = to->sim;
    struct connection *connection = connection_of(to, &sim->nodes[arrival->peer]);
    if (!sim->config.sealed || arrival->len == 0) {
        return true;
    }
    if (connection->link != arrival->link) {
        return false;
    }
    struct buf *sealed = &sim->tls->sealed;
    struct buf *plain = &sim->tls->plain;
    buf_clear(sealed);
    buf_clear(plain);
    unsigned receiver = to->idx > arrival->peer;
    tls_session_send(connection->ends[1 - receiver], slice_from(arrival->bytes, arrival->len),
                     sealed);
    size_t len = sealed->len;
    enum status st =
        tls_session_receive(connection->ends[receiver], buf_slice(sealed), plain, sealed);
    CHECK(st == STATUS_OK && plain->len == arrival->len && sealed->len == len);
    memcpy(arrival->bytes, plain->base, plain->len);
    return true;
}
