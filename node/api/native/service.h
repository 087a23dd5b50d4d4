/* The service behind the local API. It decodes the messages of clients, passes each request to the
 * dispatcher or to the node, and encodes the replies.
 *
 * It authorizes and validates each request. Administrators are root and the node's own user,
 * identified by the socket's peer credentials. A connection that has sent a token is its principal.
 * It keeps a request's bytes until the call is answered or its connection closes. Each call gets
 * one reply. */
#ifndef NODE_API_NATIVE_SERVICE_H_
#define NODE_API_NATIVE_SERVICE_H_

#include "node/api/native/api.h"
#include "node/api/service_node.h"
#include "node/dispatch/dispatch.h"
#include "node/os/loop.h"

struct service;

struct service_config {
    struct loop *loop;
    struct log *log;
    struct dispatch *dispatch;
    struct service_node node;
    uint32_t admin_uid; /* the uid that is an administrator in addition to root */
    bool ephemeral;     /* this node is ephemeral, so it refuses administrative requests */
};

struct service *service_create(const struct service_config *config);

/* Returns the callbacks to pass to api_open(). */
struct api_callbacks service_api_callbacks(struct service *service);
void service_set_api(struct service *service, struct api *api);

/* Frees the service. The API must be closed, and the dispatcher must have finished all of the
 * service's calls. */
void service_destroy(struct service *service);

struct service_stats {
    uint64_t in_flight;     /* calls in progress now */
    uint64_t owners_shared; /* owner names now used by several processes; see shared_owners.h */

    /* An owner name that several processes are using at once, or "" if there is none. It is valid
     * until the service handles its next request. */
    const char *owner_shared;
};
void service_stats(const struct service *service, struct service_stats *out_stats);

#endif
