/* One hash table has all records. A record is identified by a keyed hash of 64 bits alone: a
 * collision could only misname a process. */
#include "node/why/callers.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/base/list.h"
#include "fsm/codec/changes.h"
#include "node/why/routine.h"

#define BUCKETS       16384u
#define TOKEN_SLOTS   32768u
#define RENEWERS_MAX  4u    /* notes `renewed` that one node adds to an answer */
#define ACTION_LAG_MS 2000u /* how far apart nodes may date a release or purge and its effect */
#define EXPIRY_LAG_NS (2 * NS_PER_S) /* how long after a TTL this node may see the expiry */
#define POLL_GAP_NS   (5 * NS_PER_S) /* a waiter that makes no call for so long has given up */

/* Each kind has its own share of the memory, so that brief locks displace no holder or waiter. An
 * action is a purge, or a release by a process that is not known as the holder. */
enum kind { KIND_WAIT, KIND_HOLDER, KIND_RELEASED, KIND_SILENT, KIND_ACTION, KIND_COUNT };
static const size_t shares[KIND_COUNT] = {3 * MIB, 3 * MIB, 768 * KIB, MIB, 256 * KIB};

struct record {
    struct record *next; /* in its bucket */
    struct list link;    /* in the list of its kind, by the time of the last call */
    uint64_t hash;
    size_t len;
    enum kind kind;
    bool is_logged;
    bool renews_all;  /* a holder whose tokens this node may not have seen */
    bool is_hidden;   /* a wait for which another record stands */
    bool has_ticket;  /* a wait that the lease table lists */
    bool was_refused; /* a wait of which an attempt has ended without the key */
    bool has_retried; /* a wait that has gone on after that */
    bool is_worker;   /* a holder that belongs to a sandbox pool */
    /* A holder that takes leases or has lost one. Others may take its leases without a call at
     * this node, so its `count` may be too high. */
    bool is_contested;
    bool may_be_done; /* a holder that has released or lost a lease since its last grant or renewal
                       */
    uint32_t count;   /* a holder's leases, or a waiter's calls under way */
    uint64_t since_ns, last_ns;
    uint64_t until_ns;             /* when a holder's last lease runs out */
    uint64_t token_min, token_max; /* the last run of consecutive tokens that a holder was given */
    uint32_t permit_tags[PERMITS_MAX];
    struct slice ns, owner, key, blocked_key; /* in `names`; a holder of several keys has no key */
    struct slice permits;                     /* their keys, each after a comma, for the log */
    struct caller_process process;
    uint8_t names[];
};

struct callers {
    struct lease_log *log;
    uint64_t seed;
    uint64_t sweep_ns;
    uint64_t crowded_until_ns; /* until then a wait that was forgotten may still go on */
    uint64_t forgot_until_ns;  /* until then a holder that was forgotten may still hold */
    struct list lists[KIND_COUNT];
    size_t lens[KIND_COUNT];
    struct record *buckets[BUCKETS];
    /* Who was given a token, at the token's remainder: the record's hash XOR the token. So a slot
     * that another token has overwritten leads to no record. Leases that are renewed have their own
     * array, where brief locks do not overwrite them. */
    uint64_t granted_to[TOKEN_SLOTS], renewed_by[TOKEN_SLOTS];
};

/* --- the table */

static uint64_t hash_of(const struct callers *callers, uint64_t hash, struct slice name)
{
    return hash64_keyed(&(struct hash_key){{callers->seed, hash}},
                        name.len > 0 ? name.base : (const void *)"", name.len);
}

/* Returns the place of the pointer to the record with this hash, which is NULL if there is none. */
static struct record **find_record(struct callers *callers, uint64_t hash)
{
    struct record **place = &callers->buckets[hash % BUCKETS];
    while (*place != nullptr && (*place)->hash != hash) {
        place = &(*place)->next;
    }
    return place;
}

static void drop_record(struct callers *callers, struct record *record)
{
    if (record != nullptr) {
        *find_record(callers, record->hash) = record->next;
        list_remove(&record->link);
        callers->lens[record->kind] -= record->len;
        free(record);
    }
}

