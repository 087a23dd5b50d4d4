/* Requested reconfigurations: transfer, remove, replace, leave, stop. Both ends.
 *
 * The node that takes a request resends it to the current leader, which may be itself, until it is
 * done, refused or past its deadline. So a request survives a change of leader. The leader keeps no
 * list: each time it validates the request (reconfig_plan.h) and takes one step. */
#ifndef NODE_MEMBERSHIP_RECONFIG_H_
#define NODE_MEMBERSHIP_RECONFIG_H_

#include "fsm/base/list.h"
#include "node/membership/reconfig_plan.h"

struct reconfig;

/* An administrator's pending request to transfer leadership, or to remove, replace or let leave a
 * member (reconfig_plan.h). Embedded in the caller's own struct, which must live until on_done. */
struct reconfig_call {
    /* What to change. The caller sets its kind, id, force and dry_run, and also the call's
     * `deadline_ns`, `on_done` and `ctx`. */
    struct reconfig_request request;
    uint64_t deadline_ns;

    /* Called exactly once with the result, and never from inside reconfig_submit(). OK: the change
     * is done or, in a dry run, possible. INVALID: `text` is the rule that the member breaks.
     * UNKNOWN: the change may have begun or be done. Any other status: it has not begun. `text` is
     * a sentence or empty, and is valid only during the callback. */
    void (*on_done)(struct reconfig_call *request, enum status status, const char *text);
    void *ctx;

    /* Link in the list of pending calls. This field and those below are private to reconfig.c. */
    struct list link;
    uint64_t ticket;
    uint64_t ask_at_ns;
    uint64_t unanswered; /* attempts sent to a remote leader that have got no reply */
    bool answered;
    struct reconfig_verdict verdict; /* the leader's latest answer */
};

/* The modules that reconfig.c uses. All are borrowed and must outlive it. */
struct reconfig_deps {
    struct replica *replica;
    struct outbox *outbox;
    struct view *view;
    struct role_notice *notice;
    struct autopilot *autopilot;
    struct health_monitor *monitor;
};

struct reconfig *reconfig_create(const struct reconfig_deps *deps);

/* Frees the module. Pending requests are dropped without a call of their on_done callback. */
void reconfig_destroy(struct reconfig *reconfig);

/* Starts a reconfiguration request. Returns OK if on_done will follow; otherwise the request is
 * refused with OVERLOADED, CLOSING or UNINITIALISED. */
[[nodiscard]] enum status reconfig_submit(struct reconfig *reconfig, struct reconfig_call *call);

/* Completes all pending requests: UNKNOWN if one may have begun, else CLOSING. */
void reconfig_abort(struct reconfig *reconfig);

/* Call in each turn of the event loop. Sends the reconfiguration requests that are due and
 * completes those that have ended. */
void reconfig_turn(struct reconfig *reconfig);
uint64_t reconfig_next_timer_ns(const struct reconfig *reconfig);

/* Call when the leader has changed or its link broke. The next reconfig_turn() then resends the
 * pending requests. */
void reconfig_retry_now(struct reconfig *reconfig);

/* Reports that this node is no longer a member, which completes its pending request to leave. */
void reconfig_on_removed(struct reconfig *reconfig);

/* Returns true once this node's request to leave the cluster has completed with OK. */
bool reconfig_has_left(const struct reconfig *reconfig);

/* Handles the leader's reply to a reconfiguration request (a RECONFIG_REPLY frame). The function
 * below handles the request itself. Both drop malformed frames. The second returns true
 * if the peer is leaving the cluster. */
void reconfig_receive_reply(struct reconfig *reconfig, struct slice payload);
bool reconfig_receive_request(struct reconfig *reconfig, uint64_t peer_id, struct slice payload);

/* Returns the member to remove from a full cluster so that `joiner_id` can join
 * (reconfig_member_to_evict). Returns 0 if none qualifies, or this node is not the serving
 * leader. */
uint64_t reconfig_eviction_candidate(struct reconfig *reconfig, uint64_t joiner_id);

#endif
