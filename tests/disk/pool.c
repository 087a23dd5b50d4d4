/* See the header. */
#include "tests/disk/pool.h"

#include <errno.h>
#include <stdlib.h>
#include <ucontext.h>
#include <uv.h>

#include "fsm/base/units.h"
#include "raft/disk/disk.h"
#include "tests/disk/world.h"

#ifdef __SANITIZE_ADDRESS__
#include <sanitizer/common_interface_defs.h>
#else
#define __sanitizer_start_switch_fiber(save, base, len)  ((void)(save))
#define __sanitizer_finish_switch_fiber(save, base, len) ((void)(save))
#endif

/* The backend runs one job of each kind at a time, and has about ten kinds. */
#define JOBS_MAX  16u
#define KINDS_MAX 16u
#define STACK_LEN ((size_t)128 * 1024)

enum job_state {
    JOB_STATE_FREE,
    JOB_STATE_QUEUED,
    JOB_STATE_PAUSED,
    JOB_STATE_BLOCKED, /* Permanently, after a failed call. */
    JOB_STATE_ENDED,   /* Its completion has not run yet. */
};

/* The jobs of one function. Each kind keeps its speed for a life, since most races need one kind of
 * work to be slow while the others go on. */
struct kind {
    uv_work_cb work_cb;
    unsigned pause_per_mille;
    unsigned pause_steps_max;
};

struct job {
    enum job_state state;
    unsigned number;
    const struct kind *kind;
    uv_work_t *work;
    uv_after_work_cb after_cb;
    uint64_t due_step;
    ucontext_t context;
};

static struct {
    struct kind kinds[KINDS_MAX];
    struct job jobs[JOBS_MAX];
    struct job *running;
    unsigned queued_count;
    uint64_t step;
    ucontext_t loop_context;
    const void *loop_stack;
    size_t loop_stack_len;
    alignas(64) uint8_t stacks[JOBS_MAX][STACK_LEN];
} pool;

static uint64_t draw_pause(const struct kind *kind)
{
    return chance(kind->pause_per_mille) ? between(1, kind->pause_steps_max) : 0;
}

/* Switches from the running job to the loop. */
static void job_leave(enum job_state state, uint64_t steps)
{
    struct job *job = pool.running;
    int error = errno;
    void *save = nullptr;
    job->state = state;
    job->due_step = pool.step + steps;
    __sanitizer_start_switch_fiber(state == JOB_STATE_ENDED ? nullptr : &save, pool.loop_stack,
                                   pool.loop_stack_len);
    CHECK(swapcontext(&job->context, &pool.loop_context) == 0);
    __sanitizer_finish_switch_fiber(save, &pool.loop_stack, &pool.loop_stack_len);
    errno = error;
}

static void job_main(void)
{
    __sanitizer_finish_switch_fiber(nullptr, &pool.loop_stack, &pool.loop_stack_len);
    struct job *job = pool.running;
    job->kind->work_cb(job->work);
    job_leave(JOB_STATE_ENDED, draw_pause(job->kind));
}

/* Switches from the loop to `job`, and returns when that pauses or ends. */
static void job_enter(struct job *job)
{
    if (job->state == JOB_STATE_QUEUED) {
        CHECK(getcontext(&job->context) == 0);
        job->context.uc_stack =
            (stack_t){.ss_sp = pool.stacks[job - pool.jobs], .ss_size = STACK_LEN};
        makecontext(&job->context, job_main, 0);
    }
    void *save = nullptr;
    pool.running = job;
    __sanitizer_start_switch_fiber(&save, pool.stacks[job - pool.jobs], STACK_LEN);
    CHECK(swapcontext(&pool.loop_context, &job->context) == 0);
    __sanitizer_finish_switch_fiber(save, nullptr, nullptr);
    pool.running = nullptr;
}

static const struct kind *kind_of(uv_work_cb work_cb)
{
    static const unsigned per_milles[] = {0, 30, 100, 300, 300, 700};
    static const unsigned steps[] = {1, 2, 3, 5, 9, 30};
    struct kind *kind = pool.kinds;
    while (kind->work_cb != nullptr && kind->work_cb != work_cb) {
        kind++;
        CHECK(kind < pool.kinds + KINDS_MAX);
    }
    if (kind->work_cb == nullptr) {
        kind->work_cb = work_cb;
        kind->pause_per_mille = per_milles[between(0, 5)];
        kind->pause_steps_max = steps[between(0, 5)];
    }
    return kind;
}

