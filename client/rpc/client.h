/* What the keeper and tests need beside the public interface: what a client is, and one on an io of
 * their own. */
#ifndef CLIENT_RPC_CLIENT_H_
#define CLIENT_RPC_CLIENT_H_

#include <stdatomic.h>

#include "client/protocol/protocol.h"
#include "client/rpc/io.h"
#include "client/tenure.h"
#include "fsm/base/units.h"

#define CLIENT_IDLE_MAX 64u /* connections that are kept while no call uses them */

/* A node that gives up at the deadline says so just after it. */
#define CLIENT_ANSWER_GRACE_NS (50 * NS_PER_MS)

struct made_owner;
struct pooled_conn;

struct tenure_client {
    const struct io *io;
    char *socket;
    char *ns;
    char *owner; /* NULL: made for each process */
    uint64_t deadline_ms;
    _Atomic(struct made_owner *) made;
    _Atomic uint32_t last_id;
    _Atomic(struct pooled_conn *) idle[CLIENT_IDLE_MAX];
    _Atomic(struct pooled_conn *) idle_bulk; /* see pooled_conn.h */
    struct tenure_client *parent;            /* NULL unless this is a view */
    _Atomic(struct pooled_conn *) dedicated; /* only a view has one */
};

/* A view makes calls as `client` does, but keeps the connection of its last call to itself, so
 * that other callers cannot starve it. It takes from the client's pool when it has none. The view
 * borrows `client`, and ends with pooled_conn_move(view, client). */
void client_init_view(struct tenure_client *view, struct tenure_client *client);

/* The client itself, or the one behind a view. */
static inline struct tenure_client *client_root(struct tenure_client *client)
{
    return client->parent != NULL ? client->parent : client;
}

/* How long a call may last that is given this long; 0: the client says it. INVALID: nobody may. */
enum tenure_error client_deadline(const struct tenure_client *client, uint64_t given_ms,
                                  uint64_t *out_ms, struct tenure_failure *out_failure);

/* The first of `count` consecutive request ids, none of them 0. */
uint32_t client_draw_ids(struct tenure_client *client, uint32_t count);

/* The request for a lease call, without id and deadline. It borrows what `call` points to, and
 * `keys`, which has room for the call's items. */
struct proto_request client_request(struct tenure_client *client, enum proto_method method,
                                    const struct tenure_call *call, struct key_item *keys);

/* As tenure_client_create; borrows `io`. */
enum tenure_error client_create_with(const struct io *io, const struct tenure_options *options,
                                     struct tenure_client **out_client,
                                     struct tenure_failure *out_failure);

/* As failure_set, for a node that cannot be reached: names the socket and what is wrong with it. */
enum tenure_error client_fail_connect(const struct tenure_client *client, enum status status,
                                      struct tenure_failure *out_failure);

#endif
