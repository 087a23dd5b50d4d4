/* These commands fail with Redis's own error messages, which clients match. No error repeats a
 * password. */
#include "node/api/resp/connection.h"

#include <stdio.h>

#include "node/api/access.h"

/* Returns true if the node should report the role "master". Load balancers send writes to the
 * server with that role, so a node that cannot grant locks reports what a replica without a master
 * would. */
static bool is_master(const struct resp_caller *caller)
{
    return caller->shared->is_serving(caller->shared->serving_ctx);
}

static const char *mode_of(const struct resp_caller *caller)
{
    return caller->sentinel.use == RESP_USE_SENTINEL ? "sentinel" : "standalone";
}

static bool is_plain_word(struct slice name)
{
    for (size_t at = 0; at < name.len; at++) {
        if (name.base[at] <= ' ' || name.base[at] > '~') {
            return false;
        }
    }
    return true;
}

/* Authenticates the connection, as `default` by the port's password, or by a token. Many clients
 * take no user's name, so a token may also stand in place of the password. On failure writes an
 * error reply and returns false, and the connection keeps its previous state. */
static bool authenticate(struct resp_caller *caller, struct slice user, struct slice password)
{
    struct resp_shared *shared = caller->shared;
    bool is_default = slice_equal(user, slice_text("default"));
    bool matches = shared->password != nullptr && password_matches(shared->password, password);
    struct resp_login login = {.matches = is_default && (matches || shared->password == nullptr)};
    if (access_is_token(password) && !(is_default && matches)) {
        login.name = is_default ? (struct slice){0} : user;
        login.token = password;
    }
    enum status st = shared->log_in(caller, &login);
    caller->awaits_login = st == STATUS_BUSY;
    if (st == STATUS_DENIED) {
        shared->stats.auth_failures++;
        resp_put_error(&caller->writer,
                       "WRONGPASS invalid username-password pair or user is disabled.");
    } else if (st != STATUS_OK && st != STATUS_BUSY) {
        resp_put_error(&caller->writer, "TRYAGAIN this node knows neither the token nor a leader");
    }
    caller->authenticated = caller->authenticated || st == STATUS_OK;
    return st == STATUS_OK;
}

static void put_hello(struct resp_caller *caller)
{
    struct resp_writer *writer = &caller->writer;
    resp_put_map(writer, 7);
    resp_put_bulk(writer, slice_text("server"));
    resp_put_bulk(writer, slice_text("redis"));
    resp_put_bulk(writer, slice_text("version"));
    resp_put_bulk(writer, slice_text(RESP_REDIS_VERSION));
    resp_put_bulk(writer, slice_text("proto"));
    resp_put_integer(writer, writer->resp3 ? 3 : 2);
    resp_put_bulk(writer, slice_text("id"));
    resp_put_integer(writer, (int64_t)caller->id);
    resp_put_bulk(writer, slice_text("mode"));
    resp_put_bulk(writer, slice_text(mode_of(caller)));
    resp_put_bulk(writer, slice_text("role"));
    resp_put_bulk(writer, slice_text(is_master(caller) ? "master" : "replica"));
    resp_put_bulk(writer, slice_text("modules"));
    resp_put_array(writer, 0);
}

void resp_hello(struct resp_caller *caller, const struct slice *args, uint32_t count)
{
    struct resp_writer *writer = &caller->writer;
    uint64_t version = writer->resp3 ? 3 : 2;
    if (count > 0 && !resp_number(args[0], &version)) {
        resp_put_error(writer, "ERR Protocol version is not an integer or out of range");
        return;
    }
    if (version != 2 && version != 3) {
        resp_put_error(writer, "NOPROTO unsupported protocol version");
        return;
    }
    const struct slice *login = nullptr;
    for (uint32_t i = 1; i < count; i++) {
        if (resp_is(args[i], "auth") && i + 2 < count) {
            login = &args[i + 1];
            i += 2;
        } else if (!resp_is(args[i], "setname") || ++i == count || !is_plain_word(args[i])) {
            resp_put_error(writer, "ERR Syntax error in HELLO option");
            return;
        }
    }
    if (login != nullptr && !authenticate(caller, login[0], login[1])) {
        return;
    }
    if (!caller->authenticated) {
        resp_put_error(writer, "NOAUTH HELLO must be called with the client already "
                               "authenticated, or with AUTH default PASSWORD");
        return;
    }
    writer->resp3 = version == 3;
    put_hello(caller);
}

void resp_auth(struct resp_caller *caller, const struct slice *args, uint32_t count)
{
    if (count == 1 && caller->shared->password == nullptr && !access_is_token(args[0])) {
        resp_put_error(&caller->writer,
                       "ERR AUTH <password> called without any password configured for the "
                       "default user. Are you sure your configuration is correct?");
    } else if (authenticate(caller, count == 2 ? args[0] : slice_text("default"),
                            args[count - 1])) {
        resp_put_status(&caller->writer, "OK");
    }
}

void resp_select(struct resp_caller *caller, const struct slice *args, uint32_t)
{
    uint64_t database = 0;
    if (!resp_number(args[0], &database) || database >= RESP_DATABASES) {
        resp_put_error(&caller->writer, "ERR DB index is out of range");
        return;
    }
    caller->database = (uint32_t)database;
    resp_put_status(&caller->writer, "OK");
}

