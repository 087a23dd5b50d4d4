/* A table of peers in the order of their ids; a peer stays in it until its place is needed, since
 * what it has in flight outlives its link. */
#include "node/dispatch/forward_gate.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/base/check.h"

struct forwarder_peer {
    uint64_t id;
    uint64_t number; /* of its last frame since its link came up */
    uint32_t in_flight;
    bool down;
};

struct forward_gate {
    struct forwarder_peer peers[FORWARD_GATE_PEERS_MAX];
    uint32_t peer_count;
    uint64_t suspect_until_ns;
    enum status why;
    struct command_decoder *decoder;
};

static struct forwarder_peer *find(struct forward_gate *forwarder, uint64_t peer_id);
static struct forwarder_peer *find_or_add(struct forward_gate *forwarder, uint64_t peer_id);
static uint32_t place_of(const struct forward_gate *forwarder, uint64_t peer_id);
static enum status judge_command(struct forward_gate *forwarder, uint64_t peer_id,
                                 struct slice bytes, const struct forward_gate_self *self);

struct forward_gate *forward_gate_create(void)
{
    struct forward_gate *forwarder = xcalloc(1, sizeof *forwarder);
    forwarder->decoder = command_decoder_create();
    return forwarder;
}

void forward_gate_destroy(struct forward_gate *forwarder)
{
    if (forwarder != NULL) {
        command_decoder_destroy(forwarder->decoder);
        free(forwarder);
    }
}

void forward_gate_peer_up(struct forward_gate *forwarder, uint64_t peer_id)
{
    struct forwarder_peer *peer = find_or_add(forwarder, peer_id);
    if (peer != NULL) {
        peer->number = 0;
        peer->down = false;
    }
}

void forward_gate_peer_down(struct forward_gate *forwarder, uint64_t peer_id)
{
    struct forwarder_peer *peer = find(forwarder, peer_id);
    if (peer != NULL) {
        peer->down = true;
    }
}

void forward_gate_stalled(struct forward_gate *forwarder, uint64_t stall_ns, uint64_t now_ns)
{
    if (stall_ns > FORWARD_GATE_STALL_NS) {
        forwarder->suspect_until_ns = now_ns + FORWARD_GATE_SUSPECT_NS;
    }
}

bool forward_gate_suspects(const struct forward_gate *forwarder, uint64_t now_ns)
{
    return now_ns < forwarder->suspect_until_ns;
}

enum forward_verdict forward_gate_judge(struct forward_gate *forwarder, uint64_t peer_id,
                                        const struct frame_forward *frame,
                                        const struct forward_gate_self *self, uint64_t now_ns)
{
    struct forwarder_peer *peer = find_or_add(forwarder, peer_id);
    if (peer != NULL && frame->number <= peer->number) {
        return FORWARD_VERDICT_DROP;
    }
    if (peer != NULL) {
        peer->number = frame->number;
    }
    if (!self->leader) {
        forwarder->why = STATUS_NOT_LEADER;
    } else if (frame->term != self->term) {
        forwarder->why = STATUS_WRONG_TERM;
    } else if (!self->serving) {
        forwarder->why = STATUS_NOT_SERVING;
    } else if (frame->left_ms == 0) {
        forwarder->why = STATUS_DEADLINE;
    } else if (forward_gate_suspects(forwarder, now_ns)) {
        forwarder->why = STATUS_OVERLOADED;
    } else if (peer == NULL || peer->in_flight >= FORWARD_GATE_IN_FLIGHT_MAX) {
        forwarder->why = STATUS_OVERLOADED;
    } else {
        forwarder->why = judge_command(forwarder, peer_id, frame->command, self);
    }
    if (forwarder->why != STATUS_OK) {
        return FORWARD_VERDICT_REFUSE;
    }
    peer->in_flight++;
    return FORWARD_VERDICT_ACCEPT;
}

enum status forward_gate_why(const struct forward_gate *forwarder)
{
    return forwarder->why;
}

void forward_gate_done(struct forward_gate *forwarder, uint64_t peer_id)
{
    struct forwarder_peer *peer = find(forwarder, peer_id);
    CHECK(peer != NULL && peer->in_flight > 0);
    peer->in_flight--;
}

static struct forwarder_peer *find(struct forward_gate *forwarder, uint64_t peer_id)
{
    uint32_t at = place_of(forwarder, peer_id);
    bool found = at < forwarder->peer_count && forwarder->peers[at].id == peer_id;
    return found ? &forwarder->peers[at] : NULL;
}

static void forget_departed(struct forward_gate *forwarder)
{
    uint32_t kept = 0;
    for (uint32_t i = 0; i < forwarder->peer_count; i++) {
        if (!forwarder->peers[i].down || forwarder->peers[i].in_flight > 0) {
            forwarder->peers[kept++] = forwarder->peers[i];
        }
    }
    forwarder->peer_count = kept;
}

/* NULL when there is no room for another one. */
static struct forwarder_peer *find_or_add(struct forward_gate *forwarder, uint64_t peer_id)
{
    struct forwarder_peer *peer = find(forwarder, peer_id);
    if (peer != NULL) {
        return peer;
    }
    if (forwarder->peer_count == FORWARD_GATE_PEERS_MAX) {
        forget_departed(forwarder);
    }
    if (forwarder->peer_count == FORWARD_GATE_PEERS_MAX) {
        return NULL;
    }
    uint32_t at = place_of(forwarder, peer_id);
    peer = &forwarder->peers[at];
    memmove(peer + 1, peer, (forwarder->peer_count - at) * sizeof *peer);
    *peer = (struct forwarder_peer){.id = peer_id};
    forwarder->peer_count++;
    return peer;
}

/* Where the peer is, or would be: at most FORWARD_GATE_PEERS_MAX. */
static uint32_t place_of(const struct forward_gate *forwarder, uint64_t peer_id)
{
    uint32_t low = 0;
    uint32_t high = forwarder->peer_count;
    while (low < high) {
        uint32_t middle = low + (high - low) / 2;
        if (forwarder->peers[middle].id < peer_id) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

/* Only what a router makes: numbered operations, the opening of an origin, settles. The cluster's
 * own commands (birth and the like) are never forwarded. */
static enum status judge_command(struct forward_gate *forwarder, uint64_t peer_id,
                                 struct slice bytes, const struct forward_gate_self *self)
{
    struct command command;
    enum status st = command_decode(forwarder->decoder, bytes, &command);
    if (st != STATUS_OK) {
        return st;
    }
    if (op_format(&command.op) > self->format) {
        return command.op.redis && self->unreported ? STATUS_HINDERED : STATUS_INCOMPATIBLE;
    }
    enum op_forwarder allowed = op_spec(command.op.kind)->forwarder;
    bool permitted = allowed == OP_FORWARDER_ANY ||
                     (allowed == OP_FORWARDER_PERMANENT && !node_id_is_ephemeral(peer_id));
    return permitted ? STATUS_OK : STATUS_DENIED;
}
