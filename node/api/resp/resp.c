/* The port's options become a password, a certificate, a table of scripts and a socket. A check
 * takes the same steps as a start, up to the socket. */
#include "node/api/resp/resp.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/random.h>
#include <unistd.h>
#include <uv.h>

#include "node/api/api_socket.h"
#include "node/api/listener.h"
#include "node/api/resp/client.h"
#include "node/config/options.h"
#include "node/os/close_on_fork.h"

#define BACKLOG  1024
#define RENEW_NS NS_PER_S /* between two looks at the certificate's files */

_Static_assert(RESP_SCRIPTS_WHY_LEN <= PASSWORD_WHY_LEN, "load_files has one buffer");
_Static_assert(SERVER_TLS_WHY_LEN <= PASSWORD_WHY_LEN, "likewise");

union server {
    uv_handle_t handle;
    uv_stream_t stream;
    uv_tcp_t tcp;
    uv_pipe_t pipe;
};

struct resp {
    struct resp_config config;
    struct password password;
    struct server_tls *tls; /* NULL: plaintext */
    uint64_t renew_ns;
    bool is_unix;
    struct address address;   /* of TCP */
    struct api_socket socket; /* of a unix socket */
    uint64_t look_ns;         /* when its file is looked at next */
    char address_text[ADDRESS_TEXT_LEN];
    bool serving;
    uint64_t serving_ns; /* the turn in which `serving` was computed */
    union server *server; /* freed when it is closed */
    struct resp_clients *clients;
    unsigned parts_open; /* while it closes */
    void (*on_closed)(void *ctx);
    void *closed_ctx;
    struct resp_shared shared;
};

static enum status prepare_port(const struct config *options, char *out_why,
                                struct resp **out_resp);
static const char *judge_options(const struct config *options, struct resp *resp);
static bool load_files(const struct config *options, struct resp *resp, char *out_why);
static enum status bind_port(struct resp *resp, bool checks_only, char *out_why, int *out_fd);
static bool is_serving(void *ctx);
static void start_listening(struct resp *resp, int fd);
static void on_connection(uv_stream_t *server, int st);
static void renew_certificate(struct resp *resp);
static void on_old_server_closed(uv_handle_t *handle);
static void on_server_closed(uv_handle_t *handle);
static void on_part_closed(void *ctx);
static void free_port(struct resp *resp);

enum status resp_check(const struct config *options, char out_why[RESP_WHY_LEN])
{
    if (options->redis[0] == '\0') {
        return STATUS_OK;
    }
    struct resp *resp = NULL;
    enum status st = prepare_port(options, out_why, &resp);
    if (st != STATUS_OK) {
        return st;
    }
    int fd = -1;
    st = bind_port(resp, true, out_why, &fd);
    if (fd >= 0) {
        (void)close(fd);
    }
    free_port(resp);
    return st;
}

enum status resp_open(const struct resp_config *config, char out_why[RESP_WHY_LEN],
                      struct resp **out_resp)
{
    uint64_t seed = 0;
    if (getrandom(&seed, sizeof seed, 0) != (ssize_t)sizeof seed) {
        (void)snprintf(out_why, RESP_WHY_LEN, "no random numbers: %s", strerror(errno));
        return STATUS_IO;
    }
    struct resp *resp = NULL;
    enum status st = prepare_port(config->options, out_why, &resp);
    if (st != STATUS_OK) {
        return st;
    }
    int fd = -1;
    st = bind_port(resp, false, out_why, &fd);
    if (st != STATUS_OK) {
        free_port(resp);
        return st;
    }
    resp->config = *config;
    resp->shared.version = config->version;
    resp->shared.is_serving = is_serving;
    resp->shared.serving_ctx = resp;
    resp->shared.table.peek = config->peek;
    resp->shared.table.ctx = config->ctx;
    rng_init(&resp->shared.table.rng, seed);
    resp->clients = resp_clients_create(&resp->config, &resp->shared, resp->tls);
    start_listening(resp, fd);
    *out_resp = resp;
    return STATUS_OK;
}

void resp_flush(struct resp *resp)
{
    resp_clients_flush(resp->clients);
    uint64_t now_ns = loop_now_ns(resp->config.loop);
    if (!resp->is_unix || now_ns < resp->look_ns) {
        return;
    }
    resp->look_ns = now_ns + API_SOCKET_LOOK_NS;
    if (api_socket_restore(&resp->socket, resp->config.log)) {
        close_on_fork_close_handle(&resp->server->handle, on_old_server_closed);
        start_listening(resp, resp->socket.fd);
    }
}

