/* Small limits, as in FoundationDB's simulator: the seed shrinks the product's bounded tables and
 * queues to a few places, so that a few clients fill them and failovers meet them full. */
#ifndef TESTS_SIM_SIM_LIMITS_H_
#define TESTS_SIM_SIM_LIMITS_H_

struct op;
struct sim;

/* Chooses what each LIMIT of fsm/base/limit.h is in this run. Without `small_limits` in the run's
 * configuration, all keep their values. */
void sim_limits_begin(const struct sim *sim);

/* Adds the cluster settings that this run shrinks to a `configure` operation. */
void sim_limits_configure(struct op *op);

#endif
