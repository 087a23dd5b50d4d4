/* On the leader, keeps the forwards of a dead process ahead of the process that replaces it.
 *
 * When a node dies, its callers give their calls up and ask again at its successor. The old
 * forwards may still be in the network, or in an entry that is not committed.
 *
 * A successor with the same id replaces the old link. But one with a new id, such as an ephemeral
 * node, may succeed any peer. So when such a newcomer connects, the leader sends a probe to every
 * peer. One that answers has outlived the newcomer's start, and is not its predecessor. The leader
 * serves the newcomer once all have answered or lost their links, or after TIMEOUT_ANSWER. From
 * then on it refuses the forwards of a silent peer, until that one answers. After an answer that
 * took longer, the leader waits for TIMEOUT_DEAD instead, so that a distant peer stays served.
 *
 * A round misses a peer that is still in its handshake, and a dead process may have sent forwards
 * behind that. So the peer of each new link counts as silent until it has answered a probe.
 *
 * A read does not wait for uncommitted entries. So the leader also refuses the reads on a new link
 * until the forwards that it has accepted before are complete.
 *
 * A forward is valid in one term only, so each term begins without any of this. */
#ifndef NODE_DISPATCH_ORDER_PREDECESSORS_H_
#define NODE_DISPATCH_ORDER_PREDECESSORS_H_

#include "fsm/base/list.h"
#include "node/membership/view.h"

struct predecessors;

/* A forward that the leader has proposed. The caller unlinks it when the proposal completes. */
struct pending_forward {
    struct list link;
    uint64_t number;
};

/* The probes' tickets count up from `random`. */
struct predecessors *predecessors_create(struct replica *replica, struct outbox *outbox,
                                         struct view *view, uint64_t random);
void predecessors_destroy(struct predecessors *predecessors);

/* `is_new` is true unless this process has had a link to that id before. */
void predecessors_peer_up(struct predecessors *predecessors, uint64_t peer_id, bool is_new);
void predecessors_peer_down(struct predecessors *predecessors, uint64_t peer_id);

void predecessors_note_forward(struct predecessors *predecessors, struct pending_forward *forward);

/* Return true if the leader must refuse the peer's writes and settles, or its reads, for now. */
bool predecessors_block_write(const struct predecessors *predecessors, uint64_t peer_id);
bool predecessors_block_read(const struct predecessors *predecessors, uint64_t peer_id);

/* Returns true if the ticket of a QUERY_REPLY frame is that of one of this module's probes. */
bool predecessors_probe_answered(struct predecessors *predecessors, uint64_t peer_id,
                                 uint64_t ticket);

void predecessors_turn(struct predecessors *predecessors);
uint64_t predecessors_next_timer_ns(const struct predecessors *predecessors);

#endif
