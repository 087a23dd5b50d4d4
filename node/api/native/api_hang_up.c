/* Keeps the calls of a connection that has hung up ahead of its caller's next request.
 *
 * A caller hangs up before it asks again on another connection. So a search for hang-ups after
 * reading a request finds every connection that its caller has given up, whatever the order in
 * which the sockets were read. The calls of those connections get the rest of this loop turn, in
 * which the dispatcher starts them first. That serves a program that sends a release and exits.
 *
 * The client of an embedded node may have both direct connections and sockets. Then a request on
 * either kind starts a search of both. */
#include "fsm/base/check.h"
#include "node/api/native/api_internal.h"

static bool report_hang_up(struct api_conn *conn);
static void end_conn(struct api_conn *conn);

void api_direct_on_search(struct api *api, void (*cb)(void *ctx), void *ctx)
{
    api->find_direct_hang_ups = cb;
    api->direct_ctx = ctx;
}

void api_direct_expect_sockets(struct api *api)
{
    api->has_socket_input = true;
}

void api_find_hang_ups(struct api *api)
{
    api_start_large(api); /* before the dispatcher gives their room to large reads */
    /* Those who have hung up get no later turn, so their messages have a budget of their own. */
    api->turn_messages = 0;
    if (api->has_socket_input) {
        port_find_hang_ups(api->port);
        if (api->find_direct_hang_ups != nullptr) {
            api->find_direct_hang_ups(api->direct_ctx);
        }
    }
    if (api->has_network_input) {
        port_find_hang_ups(api->network);
    }
    api->has_socket_input = api->has_network_input = false;
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &api->hung_up)
    {
        struct api_conn *conn = CONTAINER_OF(link, struct api_conn, hung_up);
        if (!report_hang_up(conn)) {
            end_conn(conn);
        } else if (conn_closing(conn->client.conn) || conn_writing(conn->client.conn)) {
            /* An unwritten grant must be taken back before its caller can read the key. */
            port_client_close(&conn->client);
            api_conn_give_up_replies(conn);
        }
    }
}

void api_conn_on_hang_up(struct port_client *client)
{
    struct api_conn *conn = CONTAINER_OF(client, struct api_conn, client);
    if (list_linked(&conn->held)) {
        api_conn_resume(conn);
        conn_read_now(client->conn);
    }
    api_conn_on_closing(client);
}

void api_conn_on_closing(struct port_client *client)
{
    struct api_conn *conn = CONTAINER_OF(client, struct api_conn, client);
    conn->written = conn_written(client->conn);
    api_conn_leave_queue(conn);
    if (!list_linked(&conn->hung_up)) {
        list_append(&conn->api->hung_up, &conn->hung_up);
    }
}

void api_end_hung_up(struct api *api)
{
    for (struct list *link; (link = list_first(&api->hung_up)) != nullptr;) {
        end_conn(CONTAINER_OF(link, struct api_conn, hung_up));
        loop_turn_again(api->loop); /* so that the dispatcher settles the calls */
    }
}

/* Tells the owner of each unanswered call. Returns false if the calls must not go on, because their
 * caller's next request may be under way already. */
static bool report_hang_up(struct api_conn *conn)
{
    const struct api_callbacks *callbacks = &conn->api->callbacks;
    for (struct list *link = conn->calls.next; link != &conn->calls; link = link->next) {
        if (port_client_was_overlooked(&conn->client) ||
            !callbacks->on_hang_up(callbacks->ctx, CONTAINER_OF(link, struct api_call, link))) {
            return false;
        }
    }
    return true;
}

static void end_conn(struct api_conn *conn)
{
    CHECK(list_linked(&conn->hung_up));
    port_client_close(&conn->client);
    list_remove(&conn->hung_up);
    api_conn_give_up_calls(conn);
}
