/* The library's calls to the node, as the keeper makes them: each key of a call is one write of the
 * service, and each step of the calling thread moves one of these writes on. */
#ifndef TESTS_SIM_KEEPER_CALLS_H_
#define TESTS_SIM_KEEPER_CALLS_H_

#include "tests/sim/keeper/promises.h"

/* From now on the calls go to the service of `observer`, which learns of them. */
void calls_init(struct promises *observer);

#endif
