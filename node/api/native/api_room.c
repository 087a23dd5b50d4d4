/* Decides when a request has room to start (client_memory.h).
 *
 * Small requests have room of their own, so large ones never hold them up. Large ones start in the
 * order in which they arrived, but renewals and releases go first, in room of their own: a holder
 * of many leases must not lose them because others claim in bulk or flood the node. */
#include "node/api/native/api_internal.h"

static bool may_start_small(const struct api_conn *conn, size_t len);
static struct api_conn *first_large(const struct api *api);

bool api_conn_may_start(struct api_conn *conn, size_t len)
{
    struct api *api = conn->api;
    if (len <= API_SMALL_LEN) {
        return may_start_small(conn, len);
    }
    if (!list_linked(&conn->large)) {
        list_append(conn->is_urgent ? &api->large_urgent : &api->large_other, &conn->large);
    }
    if (first_large(api) != conn) {
        return false;
    }
    if (conn->is_urgent) {
        return api->memory->lens[CLIENT_USE_URGENT_CALLS] + len <= API_RETAINED_LEN_MAX &&
               client_memory_has_room(api->memory, CLIENT_USE_URGENT_CALLS);
    }
    /* Its reply will be queued whether there is room for that or not. */
    return api->retained_len + len <= API_RETAINED_LEN_MAX &&
           client_memory_has_room(api->memory, CLIENT_USE_LARGE_CALLS) &&
           client_memory_has_room(api->memory, CLIENT_USE_OUTPUT);
}

void api_conn_leave_queue(struct api_conn *conn)
{
    list_remove(&conn->large);
}

void api_conn_note_large(struct api_conn *conn, struct slice bytes)
{
    conn->is_urgent = proto_request_begins(bytes, PROTO_METHOD_RENEW) ||
                      proto_request_begins(bytes, PROTO_METHOD_RELEASE);
    if (conn->client.conn != nullptr) {
        conn_set_urgent(conn->client.conn, conn->is_urgent);
    }
}

void api_start_large(struct api *api)
{
    for (struct api_conn *conn; (conn = first_large(api)) != nullptr;) {
        if (conn->client.conn == nullptr) {
            return; /* an in-process connection asks again in every turn */
        }
        uint64_t messages = api->stats.messages;
        api_conn_resume(conn);
        if (api->stats.messages == messages && first_large(api) == conn) {
            return;
        }
    }
}

/* Forty full pipelines use up the memory for calls, and slow readers keep it. So a connection with
 * few requests has a reserve, and one with none may always ask. */
static bool may_start_small(const struct api_conn *conn, size_t len)
{
    const struct api *api = conn->api;
    const struct client_memory *memory = api->memory;
    if (api->retained_len + len <= 2 * API_RETAINED_LEN_MAX &&
        client_memory_has_room(memory, CLIENT_USE_SMALL_CALLS)) {
        return true;
    }
    return conn->in_flight == 0 || (conn->in_flight < API_SHARE_MESSAGES &&
                                    api->retained_len + len <= 3 * API_RETAINED_LEN_MAX &&
                                    memory->lens[CLIENT_USE_SMALL_CALLS] < memory->len_max / 8 * 5);
}

static struct api_conn *first_large(const struct api *api)
{
    struct list *link = list_first(&api->large_urgent);
    link = link != nullptr ? link : list_first(&api->large_other);
    return link != nullptr ? CONTAINER_OF(link, struct api_conn, large) : nullptr;
}