/* Makes the record the newest of `kind`, and forgets the oldest ones that no longer fit. */
static void file_record(struct callers *callers, struct record *record, enum kind kind,
                        uint64_t now_ns)
{
    list_remove(&record->link);
    callers->lens[record->kind] -= record->len;
    while (callers->lens[kind] + record->len > shares[kind]) {
        struct record *oldest = CONTAINER_OF(list_pop(&callers->lists[kind]), struct record, link);
        if (kind == KIND_WAIT) {
            callers->crowded_until_ns = now_ns + ms_to_ns(DEADLINE_MS_MAX);
        } else if (kind == KIND_HOLDER) {
            callers->forgot_until_ns = max_u64(callers->forgot_until_ns, oldest->until_ns);
        }
        drop_record(callers, oldest);
    }
    list_append(&callers->lists[kind], &record->link);
    callers->lens[kind] += record->len;
    record->kind = kind;
}

/* Creates the record with this hash, or gives it the names of this call and keeps its numbers. */
static struct record *put_record(struct callers *callers, uint64_t hash, enum kind kind,
                                 const struct seen_call *call, struct slice blocked_key)
{
    const struct op *op = &call->request->op;
    const struct slice names[] = {op->ns, op->kind != 0 ? op->owner : call->request->waiter,
                                  op->key_count == 1 ? op->keys[0].key : slice_text(""),
                                  blocked_key};
    size_t len = sizeof(struct record) + names[0].len + names[1].len + names[2].len + names[3].len;
    for (uint32_t i = 0; i < op->permit_count; i++) {
        len += 1 + op->permits[i].key.len;
    }
    struct record *record = xmalloc(len);
    struct record *old = *find_record(callers, hash);
    *record =
        old != nullptr
            ? *old
            : (struct record){.hash = hash, .since_ns = call->now_ns, .token_min = UINT64_MAX};
    drop_record(callers, old);
    struct slice *copies[] = {&record->ns, &record->owner, &record->key, &record->blocked_key};
    size_t at = 0;
    for (size_t i = 0; i < 4; at += names[i++].len) {
        *copies[i] = slice_from(record->names + at, names[i].len);
        if (names[i].len > 0) {
            memcpy(record->names + at, names[i].base, names[i].len);
        }
    }
    record->permits = slice_from(record->names + at, len - sizeof *record - at);
    memset(record->permit_tags, 0, sizeof record->permit_tags);
    for (uint32_t i = 0; i < op->permit_count; at += op->permits[i++].key.len) {
        record->permit_tags[i] = permit_tag(op->permits[i].key);
        record->names[at++] = ',';
        memcpy(record->names + at, op->permits[i].key.base, op->permits[i].key.len);
    }
    record->len = len;
    record->next = nullptr;
    *find_record(callers, hash) = record;
    list_init(&record->link);
    callers->lens[record->kind] += len;
    record->last_ns = call->now_ns;
    record->process = *call->process;
    file_record(callers, record, kind, call->now_ns);
    return record;
}

struct callers *callers_create(struct lease_log *log, uint64_t seed)
{
    struct callers *callers = xcalloc(1, sizeof *callers);
    callers->log = log;
    callers->seed = seed;
    for (unsigned kind = 0; kind < KIND_COUNT; kind++) {
        list_init(&callers->lists[kind]);
    }
    return callers;
}

void callers_destroy(struct callers *callers)
{
    for (unsigned kind = 0; kind < KIND_COUNT; kind++) {
        for (struct list *link; (link = list_pop(&callers->lists[kind])) != nullptr;) {
            free(CONTAINER_OF(link, struct record, link));
        }
    }
    free(callers);
}

