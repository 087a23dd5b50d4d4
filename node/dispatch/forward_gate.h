/* The leader's side of forwarding: which frames of other nodes may become proposals here.
 *
 * Refused as certainly not done: what is meant for another term, what comes to a node that does not
 * lead or does not serve yet, what is past its deadline, what waited to be read while this node's
 * loop stalled, what is no command that a node may forward, and more than
 * FORWARD_GATE_IN_FLIGHT_MAX of one peer at once. A frame whose number does not grow is a copy that
 * the network made, and is dropped without a word: the sender believes what was said of the first
 * one.
 *
 * An ephemeral node may forward operations on leases, and no administrator's.
 *
 * Nothing is ever forwarded again from here. Pure. */
#ifndef NODE_DISPATCH_FORWARD_GATE_H_
#define NODE_DISPATCH_FORWARD_GATE_H_

#include "fsm/command_codec.h"
#include "node/net/peer_frame.h"

#define FORWARD_GATE_PEERS_MAX     1024u
#define FORWARD_GATE_IN_FLIGHT_MAX 4096u /* of one peer: all that its router can have */
#define FORWARD_GATE_STALL_NS      (500u * NS_PER_MS) /* a longer stall makes what waited suspect */
#define FORWARD_GATE_SUSPECT_NS    (50u * NS_PER_MS) /* so long after it, all that waited is read */

struct forward_gate;

/* What this node is when a frame comes. */
struct forward_gate_self {
    bool leader;
    bool serving;
    uint64_t term;
    uint32_t format; /* the newest that commands may need */
    bool unreported; /* a member has not reported its format, so that may rise soon */
};

enum forward_verdict {
    FORWARD_VERDICT_ACCEPT, /* propose it, then forward_gate_done */
    FORWARD_VERDICT_REFUSE, /* answer with the status */
    FORWARD_VERDICT_DROP,
};

struct forward_gate *forward_gate_create(void);
void forward_gate_destroy(struct forward_gate *gate);

void forward_gate_peer_up(struct forward_gate *gate, uint64_t peer_id);
void forward_gate_peer_down(struct forward_gate *gate, uint64_t peer_id);

/* The loop stalled for so long before the input of this turn was read. */
void forward_gate_stalled(struct forward_gate *gate, uint64_t stall_ns, uint64_t now_ns);

/* True while what other hosts sent may have waited in a stall: refuse it as not done. */
bool forward_gate_suspects(const struct forward_gate *gate, uint64_t now_ns);

enum forward_verdict forward_gate_validate(struct forward_gate *gate, uint64_t peer_id,
                                           const struct frame_forward *frame,
                                           const struct forward_gate_self *self, uint64_t now_ns);

/* Why the last one was refused. */
enum status forward_gate_why(const struct forward_gate *gate);

/* An accepted one of this peer has been answered. */
void forward_gate_done(struct forward_gate *gate, uint64_t peer_id);

#endif
