/* Small limits, as in FoundationDB's simulator: the seed shrinks the product's bounded tables and
 * queues to a few places, so that a few clients fill them and failovers meet them full. */
#ifndef TESTS_SIM_SIM_LIMITS_H_
#define TESTS_SIM_SIM_LIMITS_H_

struct op;
struct sim;
struct sim_node;

/* Chooses what each LIMIT of fsm/base/limit.h is in this run. Without `small_limits` in the run's
 * configuration, all keep their values. */
void sim_limits_begin(const struct sim *sim);

/* Adds the cluster settings that this run shrinks to a `configure` operation. */
void sim_limits_configure(struct op *op);

/* Returns true if the nodes of this run have so little memory that the table meets their budget.
 * Tombstones may then be forgotten at any time. */
bool sim_limits_has_budget(void);

/* Returns true if the table takes over three quarters of some node's budget. */
bool sim_limits_is_near_budget(const struct sim *sim);

/* Call when a leader's reply to a forwarded write is dropped. That write keeps its number until
 * its node sends it again, and so stops all of that node's writes if the window is small. */
void sim_limits_note_lost_reply(const struct sim *sim);

/* Returns true if a small limit may make writes wait, so that nothing need be prompt. That is so
 * after a lost reply. It is also so if the table is near the budget, and a node has sent a write
 * again since the last call, as it does for a leader that is short of memory. */
bool sim_limits_have_delayed(const struct sim *sim);

/* Gives a node that has just started its memory. Most nodes of a run have the same. */
void sim_limits_set_memory(struct sim_node *node);

/* Fails the run if an entry has left a setting as the leader lowers it to make room. */
void sim_limits_check_settings(struct sim_node *node);

#endif
