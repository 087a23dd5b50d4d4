/* Commands about the connection fail with Redis's own error messages, which clients match. Lock
 * commands fail with INVALID and say what Tenure supports. No error repeats a value or a
 * password. */
#include "node/api/resp/commands.h"

#include <stdio.h>

#include "node/api/access.h"
#include "node/net/tls/digest.h"

/* The Redis version that the port reports, by which clients choose their commands. It is the oldest
 * version that has every command offered here. */
#define REDIS_VERSION "7.2.0"

#define NAME_SHOWN_MAX 32u

#define USAGE_SET "SET key value NX PX milliseconds (or EX seconds)"
#define OFFERED                                                                                    \
    "this is Tenure, which offers locks only: commands, transactions and scripts on one string "   \
    "key with a TTL, such as " USAGE_SET

_Static_assert(RESP_DIGEST_LEN == DIGEST_SHA1_HEX_LEN, "a script is known by its SHA-1");

/* The context passed to the handler of one command. */
struct command_run {
    struct resp_caller *caller;
    struct resp_writer *writer;
    const struct command_spec *spec;
    const struct resp_command *command;
    const struct slice *args; /* the arguments after the command's name */
    uint32_t count;
    struct resp_action *action;
};

struct command_spec {
    const char *name;

    /* The command's handler. Returns true if it has prepared an action that the caller must execute
     * on the lease table, and false if it has already written the reply. */
    bool (*run)(const struct command_run *run);

    uint32_t count_min;
    uint32_t count_max;

    /* The command's syntax, shown in the error for wrong arguments. NULL for commands that do not
     * concern locks, such as PING. */
    const char *usage;

    enum resp_verb verb;
    bool before_auth;
    bool within_multi; /* after MULTI it runs at once, and is not queued */
};

static bool run_set(const struct command_run *run);
static bool run_keyed(const struct command_run *run);
static bool run_string(const struct command_run *run);
static bool run_setnx(const struct command_run *run);
static bool run_watch(const struct command_run *run);
static bool run_unwatch(const struct command_run *run);
static bool run_multi(const struct command_run *run);
static bool run_exec(const struct command_run *run);
static bool run_discard(const struct command_run *run);
static bool add_to_transaction(const struct command_run *run);
static bool start_transaction(const struct command_run *run);
static bool run_scan(const struct command_run *run);
static bool run_evalsha(const struct command_run *run);
static bool run_eval(const struct command_run *run);
static bool run_script(const struct command_run *run);
static bool run_hello(const struct command_run *run);
static bool run_auth(const struct command_run *run);
static bool run_select(const struct command_run *run);
static bool run_ping(const struct command_run *run);
static bool run_quit(const struct command_run *run);
static bool run_client(const struct command_run *run);
static bool run_info(const struct command_run *run);
static bool run_role(const struct command_run *run);
static bool is_master(const struct resp_caller *caller);
static const struct command_spec *find_spec(struct slice name);
static bool parse_script(const struct command_run *run, const struct resp_row *row);
static bool read_script_arg(const struct command_run *run, char letter, struct slice arg);
static const struct resp_row *find_script(const struct command_run *run, struct slice text,
                                          char out_digest[RESP_DIGEST_LEN]);
static bool read_ttl(const struct command_run *run, struct slice arg, uint64_t unit_ms);
static bool authenticate(const struct command_run *run, struct slice user, struct slice password);
static bool is_plain_word(struct slice name);
static bool refuse_command(const struct command_run *run);
static bool refuse_usage(const struct command_run *run);
static bool refuse_with(const struct command_run *run, const char *error);

#define ANY (RESP_ARGS_MAX - 1)

/* The commands that need no transaction, or control one. string_key.c has the others. Lookup is
 * linear, so the most frequent come first. */
