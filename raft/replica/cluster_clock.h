/* The leader's side of the cluster clock: which stamp the next log entry carries.
 *
 * Leases end by the replicated cluster clock, and that clock moves only when an entry with a later
 * stamp is applied (docs/design.md, "Time"). So the leader is the only node that turns real time
 * into cluster time, and this module is the only place where it does. Three rules, which back
 * promises of docs/protocol.md:
 *
 *   - stamps never go back and never run faster than the leader's own monotonic clock (P3)
 *   - a stamp is never more than CLUSTER_CLOCK_LEAD_MS past the last stamp that was committed (P12)
 *   - real time that was cut off by that limit is lost permanently and is not caught up later (P12)
 *
 * Pure: the caller passes its clock in. Driven by raft/replica/replica, which owns one of these
 * while its node leads. */
#ifndef RAFT_REPLICA_CLUSTER_CLOCK_H_
#define RAFT_REPLICA_CLUSTER_CLOCK_H_

#include <stdint.h>

/* How far the clock may run ahead of what a majority has on disk. Twice the interval at which a
 * leader commits a stamp while anything depends on time (250 ms): one late commit costs nothing, a
 * stalled one stops the clock. */
#define CLUSTER_CLOCK_LEAD_MS 500u

struct cluster_clock {
    /* The cluster time at base_local_ns. Unlike a stamp, it is not rounded down to milliseconds. */
    uint64_t base_cluster_ns;
    /* The leader's monotonic clock (which counts suspend) at the last update. */
    uint64_t base_local_ns;
    uint64_t committed_ms; /* the largest stamp known to be committed */
    /* Real time that the cluster clock skipped in this term because commits stalled. It only feeds
     * a metric. */
    uint64_t lost_ns;
};

/* Start a term: the clock stands at `applied_ms`, the stamp of the last applied entry, when the
 * local clock shows `now_ns`. Call once everything before the term is applied, not earlier. */
void cluster_clock_start(struct cluster_clock *clock, uint64_t applied_ms, uint64_t now_ns);

/* The stamp, in milliseconds, for an entry that is closed at `now_ns`. Read `now_ns` after the
 * entry's last command came off its socket, and add nothing to the entry afterwards. */
uint64_t cluster_clock_stamp(struct cluster_clock *clock, uint64_t now_ns);

/* Records at local time `now_ns` that an entry stamped `stamp_ms` is committed, which lets the
 * clock run further. Stamps may be reported late, twice or out of order. */
void cluster_clock_committed(struct cluster_clock *clock, uint64_t stamp_ms, uint64_t now_ns);

#endif
