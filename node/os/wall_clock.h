/* The uses of the wall clock. It sets the first token of a new, restored or recovered cluster,
 * above any that an earlier cluster can have issued, and it decides when certificates and
 * invitations expire. No lease depends on it, unless a Redis client names an absolute time. */
#ifndef NODE_OS_WALL_CLOCK_H_
#define NODE_OS_WALL_CLOCK_H_

#include <stdint.h>

#define TOKEN_FLOOR_REFUSED                                                                        \
    "the wall clock is earlier than this build's date; set it, or give --token-floor"

/* Returns the value above which fencing tokens start in a new, restored or recovered cluster: Unix
 * milliseconds times 1,024. Returns 0 if the wall clock is earlier than this program's build date,
 * and so must be wrong.
 *
 * An old cluster's tokens can be above this value, after --token-floor or with a clock that was
 * ahead. A restore or recovery knows only the tokens in its own data, so only the operator can
 * compare the new ones with those that databases have seen. */
uint64_t token_floor_now(void);

/* Return the Unix time, in milliseconds and in seconds. */
uint64_t node_wall_ms(void);
uint64_t node_wall_s(void);

/* Returns the Unix time in seconds, or 0 for "unknown" if the clock is earlier than the build
 * date. */
uint64_t node_wall_known_s(void);

#endif