static const struct command_spec specs[] = {
    {"set", run_set, 2, ANY, .usage = USAGE_SET, .verb = RESP_VERB_SET_NX},
    {"evalsha", run_evalsha, 2, ANY, .usage = "EVALSHA sha1 1 key value ..."},
    {"get", run_keyed, 1, 1, .usage = "GET key", .verb = RESP_VERB_GET},
    {"eval", run_eval, 2, ANY, .usage = "EVAL script 1 key value ..."},
    {"del", run_keyed, 1, 1, .usage = "DEL key, with one key", .verb = RESP_VERB_DEL},
    {"unlink", run_keyed, 1, 1, .usage = "UNLINK key, with one key", .verb = RESP_VERB_DEL},
    {"exists", run_keyed, 1, 1, .usage = "EXISTS key, with one key", .verb = RESP_VERB_EXISTS},
    {"pttl", run_keyed, 1, 1, .usage = "PTTL key", .verb = RESP_VERB_PTTL},
    {"ttl", run_keyed, 1, 1, .usage = "TTL key", .verb = RESP_VERB_TTL},
    {"tenure.token", run_keyed, 2, 2, .usage = "TENURE.TOKEN key value", .verb = RESP_VERB_TOKEN},
    {"setnx", run_setnx, 2, 2, .usage = NULL},
    {"watch", run_watch, 1, ANY, .verb = RESP_VERB_WATCH, .within_multi = true},
    {"unwatch", run_unwatch, 0, 0, .usage = NULL},
    {"multi", run_multi, 0, 0, .within_multi = true},
    {"exec", run_exec, 0, 0, .within_multi = true},
    {"discard", run_discard, 0, 0, .within_multi = true},
    {"scan", run_scan, 1, ANY, .usage = "SCAN cursor [MATCH pattern] [COUNT count]",
     .verb = RESP_VERB_SCAN},
    {"script", run_script, 2, ANY, .usage = "SCRIPT LOAD script, or SCRIPT EXISTS sha1 ..."},
    {"ping", run_ping, 0, 1, .usage = NULL},
    {"echo", run_ping, 1, 1, .usage = NULL}, /* `redis-cli --pipe` waits for its reply. */
    {"hello", run_hello, 0, ANY, .before_auth = true},
    {"auth", run_auth, 1, 2, .before_auth = true},
    {"quit", run_quit, 0, ANY, .before_auth = true, .within_multi = true},
    {"select", run_select, 1, 1, .usage = NULL},
    {"client", run_client, 1, ANY, .usage = NULL},
    {"info", run_info, 0, ANY, .usage = NULL},
    {"role", run_role, 0, 0, .usage = NULL},
};

bool resp_command_run(struct resp_caller *caller, const struct resp_command *command,
                      struct resp_action *out_action)
{
    CHECK(command->count > 0);
    const struct command_spec *spec = find_spec(command->args[0]);
    const struct command_run run = {
        .caller = caller,
        .writer = &caller->writer,
        .spec = spec,
        .command = command,
        .args = command->args + 1,
        .count = command->count - 1,
        .action = out_action,
    };
    if (!caller->authenticated && (spec == NULL || !spec->before_auth)) {
        return refuse_with(&run, "NOAUTH Authentication required.");
    }
    struct resp_transaction *transaction = caller->transaction;
    if (transaction->in_multi && (spec == NULL || !spec->within_multi)) {
        if (add_to_transaction(&run)) {
            resp_put_status(run.writer, "QUEUED");
        } else {
            transaction->aborted = true;
        }
        return false;
    }
    if (spec == NULL) {
        return run_string(&run);
    }
    if (run.count < spec->count_min || run.count > spec->count_max) {
        /* Neither the commands after a refused MULTI nor an EXEC after a refused WATCH may run as
         * if nothing had been asked. */
        transaction->aborted = transaction->in_multi || spec->run == run_multi;
        transaction->in_multi = transaction->aborted;
        if (spec->run == run_watch && run.count > 0 && !transaction->in_multi) {
            transaction->watch = RESP_WATCH_CHANGED;
        }
        return refuse_usage(&run);
    }
    *out_action = (struct resp_action){.verb = spec->verb, .database = caller->database};
    return spec->run(&run);
}

/* Makes a plain SET NX with a TTL one claim. Any other SET is a transaction. */
static bool run_set(const struct command_run *run)
{
    bool if_absent = false;
    const struct slice *ttl = NULL;
    uint64_t unit_ms = 0;
    for (uint32_t i = 2; i < run->count; i++) {
        bool in_ms = resp_is(run->args[i], "px");
        if (resp_is(run->args[i], "nx")) {
            if_absent = true;
        } else if ((in_ms || resp_is(run->args[i], "ex")) && ttl == NULL && i + 1 < run->count) {
            ttl = &run->args[++i];
            unit_ms = in_ms ? 1 : MS_PER_S;
        } else {
            return run_string(run);
        }
    }
    if (!if_absent) {
        return run_string(run);
    }
    if (ttl == NULL) {
        return refuse_with(run, RESP_ERROR_NO_TTL);
    }
    run->action->style = RESP_STYLE_STATUS;
    return read_ttl(run, *ttl, unit_ms) && run_keyed(run);
}

