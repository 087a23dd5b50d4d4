/* Reconfigurations that an administrator requests: transfer, remove, replace, leave. Both ends.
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
    /* The caller sets `deadline_ns`, `on_done`, `ctx`, and the request's kind, id, force and
     * dry_run. */
    struct reconfig_request request;
    uint64_t deadline_ns;

    /* Called exactly once with the result, and never from inside reconfig_submit(). OK: the change
     * is done or, in a dry run, possible. INVALID: `text` is the rule that the member breaks.
     * UNKNOWN: the change may have begun or be done. Any other status: it has not begun. `text` is
     * a sentence or empty, and is valid only during the callback. */
    void (*on_done)(struct reconfig_call *request, enum status status, const char *text);
    void *ctx;

    /* Private to reconfig.c. */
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

/* Pending requests are dropped without on_done. */
void reconfig_destroy(struct reconfig *reconfig);

/* Starts a reconfiguration request. Returns OK if on_done will follow; otherwise the request is
 * refused with OVERLOADED, CLOSING or UNINITIALISED. */
NODISCARD enum status reconfig_submit(struct reconfig *reconfig, struct reconfig_call *call);

/* Completes all pending requests: UNKNOWN if one may have begun, else CLOSING. */
void reconfig_abort(struct reconfig *reconfig);

/* Sends the requests that are due and completes those that have ended. */
void reconfig_turn(struct reconfig *reconfig);
uint64_t reconfig_next_timer_ns(const struct reconfig *reconfig);

/* The leader changed or its link broke: the next turn resends pending requests. */
void reconfig_retry_now(struct reconfig *reconfig);

/* Reports that this node is no longer a member, which completes its pending request to leave. */
void reconfig_on_removed(struct reconfig *reconfig);

/* True once a request to leave has completed with OK. */
bool reconfig_has_left(const struct reconfig *reconfig);

/* These two handle received RECONFIG_REPLY and RECONFIG frames. Malformed frames are dropped. */
void reconfig_receive_reply(struct reconfig *reconfig, struct slice payload);
void reconfig_receive_request(struct reconfig *reconfig, uint64_t peer_id, struct slice payload);

/* Returns the member to remove from a full cluster so that `joiner_id` can join
 * (reconfig_member_to_evict). Returns 0 if none qualifies, or this node is not the serving
 * leader. */
uint64_t reconfig_eviction_candidate(struct reconfig *reconfig, uint64_t joiner_id);

#endif
