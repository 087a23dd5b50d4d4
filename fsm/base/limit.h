/* Lets the simulator shrink a bounded table or queue, so that faults meet it full.
 *
 * Code that asks whether there is room compares with LIMIT(SOME_MAX). Arrays keep the constant's
 * size. In shipped programs LIMIT is the constant; tests/sim/sim_limits.c links its own limit_of().
 */
#ifndef FSM_BASE_LIMIT_H_
#define FSM_BASE_LIMIT_H_

#include <stdint.h>

#define LIMIT(constant) limit_of(#constant, constant)

/* Returns the limit that is in force for the constant of this name, which is at most `value`. */
uint32_t limit_of(const char *name, uint32_t value);

#endif
