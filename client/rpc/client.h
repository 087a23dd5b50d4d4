/* The client's struct and internal functions, for the rest of the library and for tests. */
#ifndef CLIENT_RPC_CLIENT_H_
#define CLIENT_RPC_CLIENT_H_

#include <stdatomic.h>

#include "client/protocol/protocol.h"
#include "client/rpc/base/io.h"
#include "client/tenure.h"
#include "fsm/base/units.h"

#define CLIENT_IDLE_MAX 64u /* the most idle connections that a client keeps for reuse */

/* How long past its deadline a call waits for the reply. The node reports a timeout just after the
 * deadline, and that reply may say that the request was certainly not executed. */
#define CLIENT_ANSWER_GRACE_NS (50 * NS_PER_MS)

struct generated_owner;
struct lines;
struct pooled_conn;
struct remote;
struct remote_need;

/* What an embedded node wants to know of its clients. */
struct client_host {
    /* Called with 1 before tenure_client_shutdown() stops sandboxes, and with -1 afterwards. */
    void (*on_shutdown)(struct client_host *host, int change);
    void (*on_release)(struct client_host *host); /* the client is being destroyed */
};

/* The client's end of its locks, which a higher layer implements (lock_set.h). */
struct client_locks {
    /* Called in place of the client's destruction. It calls tenure_client_destroy() again once no
     * lock needs the client. */
    void (*on_destroy)(struct client_locks *locks);
};

struct tenure_client {
    const struct io *io;
    /* NULL unless the client comes from tenure_node_client(). */
    struct client_host *host;
    char *socket;          /* a path, or a URL */
    struct remote *remote; /* NULL unless `socket` is a URL; `io` is then its io */
    char *ns;
    char *owner; /* the configured owner name; NULL if each process generates its own */
    uint64_t deadline_ms;
    _Atomic(struct generated_owner *) made;
    _Atomic(struct lines *) lines;        /* NULL until an acquire waits */
    _Atomic(struct client_locks *) locks; /* NULL until a lock is acquired */
    atomic_bool has_connected;            /* true once a call has reached a node */
    _Atomic uint32_t last_id;
    _Atomic(struct pooled_conn *) idle[CLIENT_IDLE_MAX];
    /* An idle connection that keeps its large buffers, for reuse by the next call with many keys;
     * NULL if there is none. */
    _Atomic(struct pooled_conn *) idle_bulk;
    /* If this is a view (a second handle made by client_init_view()), the client that it was made
     * from; otherwise NULL. */
    struct tenure_client *parent;
    /* If this is a view (a second handle made by client_init_view()), the connection that it keeps
     * to itself instead of returning it to the shared pool. */
    _Atomic(struct pooled_conn *) dedicated;
};

/* Initializes `view` as a second handle on `client`. A view makes calls as `client` does, but keeps
 * the connection of its last call to itself, so that other callers cannot starve it. It takes one
 * from the client's pool when it has none. The view borrows `client`; end it with
 * pooled_conn_move(view, client). */
void client_init_view(struct tenure_client *view, struct tenure_client *client);

/* If `client` is a view (a second handle on a client; see client_init_view()), returns the client
 * that it was made from. Otherwise returns `client`. */
static inline struct tenure_client *client_root(struct tenure_client *client)
{
    return client->parent != nullptr ? client->parent : client;
}

/* Stores a call's timeout in *out_ms: `given_ms`, or the client's default if that is 0. Returns
 * INVALID if the timeout is out of range. */
enum tenure_error client_deadline(const struct tenure_client *client, uint64_t given_ms,
                                  uint64_t *out_ms, struct tenure_failure *out_failure);

/* Allocates `count` consecutive request ids, none of them 0, and returns the first. */
uint32_t client_draw_ids(struct tenure_client *client, uint32_t count);

/* Builds the request for a lease call, leaving its id and deadline unset. `keys` must have room for
 * the call's items. The request borrows `keys` and the strings of `call`. */
struct proto_request client_request(struct tenure_client *client, enum proto_method method,
                                    const struct tenure_call *call, struct key_item *keys);

/* Gives the request `count` permits, at most PERMITS_MAX. It borrows their keys, and `room`, which
 * must have that many elements. */
void client_add_permits(struct proto_request *request, const struct tenure_permit *permits,
                        size_t count, struct permit *room);

/* When a call began, and what ends it if no reply comes. */
struct call_timing {
    uint64_t deadline_ms; /* the timeout; 0 means the client's default */
    int cancel_fd;        /* ends the call once it is readable; 0 if there is none */
    uint64_t since_ns;    /* when the wait began that this request continues; 0 if there is none */
};

/* Sends a request of any method and waits for its reply, retrying until the deadline where that is
 * safe. */
enum tenure_error client_call(struct tenure_client *client, struct proto_request *request,
                              struct call_timing timing, struct tenure_reply **out_reply,
                              struct tenure_failure *out_failure);

/* Like tenure_acquire(). If `lock_key` is not NULL, the call is for a lock on that key: its owner
 * has no lease, and it stands in the line of `lock_key`, even if only a permit names that key. */
enum tenure_error client_acquire(struct tenure_client *client, const struct tenure_permit_call *ask,
                                 const char *lock_key, struct tenure_reply **out_reply,
                                 struct tenure_failure *out_failure);

/* Decodes the resume string of a watch or a description, which has two hexadecimal digits for each
 * byte. Returns false if it is malformed, or does not fit `out_bytes`. */
bool client_read_resume(const char *text, struct buf *out_bytes);

/* Like tenure_client_create(), but the client does all I/O through `io`, which must outlive it. */
enum tenure_error client_create_with(const struct io *io, const struct tenure_options *options,
                                     struct tenure_client **out_client,
                                     struct tenure_failure *out_failure);

/* Opens a connection, as io.connect() does. Only a client with a URL can spend time on that, and
 * uses `need`. */
[[nodiscard]] enum status client_connect(struct tenure_client *client,
                                         const struct remote_need *need, int *out_conn);

/* Fills *out_failure for a node that cannot be reached, naming the socket and what is wrong with
 * it. Returns the error that corresponds to `status`. */
enum tenure_error client_fail_connect(const struct tenure_client *client, enum status status,
                                      struct tenure_failure *out_failure);

#endif