const char *resp_address(const struct resp *resp)
{
    return resp->is_unix ? resp->socket.path : resp->address_text;
}

const struct resp_stats *resp_stats(const struct resp *resp)
{
    return &resp->shared.stats;
}

void resp_close(struct resp *resp, void (*cb)(void *ctx), void *ctx)
{
    resp->on_closed = cb;
    resp->closed_ctx = ctx;
    resp->parts_open = 2;
    if (resp->is_unix) {
        api_socket_unlink(&resp->socket);
    }
    close_on_fork_close_handle(&resp->server->handle, on_server_closed);
    resp_clients_close(resp->clients, on_part_closed, resp);
}

static enum status prepare_port(const struct config *options, char *out_why, struct resp **out_resp)
{
    struct resp *resp = calloc(1, sizeof *resp);
    CHECK(resp != NULL);
    resp->config.options = options;
    const char *why = judge_options(options, resp);
    if (why != NULL) {
        (void)snprintf(out_why, RESP_WHY_LEN, "redis: %s: %s", options->redis, why);
    }
    if (why != NULL || !load_files(options, resp, out_why)) {
        free_port(resp);
        return STATUS_INVALID;
    }
    *out_resp = resp;
    return STATUS_OK;
}

/* Reads the address. NULL, or why the options do not fit together. */
static const char *judge_options(const struct config *options, struct resp *resp)
{
    bool has_tls = options->redis_tls_cert[0] != '\0';
    resp->is_unix = strchr(options->redis, '/') != NULL && strstr(options->redis, "://") == NULL;
    if (!resp->is_unix && address_parse(slice_text(options->redis), &resp->address) != STATUS_OK) {
        return ADDRESS_RULE ", or the path of a unix socket, with a slash";
    }
    if (strcmp(options->redis, options->socket) == 0) {
        return "is the socket of the local API; choose another path";
    }
    if (has_tls != (options->redis_tls_key[0] != '\0')) {
        return "TLS needs both --redis-tls-cert and --redis-tls-key";
    }
    if (has_tls && options->redis_plaintext) {
        return "has both --redis-tls-cert and --redis-plaintext; choose one";
    }
    if (resp->is_unix || address_is_loopback(&resp->address)) {
        return NULL;
    }
    if (options->redis_password_file[0] == '\0') {
        return "is not a loopback address: it needs --redis-password-file, and --redis-tls-cert "
               "with --redis-tls-key or else --redis-plaintext";
    }
    return has_tls || options->redis_plaintext
               ? NULL
               : "is not a loopback address: it needs --redis-tls-cert and --redis-tls-key, or "
                 "--redis-plaintext to send the password and the locks unencrypted";
}

static bool load_files(const struct config *options, struct resp *resp, char *out_why)
{
    char why[PASSWORD_WHY_LEN];
    const char *option = NULL;
    if (!resp_scripts_read(slice_text(options->redis_scripts), &resp->shared.scripts, why)) {
        option = "redis_scripts";
    }
    if (option == NULL && options->redis_password_file[0] != '\0') {
        resp->shared.password = &resp->password;
        enum status st = password_read(options->redis_password_file, &resp->password, why);
        option = st == STATUS_OK ? NULL : "redis_password_file";
    }
    if (option == NULL && options->redis_tls_cert[0] != '\0') {
        resp->tls = server_tls_create(options->redis_tls_cert, options->redis_tls_key, why);
        option = resp->tls != NULL ? NULL : "redis_tls_cert, redis_tls_key";
    }
    if (option != NULL) {
        (void)snprintf(out_why, RESP_WHY_LEN, "%s: %.470s", option, why);
    }
    return option == NULL;
}

/* A unix socket gets the mode and group of the local API's. A check makes no file, and no *out_fd.
 */
