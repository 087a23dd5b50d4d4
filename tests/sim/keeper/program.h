/* The program: its threads call the keeper through tenure.h, and tell promises.h what they get. */
#ifndef TESTS_SIM_KEEPER_PROGRAM_H_
#define TESTS_SIM_KEEPER_PROGRAM_H_

#include "tests/sim/keeper/promises.h"

enum task {
    TASK_NONE,
    TASK_ACQUIRE,
    TASK_RELEASE,
    TASK_DROP,
    TASK_TEARDOWN,
    /* These two bypass the keeper. */
    TASK_PLAIN_CLAIM,
    TASK_PLAIN_TEARDOWN,
};

struct caller {
    struct program *program;
    enum task task;
    unsigned keys[HISTORY_KEYS]; /* of the call's items */
    struct tenure_item items[HISTORY_KEYS];
    struct tenure_call call;
};

struct program {
    struct history *history;
    struct tenure_client *client;
    struct tenure_keeper *keeper;
    struct promises promises;
    struct caller callers[HISTORY_CALLERS];
};

void program_init(struct program *program, struct history *history, struct service *service);

/* Releases every key, checks that the keeper has forgotten it, and destroys the keeper. No call may
 * be under way. */
void program_deinit(struct program *program);

/* An idle caller, if there is one, starts to acquire, release, drop or tear down some key. */
void program_start(struct program *program, enum task task);

/* Returns the time from now until the keeper stops believing in the key's lease; 0 if it has. */
uint64_t program_believed_ms(const struct program *program, unsigned key);

/* Runs all threads, without failures, until none has anything to do at this time. */
void program_drain(struct program *program);

#endif
