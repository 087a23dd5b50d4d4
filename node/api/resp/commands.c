/* Lock commands fail with INVALID and say what Tenure supports. No error repeats a value. */
#include "node/api/resp/commands.h"

#include "node/api/resp/connection.h"
#include "node/api/resp/eval.h"

#define NAME_SHOWN_MAX 32u

#define USAGE_SET "SET key value NX PX milliseconds (or EX seconds)"
#define OFFERED                                                                                    \
    "this is Tenure, which offers locks only: commands, transactions and scripts on one string "   \
    "key with a TTL, such as " USAGE_SET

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

    /* In place of `run`, the handler of a command that concerns no key (connection.h). */
    void (*answer)(struct resp_caller *caller, const struct slice *args, uint32_t count);

    enum resp_verb verb;
    bool before_auth;
    bool while_listening; /* it is allowed while the connection has a subscription in RESP2 */
    bool within_multi;    /* after MULTI it runs at once, and is not queued */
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
static bool run_eval(const struct command_run *run);
static bool run_script(const struct command_run *run);
static const struct command_spec *find_spec(struct slice name);
static bool refuse_command(const struct command_run *run);
static bool refuse_usage(const struct command_run *run);
static bool refuse_with(const struct command_run *run, const char *error);

#define ANY        (RESP_ARGS_MAX - 1)
#define ANY_SCRIPT (RESP_ARGS_READ_MAX - 1)

/* The commands that need no transaction, or control one. string_key.c has the others. Lookup is
 * linear, so the most frequent come first. */
