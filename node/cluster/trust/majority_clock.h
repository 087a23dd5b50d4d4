/* What time it is, by the wall clocks of several machines.
 *
 * Certificates end by the wall clock, and any single one may be wrong by years, or jump. A node
 * whose clock is wrong is still a member, so it believes what most members' clocks say. Pure. */
#ifndef NODE_CLUSTER_TRUST_MAJORITY_CLOCK_H_
#define NODE_CLUSTER_TRUST_MAJORITY_CLOCK_H_

#include <stdint.h>

#define MAJORITY_CLOCK_CLOCKS_MAX 64u
#define MAJORITY_CLOCK_SKEW_S     300u /* so far apart clocks still agree */

/* The first of these clocks, in seconds since 1970, that more than half of them agree with, itself
 * included; 0: there is none. */
uint64_t majority_clock_s(const uint64_t *clocks_s, unsigned count);

#endif