/* Handles a command whose arguments are a key and an optional value, by copying them into
 * run->action. Always returns true, which tells the caller to execute that action. */
static bool run_keyed(const struct command_run *run)
{
    run->action->key = run->args[0];
    run->action->value = run->count > 1 ? run->args[1] : (struct slice){0};
    return true;
}

/* Runs a command of string_key.h as a transaction of its own. */
static bool run_string(const struct command_run *run)
{
    return add_to_transaction(run) && start_transaction(run);
}

/* Refuses SETNX also while the key is held, so that its caller does not wait for it in vain. */
static bool run_setnx(const struct command_run *run)
{
    return refuse_with(run, RESP_ERROR_NO_TTL);
}

static bool run_watch(const struct command_run *run)
{
    struct resp_caller *caller = run->caller;
    if (caller->transaction->in_multi) {
        return refuse_with(run, "ERR WATCH inside MULTI is not allowed");
    }
    for (uint32_t i = 0; i < run->count; i++) {
        if (!resp_transaction_watch(caller->transaction, caller->database, run->args[i])) {
            return refuse_with(run, "INVALID a connection may watch only one key at a time");
        }
    }
    run->action->key = run->args[0];
    return true;
}

static bool run_unwatch(const struct command_run *run)
{
    run->caller->transaction->watch = RESP_WATCH_NONE;
    resp_put_status(run->writer, "OK");
    return false;
}

static bool run_multi(const struct command_run *run)
{
    if (run->caller->transaction->in_multi) {
        return refuse_with(run, "ERR MULTI calls can not be nested");
    }
    resp_transaction_multi(run->caller->transaction);
    resp_put_status(run->writer, "OK");
    return false;
}

static bool run_exec(const struct command_run *run)
{
    struct resp_transaction *transaction = run->caller->transaction;
    if (!transaction->in_multi) {
        return refuse_with(run, "ERR EXEC without MULTI");
    }
    if (transaction->aborted) {
        resp_put_error(run->writer, "EXECABORT Transaction discarded because of previous errors.");
    } else if (transaction->watch == RESP_WATCH_NONE || transaction->watch == RESP_WATCH_INTACT) {
        return start_transaction(run);
    } else {
        resp_put_nil_array(run->writer);
    }
    resp_transaction_end(transaction);
    return false;
}

static bool run_discard(const struct command_run *run)
{
    if (!run->caller->transaction->in_multi) {
        return refuse_with(run, "ERR DISCARD without MULTI");
    }
    resp_transaction_end(run->caller->transaction);
    resp_put_status(run->writer, "OK");
    return false;
}

/* Queues the command in the connection's transaction. Returns false after writing an error. */
static bool add_to_transaction(const struct command_run *run)
{
    struct slice name = run->command->args[0];
    const struct string_command *spec = string_command_find(name);
    if (spec == NULL) {
        return refuse_command(run);
    }
    struct slice key = {0};
    enum string_keys keys = string_command_key(spec, run->command, &key);
    if (keys == STRING_KEYS_ARITY) {
        resp_put_error(run->writer, "ERR wrong number of arguments for '%s' command",
                       string_command_name(spec));
        return false;
    }
    const char *error = keys == STRING_KEYS_SEVERAL
                            ? "INVALID a command may name only one key, in at most 15 arguments"
                            : resp_transaction_add(run->caller->transaction, run->caller->database,
                                                   key, run->command);
    return error == NULL || refuse_with(run, error);
}

/* Makes the queued commands the action. Always returns true, as run_keyed() does. */
static bool start_transaction(const struct command_run *run)
{
    const struct resp_key *key = &run->caller->transaction->key;
    *run->action = (struct resp_action){.verb = RESP_VERB_TRANSACTION,
                                        .database = key->database,
                                        .key = slice_from(key->name, key->len)};
    return true;
}

static bool run_scan(const struct command_run *run)
{
    struct resp_action *action = run->action;
    action->value = slice_text("*");
    action->count = LIST_PAGE_MAX;
    bool fine = resp_number(run->args[0], &action->cursor) && run->count % 2 == 1;
    for (uint32_t i = 1; fine && i < run->count; i += 2) {
        if (resp_is(run->args[i], "match")) {
            action->value = run->args[i + 1];
        } else {
            fine = resp_is(run->args[i], "count") &&
                   resp_number(run->args[i + 1], &action->count) && action->count > 0;
        }
    }
    return fine || refuse_usage(run);
}

