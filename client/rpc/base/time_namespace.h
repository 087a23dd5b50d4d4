/* The offset of a process's CLOCK_BOOTTIME in its time namespace (time_namespaces(7)). A deadline
 * travels as an instant of that clock, so both ends of the local API need it. */
#ifndef CLIENT_RPC_BASE_TIME_NAMESPACE_H_
#define CLIENT_RPC_BASE_TIME_NAMESPACE_H_

#include <stdint.h>

/* Returns how far a process's clock is ahead of the host's (Linux's initial time namespace);
 * negative if it is behind. `process` is its directory in /proc: "self" or a pid. Returns 0 if
 * /proc does not say. */
int64_t time_namespace_offset_ns(const char *process);

/* Converts the instant `at_ns` to a clock that is `ahead_ns` ahead of the one it was read from. The
 * result is clamped to 1..UINT64_MAX, because 0 means "no deadline" in a request. */
uint64_t time_namespace_shift(uint64_t at_ns, int64_t ahead_ns);

#endif
