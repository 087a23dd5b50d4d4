/* Warns if the cluster's settings let the lease table outgrow this node's memory limit. Every voter
 * holds the same table, so the kernel would kill all voters with that limit together. */
#ifndef NODE_SERVER_BASE_MEMORY_CHECK_H_
#define NODE_SERVER_BASE_MEMORY_CHECK_H_

#include <stdint.h>

struct context;
struct memory_check;

struct memory_check *memory_check_create(struct context *context);
void memory_check_destroy(struct memory_check *check);

/* Compares the settings with the limit every few seconds, since both can change, and logs each new
 * warning. Call it at the end of each iteration of the event loop. */
void memory_check_turn(struct memory_check *check, uint64_t now_ns);

/* Returns the warning with its way out, or "" if there is none. */
const char *memory_check_warning(const struct memory_check *check);

/* Returns about how many leases and tombstones together fit the memory limit, if the settings allow
 * more than that. Otherwise returns 0. */
uint64_t memory_check_capacity(const struct memory_check *check);

#endif