static bool run_evalsha(const struct command_run *run)
{
    const struct resp_row *row = resp_scripts_find(&run->caller->shared->scripts, run->args[0]);
    return row != NULL ? parse_script(run, row)
                       : refuse_with(run, "NOSCRIPT No matching script. Please use EVAL.");
}

static bool run_eval(const struct command_run *run)
{
    char digest[RESP_DIGEST_LEN];
    const struct resp_row *row = find_script(run, run->args[0], digest);
    return row != NULL && parse_script(run, row);
}

static bool run_script(const struct command_run *run)
{
    char digest[RESP_DIGEST_LEN];
    if (resp_is(run->args[0], "exists")) {
        resp_put_array(run->writer, run->count - 1);
        for (uint32_t i = 1; i < run->count; i++) {
            bool known = resp_scripts_find(&run->caller->shared->scripts, run->args[i]) != NULL;
            resp_put_integer(run->writer, known ? 1 : 0);
        }
    } else if (!resp_is(run->args[0], "load") || run->count != 2) {
        return refuse_usage(run);
    } else if (find_script(run, run->args[1], digest) != NULL) {
        resp_put_bulk(run->writer, slice_from(digest, sizeof digest));
    }
    return false;
}

static void put_hello(const struct resp_caller *caller, struct resp_writer *writer)
{
    resp_put_map(writer, 7);
    resp_put_bulk(writer, slice_text("server"));
    resp_put_bulk(writer, slice_text("redis"));
    resp_put_bulk(writer, slice_text("version"));
    resp_put_bulk(writer, slice_text(REDIS_VERSION));
    resp_put_bulk(writer, slice_text("proto"));
    resp_put_integer(writer, writer->resp3 ? 3 : 2);
    resp_put_bulk(writer, slice_text("id"));
    resp_put_integer(writer, (int64_t)caller->id);
    resp_put_bulk(writer, slice_text("mode"));
    resp_put_bulk(writer, slice_text("standalone"));
    resp_put_bulk(writer, slice_text("role"));
    resp_put_bulk(writer, slice_text(is_master(caller) ? "master" : "replica"));
    resp_put_bulk(writer, slice_text("modules"));
    resp_put_array(writer, 0);
}

static bool run_hello(const struct command_run *run)
{
    uint64_t version = run->writer->resp3 ? 3 : 2;
    if (run->count > 0 && !resp_number(run->args[0], &version)) {
        return refuse_with(run, "ERR Protocol version is not an integer or out of range");
    }
    if (version != 2 && version != 3) {
        return refuse_with(run, "NOPROTO unsupported protocol version");
    }
    const struct slice *login = NULL;
    for (uint32_t i = 1; i < run->count; i++) {
        if (resp_is(run->args[i], "auth") && i + 2 < run->count) {
            login = &run->args[i + 1];
            i += 2;
        } else if (!resp_is(run->args[i], "setname") || ++i == run->count ||
                   !is_plain_word(run->args[i])) {
            return refuse_with(run, "ERR Syntax error in HELLO option");
        }
    }
    if (login != NULL && !authenticate(run, login[0], login[1])) {
        return false;
    }
    if (!run->caller->authenticated) {
        return refuse_with(run, "NOAUTH HELLO must be called with the client already "
                                "authenticated, or with AUTH default PASSWORD");
    }
    run->writer->resp3 = version == 3;
    put_hello(run->caller, run->writer);
    return false;
}

static bool run_auth(const struct command_run *run)
{
    if (run->count == 1 && run->caller->shared->password == NULL &&
        !access_is_token(run->args[0])) {
        return refuse_with(run, "ERR AUTH <password> called without any password configured for "
                                "the default user. Are you sure your configuration is correct?");
    }
    if (authenticate(run, run->count == 2 ? run->args[0] : slice_text("default"),
                     run->args[run->count - 1])) {
        resp_put_status(run->writer, "OK");
    }
    return false;
}

static bool run_select(const struct command_run *run)
{
    uint64_t database = 0;
    if (!resp_number(run->args[0], &database) || database >= RESP_DATABASES) {
        return refuse_with(run, "ERR DB index is out of range");
    }
    run->caller->database = (uint32_t)database;
    resp_put_status(run->writer, "OK");
    return false;
}

