/* Tells a process from its descendants. The pid alone does not: a child in a new PID namespace may
 * have its parent's, and a grandchild may be given one that has become free. */
#ifndef CLIENT_RPC_BASE_PROCESS_H_
#define CLIENT_RPC_BASE_PROCESS_H_

#include <limits.h>

#include "client/protocol/protocol.h"

/* Returns a number that is the same in all threads of this process, and differs in every forked
 * descendant. Siblings may share it. It is never 0. Takes no lock after the first call. */
uint64_t process_stamp(void);

/* Returns the inode number of this process's PID namespace, or 0 if that is the host's or unknown.
 */
uint64_t process_pid_namespace(void);

/* Names this process's host, pid and program in the request, which then borrows `host`. */
void process_introduce(struct proto_request *request, char host[HOST_NAME_MAX + 1]);

#endif