static struct why_row row_of(const struct record *record, struct slice node, uint64_t now_ns)
{
    const struct caller_process *it = &record->process;
    bool is_calling = record->kind == KIND_WAIT && record->count > 0;
    uint64_t idle_ms = is_calling ? 0 : max_u64(ns_to_ms_floor(now_ns - record->last_ns), 1);
    return (struct why_row){
        WHY_LIST_CONTENDERS,
        record->key,
        record->owner,
        record->blocked_key,
        .for_ms = record->kind == KIND_ACTION ? 0 : ns_to_ms_floor(now_ns - record->since_ns),
        .process = {node, slice_text(it->port), slice_text(it->host), slice_text(it->program),
                    slice_text(it->address), slice_text(it->principal), it->pid, idle_ms,
                    it->pid_namespace}};
}

static void log_record(struct callers *callers, struct record *record, enum lease_log_cause cause,
                       uint64_t now_ns)
{
    record->is_logged = true;
    bool is_routine = (cause == LEASE_LOG_CAUSE_HOLDS && record->is_worker) ||
                      (cause != LEASE_LOG_CAUSE_WAITS && routine_is_shared_owner(record->owner));
    if ((!is_routine || callers->log->mode == LEASE_LOG_MODE_ALL) &&
        lease_log_admit(callers->log, cause)) {
        lease_log_write(callers->log, cause, record->ns,
                        record->key.len > 0 ? record->permits : record->key,
                        row_of(record, slice_text(""), now_ns));
    }
}

/* --- waiters */

static uint64_t hash_of_wait(const struct callers *callers, struct slice ns, struct slice key,
                             struct slice owner)
{
    return hash_of(callers, hash_of(callers, hash_of(callers, KIND_WAIT, ns), key), owner);
}

/* Identifies a client that polls a key: a process, or a connection of the Redis port, or the runs
 * of the command line on one host. */
static uint64_t hash_of_poller(const struct callers *callers, const struct seen_call *call)
{
    const struct op *op = &call->request->op;
    const struct caller_process *it = call->process;
    uint64_t hash = hash_of_wait(callers, op->ns, op->keys[0].key,
                                 slice_text(op->redis ? it->address : it->host));
    return ~hash ^ (strcmp(it->program, "tenure") == 0 ? 0 : it->id);
}

static struct record *put_wait(struct callers *callers, uint64_t hash, const struct seen_call *call,
                               struct slice blocked_key)
{
    const struct op *op = &call->request->op;
    struct record *wait = put_record(callers, hash, KIND_WAIT, call, blocked_key);
    wait->has_retried = wait->was_refused;
    wait->has_ticket =
        op->kind == OP_KIND_ACQUIRE && (call->request->wait_ms > 0 || call->request->stay);
    return wait;
}

void callers_begin(struct callers *callers, const struct seen_call *call)
{
    const struct op *op = &call->request->op;
    if (call->process != nullptr && call->request->wait_ms > 0) {
        uint64_t hash = hash_of_wait(callers, op->ns, op->keys[0].key, op->owner);
        /* The caller no longer polls by reads, and must not count as two waiters. */
        drop_record(callers, *find_record(callers, hash ^ call->process->id));
        struct record *wait = put_wait(callers, hash, call, slice_text(""));
        wait->count++;
        if (wait->is_hidden) {
            wait->is_hidden = false;
            drop_record(callers, *find_record(callers, hash_of_poller(callers, call)));
        }
    }
}

/* Records the end of an attempt to get one key. A wait is known by its owner. Redis clients and
 * those that poll by reads may share that name, so their process counts too. */
