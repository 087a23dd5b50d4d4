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

/* The cluster's health as this node sees it: its own measurements and its peers' reports
 * (health.h). */
struct dispatch_health {
    /* The leader that this node hears from now, which may be itself; 0: none. */
    uint64_t leader_id;
    uint64_t leader_of_peers; /* another leader that a linked peer reports following; 0: none */
    bool commit_stalled;      /* the leader cannot commit */
    /* Another node leads, and its health report gave the numbers of missing and wanted voters in
     * this struct. */
    bool leader_reports;
    unsigned voters_missing; /* voters that the leader finds unreachable, lagging or slow */
    /* The configured number of voters; 0: the leader does not report it. */
    unsigned voters_wanted;
    /* This node is a follower whose log lags behind the leader's (lag.h). The fields lag_entries
     * and lag_ms say by how much. */
    bool behind;
    uint64_t lag_entries;
    uint64_t lag_ms;
    unsigned conditions;        /* this node's own problems, as bits of enum frame_condition */
    unsigned leader_conditions; /* those of the leader, which also speak of the cluster */
    const struct health *peers; /* borrowed: the peers' latest health reports */
};

/* Creates the monitor, which measures this node's health and reports it to its peers. Borrows its
 * arguments. */
struct health_monitor *health_monitor_create(struct replica *replica, struct outbox *outbox,
                                             struct view *view, struct autopilot *autopilot);
void health_monitor_destroy(struct health_monitor *monitor);

/* Returns the table of the peers' health reports. The caller passes link events and received
 * reports directly to it (health.h). */
struct health *health_monitor_reports(struct health_monitor *monitor);

/* Call in each turn of the event loop, after replica_turn(). Updates this node's lag and sends its
 * health report when due. Pass `unfit` if this node should not lead for a reason that the caller
 * knows, and `is_quarantined` if the reason is that its table differs from the majority's. Returns
 * true if it began a leadership transfer, which needs another turn of the replica. */
bool health_monitor_turn(struct health_monitor *monitor, bool unfit, bool is_quarantined);

void health_monitor_summary(const struct health_monitor *monitor,
                            struct dispatch_health *out_health);

/* Sets whether this node is fenced: kept from proposing commands by dispatch_set_fence(). A fenced
 * leader reports to its peers that it cannot commit. */
void health_monitor_set_fenced(struct health_monitor *monitor, bool fenced);

/* Returns how many voters are reachable and store entries in time; 0 unless this node leads and
 * serves. A voter with a slow disk adds no redundancy, so it counts only while the majority needs
 * it. */
unsigned health_monitor_voters_up(struct health_monitor *monitor);

/* Returns the best target for a leadership transfer: of the voters that are fit to lead, the one
 * with the longest log. Returns 0 if there is none, or this node is not the serving leader. */
uint64_t health_monitor_transfer_target(struct health_monitor *monitor);

/* Call with the ticket of each QUERY_REPLY, which may answer a probe of leader_distance.h. */
void health_monitor_probe_answered(struct health_monitor *monitor, uint64_t peer_id,
                                   uint64_t ticket);

#endif
