/* Every public call first advances the clock to the present, and discards any time beyond
 * CLUSTER_CLOCK_LEAD_MS past the last committed stamp. This happens before a commit can raise that
 * limit, so discarded time never comes back. */
#include "raft/replica/cluster_clock.h"

#include "fsm/base/check.h"
#include "fsm/base/units.h"

static void advance(struct cluster_clock *clock, uint64_t now_ns);

void cluster_clock_start(struct cluster_clock *clock, uint64_t applied_ms, uint64_t now_ns)
{
    *clock = (struct cluster_clock){
        .base_cluster_ns = ms_to_ns(applied_ms),
        .base_local_ns = now_ns,
        .committed_ms = applied_ms,
    };
}

uint64_t cluster_clock_stamp(struct cluster_clock *clock, uint64_t now_ns)
{
    advance(clock, now_ns);

    uint64_t stamp_ms = ns_to_ms_floor(clock->base_cluster_ns);
    CHECK(stamp_ms <= clock->committed_ms + CLUSTER_CLOCK_LEAD_MS);
    return stamp_ms;
}

void cluster_clock_committed(struct cluster_clock *clock, uint64_t stamp_ms, uint64_t now_ns)
{
    advance(clock, now_ns);

    /* Only a stamp that this clock gave can come back. */
    CHECK(ms_to_ns(stamp_ms) <= clock->base_cluster_ns);
    clock->committed_ms = max_u64(clock->committed_ms, stamp_ms);
}

static void advance(struct cluster_clock *clock, uint64_t now_ns)
{
    CHECK(now_ns >= clock->base_local_ns);

    uint64_t raw_ns = clock->base_cluster_ns + (now_ns - clock->base_local_ns);
    uint64_t limit_ns = ms_to_ns(clock->committed_ms + CLUSTER_CLOCK_LEAD_MS);
    if (raw_ns > limit_ns) {
        clock->lost_ns += raw_ns - limit_ns;
        raw_ns = limit_ns;
    }
    clock->base_cluster_ns = raw_ns;
    clock->base_local_ns = now_ns;
}
