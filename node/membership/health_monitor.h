/* Measures this node's lag, exchanges health reports with its peers (health.h), and on the leader
 * transfers leadership to a voter that is better connected, or away from a slow disk. */
#ifndef NODE_MEMBERSHIP_HEALTH_MONITOR_H_
#define NODE_MEMBERSHIP_HEALTH_MONITOR_H_

#include "node/membership/health.h"

struct autopilot;
struct health_monitor;
struct outbox;
struct replica;
struct view;

/* What this node has measured, and what its peers report (health.h). */
struct dispatch_health {
    uint64_t leader_id;       /* that this node hears now, or itself; 0: none */
    uint64_t leader_of_peers; /* that a linked peer hears; 0: none */
    bool commit_stalled;      /* the leader cannot commit */
    bool leader_reports;      /* another node leads, and has reported the next two: */
    unsigned voters_missing;  /* out of reach, behind or slow */
    unsigned voters_wanted;   /* 0: its release does not say */
    bool behind;              /* a follower with a log that lags (lag.h); by so much: */
    uint64_t lag_entries;
    uint64_t lag_ms;
    unsigned conditions;        /* of this node: enum frame_condition */
    const struct health *peers; /* borrowed: their reports */
};

/* Borrows its arguments. */
struct health_monitor *health_monitor_create(struct replica *replica, struct outbox *outbox,
                                             struct view *view, struct autopilot *autopilot);
void health_monitor_destroy(struct health_monitor *monitor);

/* The peers' reports: link events and received frames go there, as in health.h. */
struct health *health_monitor_reports(struct health_monitor *monitor);

/* In each turn, after the replica's. `unfit`: the caller has a reason why this node should not
 * lead. Returns true if it began a transfer, which the replica's next turn has to carry out. */
bool health_monitor_turn(struct health_monitor *monitor, bool unfit);

void health_monitor_summary(const struct health_monitor *monitor,
                            struct dispatch_health *out_health);

/* While it is fenced, a leader reports to its peers that it cannot commit. */
void health_monitor_set_fenced(struct health_monitor *monitor, bool fenced);

/* How many voters store entries in time; 0 unless this node leads and serves. A voter with a slow
 * disk is no redundancy, but counts while the majority needs it. */
unsigned health_monitor_voters_up(struct health_monitor *monitor);

/* Of the voters that are fit to lead, the one with the longest log. 0: there is none, or this node
 * does not serve. */
uint64_t health_monitor_transfer_target(struct health_monitor *monitor);

#endif
