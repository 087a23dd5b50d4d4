/* What a client needs if it has a URL instead of a socket's path (docs/protocol.md, 3.1 to 3.3).
 *
 * It is a struct io whose connections have logged in. While a caller waits on one, it probes the
 * node. If that is silent or has no leader, it searches, and breaks the connection once it has a
 * better one, which the caller gets by connecting again. Calls and pipelines also pass each request
 * and its result through the remote_call_*() functions, which look after deadline and channel.
 *
 * All functions are thread-safe, but a connection has one user at a time. Threads take turns to
 * search (search_queue.h). */
#ifndef CLIENT_RPC_REMOTE_REMOTE_H_
#define CLIENT_RPC_REMOTE_REMOTE_H_

#include "client/protocol/protocol.h"
#include "client/rpc/base/io.h"
#include "client/rpc/base/retry.h"
#include "client/rpc/remote/search_queue.h"

#define REMOTE_WHY_LEN 256u

/* How long a call that is cancelled or lost, or a client that is destroyed, tries to close its
 * channel. */
#define REMOTE_FAREWELL_NS NS_PER_S

struct remote;
struct remote_conn;

/* Reads no file and opens no connection. Returns NULL, with the broken rule in *out_rule, if `url`
 * is invalid. */
struct remote *remote_create(const char *url, const char **out_rule);

/* Tries to close a channel with a write whose outcome is unknown, so that the
 * write cannot take effect after the program has ended. All connections must be closed. */
void remote_destroy(struct remote *remote);

/* Returns the io for the connections. Its `connect` is NULL: use remote_connect(). */
const struct io *remote_io(struct remote *remote);

/* Who needs a connection, and for how long it can wait. */
struct remote_need {
    uint64_t deadline_ns;
    int cancel_fd;
    struct search_rank rank;
    bool takes_idle; /* true if a connection that has carried calls will do */
    /* NULL, unless the call is a write that cannot be repeated once it has been sent. Such a call
     * keeps here when remote_connect() first refused a node without a leader for it, or 0. */
    uint64_t *refused_ns;
};

/* Opens a connection to the client's node, or else to another, once it is the caller's turn
 * (search_queue.h). Returns OK, a status of dial_run() other than DEADLINE, INVALID if the token
 * file cannot be used, or HINDERED if OpenSSL cannot. remote_explain() then says why. */
[[nodiscard]] enum status remote_connect(struct remote *remote, const struct remote_need *need,
                                         int *out_conn);
void remote_explain(struct remote *remote, char out_why[REMOTE_WHY_LEN]);

/* Decides whether an idle connection can carry a call. If its node is in doubt, this waits until
 * that node or another has answered. Returns OK; DEADLINE if none has, and the connection should be
 * kept for later; or NOT_CONNECTED if it is broken, or the client has moved on from its node or
 * token, or should look for a node that has a leader. */
[[nodiscard]] enum status remote_reuse(struct remote *remote, int conn,
                                       const struct remote_need *need);

/* Gives an idle connection to a thread that waits in remote_connect(). Returns false, and leaves it
 * with the caller, if there is none or the connection is in doubt.
 *
 * If the client has no other (`is_last`), the connection of a wait does not go to another wait. The
 * release of what it was granted would need a handshake, for which the key's waiters would wait. */
bool remote_give(struct remote *remote, int conn, bool is_last);

/* Tells the client that a reply on `conn` is overdue. Unless the node answers its probes, the next
 * wait on `conn` searches for another node at once. */
void remote_note_overdue(struct remote *remote, int conn);

/* Tells the client that a request on `conn` was answered with `status`. Returns true if that made
 * it move on, to another node or a new token, with which the request may succeed. */
bool remote_note_answer(struct remote *remote, int conn, enum status status);

/* Like io.close(), but leaves the socket open. The caller takes over the connection. */
struct remote_conn *remote_detach(struct remote *remote, int conn);

/* The state of one call across its attempts. */
struct remote_call {
    const struct proto_request *request; /* borrowed */
    uint64_t channel_id;                 /* the channel of the last attempt; 0 if it had none */
    uint64_t epoch;                      /* the client's choice of node at the last attempt */
    bool lost;  /* an attempt may have taken effect, and its reply was lost */
    bool moved; /* the call has been repeated once because its node gave it up */
};

/* Starts a call, and lets `retry` repeat the request after a lost reply if that is safe. */
void remote_call_begin(struct remote *remote, struct remote_call *call,
                       const struct proto_request *request, struct retry *retry);

/* Returns the lane in which the request waits for a connection. */
enum search_lane remote_call_lane(const struct proto_request *request);

/* Returns true if remote_close_channel() must succeed before the request's next attempt. */
bool remote_call_waits_for_close(struct remote *remote, const struct proto_request *request);

/* Returns true if the client has an old channel to close. */
bool remote_must_close(struct remote *remote);

/* Closes the client's old channel through `conn`, if it has one. After a status other than OK,
 * only remote_reuse() can tell whether `conn` still works. */
[[nodiscard]] enum status remote_close_channel(struct remote *remote, int conn,
                                               uint64_t deadline_ns, int cancel_fd);

/* Appends the request to `out`, as it is to be sent on `conn` now. */
void remote_call_encode(struct remote *remote, struct remote_call *call, int conn,
                        const struct proto_request *request, struct buf *out);

/* Ends a write that its caller has cancelled, by closing its channel through its own connection. A
 * grant that came before the close has then arrived, and none can come later. */
void remote_call_cancel(struct remote *remote, const struct remote_call *call, int conn,
                        uint64_t deadline_ns);

/* Returns true if the request's connection stays open when the request times out. That of a grant
 * does not: its end tells the node that nobody awaits the lease. `remote` may be NULL. */
bool remote_call_keeps_conn(const struct remote *remote, const struct proto_request *request);

/* What became of one step of a call. */
struct remote_step {
    enum retry_event event;
    enum status status;
    int conn;                        /* the connection, or -1 if it is closed */
    const struct proto_reply *reply; /* for RETRY_EVENT_ANSWERED */
};

/* Like retry_step(), for a remote call. */
enum retry_action remote_call_step(struct remote *remote, struct remote_call *call,
                                   struct retry *retry, const struct remote_step *step);

#endif
