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

/* Something that an administrator wants done to a member (reconfig_plan.h). Embedded in the
 * caller's own struct, which must live until on_done. */
struct reconfig_call {
    /* Set by the caller; of the order kind, id, force and dry_run. */
    struct reconfig_request request;
    uint64_t deadline_ns;

    /* Exactly once, never inside reconfig_submit(). OK: done, or it can be; INVALID, with the rule
     * that the member breaks; UNKNOWN: it may have begun, or be done; others: not begun. `text`
     * is a sentence or empty, valid during the call. */
    void (*on_done)(struct reconfig_call *request, enum status status, const char *text);
    void *ctx;

    /* Private to reconfig.c. */
    struct list link;
    uint64_t ticket;
    uint64_t ask_at_ns;
    uint64_t unanswered; /* so many askings were sent to others and never answered */
    bool answered;
    struct reconfig_verdict verdict; /* the last one */
};

/* All borrowed. */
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

/* Refused at once, without on_done: OVERLOADED, CLOSING, UNINITIALISED. */
NODISCARD enum status reconfig_submit(struct reconfig *reconfig, struct reconfig_call *call);

/* Completes all pending requests: UNKNOWN if one may have begun, else CLOSING. */
void reconfig_abort(struct reconfig *reconfig);

/* Sends the requests that are due and completes those that have ended. */
void reconfig_turn(struct reconfig *reconfig);
uint64_t reconfig_next_timer_ns(const struct reconfig *reconfig);

/* The leader changed or its link broke: the next turn resends pending requests. */
void reconfig_retry_now(struct reconfig *reconfig);

/* This node is no member any more: a pending request to leave is done. */
void reconfig_on_removed(struct reconfig *reconfig);

/* True once a request to leave has completed with OK. */
bool reconfig_has_left(const struct reconfig *reconfig);

/* ORDER_REPLY and ORDER frames. Malformed ones are dropped. */
void reconfig_receive_reply(struct reconfig *reconfig, struct slice payload);
void reconfig_receive_request(struct reconfig *reconfig, uint64_t peer_id, struct slice payload);

/* The member to remove from a full cluster for a joining node (reconfig_member_to_evict). 0: none,
 * or this node does not serve. */
uint64_t reconfig_eviction_candidate(struct reconfig *reconfig, uint64_t joiner_id);

#endif