static void end_attempt(struct callers *callers, const struct seen_call *call,
                        const struct proto_reply *reply)
{
    const struct op *op = &call->request->op;
    const struct outcome *outcome = reply != nullptr && reply->outcome_count == 1
                                        ? &reply->outcomes[0].outcome
                                        : &(struct outcome){0};
    bool is_over = reply == nullptr || outcome->token != 0 || op->kind == OP_KIND_WITHDRAW;
    if (is_over ? callers->lens[KIND_WAIT] == 0
                : reply->status != STATUS_OK && call->request->wait_ms == 0) {
        return;
    }
    struct slice key = op->keys[0].key;
    uint64_t by_owner =
        hash_of_wait(callers, op->ns, key, op->kind != 0 ? op->owner : call->request->waiter);
    uint64_t by_process = by_owner ^ call->process->id;
    uint64_t hash = op->redis || op->kind == 0 ? by_process : by_owner;
    struct record *wait = *find_record(callers, hash);
    if (wait != nullptr && wait->count > 0 && call->request->wait_ms > 0) {
        wait->count--;
    }
    /* Some clients draw a new owner for each attempt. So until an owner comes again, one record
     * stands for all attempts of the client. */
    bool polls =
        op->redis || (op->kind != 0 && call->request->wait_ms == 0 && !call->request->stay);
    bool is_new_owner = polls && wait == nullptr && !is_over;
    if (!is_over) {
        wait = put_wait(callers, hash, call, outcome->blocked.key);
        wait->is_hidden = is_new_owner;
        wait->was_refused = true;
        wait->has_retried |= op->kind == 0; /* a read names a waiter only after a refusal */
    } else if (wait == nullptr || wait->count == 0) {
        drop_record(callers, wait);
    }
    if (hash == by_owner) { /* the caller no longer polls by reads */
        drop_record(callers, *find_record(callers, by_process));
    }
    if (polls || is_over) {
        hash = hash_of_poller(callers, call);
        if (is_new_owner) {
            put_wait(callers, hash, call, slice_text(""))->was_refused = true;
        } else {
            drop_record(callers, *find_record(callers, hash));
        }
    }
}

/* --- holders */

/* Logs a holder once, when a call proves that it has held for long. */
static void see_holder(struct callers *callers, struct record *record, uint64_t now_ns)
{
    record->last_ns = now_ns;
    if (!record->is_logged && now_ns - record->since_ns >= ms_to_ns(LEASE_LOG_LONG_MS)) {
        log_record(callers, record, LEASE_LOG_CAUSE_HOLDS, now_ns);
    }
    file_record(callers, record, record->count > 0 ? KIND_HOLDER : KIND_RELEASED, now_ns);
}

/* Remembers that the holder was given this token. Redis clients on one host can share a record,
 * which has the address of the last one, so it stands only for the last token. */
static void add_token(struct callers *callers, struct record *holder, const struct outcome *outcome,
                      bool is_redis)
{
    uint64_t token = outcome->token;
    if (is_redis || token < holder->token_min || token - 1 > holder->token_max) {
        holder->token_min = holder->token_max = token;
    }
    holder->token_max = max_u64(holder->token_max, token);
    if (!is_redis) {
        bool is_renewed = outcome->kind != OUTCOME_KIND_GRANTED || holder->renews_all;
        uint64_t *slots = is_renewed ? callers->renewed_by : callers->granted_to;
        slots[token % TOKEN_SLOTS] = holder->hash ^ token;
    }
}

/* Returns the holder that last renewed the lease with this token, else its grantee, else NULL. */
static const struct record *find_holder(struct callers *callers, uint64_t token)
{
    size_t slot = token % TOKEN_SLOTS;
    const struct record *holder = *find_record(callers, callers->renewed_by[slot] ^ token);
    return holder != nullptr ? holder : *find_record(callers, callers->granted_to[slot] ^ token);
}

/* Notes what a write says about its holder, apart from the number of leases. */
static void see_write(struct record *holder, const struct op *op, bool is_granted, bool is_lost)
{
    if (is_granted || is_lost || op->kind == OP_KIND_RELEASE || op->destroy) {
        holder->may_be_done = !is_granted;
    }
    holder->is_contested |= is_lost || op->kind == OP_KIND_TAKE;
    holder->is_worker |= op->key_count == 1 && routine_is_worker_key(op->keys[0].key, op->owner);
}

