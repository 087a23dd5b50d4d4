/* The structs that callers share with the dispatcher: a call, a watch, and the counters. */
#ifndef NODE_DISPATCH_CALL_H_
#define NODE_DISPATCH_CALL_H_

#include "client/protocol/protocol.h"
#include "node/router/waiters.h"
#include "node/router/watchers.h"

/* One call of a client. Embedded in the caller's own struct, which must live until
 * dispatch_delivered has returned. */
struct dispatch_call {
    /* Set by the caller. `request` (and all it points to) must stay as it is until on_done. Only
     * methods with a proto_method_op or that read the table; op_validate has said OK for the
     * operation with the repeats joined. One with wait_ms is submitted at the clock of that moment,
     * not of the turn's beginning (router_await). A node that lets another one in submits an
     * operation ADMIT under the method CLUSTER_INVITE: the reply has the state machine's status. */
    const struct proto_request *request;
    uint64_t deadline_ns;

    /* Exactly once, never inside dispatch_submit. The reply and what it points to are valid during
     * the call. */
    void (*on_done)(struct dispatch_call *call, const struct proto_reply *reply);
    void *ctx;

    void *internal; /* the dispatcher's own */
};

/* One stream of changes (watchers.h) for somebody on a connection of his own. Embedded in the
 * caller's own struct, which must live until dispatch_unwatch or on_end. */
struct dispatch_watch {
    /* Set by the caller. Both are called inside dispatch_turn only. */

    /* Carry these away; returns how many bytes were queued for that. */
    size_t (*on_changes)(struct dispatch_watch *watch, const struct watch_part *part);

    /* The stream has ended. `slow`: too much of it is not read, and the connection is to end too;
     * else what comes next is not remembered here, and whoever watches has to list again. */
    void (*on_end)(struct dispatch_watch *watch, bool slow);

    bool peer; /* see struct watch */

    struct watch_reader reader; /* the dispatcher's own */
};

struct dispatch_stats {
    uint64_t calls;
    uint64_t calls_waiting; /* gauge */
    uint64_t calls_unknown; /* ended UNKNOWN */
    uint64_t calls_unavailable;
    uint64_t forwards_sent;
    uint64_t forwards_received;
    uint64_t forwards_refused;
    uint64_t resubmissions;
    uint64_t settles;
    uint64_t settling; /* gauge */
    uint64_t origins;  /* opened by this node */
    uint64_t reads;
    uint64_t reads_waited_due;
    uint64_t connectivity_transfers; /* of leadership to a better connected voter, begun here */
    struct waiters_stats waiters;
    struct watchers_stats watchers;
};

#endif
