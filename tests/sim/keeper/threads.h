/* The threads of a program and of its keeper, around the product's state machine (client/lease).
 *
 * Each function is one step of one thread: what client/keeper does between taking the keeper's lock
 * and releasing it. So every order of these steps is one that real threads can produce. A function
 * that returns a bool returns false if its thread had nothing to do. */
#ifndef TESTS_SIM_KEEPER_THREADS_H_
#define TESTS_SIM_KEEPER_THREADS_H_

#include "client/lease/lease_release.h"
#include "tests/sim/keeper/promises.h"

#define PASS_CALLS (2 * HISTORY_KEYS) /* a renewal and the release of a leftover for each key */

enum task {
    TASK_NONE,
    TASK_ACQUIRE,
    TASK_RELEASE,
    TASK_DROP,
    TASK_TEARDOWN, /* reserves the key, and claims its marker */
    TASK_END_TEARDOWN,
    TASK_RENEW,
    TASK_RELEASE_LEFTOVER,
};

struct call {
    enum task task;
    unsigned key;
    bool is_waiting; /* it has not begun, since another call occupies the key */
    bool lets_go;    /* it is a release that means the keeper's own lease */
    struct lease_set_entry *entry;
    struct release release;
    struct write write;
};

struct threads {
    struct history *history;
    struct service *service;
    struct lease_set lease_set;
    struct promises promises;
    struct call callers[HISTORY_CALLERS];
    struct call pass[PASS_CALLS];
    uint64_t lost_epoch[HISTORY_KEYS]; /* of the last LOST event */
};

void threads_init(struct threads *threads, struct history *history, struct service *service);

/* Releases every key, and checks that the keeper has forgotten it. No call may be under way. */
void threads_deinit(struct threads *threads);

/* An idle caller, if there is one, starts to acquire, release, drop or tear down some key. */
void threads_start(struct threads *threads, enum task task);

/* One of the callers goes on with its call. */
bool threads_step_caller(struct threads *threads);

/* One call of the renewer's pass goes on. If all have ended, the renewer begins the next pass. */
bool threads_step_renewer(struct threads *threads);

bool threads_step_notifier(struct threads *threads);
bool threads_step_watcher(struct threads *threads);

/* Returns the time from now until the keeper stops believing in the key's lease; 0 if it has. */
uint64_t threads_believed_ms(const struct threads *threads, unsigned key);

/* Runs all threads, without failures, until none has anything to do at this time. */
void threads_drain(struct threads *threads);

#endif