static bool run_ping(const struct command_run *run)
{
    if (run->count == 0) {
        resp_put_status(run->writer, "PONG");
    } else {
        resp_put_bulk(run->writer, run->args[0]);
    }
    return false;
}

static bool run_quit(const struct command_run *run)
{
    run->caller->quit = true;
    resp_put_status(run->writer, "OK");
    return false;
}

/* Handles CLIENT SETNAME and CLIENT SETINFO. The names are not stored, since nothing displays them.
 * Other subcommands get ERR, which client libraries tolerate. */
static bool run_client(const struct command_run *run)
{
    bool names = run->count == 2 && resp_is(run->args[0], "setname");
    bool informs = run->count == 3 && resp_is(run->args[0], "setinfo") &&
                   (resp_is(run->args[1], "lib-name") || resp_is(run->args[1], "lib-ver"));
    if (!names && !informs) {
        return refuse_with(run, "ERR unknown subcommand: Tenure offers CLIENT SETNAME name and "
                                "CLIENT SETINFO LIB-NAME|LIB-VER value");
    }
    if (!is_plain_word(run->args[run->count - 1])) {
        return refuse_with(run, "ERR Client names cannot contain spaces, newlines or special "
                                "characters.");
    }
    resp_put_status(run->writer, "OK");
    return false;
}

static bool run_info(const struct command_run *run)
{
    char text[256];
    (void)snprintf(text, sizeof text,
                   "# Server\r\nredis_version:" REDIS_VERSION "\r\nredis_mode:standalone\r\n"
                   "tenure_version:%s\r\n\r\n# Persistence\r\nloading:0\r\n\r\n"
                   "# Replication\r\nrole:%s\r\n",
                   run->caller->shared->version,
                   is_master(run->caller) ? "master" : "slave\r\nmaster_link_status:down");
    resp_put_text(run->writer, text);
    return false;
}

static bool run_role(const struct command_run *run)
{
    if (is_master(run->caller)) {
        resp_put_array(run->writer, 3);
        resp_put_bulk(run->writer, slice_text("master"));
        resp_put_integer(run->writer, 0); /* the replication offset */
        resp_put_array(run->writer, 0);   /* the replicas */
    } else {
        resp_put_array(run->writer, 5);
        resp_put_bulk(run->writer, slice_text("slave"));
        resp_put_bulk(run->writer, slice_text("")); /* the master's host and port */
        resp_put_integer(run->writer, 0);
        resp_put_bulk(run->writer, slice_text("connect"));
        resp_put_integer(run->writer, -1);
    }
    return false;
}

/* Returns true if the node should report the role "master". Load balancers send writes to the
 * server with that role, so a node that cannot grant locks reports what a replica without a master
 * would. */
static bool is_master(const struct resp_caller *caller)
{
    return caller->shared->is_serving(caller->shared->serving_ctx);
}

static const struct command_spec *find_spec(struct slice name)
{
    for (size_t i = 0; i < sizeof specs / sizeof specs[0]; i++) {
        if (resp_is(name, specs[i].name)) {
            return &specs[i];
        }
    }
    return NULL;
}

/* Parses the arguments of EVAL or EVALSHA into run->action: the script, the number of keys, the key
 * and the lock's value, followed by the further arguments that this script takes according to
 * row->args. Returns false after writing an error reply. */
static bool parse_script(const struct command_run *run, const struct resp_row *row)
{
    size_t more_count = strlen(row->args);
    if (!resp_is(run->args[1], "1") || run->count != 4 + more_count) {
        resp_put_error(run->writer, "INVALID this script (%s) takes one key and %zu argument%s",
                       row->name, 1 + more_count, more_count > 0 ? "s" : "");
        return false;
    }
    run->action->verb = row->verb;
    run->action->style = row->style;
    run->action->key = run->args[2];
    run->action->value = run->args[3];
    /* Parse backwards, because the valid range of a TTL depends on the flag that follows it. */
    for (size_t i = more_count; i-- > 0;) {
        if (!read_script_arg(run, row->args[i], run->args[4 + i])) {
            return false;
        }
    }
    return true;
}

static bool read_script_arg(const struct command_run *run, char letter, struct slice arg)
{
    struct resp_action *action = run->action;
    if (letter == 't') {
        return read_ttl(run, arg, 1);
    }
    if (letter == 'n') {
        return (resp_number(arg, &action->token_len) && action->token_len > 0 &&
                action->token_len <= action->value.len) ||
               refuse_with(run, "INVALID the token's length must be 1..the value's length");
    }
    CHECK(letter == 'r' || letter == 'd');
    if (resp_is(arg, "1")) {
        action->verb = letter == 'r' ? RESP_VERB_EXPIRE : RESP_VERB_DEERFLOW_DESTROY;
        return true;
    }
    return resp_is(arg, "0") ||
           refuse_with(run, "INVALID the script's third argument must be 0 or 1");
}