/* Also answers ECHO. */
void resp_ping(struct resp_caller *caller, const struct slice *args, uint32_t count)
{
    if (resp_only_listens(caller)) {
        resp_put_array(&caller->writer, 2);
        resp_put_bulk(&caller->writer, slice_text("pong"));
        resp_put_bulk(&caller->writer, count > 0 ? args[0] : slice_text(""));
    } else if (count == 0) {
        resp_put_status(&caller->writer, "PONG");
    } else {
        resp_put_bulk(&caller->writer, args[0]);
    }
}

void resp_quit(struct resp_caller *caller, const struct slice *, uint32_t)
{
    caller->quit = true;
    resp_put_status(&caller->writer, "OK");
}

/* The names of CLIENT SETNAME and CLIENT SETINFO are not stored, since nothing displays them. Other
 * subcommands get ERR, which client libraries tolerate. */
void resp_client(struct resp_caller *caller, const struct slice *args, uint32_t count)
{
    struct resp_writer *writer = &caller->writer;
    bool names = count == 2 && resp_is(args[0], "setname");
    bool informs = count == 3 && resp_is(args[0], "setinfo") &&
                   (resp_is(args[1], "lib-name") || resp_is(args[1], "lib-ver"));
    if (count == 1 && resp_is(args[0], "id")) {
        caller->sentinel.use = RESP_USE_SERVER;
        resp_put_integer(writer, (int64_t)caller->id);
    } else if (!names && !informs) {
        resp_put_error(writer, "ERR unknown subcommand: Tenure offers CLIENT ID, CLIENT SETNAME "
                               "name and CLIENT SETINFO LIB-NAME|LIB-VER value");
    } else if (!is_plain_word(args[count - 1])) {
        resp_put_error(writer,
                       "ERR Client names cannot contain spaces, newlines or special characters.");
    } else {
        if (informs && resp_is(args[1], "lib-name")) {
            caller->is_redis_py = slice_starts_with(args[2], slice_text("redis-py"));
        }
        resp_put_status(writer, "OK");
    }
}

/* Answers CONFIG GET as a server without any settings. Clients then assume Redis's defaults. */
void resp_config_get(struct resp_caller *caller, const struct slice *args, uint32_t count)
{
    caller->sentinel.use = RESP_USE_SERVER;
    if (count > 1 && resp_is(args[0], "get")) {
        resp_put_map(&caller->writer, 0);
    } else {
        resp_put_error(&caller->writer, "ERR unknown subcommand: Tenure has no Redis settings");
    }
}

/* Only redis-py gets advice with the error, since it never falls back to a single server. Other
 * clients do, but only if the error is Redis's own, word for word. */
void resp_cluster(struct resp_caller *caller, const struct slice *, uint32_t)
{
    const char *advice = ": this is Tenure, so connect as to a single Redis. In DeerFlow, remove "
                         "redis_mode: cluster and redis_cluster_nodes from sandbox.ownership";
    resp_put_error(&caller->writer, "ERR This instance has cluster support disabled%s",
                   caller->is_redis_py ? advice : "");
}

/* Programs send WAIT so that their lock survives a failover. Every write that was answered does, so
 * the reply is the number of replicas that was asked for. */
void resp_wait(struct resp_caller *caller, const struct slice *args, uint32_t)
{
    uint64_t replicas = 0;
    uint64_t timeout_ms = 0;
    if (resp_number(args[0], &replicas) && resp_number(args[1], &timeout_ms)) {
        resp_put_integer(&caller->writer, (int64_t)replicas);
    } else {
        resp_put_error(&caller->writer, "ERR value is not an integer or out of range");
    }
}

void resp_info(struct resp_caller *caller, const struct slice *, uint32_t)
{
    char text[256];
    (void)snprintf(text, sizeof text,
                   "# Server\r\nredis_version:" RESP_REDIS_VERSION "\r\nredis_mode:%s\r\n"
                   "tenure_version:%s\r\n\r\n# Persistence\r\nloading:0\r\n\r\n"
                   "# Replication\r\nrole:%s\r\nconnected_slaves:0\r\n",
                   mode_of(caller), caller->shared->version,
                   is_master(caller) ? "master" : "slave\r\nmaster_link_status:down");
    resp_put_text(&caller->writer, text);
}

void resp_role(struct resp_caller *caller, const struct slice *, uint32_t)
{
    struct resp_writer *writer = &caller->writer;
    if (is_master(caller)) {
        resp_put_array(writer, 3);
        resp_put_bulk(writer, slice_text("master"));
        resp_put_integer(writer, 0); /* the replication offset */
        resp_put_array(writer, 0);   /* the replicas */
    } else {
        resp_put_array(writer, 5);
        resp_put_bulk(writer, slice_text("slave"));
        resp_put_bulk(writer, slice_text("")); /* the master's host and port */
        resp_put_integer(writer, 0);
        resp_put_bulk(writer, slice_text("connect"));
        resp_put_integer(writer, -1);
    }
}