static void on_no_work(uv_work_t *)
{
}

/* The address sanitizer warns at the first switch of stacks. Children inherit that it has. */
void pool_init(void)
{
    static const struct kind kind = {.work_cb = on_no_work};
    rng_init(&world->rng, 0);
    pool.jobs[0] = (struct job){.state = JOB_STATE_QUEUED, .kind = &kind};
    job_enter(&pool.jobs[0]);
    pool.jobs[0].state = JOB_STATE_FREE;
}

void pool_step(void)
{
    pool.step++;
}

bool pool_run(bool hurry)
{
    struct job *due[JOBS_MAX];
    size_t count = 0;
    for (struct job *job = pool.jobs; job < pool.jobs + JOBS_MAX; job++) {
        if (job->state != JOB_STATE_FREE && job->state != JOB_STATE_BLOCKED &&
            (hurry || job->due_step <= pool.step)) {
            due[count++] = job;
        }
    }
    if (count == 0) {
        return false;
    }
    struct job *job = due[between(0, count - 1)];
    if (job->state == JOB_STATE_ENDED) {
        say("    job %u: completed", job->number);
        job->state = JOB_STATE_FREE;
        job->after_cb(job->work, 0);
    } else {
        job_enter(job);
    }
    return true;
}

bool pool_is_empty(void)
{
    for (size_t idx = 0; idx < JOBS_MAX; idx++) {
        if (pool.jobs[idx].state != JOB_STATE_FREE) {
            return false;
        }
    }
    return true;
}

void pool_pause(void)
{
    uint64_t steps = pool.running != nullptr ? draw_pause(pool.running->kind) : 0;
    if (steps > 0) {
        job_leave(JOB_STATE_PAUSED, steps - 1); /* with 0, only the other due jobs may come first */
    }
}

unsigned pool_running(void)
{
    return pool.running != nullptr ? pool.running->number : 0;
}

WRAP(int, uv_queue_work, uv_loop_t *loop, uv_work_t *work, uv_work_cb work_cb,
     uv_after_work_cb after_cb)
{
    struct job *job = nullptr;
    for (struct job *slot = pool.jobs; slot < pool.jobs + JOBS_MAX; slot++) {
        if (slot->state == JOB_STATE_FREE) {
            job = job != nullptr ? job : slot;
        } else {
            expect(slot->work != work, "a request is queued twice, which breaks libuv's queue");
        }
    }
    CHECK(job != nullptr);
    work->loop = loop;
    job->state = JOB_STATE_QUEUED;
    job->number = ++pool.queued_count;
    job->kind = kind_of(work_cb);
    job->work = work;
    job->after_cb = after_cb;
    job->due_step = pool.step + draw_pause(job->kind);
    say("    job %u: queued", job->number);
    return 0;
}

WRAP(int, io_uring_queue_init, unsigned, void *, unsigned)
{
    return -ENOSYS;
}

WRAP(uint64_t, uv_now, const uv_loop_t *)
{
    return world->now_ms;
}

WRAP(uint64_t, uv_hrtime, void)
{
    return ms_to_ns(world->now_ms);
}

/* Libraft retries some failed work after a pause, which here ends with the loop's next turn. After
 * a failed write it also starts that timer during a close, and only its assertion minds (L6). */
WRAP(int, uv_timer_start, uv_timer_t *timer, uv_timer_cb cb, uint64_t after_ms, uint64_t repeat_ms)
{
    if (uv_is_closing((uv_handle_t *)timer)) {
        return 0;
    }
    return real_uv_timer_start(timer, cb, after_ms == DISK_RETRY_MS ? 0 : after_ms, repeat_ms);
}

/* With these two, disk_fail() blocks a job as it would block a thread. */
WRAP(int, uv_thread_equal, const uv_thread_t *one, const uv_thread_t *other)
{
    return pool.running == nullptr && real_uv_thread_equal(one, other);
}

WRAP(int, pause, void)
{
    job_leave(JOB_STATE_BLOCKED, 0);
    return -1;
}
