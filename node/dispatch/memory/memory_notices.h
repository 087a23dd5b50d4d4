/* What the nodes tell each other about memory: each one's budget, and from the leader the names of
 * the largest namespaces, so that a node without a table can list them in a refusal.
 *
 * A node sends its notice when that changes, and when a link comes up. A voter whose budget is not
 * known counts as having this node's, since voters are usually alike. */
#ifndef NODE_DISPATCH_MEMORY_MEMORY_NOTICES_H_
#define NODE_DISPATCH_MEMORY_MEMORY_NOTICES_H_

#include "fsm/fsm_memory.h"
#include "node/net/outbox.h"
#include "raft/replica/replica.h"

struct memory_notices;

struct memory_notices *memory_notices_create(struct replica *replica, struct outbox *outbox);
void memory_notices_destroy(struct memory_notices *notices);

/* Set this node's notice, and send it at once if it has changed. */
void memory_notices_set_budget(struct memory_notices *notices, uint64_t budget_len);
void memory_notices_set_largest(struct memory_notices *notices, const struct fsm_ranking *largest);

void memory_notices_peer_up(struct memory_notices *notices, uint64_t peer_id);

/* Sends the notice again if a link has dropped it. Call it in each turn. */
void memory_notices_turn(struct memory_notices *notices);

/* Takes a peer's notice, and drops a malformed one. */
void memory_notices_receive(struct memory_notices *notices, uint64_t peer_id, struct slice notice);

uint64_t memory_notices_budget_of(const struct memory_notices *notices, uint64_t node_id);

/* Returns the largest budget that a majority of the voters has. A voter that has not reported its
 * budget counts with this node's. */
uint64_t memory_notices_cluster_budget(const struct memory_notices *notices);

/* Returns the names that this node or a peer has last found, with commas between them. The list may
 * be empty. */
struct slice memory_notices_largest(const struct memory_notices *notices);

#endif
