/* Threads that take turns in virtual time. A thread runs only in threads_step(), until it next
 * waits: for a time, a wakeup, a condition variable, another thread or the node. So the seed alone
 * decides the order, and a thread that nobody wakes stays asleep. */
#ifndef TESTS_SIM_KEEPER_THREADS_H_
#define TESTS_SIM_KEEPER_THREADS_H_

#include "tests/sim/keeper/history.h"

/* The keeper's threads, in the order in which it starts them. THREAD_KIND_CALLER stands for all
 * later ones: the program's, and those of its teardowns. */
enum thread_kind {
    THREAD_KIND_RENEWER,
    THREAD_KIND_WATCHER,
    THREAD_KIND_NOTIFIER,
    THREAD_KIND_CALLER,
};

/* Begins a history. All threads of the last one must have ended. */
void threads_init(struct history *played);

/* Starts a thread, and runs it until it first waits. */
void threads_run(void *(*run)(void *ctx), void *ctx);

/* Runs one thread of this kind until it next waits. Returns false if all of them sleep. */
bool threads_step(enum thread_kind kind);

/* Returns a value that identifies the calling thread. */
const void *threads_self(void);

/* Returns true if no thread of this kind can run. */
bool threads_sleep(enum thread_kind kind);

/* Returns true if a thread waits for the keeper's condition variable. */
bool threads_await_change(void);

/* Returns true if the thread, a value of threads_self(), waits only for a later time. */
bool threads_pause(const void *self);

/* The calling thread sleeps until `until_ns`, or until `is_ready`, which may be NULL, holds. */
void threads_wait(bool (*is_ready)(const void *ctx), const void *ctx, uint64_t until_ns);

/* Returns true if a wakeup is pending for this struct sleeper. */
bool threads_is_woken(const void *sleeper);

/* The calling thread lets the others run, and goes on at its next step. */
static inline void threads_yield(void)
{
    threads_wait(nullptr, nullptr, 0);
}

#endif
