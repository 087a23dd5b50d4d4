/* Reads the memory limit of this process's control group, version 1 or 2, from /sys/fs/cgroup. */
#ifndef NODE_OS_CGROUP_H_
#define NODE_OS_CGROUP_H_

#include <stdint.h>

struct cgroup;

/* Finds the process's group. Call it at the start, since the kernel may make it wait for a lock. */
struct cgroup *cgroup_create(void);
void cgroup_destroy(struct cgroup *cgroup);

/* Returns the lowest limit, in bytes, of the group and of those above it. Version 2 does not show
 * the groups outside a container. Without a limit, the result is larger than any machine's memory.
 */
uint64_t cgroup_memory_limit(const struct cgroup *cgroup);

#endif
