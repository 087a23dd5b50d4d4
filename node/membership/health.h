/* Health reports: what linked nodes say of themselves, and which voter should lead by that.
 *
 * Each node sends its report (struct frame_health) over its links when it changes. From the reports
 * a node without a leader learns whether the cluster has one, a follower learns which redundancy
 * the leader sees, and the leader learns whether another voter is better connected than itself.
 *
 * Connectivity is the number of voters that a node has a link to and then, among equals, the number
 * of all members. Leadership only ever moves to a strictly better connected voter, so while the
 * network stays as it is it comes to rest, also where nobody reaches everyone. While the network
 * keeps changing, or the chosen voter fails to take over, each attempt doubles the wait.
 *
 * A leader with a slow disk counts as the worst connected voter, so it hands over to any voter that
 * may lead. Such a node reports itself as unfit, so leadership does not return to it.
 *
 * Reports are hints: no lease, vote or term depends on them. Pure. */
#ifndef NODE_MEMBERSHIP_HEALTH_H_
#define NODE_MEMBERSHIP_HEALTH_H_

#include "fsm/base/units.h"
#include "node/membership/roles.h"
#include "node/net/peer_frame.h"

/* How long another voter must be better connected. Links to a node that starts, or to one whose
 * partition heals, come up within about a second of each other. */
#define HEALTH_TRANSFER_AFTER_NS (3 * NS_PER_S)

/* The same for a voter that sends no reports, whose connectivity is a guess: by then gossip has
 * told a member that is dead from one that is cut off from the leader. */
#define HEALTH_GUESS_AFTER_NS (10 * NS_PER_S)

#define HEALTH_DOUBLINGS_MAX 5u
#define HEALTH_FORGET_NS     (600 * NS_PER_S) /* without an attempt; then the wait is short */

struct health;

struct health *health_create(void);
void health_destroy(struct health *health);

/* True at most ten times a second: time to build this node's report. */
bool health_tick(struct health *health, uint64_t now_ns);

/* True if this report of the node itself has to be sent: it differs from the last one, or that is
 * two seconds old and may have been dropped. */
bool health_publish(struct health *health, const struct frame_health *own, uint64_t now_ns);

/* A link came up: the next tick is due at once, and publishes. */
void health_peer_up(struct health *health);
void health_peer_down(struct health *health, uint64_t peer_id);
void health_peer_silent(struct health *health, uint64_t peer_id, bool silent);
void health_receive(struct health *health, uint64_t peer_id, const struct frame_health *report);

/* Borrowed until the next call. NULL: its link is down or silent, or it is of a release that sends
 * no reports. */
const struct frame_health *health_report_of(const struct health *health, uint64_t peer_id);

/* True if that peer has a report with one of these bits of enum frame_condition. */
bool health_peer_has(const struct health *health, uint64_t peer_id, unsigned conditions);

/* The leader of the highest term that any peer follows, other than `self_id`; 0: none. */
uint64_t health_leader_of_peers(const struct health *health, uint64_t self_id);

/* Whether leadership may go to that member: a voter that keeps up and reports nothing against. */
bool health_may_lead(const struct health *health, const struct roles_view *view,
                     const struct roles_member *member);

/* Call on the leader at each tick. Returns the voter to transfer leadership to now, and counts that
 * as an attempt; 0: none. */
uint64_t health_better_leader(struct health *health, const struct roles_view *view, uint64_t term,
                              bool disk_slow);

#endif
