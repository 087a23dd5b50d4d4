/* See program.h. Each callback yields, so that the other threads run while it does. */
#include "tests/sim/keeper/program.h"

#include "tests/sim/keeper/calls.h"
#include "tests/sim/keeper/threads.h"

#define DRAIN_STEPS_MAX 1000u
#define CANCEL_FD       1 /* any descriptor: threads.c draws whether it is readable */

#define TEARDOWN_DEADLINE_MS (SHORT_TTL_MS / 4)

static void on_event(void *ctx, const struct tenure_event *event)
{
    struct program *program = ctx;
    promises_on_event(&program->promises, event);
    threads_yield();
}

void program_init(struct program *program, struct history *history, struct service *service)
{
    *program = (struct program){.history = history};
    threads_init(history);
    const struct tenure_options client = {.socket = "never-connected.sock", .owner = OUR_OWNER};
    const struct tenure_keeper_options keeper = {.on_event = on_event, .ctx = program};
    CHECK(client_create_with(io_system(), &client, &program->client, nullptr) == TENURE_ERROR_NONE);
    CHECK(tenure_keeper_create(program->client, &keeper, &program->keeper, nullptr) ==
          TENURE_ERROR_NONE);
    program->promises =
        (struct promises){.history = history, .service = service, .keeper = program->keeper};
    list_init(&program->promises.releases);
    list_init(&program->promises.markers);
    calls_init(&program->promises);
    program_drain(program);
}

static uint64_t draw_ttl_ms(struct history *history)
{
    return rng_chance(&history->rng, history->short_ttl_per_mille) ? SHORT_TTL_MS : LONG_TTL_MS;
}

/* --- tasks ------------------------------------------------------------------------------------ */

static void acquire(struct caller *caller)
{
    static const struct tenure_permit permit = {.key = OUR_PERMIT, .limit = 1};
    struct program *program = caller->program;
    struct history *history = program->history;
    struct tenure_permit_call ask = {.call = caller->call,
                                     .never_reestablish = history->never_reestablishes};
    for (size_t i = 0; history->is_described && i < ask.call.item_count; i++) {
        caller->items[i].meta = OUR_META;
        caller->items[i].meta_len = strlen(OUR_META);
        caller->items[i].identity = OUR_IDENTITY;
        caller->items[i].identity_len = strlen(OUR_IDENTITY);
        ask.permits = &permit;
        ask.permit_count = 1;
    }
    ask.call.item_count = history->is_described ? 1 : ask.call.item_count;
    bool takes = ask.call.item_count == 1 && history_draw(history, 2) == 0;
    ask.call.ttl_ms = draw_ttl_ms(history);
    ask.call.adopt = !takes && history_draw(history, 4) == 0;
    ask.call.grace_ms = ask.call.adopt ? SHORT_TTL_MS : 0;
    if (history_draw(history, 8) == 0 &&
        tenure_keeper_reusable(program->keeper, nullptr, caller->items[0].key)) {
        promises_on_reusable(&program->promises, caller->keys[0]);
    }
    struct tenure_reply *reply = nullptr;
    (void)(takes ? tenure_keeper_take_permits : tenure_keeper_claim_permits)(program->keeper, &ask,
                                                                             &reply, nullptr);
    for (size_t i = 0; reply != nullptr && i < reply->outcome_count; i++) {
        if (reply->outcomes[i].kind == TENURE_OUTCOME_GRANTED) {
            promises_on_grant(&program->promises, caller->keys[i], reply->outcomes[i].token,
                              ask.call.ttl_ms);
        }
    }
    tenure_reply_free(reply);
}

static void release(struct caller *caller)
{
    struct promises *promises = &caller->program->promises;
    struct release_record records[HISTORY_KEYS];
    for (size_t i = 0; i < caller->call.item_count; i++) {
        promises_on_release(promises, &records[i], &caller->items[i]);
    }
    struct tenure_reply *reply = nullptr;
    (void)tenure_keeper_release(caller->program->keeper, &caller->call, &reply, nullptr);
    for (size_t i = 0; i < caller->call.item_count; i++) {
        promises_on_released(promises, &records[i],
                             reply != nullptr ? &reply->outcomes[i] : nullptr);
    }
    tenure_reply_free(reply);
}

