/* Tells a process from its descendants. The pid alone does not: a child in a new PID namespace may
 * have its parent's, and a grandchild may be given one that has become free. */
#ifndef CLIENT_RPC_PROCESS_H_
#define CLIENT_RPC_PROCESS_H_

#include <stdint.h>

/* The same in all threads of a process, and another in each process that has inherited its memory.
 * Never 0. Takes no lock after the first call. */
uint64_t process_stamp(void);

#endif
