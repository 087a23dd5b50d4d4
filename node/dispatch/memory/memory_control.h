/* Keeps a node within its memory. It follows the table's cost, and tells the replica and the front
 * ends what is left for them (budget.h). On the leader it also applies the rules of memory_gate.h.
 *
 * The leader keeps the table within the budget of a majority of the voters, so one small voter
 * cannot stop the cluster. A leader whose own budget is too small for the table hands over. */
#ifndef NODE_DISPATCH_MEMORY_MEMORY_CONTROL_H_
#define NODE_DISPATCH_MEMORY_MEMORY_CONTROL_H_

#include "node/dispatch/memory/budget.h"
#include "node/membership/health_monitor.h"
#include "node/membership/view.h"

struct memory_control;

/* What a proposal under way holds. It starts as all zeros. */
struct memory_claim {
    uint64_t growth_len;
    bool configures;        /* It is an operator's change of the settings. */
    uint32_t *ending_count; /* For a purge or release_all: the counter that it has raised. */
};

/* `no_vote` says that the leader will not make this node a voter or a standby. */
struct memory_control *memory_control_create(struct replica *replica, struct outbox *outbox,
                                             struct view *view, struct health_monitor *monitor,
                                             bool no_vote);

/* Close the replica first, so that no proposal is pending. */
void memory_control_destroy(struct memory_control *control);

void memory_control_set_memory(struct memory_control *control, uint64_t memory_len);
const struct memory_plan *memory_control_plan(const struct memory_control *control);

/* Returns the budget within which a leader keeps the table. */
uint64_t memory_control_cluster_budget(const struct memory_control *control);

/* Call these when the table has changed, and when the members may have. */
void memory_control_on_applied(struct memory_control *control);
void memory_control_on_view(struct memory_control *control);

void memory_control_peer_up(struct memory_control *control, uint64_t peer_id);
void memory_control_receive(struct memory_control *control, uint64_t peer_id, struct slice notice);

/* Makes room, if the table is near the budget. Call it in each turn, before the replica's. With
 * `may_propose` false it writes nothing to the log. */
void memory_control_turn(struct memory_control *control, bool may_propose);

/* Returns OK if the operation may be proposed, BUSY while room is being made for it, and otherwise
 * LIMIT. With OK it fills in the claim, for memory_control_release() when the proposal has ended.
 */
[[nodiscard]] enum status memory_control_admit(struct memory_control *control, const struct op *op,
                                               struct memory_claim *out_claim);
void memory_control_release(struct memory_control *control, struct memory_claim *claim);

/* Proposes an admitted operation as replica_propose() does. If it ends a lease whose owner has too
 * many departures, that owner also forgets some. */
[[nodiscard]] enum status memory_control_propose(struct memory_control *control,
                                                 const struct op *op,
                                                 const struct replica_command *command);

/* Returns the `detail` of a refusal for want of memory. It is valid until the next call. */
struct slice memory_control_explain(struct memory_control *control);

#endif
