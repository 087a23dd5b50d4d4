/* What the files of the JSON API share: the API, and one call of it.
 *
 * A call lives from the arrival of its HTTP request until it is answered, its stream ends, or its
 * client is gone. All three end in json_call_free(), which cancels whatever is still under way. */
#ifndef NODE_API_JSON_JSON_CALL_H_
#define NODE_API_JSON_JSON_CALL_H_

#include "node/api/json/json_api.h"

struct json_api {
    struct json_api_config config;
    const struct http *http;
    bool has_tokens;
    struct buf openapi;       /* the OpenAPI file; empty until it is first asked for */
    size_t retained_len;      /* the sum of the calls' retained_len */
    uint64_t index;           /* the newest log index in a reply from the dispatcher */
    uint64_t commit_ns;       /* how long the last write without a wait took; at first UINT64_MAX */
    uint64_t caught_up_index; /* the node knew it before any request that is still unread came */
    struct access_listener listener;

    /* For json_read_order.c. */
    struct list writes; /* the calls under way that a read may have to wait for */
    uint64_t write_count;
};

/* The part of a call that only `watch` and `observe` use. */
struct json_stream {
    struct loop_timer *timer; /* owned; NULL until the stream starts */
    struct dispatch_watch watch;
    struct access_listener listener;
    bool is_watching;
    bool is_new;             /* the watch has sent nothing yet */
    bool is_slow;            /* the watch has ended because the client did not read */
    bool is_open;            /* the reply's head is sent, so an error has to be an event */
    uint64_t start_by_ns;    /* until when a refused watch is tried again; 0 if none was refused */
    uint64_t leader_seen_ns; /* watch: when this node last had a leader */
    uint64_t lease_sent;     /* observe: a hash of the last event's token and metadata */
    bool is_outdated;        /* observe: the key has changed since the read under way began */
};

/* The part of a call that only writes without `index` use. */
struct json_order {
    struct loop_timer *timer; /* owned; NULL until the call first waits */
    /* The newest log index that the node knew within 250 ms (PATIENCE_MS) of the request's arrival.
     */
    uint64_t index;
    struct dispatch_index_query query;
    bool awaits_leader;   /* the call is not submitted until `query` is answered */
    bool awaited_hang_up; /* an earlier hang-up has had time to arrive, once the timer has run */
    bool reached_leader;  /* the leader has answered `query` while the client still waited */
    bool was_overtaken;
    bool expects_continue; /* the request has the header Expect */
};

/* The part of a call that json_read_order.c uses. */
struct json_read_order {
    uint64_t key_mask;
    uint64_t write_number; /* a read waits only for writes with a lower one */
    struct list link;      /* of a write in api->writes, or of a read in that write's `reads` */
    struct list reads;
    struct loop_timer *timer; /* owned; NULL unless the call is a read that may have to wait */
    uint64_t deadline_ns;
    uint32_t turn_count;
};

/* What the dispatcher knows of a call's request. */
enum json_call_state {
    JSON_CALL_STATE_IDLE,
    JSON_CALL_STATE_ASKED,
    JSON_CALL_STATE_ANSWERED, /* it waits to hear that the reply was delivered */
};

struct json_call {
    struct json_api *api;
    struct http_request *http; /* NULL once the server has taken the request back */
    struct caller caller;
    struct login login;
    bool observes; /* the route is `observe`, and `request` is its read of the key's lease */

    /* `request` points into both of these, which the call owns. */
    struct buf message;
    struct proto_decoder *decoder;
    struct proto_request request;
    uint64_t timeout_ms;
    size_t retained_len; /* about how much memory the request takes; 0 for a small one */

    struct dispatch_call dispatch;
    enum json_call_state state;
    struct json_stream stream;
    struct json_order order;
    struct json_read_order read_order;
};

/* --- json_api.c */

/* Submits the call's request. If it is refused, ends the call. */
void json_call_submit(struct json_call *call);

/* Send a reply or an error, as the last event if a stream is open, and free the call. */
void json_call_end(struct json_call *call, const struct proto_reply *reply);
void json_call_fail(struct json_call *call, enum status status, const char *detail);

/* Ends the dispatcher's part in the call, which may then be submitted again. */
void json_call_leave_dispatcher(struct json_call *call);

/* The on_gone callback of a call's HTTP request; `ctx` is the call. */
void json_call_free(void *ctx);

/* --- json_order.c */

/* Submits a new call, now or a moment later. A write that may be ordered gets its position. */
void json_order_submit(struct json_call *call);

/* Takes each reply from the dispatcher. Returns true if it has dealt with the reply. The call
 * may then be freed already. */
bool json_order_answered(struct json_call *call, const struct proto_reply *reply);

/* Call it before an HTTP reply is sent. */
void json_order_replying(struct json_call *call);

/* Serves as dispatch_call.client_waits. */
bool json_order_client_waits(const struct dispatch_call *dispatch_call);

bool json_order_has_hung_up(const struct json_call *call);

void json_order_deinit(struct json_call *call);

/* --- json_read_order.c */

void json_read_order_init(struct json_call *call);
void json_read_order_deinit(struct json_call *call);

/* Takes each new call. Returns true for a read that this module submits later. */
bool json_read_order_defer(struct json_call *call);

/* --- json_stream.c */

/* Starts the stream of a `watch` call that is authorized and valid, or ends the call. */
void json_stream_watch(struct json_call *call);

/* Takes the lease that an `observe` call has read. Fails if the key cannot be watched. */
[[nodiscard]] enum status json_stream_observe(struct json_call *call,
                                              const struct proto_reply *reply);

/* Sends `json` as the last event of an open stream. */
void json_stream_end(struct json_call *call, struct slice json);

void json_stream_deinit(struct json_call *call);

#endif
