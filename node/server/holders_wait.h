/* The wait of a restore or recovery for holders that its data does not know.
 *
 * A lease that was granted in the lost part of the log leaves no trace, and its holder relies on it
 * for up to a TTL after the old cluster has stopped. Only the operator knows the longest TTL, so
 * there is no default. */
#ifndef NODE_SERVER_HOLDERS_WAIT_H_
#define NODE_SERVER_HOLDERS_WAIT_H_

#include <stddef.h>
#include <stdint.h>

/* Writes the refusal of a command without --wait-for-holders. `longest_ttl_ms` is that of the
 * leases in the data, or 0 if none is known. */
void holders_wait_demand(uint64_t longest_ttl_ms, char *out_text, size_t len);

/* Sleeps for `wait_ms`, and says so on standard error. */
void holders_wait(uint64_t wait_ms);

#endif
