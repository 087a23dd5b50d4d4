/* See threads.h. */
#include "tests/sim/keeper/threads.h"

#define DRAIN_STEPS_MAX 1000u

void threads_init(struct threads *threads, struct history *history, struct service *service)
{
    *threads = (struct threads){
        .history = history,
        .service = service,
        .promises = {.history = history, .service = service, .lease_set = &threads->lease_set},
    };
    lease_set_init(&threads->lease_set);
}

static struct lease_set_entry *find(const struct threads *threads, unsigned key)
{
    return lease_set_find(&threads->lease_set, KEY_NAMESPACE, key_slice(key));
}

static void send_write(struct threads *threads, struct call *call, enum op_kind kind,
                       struct ask ask)
{
    call->is_waiting = false;
    call->write.kind = kind;
    call->write.ask = ask;
    call->write.ask.key = key_name(call->key);
    service_send(threads->service, &call->write);
}

static void send_release(struct threads *threads, struct call *call, uint64_t token)
{
    send_write(threads, call, OP_KIND_RELEASE, (struct ask){.guarded = true, .if_token = token});
}

static uint64_t draw_ttl_ms(struct history *history)
{
    return rng_chance(&history->rng, history->short_ttl_per_mille) ? SHORT_TTL_MS : LONG_TTL_MS;
}

/* --- how calls begin -------------------------------------------------------------------------- */

static void begin_acquire(struct threads *threads, struct call *call)
{
    struct history *history = threads->history;
    const struct lease_set_request request = {.ns = KEY_NAMESPACE,
                                              .key = key_slice(call->key),
                                              .sent_ns = history_now_ns(history),
                                              .ttl_ms = draw_ttl_ms(history)};
    if (lease_set_admission(&threads->lease_set, request.ns, request.key) !=
        LEASE_SET_ADMISSION_FREE) {
        call->task = TASK_NONE; /* one that waits is no different from one that starts later */
        return;
    }
    call->entry = lease_set_acquire(&threads->lease_set, &request, &call->write.answer.number);
    bool takes = history_draw(history, 2) == 0;
    bool adopts = !takes && history_draw(history, 4) == 0;
    const struct ask ask = {
        .ttl_ms = request.ttl_ms, .adopt = adopts, .grace_ms = adopts ? SHORT_TTL_MS : 0};
    send_write(threads, call, takes ? OP_KIND_TAKE : OP_KIND_CLAIM, ask);
}

/* A release may also time out while its own key is free, since it waits for all keys of its call.
 */
static void begin_release(struct threads *threads, struct call *call)
{
    struct history *history = threads->history;
    struct release *release = &call->release;
    const struct lease_set_entry *entry = find(threads, call->key);
    call->lets_go = !release->named || (entry != NULL && release->token == entry->lease.token);
    if (rng_chance(&history->rng, history->failure_per_mille)) {
        NOTE(history, "a release of %s, token %" PRIu64 ", times out before it is sent",
             key_name(call->key), release->token);
        release_abandon(&threads->lease_set, release);
        if (call->lets_go) {
            promises_on_let_go(&threads->promises, call->key);
        }
        call->task = TASK_NONE;
    } else if (lease_set_busy(&threads->lease_set, release->ns, release->key)) {
        call->is_waiting = true;
    } else if (release_begin(&threads->lease_set, release)) {
        call->entry = release->entry;
        send_release(threads, call, release->token);
    } else {
        call->task = TASK_NONE;
    }
}

static void begin_drop(struct threads *threads, struct call *call)
{
    uint64_t epoch = threads->lost_epoch[call->key];
    if (epoch != 0) {
        call->entry =
            lease_set_drop(&threads->lease_set, KEY_NAMESPACE, key_slice(call->key), epoch);
    }
    if (call->entry == NULL) {
        call->task = TASK_NONE;
        return;
    }
    NOTE(threads->history, "the program drops %s", key_name(call->key));
    promises_on_let_go(&threads->promises, call->key);
}

static void begin_teardown(struct threads *threads, struct call *call)
{
    struct lease_set *lease_set = &threads->lease_set;
    if (!call->is_waiting) {
        call->entry = lease_set_ask_idle(lease_set, KEY_NAMESPACE, key_slice(call->key));
        if (call->entry == NULL) {
            call->task = TASK_NONE;
            return;
        }
        lease_set_reserve(lease_set, call->entry);
        call->is_waiting = true;
    } else if (!lease_set_busy(lease_set, call->entry->ns, call->entry->key)) {
        (void)lease_set_release(lease_set, call->entry->ns, call->entry->key);
        send_write(threads, call, OP_KIND_CLAIM,
                   (struct ask){.ttl_ms = draw_ttl_ms(threads->history), .destroy = true});
    }
}

