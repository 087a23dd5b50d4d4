/* libuv's uv_get_constrained_memory() does not serve here, because it ignores the groups above. */
#include "node/os/cgroup.h"

#include <ctype.h>
#include <limits.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "fsm/base/alloc.h"
#include "fsm/base/units.h"

#define GROUP_LEN 2048u
#define LIMIT_LEN 32u

struct hierarchy {
    const char *prefix; /* of its line in /proc/self/cgroup, after the number */
    const char *mount;
    const char *limit_file;
};

/* A machine may have both versions. Version 1 then controls the memory, if it has such a line. */
static const struct hierarchy version_1 = {":memory:", "/sys/fs/cgroup/memory",
                                           "memory.limit_in_bytes"};
static const struct hierarchy version_2 = {"::", "/sys/fs/cgroup", "memory.max"};

struct cgroup {
    const struct hierarchy *hierarchy; /* NULL: the process is in no group */
    char group[GROUP_LEN];             /* its path below the mount */
};

/* Returns the longest end of a group's path that exists below the mount. A container may be told
 * the host's path, although only its own part of the tree is mounted. */
static const char *visible_part(const char *mount, const char *group)
{
    for (const char *part = strchr(group, '/'); part != NULL; part = strchr(part + 1, '/')) {
        char path[PATH_MAX];
        (void)snprintf(path, sizeof path, "%s%s", mount, part);
        if (access(path, F_OK) == 0) {
            return part;
        }
    }
    return "";
}

static bool find_group(const struct hierarchy *hierarchy, char out_group[GROUP_LEN])
{
    FILE *file = fopen("/proc/self/cgroup", "re");
    if (file == NULL) {
        return false;
    }
    bool found = false;
    char line[GROUP_LEN];
    while (!found && fgets(line, sizeof line, file) != NULL) {
        line[strcspn(line, "\n")] = '\0';
        const char *rest = line + strcspn(line, ":");
        found = strncmp(rest, hierarchy->prefix, strlen(hierarchy->prefix)) == 0;
        if (found) {
            (void)snprintf(out_group, GROUP_LEN, "%s", visible_part(hierarchy->mount, rest));
        }
    }
    (void)fclose(file);
    return found;
}

struct cgroup *cgroup_create(void)
{
    struct cgroup *cgroup = xmalloc(sizeof *cgroup);
    cgroup->hierarchy = find_group(&version_1, cgroup->group)   ? &version_1
                        : find_group(&version_2, cgroup->group) ? &version_2
                                                                : NULL;
    return cgroup;
}

void cgroup_destroy(struct cgroup *cgroup)
{
    free(cgroup);
}

/* Returns UINT64_MAX if the file is missing or says "max". */
static uint64_t read_limit(const char *path)
{
    FILE *file = fopen(path, "re");
    if (file == NULL) {
        return UINT64_MAX;
    }
    char text[LIMIT_LEN];
    bool limited = fgets(text, sizeof text, file) != NULL && isdigit((unsigned char)text[0]);
    (void)fclose(file);
    return limited ? strtoull(text, NULL, 10) : UINT64_MAX;
}

uint64_t cgroup_memory_limit(const struct cgroup *cgroup)
{
    uint64_t limit = UINT64_MAX;
    if (cgroup->hierarchy == NULL) {
        return limit;
    }
    size_t group_len = strlen(cgroup->group);
    for (size_t len = 0; len <= group_len; len++) {
        if (len == group_len || cgroup->group[len] == '/') {
            char path[PATH_MAX];
            (void)snprintf(path, sizeof path, "%s%.*s/%s", cgroup->hierarchy->mount, (int)len,
                           cgroup->group, cgroup->hierarchy->limit_file);
            limit = min_u64(limit, read_limit(path));
        }
    }
    return limit;
}