static void on_drop(void *ctx)
{
    struct caller *caller = ctx;
    promises_on_drop(&caller->program->promises, caller->keys[0]);
    threads_yield();
}

static void drop(struct caller *caller)
{
    struct program *program = caller->program;
    const struct tenure_verdict verdict = {.ns = NAMESPACE_DEFAULT,
                                           .key = caller->items[0].key,
                                           .epoch =
                                               program->promises.keys[caller->keys[0]].lost_epoch};
    if (verdict.epoch != 0) {
        (void)tenure_keeper_drop(program->keeper, &verdict, on_drop, caller);
    }
}

static bool on_idle_check(void *ctx)
{
    threads_yield();
    return history_draw(ctx, 8) != 0;
}

/* Works under the marker for a drawn number of steps, and ends the teardown. */
static void work_under(struct program *program, struct tenure_teardown *teardown,
                       const struct tenure_outcome *granted)
{
    struct marker_record record;
    promises_on_marker(&program->promises, &record, granted);
    do {
        promises_check_marker(&program->promises, &record, teardown);
        threads_yield();
    } while (history_draw(program->history, 3) != 0);
    promises_on_marker_end(&record);
    (void)tenure_teardown_end(teardown, TEARDOWN_DEADLINE_MS, nullptr);
}

static void tear_down(struct caller *caller)
{
    struct program *program = caller->program;
    struct knowledge *known = &program->promises.keys[caller->keys[0]];
    struct tenure_reservation *reservation = tenure_keeper_reserve(
        program->keeper, nullptr, caller->items[0].key, on_idle_check, program->history);
    if (reservation == nullptr) {
        return;
    }
    known->is_reserved = true;
    const struct tenure_call call = {.ttl_ms = draw_ttl_ms(program->history),
                                     .deadline_ms = TEARDOWN_DEADLINE_MS,
                                     .cancel_fd = caller->call.cancel_fd};
    struct tenure_teardown *teardown = nullptr;
    struct tenure_reply *reply = nullptr;
    (void)tenure_reservation_promote(&reservation, &call, &teardown, &reply, nullptr);
    if (teardown != nullptr) {
        promises_on_let_go(&program->promises, caller->keys[0]);
        work_under(program, teardown, &reply->outcomes[0]);
    }
    tenure_reply_free(reply);
    tenure_reservation_end(reservation);
    known->is_reserved = false;
}

/* Gives the teardowns a lease of their own owner to turn into a marker. */
static void claim_plainly(struct caller *caller)
{
    struct history *history = caller->program->history;
    if (history->is_described) {
        caller->items[0].identity = OUR_IDENTITY;
        caller->items[0].identity_len = strlen(OUR_IDENTITY);
    }
    caller->call.item_count = 1;
    caller->call.ttl_ms = draw_ttl_ms(history);
    struct tenure_reply *reply = nullptr;
    (void)tenure_claim(caller->program->client, &caller->call, &reply, nullptr);
    tenure_reply_free(reply);
}

static void tear_down_plainly(struct caller *caller)
{
    struct program *program = caller->program;
    caller->call.item_count = 1;
    caller->call.ttl_ms = draw_ttl_ms(program->history);
    caller->call.deadline_ms = TEARDOWN_DEADLINE_MS;
    caller->call.wait_ms = history_draw(program->history, 2) == 0 ? TEARDOWN_DEADLINE_MS : 0;
    struct tenure_teardown *teardown = nullptr;
    struct tenure_reply *reply = nullptr;
    (void)tenure_teardown_begin(program->client, &caller->call, &teardown, &reply, nullptr);
    if (teardown != nullptr) {
        work_under(program, teardown, &reply->outcomes[0]);
    }
    tenure_reply_free(reply);
}

