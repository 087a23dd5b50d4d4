/* Peer links get a third of the unreserved descriptors, since clients are far more numerous. */
#include "node/os/descriptors.h"

#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <sys/resource.h>

#include "fsm/base/units.h"

#define LINKS_PART 3u
#define PORT_PART  4u

#define PORT_CONNECTIONS_MIN 2u

/* The most descriptors that a node uses: more than it needs, and as many as close_on_fork.c
 * tracks. */
#define LIMIT_MAX 65536u

static uint64_t count_open(uint64_t limit);

bool descriptors_share(uint64_t limit, uint64_t open, struct descriptors *out_shares,
                       char out_why[DESCRIPTORS_WHY_LEN])
{
    uint64_t free_count = min_u64(sub_or_zero_u64(limit, open), LIMIT_MAX);
    if (free_count < DESCRIPTORS_MIN) {
        (void)snprintf(out_why, DESCRIPTORS_WHY_LEN,
                       "the limit of open files is %" PRIu64 " and %" PRIu64
                       " are open, but a node needs %u more: raise it to 1024 or above "
                       "(ulimit -n, or LimitNOFILE of systemd)",
                       limit, open, DESCRIPTORS_MIN);
        return false;
    }
    uint64_t rest = free_count - DESCRIPTORS_RESERVED;
    uint64_t links =
        min_u64(max_u64(rest / LINKS_PART, DESCRIPTORS_LINKS_MIN), DESCRIPTORS_LINKS_MAX);
    *out_shares =
        (struct descriptors){.links = (uint32_t)links, .callers = (uint32_t)(rest - links)};
    return true;
}

bool descriptors_share_process(struct descriptors *out_shares, char out_why[DESCRIPTORS_WHY_LEN])
{
    struct rlimit files;
    uint64_t limit = getrlimit(RLIMIT_NOFILE, &files) == 0 ? files.rlim_cur : LIMIT_MAX;
    return descriptors_share(limit, count_open(limit), out_shares, out_why);
}

static uint32_t take_part(struct descriptors *shares, uint32_t wanted, uint32_t part)
{
    uint64_t spare = sub_or_zero_u64(shares->callers, DESCRIPTORS_CALLERS_MIN);
    uint32_t taken = (uint32_t)min_u64(wanted, min_u64(shares->callers / part, spare));
    shares->callers -= taken;
    return (uint32_t)max_u64(taken, PORT_CONNECTIONS_MIN);
}

uint32_t descriptors_take(struct descriptors *shares, uint32_t wanted)
{
    return take_part(shares, wanted, PORT_PART);
}

uint32_t descriptors_take_half(struct descriptors *shares, uint32_t wanted)
{
    return take_part(shares, wanted, 2);
}

void descriptors_raise_limit(void)
{
    struct rlimit files;
    if (getrlimit(RLIMIT_NOFILE, &files) == 0 && files.rlim_cur < LIMIT_MAX) {
        files.rlim_cur = min_u64(files.rlim_max, LIMIT_MAX);
        (void)setrlimit(RLIMIT_NOFILE, &files);
    }
}

/* Counts the open descriptors, without needing /proc or a free descriptor. The kernel assigns the
 * lowest free number, so the search stops after a long stretch of unused ones. */
static uint64_t count_open(uint64_t limit)
{
    const uint64_t stretch = 1024;
    uint64_t count = 0;
    uint64_t end = stretch;
    for (uint64_t fd = 0; fd < min_u64(end, min_u64(limit, INT32_MAX)); fd++) {
        if (fcntl((int)fd, F_GETFD) != -1) {
            count++;
            end = fd + 1 + stretch;
        }
    }
    return count;
}
