/* Each thread is a coroutine with a stack of its own, which the next history uses again. They
 * switch by _longjmp(), since swapcontext() makes a system call each time. */
#undef _FORTIFY_SOURCE /* it refuses a jump to another stack */
#include "tests/sim/keeper/threads.h"

#include <setjmp.h>
#include <ucontext.h>

#include "client/rpc/base/io.h"
#include "client/rpc/base/sleeper.h"
#include "client/tenure.h"

#define THREADS_MAX (THREAD_KIND_CALLER + HISTORY_CALLERS + HISTORY_KEYS) /* a teardown a key */
#define STACK_LEN   (64u * 1024u)

/* The address sanitizer must know which stack is in use. Without it, these are NULL. */
[[gnu::weak]] void __sanitizer_start_switch_fiber(void **saved, const void *stack, size_t len);
[[gnu::weak]] void __sanitizer_finish_switch_fiber(void *saved, const void **out_stack,
                                                   size_t *out_len);

struct thread {
    jmp_buf place;
    const void *stack; /* NULL until the thread first runs */
    size_t stack_len;
    void *(*run)(void *ctx); /* NULL once the thread has ended */
    void *ctx;
    bool is_joinable;
    bool (*is_ready)(const void *ctx);
    const void *awaited;
    uint64_t until_ns;
};

static struct history *history;
static struct thread threads[THREADS_MAX];
static struct thread scheduler;
static struct thread *running;
static unsigned broadcast_count;

/* --- switching -------------------------------------------------------------------------------- */

static void arrive(void *saved)
{
    if (__sanitizer_finish_switch_fiber != nullptr) {
        bool has_left_scheduler = running != &scheduler;
        __sanitizer_finish_switch_fiber(saved, has_left_scheduler ? &scheduler.stack : nullptr,
                                        has_left_scheduler ? &scheduler.stack_len : nullptr);
    }
}

/* `start` is NULL unless the thread runs for the first time. */
static void switch_to(struct thread *thread, const ucontext_t *start)
{
    void *saved = nullptr;
    if (_setjmp(running->place) != 0) {
        arrive(saved);
        return;
    }
    running = thread;
    if (__sanitizer_start_switch_fiber != nullptr) {
        __sanitizer_start_switch_fiber(&saved, thread->stack, thread->stack_len);
    }
    if (start != nullptr) {
        (void)setcontext(start);
    }
    _longjmp(thread->place, 1);
}

static void run_forever(void)
{
    arrive(nullptr);
    for (;;) {
        switch_to(&scheduler, nullptr);
        (void)running->run(running->ctx);
        running->run = nullptr;
    }
}

static void create_stack(unsigned idx)
{
    static char stacks[THREADS_MAX][STACK_LEN];
    ucontext_t start;
    CHECK(getcontext(&start) == 0);
    start.uc_stack = (stack_t){.ss_sp = stacks[idx], .ss_size = STACK_LEN};
    makecontext(&start, run_forever, 0);
    threads[idx] = (struct thread){.stack = stacks[idx], .stack_len = STACK_LEN};
    switch_to(&threads[idx], &start);
}

/* --- scheduling ------------------------------------------------------------------------------- */

void threads_init(struct history *played)
{
    history = played;
    running = &scheduler;
    for (unsigned i = 0; i < THREADS_MAX; i++) {
        CHECK(threads[i].run == nullptr);
        if (threads[i].stack == nullptr) {
            create_stack(i);
        }
    }
}

void threads_run(void *(*run)(void *ctx), void *ctx)
{
    pthread_t idx = 0;
    CHECK(sleeper_thread(&idx, run, ctx));
    threads[idx].is_joinable = false;
    switch_to(&threads[idx], nullptr);
}

static bool can_run(const struct thread *thread)
{
    return thread->run != nullptr &&
           (thread->until_ns <= history_now_ns(history) ||
            (thread->is_ready != nullptr && thread->is_ready(thread->awaited)));
}

/* Stores the threads of this kind that can run, and returns their number. */
static unsigned find_ready(enum thread_kind kind, struct thread **out_ready)
{
    unsigned count = 0;
    unsigned teardowns_max = history->bypasses_keeper ? history->caller_count : HISTORY_KEYS;
    unsigned end = kind + (kind == THREAD_KIND_CALLER ? history->caller_count + teardowns_max : 1);
    for (unsigned i = kind; i < end; i++) {
        if (can_run(&threads[i])) {
            out_ready[count++] = &threads[i];
        }
    }
    return count;
}

bool threads_step(enum thread_kind kind)
{
    struct thread *ready[THREADS_MAX];
    unsigned count = find_ready(kind, ready);
    if (count > 0) {
        switch_to(ready[history_draw(history, count)], nullptr);
    }
    return count > 0;
}

const void *threads_self(void)
{
    return running;
}