static void *run_caller(void *ctx)
{
    static void (*const tasks[])(struct caller *) = {
        [TASK_ACQUIRE] = acquire,
        [TASK_RELEASE] = release,
        [TASK_DROP] = drop,
        [TASK_TEARDOWN] = tear_down,
        [TASK_PLAIN_CLAIM] = claim_plainly,
        [TASK_PLAIN_TEARDOWN] = tear_down_plainly,
    };
    struct caller *caller = ctx;
    tasks[caller->task](caller);
    caller->task = TASK_NONE;
    return nullptr;
}

/* Prepares a call of `count` keys, beginning with `key`. */
static void prepare(struct caller *caller, enum task task, unsigned key, unsigned count)
{
    caller->task = task;
    caller->call = (struct tenure_call){.items = caller->items, .item_count = count};
    for (unsigned i = 0; i < count; i++) {
        caller->keys[i] = (key + i) % HISTORY_KEYS;
        caller->items[i] = (struct tenure_item){.key = key_name(caller->keys[i])};
    }
}

void program_start(struct program *program, enum task task)
{
    struct history *history = program->history;
    struct caller *caller = program->callers;
    while (caller->task != TASK_NONE) {
        if (++caller == program->callers + history->caller_count) {
            return;
        }
    }
    caller->program = program;
    unsigned key = history_draw(history, history->key_count);
    prepare(caller, task, key, history_draw(history, 3) == 0 ? history->key_count : 1);
    caller->call.cancel_fd = history_draw(history, 4) != 0 ? CANCEL_FD : 0;
    caller->call.deadline_ms = history_draw(history, 4) == 0 ? SHORT_TTL_MS / 4 : 0;
    if (task == TASK_RELEASE && history_draw(history, 3) == 0) {
        /* It names the lease's present token, which may change while the call waits. */
        caller->items[0].if_token = promises_token(&program->promises, key);
        caller->items[0].has_if_token = caller->items[0].if_token != 0;
    }
    threads_run(run_caller, caller);
}

/* --- the end ---------------------------------------------------------------------------------- */

uint64_t program_believed_ms(const struct program *program, unsigned key)
{
    uint64_t until_ns = tenure_keeper_until_ns(program->keeper, nullptr, key_name(key));
    return sub_or_zero_u64(ns_to_ms_floor(until_ns), program->history->now_ms);
}

static bool step_any(void)
{
    return threads_step(THREAD_KIND_WATCHER) || threads_step(THREAD_KIND_RENEWER) ||
           threads_step(THREAD_KIND_CALLER) || threads_step(THREAD_KIND_NOTIFIER);
}

void program_drain(struct program *program)
{
    struct history *history = program->history;
    unsigned failure_per_mille = history->failure_per_mille;
    history->failure_per_mille = 0;
    for (unsigned steps = 0; step_any(); steps++) {
        history_require(history, steps < DRAIN_STEPS_MAX, 0, "the keeper never rests");
        if (program->keeper != nullptr) {
            promises_check(&program->promises);
        }
    }
    history->failure_per_mille = failure_per_mille;
}

static void *destroy_keeper(void *ctx)
{
    struct program *program = ctx;
    struct tenure_keeper *keeper = program->keeper;
    program->keeper = nullptr;
    tenure_keeper_destroy(keeper);
    tenure_client_destroy(program->client);
    program->client = nullptr;
    return nullptr;
}

void program_deinit(struct program *program)
{
    program->callers[0].program = program;
    prepare(&program->callers[0], TASK_RELEASE, 0, program->history->key_count);
    threads_run(run_caller, &program->callers[0]);
    program_drain(program);
    promises_check_released(&program->promises);
    threads_run(destroy_keeper, program);
    program_drain(program);
    history_require(program->history, program->client == nullptr, 0, "the keeper does not stop");
}