/* Computes the SHA-1 of a Lua script's text into `out_digest`, and returns the built-in behaviour
 * that stands in for the script. Returns NULL after writing an error reply if the script is
 * unknown. */
static const struct resp_row *find_script(const struct command_run *run, struct slice text,
                                          char out_digest[RESP_DIGEST_LEN])
{
    digest_sha1_hex(text, out_digest);
    const struct resp_row *row =
        resp_scripts_find(&run->caller->shared->scripts, slice_from(out_digest, RESP_DIGEST_LEN));
    if (row == NULL) {
        resp_put_error(run->writer,
                       "INVALID unknown script %.*s: Tenure runs no Lua, and knows the scripts of "
                       "redis-py, redsync, redislock, Laravel and DeerFlow by their SHA-1; "
                       "tenured --redis-scripts adds one that does the same as one of these",
                       (int)RESP_DIGEST_LEN, out_digest);
    }
    return row;
}

/* Parses a TTL in units of `unit_ms` into run->action, or writes an error reply and returns false.
 * A TTL below the minimum is raised. One above the maximum is refused rather than shortened, since
 * a lock must not expire early. */
static bool read_ttl(const struct command_run *run, struct slice arg, uint64_t unit_ms)
{
    uint64_t number = 0;
    bool adds = run->action->verb == RESP_VERB_EXTEND;
    if (!resp_number(arg, &number) || number > TTL_MS_MAX / unit_ms || (number == 0 && !adds)) {
        return refuse_with(run, RESP_ERROR_TTL);
    }
    run->action->ttl_ms = max_u64(number * unit_ms, adds ? 0 : TTL_MS_MIN);
    return true;
}

/* Authenticates the connection, as `default` by the port's password, or by a token. Many clients
 * take no user's name, so a token may also stand in place of the password. On failure writes an
 * error reply and returns false, and the connection keeps its previous state. */
static bool authenticate(const struct command_run *run, struct slice user, struct slice password)
{
    struct resp_shared *shared = run->caller->shared;
    bool is_default = slice_equal(user, slice_text("default"));
    bool matches = shared->password != NULL && password_matches(shared->password, password);
    struct resp_login login = {.matches = is_default && (matches || shared->password == NULL)};
    if (access_is_token(password) && !(is_default && matches)) {
        login.name = is_default ? (struct slice){0} : user;
        login.token = password;
    }
    enum status st = shared->log_in(run->caller, &login);
    run->caller->awaits_login = st == STATUS_BUSY;
    if (st == STATUS_DENIED) {
        shared->stats.auth_failures++;
        return refuse_with(run, "WRONGPASS invalid username-password pair or user is disabled.");
    }
    if (st != STATUS_OK && st != STATUS_BUSY) {
        return refuse_with(run, "TRYAGAIN this node knows neither the token nor a leader");
    }
    run->caller->authenticated = run->caller->authenticated || st == STATUS_OK;
    return st == STATUS_OK;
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

/* Writes the error for a command that is not offered, and returns false. It begins with Redis's own
 * words, on which clients fall back to an older command. */
static bool refuse_command(const struct command_run *run)
{
    struct slice name = run->command->args[0];
    if (run->spec != NULL) {
        resp_put_error(run->writer, "INVALID '%s' is not offered after MULTI", run->spec->name);
    } else {
        resp_put_error(run->writer, "ERR unknown command '%.*s'; " OFFERED,
                       (int)min_u64(name.len, NAME_SHOWN_MAX), (const char *)name.base);
    }
    return false;
}

static bool refuse_usage(const struct command_run *run)
{
    if (run->spec->usage != NULL) {
        resp_put_error(run->writer, "INVALID Tenure offers this command only as %s",
                       run->spec->usage);
    } else {
        resp_put_error(run->writer, "ERR wrong number of arguments for '%s' command",
                       run->spec->name);
    }
    return false;
}

/* Writes an error reply. Always returns false, so that a handler can return its result. */
static bool refuse_with(const struct command_run *run, const char *error)
{
    resp_put_error(run->writer, "%s", error);
    return false;
}
