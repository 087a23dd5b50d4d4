/* Executes a transaction or script in attempts: read the key, run the commands on a copy, and
 * commit the copy with a swap. A swap that is refused has had no effect, and starts a new attempt.
 *
 * The first attempt of a script skips the read, and guesses from this node's own table. If the
 * script writes, the swap checks that guess. If it does not, a read checks it afterwards. Only a
 * script that looks at the time left must always run on a read, which tells the cluster's time.
 * No refusal stands on a guess either, not even that of a script that has exceeded its limits. */
#include "node/api/resp/task_internal.h"

#define WHY_LEN_MAX 200u /* of a refusal by the Lua process */

#define ERROR_EXHAUSTED                                                                            \
    "INVALID the script has crashed, or exceeded its limit of time, instructions or memory; "      \
    "nothing was done"

static bool guess(struct resp_task *task, struct resp_table *table, struct resp_writer *writer);
static bool step_after_read(struct resp_task *task, struct resp_table *table,
                            const struct proto_reply *reply, struct resp_writer *writer);
static bool run_draft(struct resp_task *task, struct resp_table *table, struct resp_writer *writer);
static bool accept_answer(struct resp_task *task, const struct lua_message *answer);
static bool settle(struct resp_task *task, struct resp_table *table, struct resp_writer *writer);
static bool ask_read(struct resp_task *task);
static bool may_repeat(struct resp_task *task, struct resp_writer *writer);
static bool put_draft(struct resp_task *task, struct resp_writer *writer);

bool resp_attempt_begin(struct resp_task *task, struct resp_table *table,
                        struct resp_writer *writer)
{
    const struct resp_transaction *transaction = &task->transaction;
    task->attempts = 0;
    task->guessed = false;
    task->job.seed = rng_next(&table->rng);
    bool watches = transaction->in_multi && transaction->watch != RESP_WATCH_NONE;
    return task->action.key.len == 0 || (transaction->has_script && !watches)
               ? guess(task, table, writer)
               : ask_read(task);
}

bool resp_attempt_step(struct resp_task *task, struct resp_table *table,
                       const struct proto_reply *reply, struct resp_writer *writer)
{
    if (task->request.method == PROTO_METHOD_OWNER) {
        return step_after_read(task, table, reply, writer);
    }
    enum outcome_kind kind = reply->outcomes[0].outcome.kind;
    task->guessed = false;
    if (kind == OUTCOME_KIND_TEARDOWN) {
        resp_put_error(writer, "INVALID the key is DeerFlow's teardown marker, whose value stays");
        return false;
    }
    return kind == OUTCOME_KIND_LAPSED ? may_repeat(task, writer) && ask_read(task)
                                       : put_draft(task, writer);
}

bool resp_attempt_ran(struct resp_task *task, struct resp_table *table,
                      const struct lua_message *answer, struct resp_writer *writer)
{
    if (answer->kind == LUA_KIND_OTHER_KEY && !task->job.bound) {
        task->action.key = resp_key_name(answer->name, task->key);
        return may_repeat(task, writer) && guess(task, table, writer);
    }
    if (accept_answer(task, answer)) {
        return settle(task, table, writer);
    }
    if (answer->kind == LUA_KIND_EXHAUSTED) {
        resp_put_error(&task->draft.replies, ERROR_EXHAUSTED);
        task->draft.refused = true;
        task->draft.key.ttl_read = answer->key.ttl_read;
        return settle(task, table, writer);
    }
    if (answer->kind == LUA_KIND_LATE) {
        resp_put_error(writer, "TRYAGAIN the script did not finish in time; nothing was done");
    } else if (answer->kind == LUA_KIND_FAILED) {
        resp_put_error(writer, "INVALID " RESP_WHY_NO_LUA);
        task->declined = true;
    } else {
        resp_put_error(writer, ERROR_EXHAUSTED);
        task->declined = true;
    }
    return false;
}

void resp_task_read_again(struct resp_task *task)
{
    task->guessed = false;
    (void)ask_read(task);
}

static bool guess(struct resp_task *task, struct resp_table *table, struct resp_writer *writer)
{
    struct lease_view lease;
    struct slice key = task->action.key;
    struct slice ns = resp_namespace(task->action.database);
    task->guessed = key.len > 0;
    bool found = task->guessed && (table->may_read == nullptr || table->may_read(task, ns)) &&
                 table->peek(table->ctx, ns, key, &lease);
    resp_draft_begin(&task->draft, found ? &lease : nullptr, 0, table->unix_ms(), writer->resp3);
    return run_draft(task, table, writer);
}

