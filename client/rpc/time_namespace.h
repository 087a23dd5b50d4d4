/* The offset of a process's CLOCK_BOOTTIME in its time namespace (time_namespaces(7)). A deadline
 * travels as an instant of that clock, so both ends of the local API need it. */
#ifndef CLIENT_RPC_TIME_NAMESPACE_H_
#define CLIENT_RPC_TIME_NAMESPACE_H_

#include <stdint.h>

/* How far the clock of that process is ahead of the clock of the initial time namespace; negative:
 * behind. `process` is its folder in /proc: "self" or a pid. 0 where /proc does not tell. */
int64_t time_namespace_offset_ns(const char *process);

/* The instant on a clock that is `ahead_ns` ahead of the one that it was read on. Saturates at 1
 * and UINT64_MAX, since 0 means "none" in a request. */
uint64_t time_namespace_shift(uint64_t at_ns, int64_t ahead_ns);

#endif
