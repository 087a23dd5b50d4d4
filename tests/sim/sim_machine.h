/* What the product asks its machine for without saying which node wants it: chance, and the wall
 * clock.
 *
 * OpenSSL and libsodium draw here as well, so that keys, node ids, which are hashes of keys, and
 * the lengths of signatures are the same each time a seed is played, with the same libraries. */
#ifndef TESTS_SIM_SIM_MACHINE_H_
#define TESTS_SIM_SIM_MACHINE_H_

#include <stdint.h>

#define SIM_MACHINE_START_S 1800000000u /* the right date when a run begins: some day in 2027 */

struct sim;

/* Everything from here on belongs to this run; one at a time. */
void sim_machine_begin(const struct sim *sim);

/* The product's calls from now on come from the machine of this node. */
void sim_machine_run_on(unsigned idx);

/* That machine's wall clock is ahead by so much, or behind. True if that is a change. */
bool sim_machine_set_date(unsigned idx, int64_t error_s);

#endif