static const struct command_spec specs[] = {
    {"set", run_set, 2, ANY, .usage = USAGE_SET, .verb = RESP_VERB_SET_NX},
    {"evalsha", run_eval, 2, ANY_SCRIPT, .usage = nullptr},
    {"get", run_keyed, 1, 1, .usage = "GET key", .verb = RESP_VERB_GET},
    {"eval", run_eval, 2, ANY_SCRIPT, .usage = nullptr},
    {"del", run_keyed, 1, 1, .usage = "DEL key, with one key", .verb = RESP_VERB_DEL},
    {"unlink", run_keyed, 1, 1, .usage = "UNLINK key, with one key", .verb = RESP_VERB_DEL},
    {"exists", run_keyed, 1, 1, .usage = "EXISTS key, with one key", .verb = RESP_VERB_EXISTS},
    {"pttl", run_keyed, 1, 1, .usage = "PTTL key", .verb = RESP_VERB_PTTL},
    {"ttl", run_keyed, 1, 1, .usage = "TTL key", .verb = RESP_VERB_TTL},
    {"tenure.token", run_keyed, 2, 2, .usage = "TENURE.TOKEN key value", .verb = RESP_VERB_TOKEN},
    {"setnx", run_setnx, 2, 2, .usage = nullptr},
    {"watch", run_watch, 1, ANY, .verb = RESP_VERB_WATCH, .within_multi = true},
    {"unwatch", run_unwatch, 0, 0, .usage = nullptr},
    {"multi", run_multi, 0, 0, .within_multi = true},
    {"exec", run_exec, 0, 0, .within_multi = true},
    {"discard", run_discard, 0, 0, .within_multi = true},
    {"scan", run_scan, 1, ANY, .usage = "SCAN cursor [MATCH pattern] [COUNT count]",
     .verb = RESP_VERB_SCAN},
    {"script", run_script, 1, ANY, .usage = "SCRIPT LOAD, SCRIPT EXISTS or SCRIPT FLUSH"},
    {"evalsha_ro", run_eval, 2, ANY_SCRIPT, .usage = nullptr},
    {"eval_ro", run_eval, 2, ANY_SCRIPT, .usage = nullptr},
    {"ping", nullptr, 0, 1, .answer = resp_ping, .while_listening = true},
    {"echo", nullptr, 1, 1, .answer = resp_ping},
    {"hello", nullptr, 0, ANY, .answer = resp_hello, .before_auth = true},
    {"auth", nullptr, 1, 2, .answer = resp_auth, .before_auth = true},
    {"quit", nullptr, 0, ANY, .answer = resp_quit, .before_auth = true, .within_multi = true,
     .while_listening = true},
    {"select", nullptr, 1, 1, .answer = resp_select},
    {"client", nullptr, 1, ANY, .answer = resp_client},
    {"info", nullptr, 0, ANY, .answer = resp_info},
    {"role", nullptr, 0, 0, .answer = resp_role},
    {"config", nullptr, 1, ANY, .answer = resp_config_get},
    {"cluster", nullptr, 1, ANY, .answer = resp_cluster},
    {"wait", nullptr, 2, 2, .answer = resp_wait},
    {"sentinel", nullptr, 1, ANY, .answer = resp_sentinel, .before_auth = true},
    {"subscribe", nullptr, 1, ANY, .answer = resp_subscribe, .while_listening = true},
    {"psubscribe", nullptr, 1, ANY, .answer = resp_psubscribe, .while_listening = true},
    {"unsubscribe", nullptr, 0, ANY, .answer = resp_unsubscribe, .while_listening = true},
    {"punsubscribe", nullptr, 0, ANY, .answer = resp_punsubscribe, .while_listening = true},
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
    if (!caller->authenticated && (spec == nullptr || !spec->before_auth)) {
        return refuse_with(&run, "NOAUTH Authentication required.");
    }
    if (resp_only_listens(caller) && (spec == nullptr || !spec->while_listening)) {
        return refuse_with(&run, "ERR only (P)SUBSCRIBE, (P)UNSUBSCRIBE, PING and QUIT are allowed "
                                 "while the connection has a subscription");
    }
    struct resp_transaction *transaction = caller->transaction;
    if (transaction->in_multi && (spec == nullptr || !spec->within_multi)) {
        if (add_to_transaction(&run)) {
            resp_put_status(run.writer, "QUEUED");
        } else {
            transaction->aborted = true;
        }
        return false;
    }
    if (spec == nullptr) {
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
    if (spec->answer != nullptr) {
        spec->answer(caller, run.args, run.count);
        return false;
    }
    *out_action = (struct resp_action){.verb = spec->verb, .database = caller->database};
    return spec->run(&run);
}

/* Makes a plain SET NX with a TTL one claim. Any other SET is a transaction. */
static bool run_set(const struct command_run *run)
{
    bool if_absent = false;
    const struct slice *ttl = nullptr;
    uint64_t unit_ms = 0;
    for (uint32_t i = 2; i < run->count; i++) {
        bool in_ms = resp_is(run->args[i], "px");
        if (resp_is(run->args[i], "nx")) {
            if_absent = true;
        } else if ((in_ms || resp_is(run->args[i], "ex")) && ttl == nullptr && i + 1 < run->count) {
            ttl = &run->args[++i];
            unit_ms = in_ms ? 1 : MS_PER_S;
        } else {
            return run_string(run);
        }
    }
    if (!if_absent) {
        return run_string(run);
    }
    if (ttl == nullptr) {
        return refuse_with(run, RESP_ERROR_NO_TTL);
    }
    run->action->style = RESP_STYLE_STATUS;
    return resp_ttl_parse(*ttl, unit_ms, run->action) ? run_keyed(run)
                                                      : refuse_with(run, RESP_ERROR_TTL);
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
    if (run->spec != nullptr && run->spec->run == run_eval) {
        return run->count < run->spec->count_min ? refuse_usage(run)
                                                 : resp_eval_queue(run->caller, run->command);
    }
    struct slice name = run->command->args[0];
    const struct string_command *spec = string_command_find(name);
    if (spec == nullptr) {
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
    return error == nullptr || refuse_with(run, error);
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

static bool run_eval(const struct command_run *run)
{
    return resp_eval(run->caller, run->command, run->action);
}

static bool run_script(const struct command_run *run)
{
    return !resp_script(run->caller, run->command) && refuse_usage(run);
}

static const struct command_spec *find_spec(struct slice name)
{
    for (size_t i = 0; i < sizeof specs / sizeof specs[0]; i++) {
        if (resp_is(name, specs[i].name)) {
            return &specs[i];
        }
    }
    return nullptr;
}

/* Writes the error for a command that is not offered, and returns false. It begins with Redis's own
 * words, on which clients fall back to an older command. */
static bool refuse_command(const struct command_run *run)
{
    struct slice name = run->command->args[0];
    if (run->spec != nullptr) {
        resp_put_error(run->writer, "INVALID '%s' is not offered after MULTI", run->spec->name);
    } else {
        resp_put_error(run->writer, "ERR unknown command '%.*s'; " OFFERED,
                       (int)min_u64(name.len, NAME_SHOWN_MAX), (const char *)name.base);
    }
    return false;
}

static bool refuse_usage(const struct command_run *run)
{
    if (run->spec->usage != nullptr) {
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