static void begin(struct threads *threads, struct call *call)
{
    static void (*const beginnings[])(struct threads *, struct call *) = {
        [TASK_ACQUIRE] = begin_acquire,
        [TASK_RELEASE] = begin_release,
        [TASK_DROP] = begin_drop,
        [TASK_TEARDOWN] = begin_teardown,
    };
    beginnings[call->task](threads, call);
}

static struct call call_of(enum task task, unsigned key)
{
    return (struct call){
        .task = task, .key = key, .release = {.ns = KEY_NAMESPACE, .key = key_slice(key)}};
}

void threads_start(struct threads *threads, enum task task)
{
    struct history *history = threads->history;
    for (struct call *call = threads->callers; call < threads->callers + history->caller_count;
         call++) {
        if (call->task == TASK_NONE) {
            *call = call_of(task, history_draw(history, history->key_count));
            if (task == TASK_RELEASE && history_draw(history, 3) == 0) {
                /* It names the lease's present token, which may change while the call waits. */
                const struct lease_set_entry *entry = find(threads, call->key);
                call->release.token = entry != NULL ? entry->lease.token : 0;
                call->release.named = call->release.token != 0;
            }
            begin(threads, call);
            return;
        }
    }
}

/* Returns true if anything was due. */
static bool begin_pass(struct threads *threads)
{
    struct call *call = threads->pass;
    struct lease_set_entry *entry = NULL;
    struct lease_set_batch batch = {.entries = &entry};
    while (lease_set_due(&threads->lease_set, history_now_ns(threads->history), 1, &batch) > 0) {
        *call = call_of(TASK_RENEW, key_number(entry->key));
        call->entry = entry;
        call->write.answer.number = entry->renewal;
        const struct ask ask = {.ttl_ms = batch.ttl_ms,
                                .reestablish = batch.reestablish,
                                .guarded = true,
                                .if_token = entry->token};
        send_write(threads, call, OP_KIND_RENEW, ask);
        promises_on_renewal(&threads->promises, call->key);
        batch = (struct lease_set_batch){.entries = &entry, .joins = true};
        call++;
    }
    while (lease_set_late(&threads->lease_set, &entry, 1) > 0) {
        *call = call_of(TASK_RELEASE_LEFTOVER, key_number(entry->key));
        call->entry = entry;
        send_release(threads, call, entry->leftover);
        promises_require(&threads->promises, entry->leftover != 0 && entry->group != NULL,
                         call->key, "a leftover is released without its token or TTL");
        call++;
    }
    return call != threads->pass;
}

/* --- how calls end ---------------------------------------------------------------------------- */

/* Applies the call's answer. Returns the task with which its thread goes on. */
static enum task finish(struct threads *threads, struct call *call)
{
    struct lease_set *lease_set = &threads->lease_set;
    const struct held_lease_answer *answer = &call->write.answer;
    const struct outcome *outcome = &call->write.outcome;
    uint64_t now_ns = history_now_ns(threads->history);
    switch (call->task) {
    case TASK_ACQUIRE:
        lease_set_acquired(lease_set, call->entry, answer, NULL, now_ns);
        if (outcome->kind == OUTCOME_KIND_GRANTED) {
            promises_on_grant(&threads->promises, call->key, outcome->token);
        }
        break;
    case TASK_RELEASE:
        if (release_retarget(&call->release, outcome)) {
            send_release(threads, call, call->release.token);
            return TASK_RELEASE;
        }
        release_end(lease_set, &call->release, answer, now_ns);
        /* STALE tells a caller that has named a token that the key's lease is another. */
        if (call->lets_go && !(call->release.named && outcome->kind == OUTCOME_KIND_STALE)) {
            promises_on_let_go(&threads->promises, call->key);
        }
        break;
    case TASK_DROP:
        lease_set_dropped(lease_set, call->entry);
        break;
    case TASK_TEARDOWN:
        lease_set_claimed(lease_set, call->entry, answer, now_ns);
        if (outcome->kind == OUTCOME_KIND_GRANTED) {
            promises_on_let_go(&threads->promises, call->key);
            send_release(threads, call, outcome->token);
            return TASK_END_TEARDOWN;
        }
        __attribute__((fallthrough));
    case TASK_END_TEARDOWN:
        lease_set_unreserve(lease_set, call->entry);
        break;
    case TASK_RENEW:
        lease_set_renewed(lease_set, call->entry, answer, now_ns);
        break;
    case TASK_RELEASE_LEFTOVER:
        lease_set_late_ended(lease_set, call->entry);
        break;
    case TASK_NONE:
        break;
    }
    return TASK_NONE;
}

