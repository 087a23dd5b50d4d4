/* What the network port adds to the API's transport: TLS, and the limits on clients that have not
 * logged in. After its login a connection is served like one of the unix socket (api.c). */
#include <uv.h>

#include "fsm/base/units.h"
#include "node/api/access.h"
#include "node/api/native/api_internal.h"

/* The longest unauthenticated input, and how long its sender is safe from being closed for a newer
 * connection. */
#define LOGIN_LEN_MAX  API_SMALL_LEN
#define LOGIN_GRACE_NS NS_PER_S

#define DROP_LOG_NS NS_PER_S /* the interval between log lines about dropped network clients */

#define REQUEST_LEAD 0x94 /* the first byte of a request: a MessagePack array of four */

static void on_network_listening(void *ctx);
static bool on_network_open(void *ctx, struct port_client *client);
static size_t on_network_bytes(struct port_client *client, struct slice bytes);
static void on_network_drop(struct port_client *client, enum port_wait cause, const char *why);

void api_listen(struct api *api, const struct api_network *network)
{
    static const struct port_callbacks port_callbacks = {
        .on_open = on_network_open,
        .on_bytes = on_network_bytes,
        .on_written = api_conn_on_written,
        .on_drop = on_network_drop,
        .on_hang_up = api_conn_on_hang_up,
        .on_closing = api_conn_on_closing,
        .on_closed = api_conn_on_closed,
        .on_listening = on_network_listening,
    };
    CHECK(api->network == nullptr && network->connections_max < network->descriptors);
    api->logins_max = network->connections_max;
    api->port_count++;
    api->network = port_open(&(struct port_config){
        .loop = api->loop,
        .log = api->log,
        .callbacks = &port_callbacks,
        .ctx = api,
        .client_size = sizeof(struct api_conn),
        .tcp_fd = network->fd,
        .tls = network->tls,
        .certificate_renewed_event = "api_certificate_renewed",
        .certificate_retained_event = "api_certificate_retained",
        .plaintext_lead = REQUEST_LEAD,
        .plaintext_reply = buf_slice(&api->needs_tls),
        .connections_max = network->descriptors,
        .unauthenticated_max = API_UNAUTHENTICATED_MAX,
        .login_grace_ns = LOGIN_GRACE_NS,
        .dead_peer_s = API_DEAD_PEER_S,
        .input_len_max = API_POOL_LEN_MAX,
        .wait_ns = {[PORT_WAIT_LOGIN] = ms_to_ns(API_LOGIN_MS_MAX),
                    [PORT_WAIT_MESSAGE] = ms_to_ns(API_MESSAGE_AGE_MS_MAX),
                    [PORT_WAIT_READ] = ms_to_ns(API_UNREAD_MS_MAX)},
    });
}

void api_conn_note_login(struct api_conn *conn)
{
    if (conn->login_stage != LOGIN_STAGE_DONE) {
        conn->login_stage = LOGIN_STAGE_DONE;
        conn->api->login_count++;
        port_note_login(&conn->client);
    }
}

void api_log_out_revoked(struct api *api, const struct access *access)
{
    if (api->network == nullptr) {
        return;
    }
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, port_clients(api->network))
    {
        struct api_conn *conn = CONTAINER_OF(link, struct api_conn, client.link);
        if (!conn->revoked && access_is_revoked(access, &conn->peer.caller)) {
            conn->revoked = true;
            api->login_count--;
            port_note_logout(&conn->client);
        }
    }
}

void api_close_network_clients(struct api *api)
{
    if (api->network == nullptr) {
        return;
    }
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, port_clients(api->network))
    {
        port_client_close(CONTAINER_OF(link, struct port_client, link));
    }
}

void api_network_stats(const struct api *api, struct api_network_stats *out_stats)
{
    *out_stats = api->network_stats;
    out_stats->connections = port_stats(api->network)->connections;
    out_stats->accepted = port_stats(api->network)->accepted;
    out_stats->refused += port_stats(api->network)->refused;
}

static void on_network_listening(void *)
{
}

static bool on_network_open(void *ctx, struct port_client *client)
{
    struct api_conn *conn = CONTAINER_OF(client, struct api_conn, client);
    api_conn_init(ctx, conn);
    conn->peer = (struct api_peer){.uid = UINT32_MAX, .gid = UINT32_MAX, .remote = true};
    conn->login_stage = LOGIN_STAGE_NEW;
    uv_os_fd_t fd = -1;
    (void)uv_fileno((const uv_handle_t *)conn_stream(client->conn), &fd);
    caller_init(&conn->peer.caller, CALLER_NETWORK, fd);
    return true;
}

/* Applies the limits on a client that has not logged in, and passes its bytes on to
 * api_conn_on_bytes(). */
static size_t on_network_bytes(struct port_client *client, struct slice bytes)
{
    struct api_conn *conn = CONTAINER_OF(client, struct api_conn, client);
    struct api *api = conn->api;
    if (conn->login_stage != LOGIN_STAGE_NEW || bytes.len == 0) {
        return api_conn_on_bytes(client, bytes);
    }
    if (api->login_count >= api->logins_max) {
        api->network_stats.refused++;
        port_write(client, buf_slice(&api->busy), true);
        port_client_close(client);
        return bytes.len;
    }
    size_t used =
        api_conn_on_bytes(client, slice_from(bytes.base, min_u64(bytes.len, LOGIN_LEN_MAX)));
    if (conn->login_stage == LOGIN_STAGE_NEW && conn->waiting_len == 0 &&
        bytes.len >= LOGIN_LEN_MAX && !conn_closing(client->conn)) {
        api_conn_refuse_bytes(conn);
    } else if (conn->login_stage == LOGIN_STAGE_DONE && bytes.len > LOGIN_LEN_MAX) {
        used += api_conn_on_bytes(client, slice_from(bytes.base + used, bytes.len - used));
    }
    return used;
}

static void on_network_drop(struct port_client *client, enum port_wait, const char *why)
{
    const struct api_conn *conn = CONTAINER_OF(client, struct api_conn, client);
    struct api *api = conn->api;
    uint64_t now_ns = loop_now_ns(api->loop);
    api->network_stats.dropped++;
    if (now_ns >= api->drop_log_ns) {
        api->drop_log_ns = now_ns + DROP_LOG_NS;
        LOG_EVENT(api->log, LOG_LEVEL_WARN, "api_connection_dropped",
                  log_text("why", conn->revoked ? "its token was revoked" : why));
    }
}