static enum status bind_port(struct resp *resp, bool checks_only, char *out_why, int *out_fd)
{
    const struct config *options = resp->config.options;
    if (!resp->is_unix) {
        enum status st = listener_open(&resp->address, BACKLOG, "Redis clients", out_why, out_fd);
        address_format(&resp->address, resp->address_text);
        return st;
    }
    struct api_config config = {
        .path = options->redis,
        .mode = options->socket_mode,
        .insecure_folder = options->insecure_socket_folder,
    };
    struct config_error error;
    if (options_group(options, &config.gid, &error) != STATUS_OK) {
        (void)snprintf(out_why, RESP_WHY_LEN, "%s", error.text);
        return STATUS_INVALID;
    }
    if (checks_only) {
        return api_socket_check(&config, out_why);
    }
    enum status st = api_socket_bind(&config, &resp->socket, out_why);
    *out_fd = st == STATUS_OK ? resp->socket.fd : -1;
    return st;
}

/* As /readyz?write, and the cluster must know the format of Redis locks. A status report is too
 * costly for every HELLO, so the commands of a turn share one. */
static bool is_serving(void *ctx)
{
    struct resp *resp = ctx;
    uint64_t now_ns = loop_now_ns(resp->config.loop);
    if (resp->serving_ns != now_ns) {
        struct fields status;
        fields_init(&status);
        resp->config.node.status(resp->config.node.ctx, &status);
        resp->serving = fields_find(&status, "ready")->number != 0 &&
                        fields_find(&status, "write")->number != 0 &&
                        resp->config.has_format(resp->config.ctx);
        resp->serving_ns = now_ns;
        fields_deinit(&status);
    }
    return resp->serving;
}

static void start_listening(struct resp *resp, int fd)
{
    uv_loop_t *loop = loop_uv(resp->config.loop);
    resp->server = malloc(sizeof *resp->server);
    CHECK(resp->server != NULL);
    if (resp->is_unix) {
        CHECK(uv_pipe_init(loop, &resp->server->pipe, 0) == 0);
        CHECK(uv_pipe_open(&resp->server->pipe, fd) == 0);
    } else {
        CHECK(uv_tcp_init(loop, &resp->server->tcp) == 0);
        CHECK(uv_tcp_open(&resp->server->tcp, fd) == 0);
    }
    resp->server->handle.data = resp;
    close_on_fork_add(fd);
    CHECK(uv_listen(&resp->server->stream, BACKLOG, on_connection) == 0); /* it listens already */
    bool exposed = !resp->is_unix && !address_is_loopback(&resp->address) && resp->tls == NULL;
    LOG_EVENT(resp->config.log, exposed ? LOG_LEVEL_WARN : LOG_LEVEL_INFO, "redis_listening",
              log_text("address", resp_address(resp)),
              log_text("transport", resp->tls != NULL ? "tls" : "plaintext"),
              log_u64("connections_max", resp->config.connections_max));
}

static void on_connection(uv_stream_t *server, int st)
{
    struct resp *resp = server->data;
    if (st == 0) {
        renew_certificate(resp);
        resp_clients_accept(resp->clients, server, resp->is_unix ? CONN_KIND_UNIX : CONN_KIND_TCP);
    }
}

static void renew_certificate(struct resp *resp)
{
    uint64_t now_ns = loop_now_ns(resp->config.loop);
    if (resp->tls == NULL || now_ns < resp->renew_ns) {
        return;
    }
    resp->renew_ns = now_ns + RENEW_NS;
    char why[SERVER_TLS_WHY_LEN];
    switch (server_tls_renew(resp->tls, why)) {
    case SERVER_TLS_RENEWAL_NONE:
        break;
    case SERVER_TLS_RENEWAL_DONE:
        log_event(resp->config.log, LOG_LEVEL_INFO, "redis_certificate_renewed");
        break;
    case SERVER_TLS_RENEWAL_FAILED:
        LOG_EVENT(resp->config.log, LOG_LEVEL_WARN, "redis_certificate_kept", log_text("why", why));
        break;
    }
}

static void on_old_server_closed(uv_handle_t *handle)
{
    free(handle);
}

static void on_server_closed(uv_handle_t *handle)
{
    on_part_closed(handle->data);
    free(handle);
}

static void on_part_closed(void *ctx)
{
    struct resp *resp = ctx;
    if (--resp->parts_open > 0) {
        return;
    }
    void (*cb)(void *ctx) = resp->on_closed;
    void *cb_ctx = resp->closed_ctx;
    free_port(resp);
    cb(cb_ctx);
}

static void free_port(struct resp *resp)
{
    server_tls_destroy(resp->tls);
    explicit_bzero(&resp->password, sizeof resp->password);
    free(resp);
}