bool threads_sleep(enum thread_kind kind)
{
    struct thread *ready[THREADS_MAX];
    return find_ready(kind, ready) == 0;
}

static bool has_broadcast(const void *seen_count)
{
    return broadcast_count != *(const unsigned *)seen_count;
}

bool threads_await_change(void)
{
    for (unsigned i = 0; i < THREADS_MAX; i++) {
        if (threads[i].is_ready == has_broadcast) {
            return true;
        }
    }
    return false;
}

bool threads_pause(const void *self)
{
    const struct thread *thread = self;
    return thread->is_ready == nullptr && thread->until_ns > tenure_now_ns();
}

void threads_wait(bool (*is_ready)(const void *ctx), const void *ctx, uint64_t until_ns)
{
    CHECK(running != &scheduler);
    running->is_ready = is_ready;
    running->awaited = ctx;
    running->until_ns = until_ns;
    switch_to(&scheduler, nullptr);
    running->is_ready = nullptr;
}

/* --- the clock -------------------------------------------------------------------------------- */

uint64_t tenure_now_ns(void)
{
    return history_now_ns(history);
}

int clock_gettime(clockid_t, struct timespec *tp)
{
    *tp = (struct timespec){.tv_sec = (time_t)(tenure_now_ns() / NS_PER_S),
                            .tv_nsec = (long)(tenure_now_ns() % NS_PER_S)};
    return 0;
}

/* A call that has a `cancel_fd` is cancelled as often as a request fails. */
static enum io_event await_time(void *, int, int cancel_fd, uint64_t until_ns)
{
    if (cancel_fd > 0 && history_fails(history)) {
        return IO_EVENT_CANCELLED;
    }
    if (until_ns > tenure_now_ns()) {
        threads_wait(nullptr, nullptr, until_ns);
    }
    return IO_EVENT_TIME;
}

const struct io *io_system(void)
{
    static const struct io io = {.await = await_time};
    return &io;
}

/* --- sleepers: `timer_fd` is 1 while a wakeup is pending -------------------------------------- */

bool sleeper_init(struct sleeper *sleeper)
{
    *sleeper = (struct sleeper){.event_fd = 1};
    return true;
}

void sleeper_deinit(struct sleeper *)
{
}

/* The alarm only cancels a request, and any request may fail anyway. */
void sleeper_alarm(struct sleeper *, uint64_t)
{
}

bool threads_is_woken(const void *sleeper)
{
    return ((const struct sleeper *)sleeper)->timer_fd != 0;
}

void sleeper_wait(struct sleeper *sleeper, uint64_t until_ns)
{
    threads_wait(threads_is_woken, sleeper, until_ns);
    sleeper->timer_fd = 0;
}

void sleeper_wake(struct sleeper *sleeper)
{
    sleeper->timer_fd = 1;
}

bool sleeper_thread(pthread_t *out_thread, void *(*run)(void *ctx), void *ctx)
{
    unsigned idx = 0;
    while (threads[idx].run != nullptr || threads[idx].is_joinable) {
        CHECK(++idx < THREADS_MAX);
    }
    threads[idx].run = run;
    threads[idx].ctx = ctx;
    threads[idx].until_ns = 0;
    threads[idx].is_joinable = true;
    *out_thread = idx;
    return true;
}

/* --- pthreads --------------------------------------------------------------------------------- */

static bool has_ended(const void *thread)
{
    return ((const struct thread *)thread)->run == nullptr;
}

int pthread_join(pthread_t th, void **)
{
    threads_wait(has_ended, &threads[th], UINT64_MAX);
    threads[th].is_joinable = false;
    return 0;
}

/* A thread is never interrupted, so a mutex is free unless its holder waits or has forgotten it. */
int pthread_mutex_lock(pthread_mutex_t *mutex)
{
    history_require(history, pthread_mutex_trylock(mutex) == 0, 0, "a thread waits with a lock");
    return 0;
}

static int await_broadcast(pthread_mutex_t *mutex, uint64_t until_ns)
{
    const unsigned seen_count = broadcast_count;
    CHECK(pthread_mutex_unlock(mutex) == 0);
    threads_wait(has_broadcast, &seen_count, until_ns);
    return pthread_mutex_lock(mutex);
}

int pthread_cond_wait(pthread_cond_t *, pthread_mutex_t *mutex)
{
    return await_broadcast(mutex, UINT64_MAX);
}

int pthread_cond_timedwait(pthread_cond_t *, pthread_mutex_t *mutex, const struct timespec *abstime)
{
    uint64_t until_ns = (uint64_t)abstime->tv_sec * NS_PER_S + (uint64_t)abstime->tv_nsec;
    return await_broadcast(mutex, until_ns);
}

int pthread_cond_broadcast(pthread_cond_t *)
{
    broadcast_count++;
    return 0;
}
