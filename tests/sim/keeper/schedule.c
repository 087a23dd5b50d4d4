/* Each seed draws a weight for every kind of step, and leaves many kinds out. A rare order needs
 * some threads to be slow and most faults to be absent, which one fixed mix would seldom give. */
#include "tests/sim/keeper/schedule.h"

#include "tests/sim/keeper/program.h"
#include "tests/sim/keeper/threads.h"

enum step {
    /* Every history has these. */
    STEP_ACQUIRE,
    STEP_CALLER,
    STEP_RENEWER,
    STEP_TIME,
    /* Any history may have these. */
    STEP_NOTIFIER,
    STEP_WATCHER,
    STEP_RELEASE,
    STEP_DROP,
    STEP_GIVEN_UP_WRITE,
    STEP_RIVAL_CLAIM,
    /* These may cost a lease, so no healthy history has them. */
    STEP_RIVAL_TAKE,
    STEP_TEARDOWN,
    STEP_OUTAGE,
    STEP_PURGE,
    STEP_RESTORE,
};
#define STEP_KINDS (STEP_RESTORE + 1)

/* In a healthy history, all calls are answered after each span of this length. */
#define HEALTHY_SPAN_MS (SHORT_TTL_MS / 6)

/* In the history of each seed that is a multiple of this, the program bypasses its keeper. */
#define BYPASS_PERIOD 16u

struct world {
    struct history history;
    struct service service;
    struct program program;
    unsigned weights[STEP_KINDS];
    unsigned weight_sum;
};

static void draw_conditions(struct world *world)
{
    struct history *history = &world->history;
    history->is_healthy = history_draw(history, 4) == 0;
    history->key_count = history_draw(history, 5) == 0 ? HISTORY_KEYS : 1;
    history->caller_count =
        history_draw(history, 8) == 0 ? HISTORY_CALLERS : 1 + history_draw(history, 3);
    history->failure_per_mille = 100 * (1 + history_draw(history, 5));
    history->short_ttl_per_mille = 200 * (1 + history_draw(history, 5));
    history->is_described = history_draw(history, 2) == 0;
    history->never_reestablishes = history_draw(history, 8) == 0;
    if (history->bypasses_keeper) {
        history->is_healthy = false;
        history->caller_count = 2 + history_draw(history, 3);
    }
    for (unsigned step = 0; step < STEP_KINDS; step++) {
        unsigned weight = 1u << history_draw(history, 3);
        if (step <= STEP_TIME) {
            weight *= step == STEP_TIME ? 1 : 3;
        } else if (history_draw(history, 3) != 0 ||
                   (step >= STEP_RIVAL_TAKE && history->is_healthy)) {
            weight = 0;
        }
        world->weights[step] = weight;
        world->weight_sum += weight;
    }
}

static enum step draw_step(struct world *world)
{
    unsigned step = 0;
    for (unsigned left = history_draw(&world->history, world->weight_sum);
         left >= world->weights[step]; step++) {
        left -= world->weights[step];
    }
    return (enum step)step;
}

static void pass_time(struct world *world)
{
    struct history *history = &world->history;
    uint64_t span = history->now_ms / HEALTHY_SPAN_MS;
    unsigned longest_ms = history->is_healthy ? HEALTHY_SPAN_MS / 2 : SHORT_TTL_MS;
    /* At the keeper's deadline the table still has the lease, so the two disagree most. */
    uint64_t believed_ms = history->is_healthy ? 0 : program_believed_ms(&world->program, 0);
    bool meets_deadline = believed_ms > 0 && history_draw(history, 2) == 0;
    service_pass(&world->service, meets_deadline ? believed_ms : history_draw(history, longest_ms));
    promises_check(&world->program.promises);
    if (history->is_healthy && history->now_ms / HEALTHY_SPAN_MS != span) {
        program_drain(&world->program);
    }
}

/* A thread that gets the processor often makes several steps. */
static void run_thread(struct world *world, enum thread_kind kind)
{
    while (threads_step(kind) && history_draw(&world->history, 4) != 0) {
        promises_check(&world->program.promises);
    }
}

/* Without the keeper, most calls are teardowns, whichever task was drawn. */
static void start_task(struct world *world, enum task task)
{
    if (world->history.bypasses_keeper) {
        task = history_draw(&world->history, 4) == 0 ? TASK_PLAIN_CLAIM : TASK_PLAIN_TEARDOWN;
    }
    program_start(&world->program, task);
}

static void play_step(struct world *world)
{
    struct program *program = &world->program;
    struct service *service = &world->service;
    switch (draw_step(world)) {
    case STEP_ACQUIRE:
        start_task(world, TASK_ACQUIRE);
        break;
    case STEP_CALLER:
        run_thread(world, THREAD_KIND_CALLER);
        break;
    case STEP_RENEWER:
        run_thread(world, THREAD_KIND_RENEWER);
        break;
    case STEP_TIME:
        pass_time(world);
        break;
    case STEP_NOTIFIER:
        run_thread(world, THREAD_KIND_NOTIFIER);
        break;
    case STEP_WATCHER:
        run_thread(world, THREAD_KIND_WATCHER);
        break;
    case STEP_RELEASE:
        start_task(world, TASK_RELEASE);
        break;
    case STEP_DROP:
        start_task(world, TASK_DROP);
        break;
    case STEP_GIVEN_UP_WRITE:
        service_execute_given_up(service);
        break;
    case STEP_RIVAL_CLAIM:
        service_rival(service,
                      history_draw(&world->history, 2) == 0 ? OP_KIND_CLAIM : OP_KIND_RELEASE);
        break;
    case STEP_RIVAL_TAKE:
        service_rival(service, OP_KIND_TAKE);
        break;
    case STEP_TEARDOWN:
        start_task(world, TASK_TEARDOWN);
        break;
    case STEP_OUTAGE:
        service_set_down(service, history_draw(&world->history, 2) == 0);
        break;
    case STEP_PURGE:
        service_purge(service);
        break;
    case STEP_RESTORE:
        service_restore(service);
        break;
    }
    promises_check(&program->promises);
}

/* The cluster serves for two TTLs, in which the program starts nothing. */
static void rest(struct world *world)
{
    struct history *history = &world->history;
    uint64_t ttl_ms = history->short_ttl_per_mille < 1000 ? LONG_TTL_MS : SHORT_TTL_MS;
    NOTE(history, "the faults end");
    service_set_down(&world->service, false);
    program_drain(&world->program);
    for (uint64_t end_ms = history->now_ms + 2 * ttl_ms; history->now_ms < end_ms;) {
        service_pass(&world->service, SHORT_TTL_MS / 3);
        program_drain(&world->program);
    }
    promises_check_at_rest(&world->program.promises);
}

void schedule_play(const struct schedule *schedule)
{
    struct world world = {.history = {.now_ms = 1000, .is_printed = schedule->is_printed}};
    struct rng steps;
    rng_init(&steps, schedule->seed);
    rng_init(&world.history.rng, rng_next(&steps));
    world.history.bypasses_keeper = schedule->seed % BYPASS_PERIOD == 0;
    draw_conditions(&world);
    service_init(&world.service, &world.history);
    program_init(&world.program, &world.history, &world.service);
    for (unsigned i = 0; i < SCHEDULE_STEPS; i++) {
        rng_init(&world.history.rng, rng_next(&steps));
        if (!schedule->is_skipped[i]) {
            play_step(&world);
        }
    }
    rest(&world);
    program_deinit(&world.program);
    service_deinit(&world.service);
}
