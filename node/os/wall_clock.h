/* What the wall clock is good for: where the tokens of a new, restored or recovered cluster begin,
 * above all that any earlier one can have drawn; and until when certificates and invitations are
 * good. It bounds who may speak, never a lease. */
#ifndef NODE_OS_WALL_CLOCK_H_
#define NODE_OS_WALL_CLOCK_H_

#include <stdint.h>

#define TOKEN_FLOOR_REFUSED                                                                        \
    "the wall clock is earlier than this build's date; set it, or give --token-floor"

/* Unix milliseconds times 1,024; 0 where the clock can't be right, since it lies before the day on
 * which this program was built. */
uint64_t token_floor_now(void);

/* Seconds since 1970. */
uint64_t node_wall_s(void);

/* The same; 0, as "not known", where token_floor_now() says 0. */
uint64_t node_wall_known_s(void);

#endif
