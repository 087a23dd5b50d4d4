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

/* How far the leader's cluster clock may run ahead of the time in the last committed entry. While
 * anything depends on time, the leader commits its clock every 250 ms. The limit is twice that, so
 * one late commit has no effect, but the clock stops if commits stall. */
#define CLUSTER_CLOCK_LEAD_MS 500u

struct cluster_clock {
    /* The cluster time at the clock's last update, in nanoseconds. Unlike the times written to log
     * entries, it is not rounded down to milliseconds. */
    uint64_t base_cluster_ns;
    /* The leader's monotonic clock (which counts suspend) at the last update. */
    uint64_t base_local_ns;
    /* The latest cluster time that a committed log entry is known to carry. */
    uint64_t committed_ms;
    /* Real time that the cluster clock skipped in this term because commits stalled. It only feeds
     * a metric. */
    uint64_t lost_ns;
};

/* Starts a new leader's cluster clock at `applied_ms`, the time in the last applied entry; `now_ns`
 * is the local clock. Call it only once all entries of earlier terms are applied. No CHECK: the
 * clock does not see the log. */
void cluster_clock_start(struct cluster_clock *clock, uint64_t applied_ms, uint64_t now_ns);

/* Returns the cluster time, in milliseconds, to write into a log entry that is submitted at the
 * local time `now_ns`. Read `now_ns` after the entry's last command was received, and add no
 * command to the entry afterwards. No CHECK: the clock sees no command. */
uint64_t cluster_clock_stamp(struct cluster_clock *clock, uint64_t now_ns);

/* Records at local time `now_ns` that an entry which carries the cluster time `stamp_ms` is
 * committed. The cluster clock may run only a little ahead of committed times, so this lets it run
 * further. Entries may be reported late, twice or out of order. */
void cluster_clock_committed(struct cluster_clock *clock, uint64_t stamp_ms, uint64_t now_ns);

#endif