static void end_write(struct callers *callers, const struct seen_call *call,
                      const struct proto_reply *reply)
{
    const struct op *op = &call->request->op;
    enum op_kind bulk_kind = reply->count > 0 ? op->kind : 0;
    uint32_t granted = 0;
    uint32_t released = bulk_kind == OP_KIND_RELEASE_ALL ? UINT32_MAX : 0;
    bool has_token = false;
    bool is_lost = false;
    uint64_t left_ms = op->ttl_ms;
    for (uint32_t i = 0; i < reply->outcome_count; i++) {
        const struct outcome *outcome = &reply->outcomes[i].outcome;
        released += outcome->kind == OUTCOME_KIND_RELEASED ? 1 : 0;
        is_lost |= outcome->kind == OUTCOME_KIND_LOST || outcome->kind == OUTCOME_KIND_LAPSED ||
                   outcome->kind == OUTCOME_KIND_NOT_OWNER;
        if (outcome->token != 0) {
            granted += outcome->kind == OUTCOME_KIND_GRANTED && !outcome->held_before ? 1 : 0;
            has_token = true;
            left_ms = min_u64(sub_or_zero_u64(outcome->expiry_ms, reply->clock_ms), TTL_MS_MAX);
        }
    }
    struct slice key = op->key_count == 1 ? op->keys[0].key : slice_text("");
    uint64_t hash = hash_of(callers, hash_of(callers, call->process->id, op->ns), op->owner);
    hash = op->redis ? hash_of(callers, hash, key) : hash; /* many locks have the value "1" */
    struct record *record = *find_record(callers, hash);
    if (has_token || bulk_kind == OP_KIND_RENEW_ALL) {
        if (record == nullptr || record->count == 0 || (op->redis && granted > 0)) {
            record = put_record(callers, hash, KIND_HOLDER, call, slice_text(""));
            record->since_ns = record->until_ns = call->now_ns;
            record->is_logged = false;
        } else if (!slice_equal(record->key, key)) {
            record->key.len = 0;
        }
        record->count = record->key.len > 0 ? 1 : (uint32_t)max_u64(record->count + granted, 1);
        record->renews_all = record->renews_all || bulk_kind == OP_KIND_RENEW_ALL;
        for (uint32_t i = 0; i < reply->outcome_count; i++) {
            if (reply->outcomes[i].outcome.token != 0) {
                add_token(callers, record, &reply->outcomes[i].outcome, op->redis);
            }
        }
        record->until_ns =
            max_u64(record->key.len > 0 ? 0 : record->until_ns, call->now_ns + ms_to_ns(left_ms));
        see_write(record, op, true, is_lost);
        see_holder(callers, record, call->now_ns);
        return;
    }
    if (record != nullptr) {
        see_write(record, op, false, is_lost);
    }
    /* Redis's DEL needs no value, so only the connection tells the holder from an operator. */
    bool is_del = op->redis && op->kind == OP_KIND_RELEASE && op->keys[0].has_if_token;
    if (released > 0 && record != nullptr &&
        (!is_del || strcmp(record->process.address, call->process->address) == 0)) {
        record->count = (uint32_t)sub_or_zero_u64(record->count, released);
        see_holder(callers, record, call->now_ns);
    } else if (released > 0 || bulk_kind == OP_KIND_PURGE) {
        record =
            put_record(callers, hash_of(callers, ~hash, key), KIND_ACTION, call, slice_text(""));
        if (released > 0) {
            log_record(callers, record, LEASE_LOG_CAUSE_RELEASED, call->now_ns);
        }
    }
}

void callers_end(struct callers *callers, const struct seen_call *call,
                 const struct proto_reply *reply)
{
    if (call->process == nullptr) {
        return;
    }
    const struct op *op = &call->request->op;
    if (op->key_count == 1 && (proto_method_takes(call->request->method, PROTO_PARAM_WAIT_MS) ||
                               op->kind == OP_KIND_WITHDRAW || call->request->waiter.len > 0 ||
                               (op->redis && op->reestablish))) {
        end_attempt(callers, call, reply);
    }
    if (op->kind != 0 && op->ns.len > 0 && reply != nullptr && reply->status == STATUS_OK) {
        end_write(callers, call, reply);
    }
}

