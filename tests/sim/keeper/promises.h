/* What a keeper promises to its program. This module records what the program has asked for, what
 * it was told and what the keeper has sent, and ends the process at the first broken promise.
 *
 * The schedule may keep any thread waiting, so a promise about time is one about sleep: a thread of
 * the keeper must not sleep while it has work. */
#ifndef TESTS_SIM_KEEPER_PROMISES_H_
#define TESTS_SIM_KEEPER_PROMISES_H_

#include "client/keeper/keeper.h"
#include "client/rpc/pipeline.h"
#include "tests/sim/keeper/service.h"

/* What the program knows of one key. */
struct knowledge {
    bool is_wanted;    /* it was granted the key, and has not released or dropped it since */
    bool is_relied_on; /* and the last that it learned was not a loss */
    bool is_reserved;
    bool is_regranted; /* it was granted the key after the last LOST event */
    bool was_held;     /* what tenure_keeper_holds() said after the last step */
    bool is_owed;      /* the lease that it relies on was not held for a time, so LOST must come */
    bool is_final;     /* it was told of a permanent loss, and granted nothing since */
    bool has_lapsed;   /* the keeper has learned that the cluster lacks a lease that it holds */
    uint64_t token;    /* the largest that it has seen */
    /* Its token when it last let go. A grant with a smaller one has been released with it. */
    uint64_t released_token;
    enum tenure_event_kind event_kind; /* of the last event */
    uint64_t event_token;
    uint64_t lost_epoch; /* of the last LOST event */
    uint64_t renewal_ms; /* by when the next renewal must begin */
    uint64_t retry_ms;   /* until when the keeper may pause after a failed renewal */
};

/* One key of a release that is under way. */
struct release_record {
    struct list link;
    const struct tenure_item *item;
    unsigned key;
    const void *thread;
    bool lets_go;   /* it means the keeper's own lease */
    bool has_begun; /* it no longer waits for other calls */
};

/* A teardown under whose marker the program works. */
struct marker_record {
    struct list link;
    unsigned key;
    uint64_t token;
    uint64_t until_ns; /* the deadline that the program has last read */
};

struct promises {
    const struct history *history;
    struct service *service;
    struct tenure_keeper *keeper;
    struct knowledge keys[HISTORY_KEYS];
    struct list releases;
    struct list markers;
};

/* Returns the token of the keeper's lease, held or lost; 0 if it has none. */
uint64_t promises_token(const struct promises *promises, unsigned key);

/* --- What the program does and learns. */

void promises_on_grant(struct promises *promises, unsigned key, uint64_t token, uint64_t ttl_ms);
void promises_on_reusable(const struct promises *promises, unsigned key);
void promises_on_event(struct promises *promises, const struct tenure_event *event);
void promises_on_drop(struct promises *promises, unsigned key);

/* The program's release has ended, in any way, or it has dropped or torn down the lease. */
void promises_on_let_go(struct promises *promises, unsigned key);

/* Before and after a release, which borrows `record`. `outcome` is NULL after an error. */
void promises_on_release(struct promises *promises, struct release_record *record,
                         const struct tenure_item *item);
void promises_on_released(struct promises *promises, struct release_record *record,
                          const struct tenure_outcome *outcome);

/* Before and after the work of a teardown, which borrows `record`. */
void promises_on_marker(struct promises *promises, struct marker_record *record,
                        const struct tenure_outcome *granted);
void promises_on_marker_end(struct marker_record *record);

/* --- What the keeper sends and receives. */

/* A release, or any other call that is not the renewer's, is sent. */
void promises_on_call(struct promises *promises);

/* Only a lease that the program wants is renewed. One that the cluster has lost is re-established
 * as it was acquired, if the program still relies on it and has not forbidden that. */
void promises_on_renewal(struct promises *promises, const struct pipeline_call *call,
                         const struct tenure_item *item);
void promises_on_overdue(const struct promises *promises, const struct tenure_call *call);
void promises_on_renewed(struct promises *promises, const struct write *write);

/* --- Checks. */

/* After each step. The keeper believes at most 99 % as long as the table grants, short of a take,
 * purge or restore. No thread sleeps through an event, a renewal, a takeover or the end of a call
 * that it waits for. */
void promises_check(struct promises *promises);

/* The same bound holds for a teardown's marker. No two teardowns have one marker, or believe in
 * markers of one key at the same time, short of a purge or restore. */
void promises_check_marker(struct promises *promises, struct marker_record *record,
                           struct tenure_teardown *teardown);

/* After two TTLs without a fault: the table has exactly the leases that the program relies on. */
void promises_check_at_rest(const struct promises *promises);

/* After a release of all keys without a fault: neither the table nor the keeper has a lease. */
void promises_check_released(const struct promises *promises);

#endif