static bool step_after_read(struct resp_task *task, struct resp_table *table,
                            const struct proto_reply *reply, struct resp_writer *writer)
{
    struct resp_draft *draft = &task->draft;
    if (task->transaction.in_multi && task->transaction.watch == RESP_WATCH_CHANGED) {
        resp_put_nil_array(writer);
        return false;
    }
    const struct lease_view *lease = resp_lease_read(reply);
    struct resp_version version = resp_version_of(lease);
    bool confirms = task->guessed && !draft->key.ttl_read &&
                    version.token == draft->version.token &&
                    version.expiry_ms == draft->version.expiry_ms;
    task->guessed = false;
    if (confirms) {
        return put_draft(task, writer);
    }
    resp_draft_begin(draft, lease, reply->clock_ms, table->unix_ms(), writer->resp3);
    return run_draft(task, table, writer);
}

/* Runs the commands on the draft. If a script is among them, the Lua process runs them all. */
static bool run_draft(struct resp_task *task, struct resp_table *table, struct resp_writer *writer)
{
    const struct resp_transaction *transaction = &task->transaction;
    struct resp_draft *draft = &task->draft;
    if (!transaction->has_script) {
        resp_transaction_run(transaction, &draft->key, &draft->replies);
        return settle(task, table, writer);
    }
    task->job = (struct lua_message){
        .kind = LUA_KIND_JOB,
        .resp3 = writer->resp3,
        .bound = transaction->key.len > 0,
        .database = (uint8_t)task->action.database,
        .seed = task->job.seed,
        .name = task->action.key,
        .key = draft->key,
        .body = buf_slice(&transaction->commands),
    };
    task->wants_lua = true;
    return true;
}

/* Copies what the script has done or was refused to the draft. Returns false if the answer is of
 * another kind, or could not have come from running the job. */
static bool accept_answer(struct resp_task *task, const struct lua_message *answer)
{
    struct resp_draft *draft = &task->draft;
    const struct string_key *key = &answer->key;
    bool creates = key->exists && key->has_ttl && !key->overflown && draft->version.token == 0;
    if (answer->kind == LUA_KIND_REFUSED) {
        resp_put_error(&draft->replies, "INVALID %.*s; nothing was done. This server is Tenure",
                       (int)min_u64(answer->body.len, WHY_LEN_MAX),
                       (const char *)answer->body.base);
        draft->refused = true;
    } else if (answer->kind != LUA_KIND_DONE || answer->body.len > LUA_REPLIES_LEN_MAX ||
               !resp_are_replies(answer->body, task->transaction.count, task->job.resp3) ||
               (key->exists && task->action.key.len == 0) ||
               (creates && !(key->replaced && key->ttl_set))) {
        return false;
    } else {
        buf_append(&draft->replies.bytes, answer->body.base, answer->body.len);
    }
    draft->key = *key;
    task->guessed = task->guessed && answer->bound; /* no guess matters if the key is not used */
    return true;
}

/* Decides what follows now that the commands have run: a swap, a read, or the reply. */
static bool settle(struct resp_task *task, struct resp_table *table, struct resp_writer *writer)
{
    struct resp_draft *draft = &task->draft;
    const char *refusal = draft->refused ? nullptr : resp_draft_refusal(draft);
    if (refusal != nullptr) {
        buf_clear(&draft->replies.bytes);
        resp_put_error(&draft->replies, "%s", refusal);
        draft->refused = true;
    }
    if (!draft->refused && !(task->guessed && draft->key.ttl_read)) {
        draft->identity = rng_next(&table->rng);
        resp_task_ask(task, PROTO_METHOD_SWAP);
        if (resp_draft_swap(draft, &task->request.op, &task->item)) {
            return true;
        }
    }
    return task->guessed ? ask_read(task) : put_draft(task, writer);
}

static bool ask_read(struct resp_task *task)
{
    resp_task_ask(task, PROTO_METHOD_OWNER);
    return true;
}

/* Counts an attempt that has failed. Returns false after writing an error if it was the last. */
static bool may_repeat(struct resp_task *task, struct resp_writer *writer)
{
    if (++task->attempts == RESP_ATTEMPTS_MAX) {
        resp_put_error(writer, "TRYAGAIN other clients keep changing the key; nothing was done");
    }
    return task->attempts < RESP_ATTEMPTS_MAX;
}

/* Writes the replies of an attempt that stands, or its refusal. Always returns false. */
static bool put_draft(struct resp_task *task, struct resp_writer *writer)
{
    const struct resp_draft *draft = &task->draft;
    struct resp_transaction *transaction = &task->transaction;
    task->declined = draft->refused;
    task->relayed = !draft->refused;
    if (!draft->refused && draft->key.written) {
        resp_transaction_observe(transaction, task->action.database, task->action.key, nullptr);
    }
    if (!draft->refused && transaction->in_multi) {
        resp_put_array(writer, transaction->count);
    }
    buf_append(&writer->bytes, draft->replies.bytes.base, draft->replies.bytes.len);
    return false;
}
