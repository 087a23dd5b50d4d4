/* Queued commands are kept in RESP, and parsed again for each attempt. */
#include "node/api/resp/transaction.h"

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
    transaction->in_multi = transaction->aborted = false;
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
    if (transaction->count == RESP_QUEUED_MAX ||
        (transaction->count > 0 &&
         transaction->commands.len + command->len > RESP_QUEUED_LEN_MAX)) {
        return "INVALID a transaction may have at most 64 commands and 64 KiB";
    }
    if (key.base != NULL && !choose_key(&transaction->key, database, key)) {
        return "INVALID a transaction and its WATCH may name only one key (redis-py: "
               "pipeline(transaction=False))";
    }
    struct resp_writer writer = {.bytes = transaction->commands};
    resp_put_array(&writer, command->count);
    for (uint32_t i = 0; i < command->count; i++) {
        resp_put_bulk(&writer, command->args[i]);
    }
    transaction->commands = writer.bytes;
    transaction->count++;
    return NULL;
}

void resp_transaction_run(const struct resp_transaction *transaction, struct string_key *key,
                          struct resp_writer *writer)
{
    struct slice rest = buf_slice(&transaction->commands);
    if (transaction->in_multi) {
        resp_put_array(writer, transaction->count);
    }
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
    if (version != NULL && transaction->watch == RESP_WATCH_UNREAD) {
        transaction->watch = RESP_WATCH_INTACT;
        transaction->version = *version;
    } else if (version == NULL || version->token != transaction->version.token ||
               version->expiry_ms != transaction->version.expiry_ms) {
        transaction->watch = RESP_WATCH_CHANGED;
    }
}