/* --- the log and the answer */

/* Decides about a holder once its leases have ended, and logs it if it let one expire. */
static void sweep_holder(struct callers *callers, struct record *holder, const struct ends *ends,
                         uint64_t now_ns)
{
    /* The release may have come from another process, or through another node. */
    if (holder->key.len > 0 && ends_saw_release(ends, holder->token_max)) {
        holder->count = 0;
        file_record(callers, holder, KIND_RELEASED, now_ns);
        return;
    }
    if (now_ns <= holder->until_ns) {
        return;
    }
    /* If the holder may have had no lease left, only an expiry proves that it is silent. */
    bool is_silent = !holder->is_contested || !holder->may_be_done ||
                     ends_saw_expiry(ends, holder->ns, holder->owner, holder->last_ns);
    if (!is_silent && now_ns <= holder->until_ns + EXPIRY_LAG_NS) {
        return;
    }
    holder->count = 0;
    file_record(callers, holder, is_silent ? KIND_SILENT : KIND_RELEASED, now_ns);
    if (is_silent && !routine_is_shared_owner(holder->owner)) {
        log_record(callers, holder, LEASE_LOG_CAUSE_SILENT, now_ns);
    }
}

void callers_turn(struct callers *callers, const struct ends *ends, uint64_t now_ns)
{
    if (now_ns < callers->sweep_ns) {
        return;
    }
    callers->sweep_ns = now_ns + NS_PER_S;
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &callers->lists[KIND_WAIT])
    {
        struct record *wait = CONTAINER_OF(link, struct record, link);
        uint64_t last_ns = wait->count > 0 ? now_ns : wait->last_ns;
        if (now_ns > last_ns + POLL_GAP_NS) {
            drop_record(callers, wait);
        } else if (!wait->is_logged && last_ns - wait->since_ns >= ms_to_ns(LEASE_LOG_LONG_MS)) {
            log_record(callers, wait, LEASE_LOG_CAUSE_WAITS, now_ns);
        }
    }
    LIST_FOR_EACH(link, after, &callers->lists[KIND_HOLDER])
    {
        sweep_holder(callers, CONTAINER_OF(link, struct record, link), ends, now_ns);
    }
}

static void report_wait(const struct record *wait, const struct lease_lookup *leases,
                        struct answer *answer)
{
    const struct proto_request *asked = answer->asked;
    bool is_asked =
        asked->op.key_count == 0
            ? slice_starts_with(wait->blocked_key.len > 0 ? wait->blocked_key : wait->key,
                                asked->prefix)
            : slice_equal(wait->key, asked->op.keys[0].key) ||
                  permit_tags_have(wait->permit_tags, permit_tag(asked->op.keys[0].key));
    /* A ticket stands only in the queues up to the key that refuses it, but waits for all. A
     * request with `only_new` has no ticket while its own owner holds the key. */
    bool is_listed =
        !wait->has_ticket ||
        (wait->count > 0 && (asked->op.key_count == 1 ||
                             leases->holds(leases->ctx, wait->ns, wait->key, wait->owner)));
    /* A caller that was refused once may have given up. */
    bool waits = wait->count > 0 || wait->has_retried;
    if (is_asked && is_listed && waits && !wait->is_hidden &&
        answer->contender_count <= LIST_PAGE_MAX) {
        const struct why_row row = row_of(wait, answer->node, answer->now_ns);
        answer_add(answer, &row);
    }
}

/* The leases of an answer, in hash chains by owner. A link is a row's index plus 1, or 0. */
struct report {
    struct answer *answer;
    uint32_t renewer_count;
    uint16_t first[BUCKETS], next[WHY_ROWS_MAX];
    uint16_t purged_first, purged_next[WHY_ROWS_MAX]; /* one chain, since a purge has no owner */
};

/* Says what the record knows about the answer's leases. `renew_all` also renews the leases of other
 * processes with the same owner, so it yields a note and names no holder. */
