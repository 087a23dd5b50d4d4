/* Derives the time from the wall clocks of several machines.
 *
 * Certificates expire by the wall clock, and any single clock may be wrong by years, or jump. A
 * node with a wrong clock is still a member, so it uses the time that most members' clocks show. */
#ifndef NODE_CLUSTER_TRUST_MAJORITY_CLOCK_H_
#define NODE_CLUSTER_TRUST_MAJORITY_CLOCK_H_

#include <stdint.h>

#define MAJORITY_CLOCK_CLOCKS_MAX 64u
#define MAJORITY_CLOCK_SKEW_S     300u /* clocks that differ by at most this many seconds agree */

/* Returns the first of `clocks_s` (seconds since 1970) with which more than half of the clocks
 * agree, counting itself. Returns 0 if there is none. */
uint64_t majority_clock_s(const uint64_t *clocks_s, unsigned count);

#endif
