/* What the parts of the service share: the service, and one call.
 *
 * A call lives from its message to the moment when its reply is written or its connection is gone;
 * what was asked is kept until it is answered. Whoever is asked (dispatcher, node) may still hold
 * it in between; `state` says who does:
 *
 *   message ──► ASKED ──reply──► REPLYING ──written──► freed
 *                 │ connection gone
 *                 └── the dispatcher or a task forgets it, freed
 */
#ifndef NODE_API_SERVICE_INTERNAL_H_
#define NODE_API_SERVICE_INTERNAL_H_

#include "fsm/base/buf.h"
#include "fsm/base/list.h"
#include "node/api/service.h"
#include "node/api/shared_owners.h"

/* Bytes of a message kept inside the call; a single-key request with metadata fits. */
#define MESSAGE_INLINE_LEN 2048u

enum call_state {
    CALL_STATE_ASKED,
    CALL_STATE_REPLYING,
};

/* The node has it until it calls on_task_done. */
struct task {
    struct service *service;
    struct service_call *call; /* NULL once that is answered or gone */
    struct loop_timer *timer;  /* at the call's deadline */
};

struct subscription {
    struct dispatch_watch watch;
    struct service_call *call;
    struct list link; /* in the service's */
};

struct service_call {
    struct api_call api;
    struct dispatch_call dispatch;
    struct service *service;
    struct list free_link;
    struct proto_request request;
    enum call_state state;
    int32_t pid; /* of the caller */
    uint64_t submitted_ns;
    bool saves;                    /* it asks for a snapshot, and at first for a point of the log */
    bool dispatched;               /* the dispatcher wants to hear whether the reply was written */
    struct task *task;             /* borrowed; NULL unless it waits for one */
    struct loop_timer *part_timer; /* owned; NULL unless it waits for a snapshot's first part */
    struct subscription *subscription; /* owned; NULL unless it watches */
    struct subscription *subscriber;   /* borrowed; of a message with changes: for whom */
    size_t sent_len;
    uint8_t invite[INVITE_HASH_LEN]; /* cluster_invite, cluster_revoke: what the operation names */
    struct buf join_token;           /* cluster_invite: the reply, once the cluster knows it */
    uint8_t *message_long;           /* owned; NULL where the inline bytes suffice */
    struct key_item *keys;           /* owned; NULL where the one inline suffices */
    struct key_item key;
    uint8_t message[MESSAGE_INLINE_LEN];
};

struct service {
    struct service_config config;
    struct api *api;
    struct proto_decoder *decoder;
    struct buf reply;
    struct list pool;
    uint32_t pool_count;
    uint32_t tasks; /* that the node has not ended yet */
    struct list watchings;
    struct shared_owners owners;
    struct service_stats stats;
};

/* --- service_call.c */

struct service_call *call_take(struct service *service);
void call_put(struct service_call *call);

/* The message's bytes, in memory that lives as long as the call. */
struct slice call_keep_message(struct service_call *call, struct slice message);

/* The decoder's arrays live until it is used again; the call needs its keys for longer. Returns how
 * many bytes that takes beside the call itself. */
size_t call_keep_keys(struct service_call *call);

/* Nobody looks at what was asked any more; what is inline goes with the call. */
void call_forget_request(struct service_call *call);

uint64_t call_deadline_of(const struct service_call *call, uint64_t now_ns);

void call_answer(struct service_call *call, const struct proto_reply *reply);
void call_answer_error(struct service_call *call, enum status status, const char *detail,
                       const struct violation *violation);

/* Frees the fields. */
void call_answer_fields(struct service_call *call, struct fields *fields);

/* --- service_watch.c */

void call_watch(struct service_call *call);

/* What a connection leaves unread is bounded for one stream. NULL: it has none. */
struct subscription *subscription_of(struct service *service, const struct api_conn *conn);

/* The call is over, and all that was told before it. */
void subscription_end(struct service_call *call);

/* --- service_task.c */

void call_ask_task(struct service_call *call);

#endif