static void report_holder(struct callers *callers, const struct record *record,
                          struct report *report)
{
    bool is_purge = record->owner.len == 0;
    const uint16_t *next = is_purge ? report->purged_next : report->next;
    uint16_t link = is_purge ? report->purged_first
                             : report->first[hash_of(callers, 0, record->owner) % BUCKETS];
    if (link == 0) {
        return;
    }
    struct answer *answer = report->answer;
    const char *action = is_purge ? "purged" : "released";
    struct why_row own = row_of(record, answer->node, answer->now_ns);
    own.ago_ms = own.process.idle_ms;
    bool has_renewed = false;
    for (; link != 0; link = next[link - 1]) {
        struct why_row *row = &answer->rows[link - 1];
        if (!is_purge && !slice_equal(row->owner, record->owner)) {
            continue;
        }
        if (row->token >= record->token_min && row->token <= record->token_max) {
            answer_name(row, own.process);
        } else if (record->renews_all) {
            has_renewed |= row->ago_ms <= own.for_ms && own.ago_ms <= row->ago_ms + row->for_ms &&
                           find_holder(callers, row->token) != record;
        } else if (record->kind == KIND_ACTION && slice_equal(row->cause, slice_text(action)) &&
                   (record->key.len == 0 || slice_equal(row->key, record->key)) &&
                   max_u64(row->ago_ms, own.ago_ms) - min_u64(row->ago_ms, own.ago_ms) <
                       ACTION_LAG_MS) {
            answer_note(answer, action, own);
        }
    }
    if (has_renewed && report->renewer_count++ < RENEWERS_MAX) {
        answer_note(
            answer, "renewed",
            (struct why_row){.owner = own.owner, .ago_ms = own.ago_ms, .process = own.process});
    }
}

/* Enters the lease in the row `idx` into the report's chains. */
static void link_lease(const struct callers *callers, struct report *report, uint32_t idx)
{
    const struct why_row *row = &report->answer->rows[idx];
    uint16_t *first = &report->first[hash_of(callers, 0, row->owner) % BUCKETS];
    report->next[idx] = *first;
    *first = (uint16_t)(idx + 1);
    if (slice_equal(row->cause, slice_text("purged"))) {
        report->purged_next[idx] = report->purged_first;
        report->purged_first = *first;
    }
}

void callers_report(struct callers *callers, const struct lease_lookup *leases,
                    struct answer *answer)
{
    struct slice ns = answer->asked->op.ns;
    struct report report = {.answer = answer};
    for (uint32_t i = 0; i < answer->count; i++) {
        struct why_row *row = &answer->rows[i];
        const struct record *record = nullptr;
        if (row->token != 0) {
            link_lease(callers, &report, i);
            record = find_holder(callers, row->token);
        } else if (row->list == WHY_LIST_CONTENDERS) {
            record = *find_record(callers, hash_of_wait(callers, ns, row->key, row->owner));
            record =
                record != nullptr && record->has_ticket && record->count == 0 ? record : nullptr;
        }
        if (record != nullptr && slice_equal(record->ns, ns) &&
            slice_equal(record->owner, row->owner)) {
            answer_name(row, row_of(record, answer->node, answer->now_ns).process);
        }
    }
    for (struct list *list = callers->lists; list < callers->lists + KIND_COUNT; list++) {
        for (const struct list *link = list->next; link != list; link = link->next) {
            const struct record *record = CONTAINER_OF_CONST(link, struct record, link);
            if (slice_equal(record->ns, ns) && record->kind == KIND_WAIT) {
                report_wait(record, leases, answer);
            } else if (answer->asked->op.key_count == 1 && slice_equal(record->ns, ns)) {
                report_holder(callers, record, &report);
            }
        }
    }
    if (answer->now_ns < callers->forgot_until_ns) {
        answer_note(answer, "forgotten", (struct why_row){.process.node = answer->node});
    }
    if (answer->now_ns < callers->crowded_until_ns) {
        answer_note(answer, "too_many", (struct why_row){.process.node = answer->node});
    }
}