/* --- steps ------------------------------------------------------------------------------------ */

/* Lets one of these calls go on, if any is under way. */
static bool step_any(struct threads *threads, struct call *calls, unsigned count)
{
    unsigned first = history_draw(threads->history, count);
    for (unsigned i = 0; i < count; i++) {
        struct call *call = &calls[(first + i) % count];
        if (call->task == TASK_NONE) {
            continue;
        }
        if (call->is_waiting) {
            begin(threads, call);
        } else if (call->task == TASK_DROP || service_advance(threads->service, &call->write)) {
            promises_require(&threads->promises,
                             call->entry == NULL || call->entry == find(threads, call->key),
                             call->key, "an entry was freed during a call that uses it");
            call->task = finish(threads, call);
        } else if (call->task == TASK_RENEW && !call->write.ask.reestablish &&
                   rng_chance(&threads->history->rng, threads->history->failure_per_mille)) {
            (void)lease_set_overdue(&threads->lease_set, call->entry);
        }
        return true;
    }
    return false;
}

bool threads_step_caller(struct threads *threads)
{
    return step_any(threads, threads->callers, threads->history->caller_count);
}

bool threads_step_renewer(struct threads *threads)
{
    return step_any(threads, threads->pass, 2 * threads->history->key_count) || begin_pass(threads);
}

bool threads_step_notifier(struct threads *threads)
{
    static const char *const states[] = {"NONE", "SAFE", "JEOPARDY", "LOST"};
    struct lease_set_event event;
    if (!lease_set_news(&threads->lease_set, history_now_ns(threads->history), &event)) {
        return false;
    }
    unsigned key = key_number(event.entry->key);
    NOTE(threads->history, "the program learns: %s is %s%s, token %" PRIu64, key_name(key),
         event.is_final ? "finally " : "", states[event.state], event.token);
    promises_on_event(&threads->promises, &event);
    if (event.state == HELD_LEASE_STATE_LOST) {
        threads->lost_epoch[key] = event.epoch;
    }
    return true;
}

bool threads_step_watcher(struct threads *threads)
{
    struct lease_set *lease_set = &threads->lease_set;
    uint64_t now_ns = history_now_ns(threads->history);
    struct change change;
    if (!service_next_change(threads->service, &change)) {
        return false;
    }
    NOTE(threads->history, "the watch reports: %s, token %" PRIu64,
         change.kind != 0 ? change_kind_name(change.kind) : "list again", change.token);
    if (change.kind == 0) {
        lease_set_suspect_all(lease_set, now_ns);
    } else if (change.kind == CHANGE_KIND_REGRANTED) {
        lease_set_regranted(lease_set, change.ns, change.key, change.position, now_ns);
    } else if (change.kind >= CHANGE_KIND_TEARDOWN) {
        lease_set_suspect(lease_set, change.ns, change.key, change.position, now_ns);
    } else if (!slice_equal(change.owner, slice_text(OUR_OWNER))) {
        const struct lease_set_loss loss = {change.ns, change.key, change.owner, change.token,
                                            change.position};
        lease_set_taken(lease_set, &loss, now_ns);
    }
    return true;
}

uint64_t threads_believed_ms(const struct threads *threads, unsigned key)
{
    const struct lease_set_entry *entry = find(threads, key);
    uint64_t until_ns = entry != NULL ? held_lease_until_ns(&entry->lease) : 0;
    return sub_or_zero_u64(ns_to_ms_floor(until_ns), threads->history->now_ms);
}

void threads_drain(struct threads *threads)
{
    unsigned failure_per_mille = threads->history->failure_per_mille;
    threads->history->failure_per_mille = 0;
    for (unsigned steps = 0; threads_step_watcher(threads) || threads_step_renewer(threads) ||
                             threads_step_caller(threads) || threads_step_notifier(threads);
         steps++) {
        promises_check(&threads->promises);
        promises_require(&threads->promises, steps < DRAIN_STEPS_MAX, 0, "the keeper never rests");
    }
    threads->history->failure_per_mille = failure_per_mille;
}

void threads_deinit(struct threads *threads)
{
    for (unsigned key = 0; key < threads->history->key_count; key++) {
        uint64_t end_ms = 0;
        threads->callers[0] = call_of(TASK_RELEASE, key);
        threads->callers[0].is_waiting = true;
        threads_drain(threads);
        bool stays = find(threads, key) != NULL || service_grants(threads->service, key, &end_ms);
        promises_require(&threads->promises, !stays, key, "a lease stays after its release");
    }
    lease_set_deinit(&threads->lease_set);
}
