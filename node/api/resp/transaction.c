/* Queued commands are kept in RESP, and parsed again for each attempt. */
#include "node/api/resp/transaction.h"

#define ERROR_FULL "INVALID a transaction may have at most 64 commands and 64 KiB"
#define ERROR_KEYS                                                                                 \
    "INVALID a transaction and its WATCH may name only one key (redis-py: "                        \
    "pipeline(transaction=False))"

static bool is_key(const struct resp_key *key, uint32_t database, struct slice name)
{
    return key->database == database && slice_equal(slice_from(key->name, key->len), name);
}

/* Sets *known to this key if it has none. Returns false if it has another one. */
static bool choose_key(struct resp_key *known, uint32_t database, struct slice key)
{
    struct resp_key named = {.database = database};
    named.len = (uint32_t)resp_key_name(key, named.name).len;
    if (known->len == 0) {
        *known = named;
    }
    return is_key(known, database, slice_from(named.name, named.len));
}

static bool has_room(const struct resp_transaction *transaction, size_t len)
{
    return transaction->count == 0 || (transaction->count < RESP_QUEUED_MAX &&
                                       transaction->commands.len + len <= RESP_QUEUED_LEN_MAX);
}

static void append_words(struct resp_transaction *transaction, const struct slice *words,
                         uint32_t count)
{
    struct resp_writer writer = {.bytes = transaction->commands};
    resp_put_array(&writer, count);
    for (uint32_t i = 0; i < count; i++) {
        resp_put_bulk(&writer, words[i]);
    }
    transaction->commands = writer.bytes;
}

/* Queues a command. An inline one, which must have at most RESP_ARGS_MAX words, becomes an array.
 */
static void append_command(struct resp_transaction *transaction, const struct resp_command *command)
{
    if (command->base[0] == '*') {
        buf_append(&transaction->commands, command->base, command->len);
    } else {
        append_words(transaction, command->args, command->count);
    }
    transaction->count++;
}

void resp_transaction_init(struct resp_transaction *transaction)
{
    *transaction = (struct resp_transaction){0};
    buf_init(&transaction->commands, SIZE_MAX / 2);
}

void resp_transaction_deinit(struct resp_transaction *transaction)
{
    buf_deinit(&transaction->commands);
}

void resp_transaction_end(struct resp_transaction *transaction)
{
    if (transaction->in_multi) {
        transaction->watch = RESP_WATCH_NONE;
    }
    transaction->in_multi = transaction->aborted = transaction->has_script = false;
    transaction->count = transaction->key.len = 0;
    buf_deinit(&transaction->commands);
}

void resp_transaction_multi(struct resp_transaction *transaction)
{
    transaction->in_multi = true;
    if (transaction->watch != RESP_WATCH_NONE) {
        transaction->key = transaction->watched;
    }
}

const char *resp_transaction_add(struct resp_transaction *transaction, uint32_t database,
                                 struct slice key, const struct resp_command *command)
{
    if (!has_room(transaction, command->len)) {
        return ERROR_FULL;
    }
    if (key.base != nullptr && !choose_key(&transaction->key, database, key)) {
        return ERROR_KEYS;
    }
    append_command(transaction, command);
    return nullptr;
}

const char *resp_transaction_add_script(struct resp_transaction *transaction, uint32_t database,
                                        struct slice text, const struct resp_command *command)
{
    if (!has_room(transaction, text.len + command->len)) {
        return ERROR_FULL;
    }
    if (transaction->key.len > 0 && transaction->key.database != database) {
        return ERROR_KEYS;
    }
    if (command->base[0] != '*' && command->count > RESP_ARGS_MAX) {
        return "INVALID an inline command may have at most 15 arguments";
    }
    if (text.base != nullptr) {
        append_words(transaction, (const struct slice[]){slice_text("load"), text}, 2);
    }
    append_command(transaction, command);
    transaction->key.database = database;
    transaction->has_script = true;
    return nullptr;
}

void resp_transaction_run(const struct resp_transaction *transaction, struct string_key *key,
                          struct resp_writer *writer)
{
    struct slice rest = buf_slice(&transaction->commands);
    CHECK(!transaction->has_script);
    while (rest.len > 0) {
        struct resp_command command;
        CHECK(resp_parse(rest, &command) == RESP_VERDICT_WHOLE);
        string_command_run(string_command_find(command.args[0]), &command, key, writer);
        rest = slice_from(rest.base + command.len, rest.len - command.len);
    }
}

bool resp_transaction_watch(struct resp_transaction *transaction, uint32_t database,
                            struct slice key)
{
    if (transaction->watch == RESP_WATCH_NONE) {
        transaction->watch = RESP_WATCH_UNREAD;
        transaction->watched.len = 0;
    }
    bool same = choose_key(&transaction->watched, database, key);
    if (!same) {
        transaction->watch = RESP_WATCH_CHANGED;
    }
    return same;
}

void resp_transaction_observe(struct resp_transaction *transaction, uint32_t database,
                              struct slice name, const struct resp_version *version)
{
    if (transaction->watch == RESP_WATCH_NONE || !is_key(&transaction->watched, database, name)) {
        return;
    }
    if (version != nullptr && transaction->watch == RESP_WATCH_UNREAD) {
        transaction->watch = RESP_WATCH_INTACT;
        transaction->version = *version;
    } else if (version == nullptr || version->token != transaction->version.token ||
               version->expiry_ms != transaction->version.expiry_ms) {
        transaction->watch = RESP_WATCH_CHANGED;
    }
}
