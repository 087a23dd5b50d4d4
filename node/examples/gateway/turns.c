/* A turn from its request to its answer. Each worker thread serves one turn at a time:
 *
 *     1. Get a permit, so that no gateway stops the sandbox.
 *     2. Take the sandbox, which gives the turn its fencing token.
 *     3. Start the sandbox if necessary, and do the work.
 *     4. Take the sandbox again, so that its idle time counts from the end of the turn.
 *     5. Release the permit.
 *
 * Ownership alone would not protect the turn. Another gateway may take the sandbox for a shorter
 * turn, and would then find it idle. */
#define _GNU_SOURCE

#include "turns.h"

#include <errno.h>
#include <inttypes.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

#include "message.h"
#include "timing.h"

#define WORKER_COUNT    16     /* turns at once; further users wait in the socket's backlog */
#define WORK_MS_MAX     30000u /* a shutdown waits for the longest turn */
#define START_WAIT_MS   10000u /* how long a turn waits for its sandbox to get ready */
#define START_RETRY_MS  50u
#define ACCEPT_RETRY_MS 500u

_Static_assert(MESSAGE_WORD_LEN_MAX <= SANDBOX_NAME_LEN_MAX, "any word can name a sandbox");

struct turns {
    struct leases *leases;
    struct sandboxes *sandboxes;
    int listener;
    atomic_bool is_closing;
    pthread_t workers[WORKER_COUNT];
    size_t worker_count;
};

struct turn {
    const char *name; /* of the sandbox */
    uint64_t work_ms;
    uint64_t number; /* from leases_begin_turn() */
    uint64_t token;
    uint64_t incarnation; /* of the sandbox when the turn began */
};

/* Put your user's work here. */
static void do_work(const struct turn *turn)
{
    pause_for(turn->work_ms);
}

static void log_turn_failure(const struct turn *turn, struct error *error)
{
    error_wrap(error, "turn on %s", turn->name);
    error_log(error);
}

/* Begins the turn in its sandbox, and starts that first if it does not answer. */
static bool enter_sandbox(struct sandboxes *sandboxes, struct turn *turn, struct error *error)
{
    uint64_t deadline_ns = deadline_after(START_WAIT_MS);
    bool has_called_start = false;
    while (!sandbox_begin_turn(sandboxes, turn->name, turn->token, &turn->incarnation, error)) {
        if (deadline_has_passed(deadline_ns)) {
            error_wrap(error, "the sandbox is not ready after %u ms", START_WAIT_MS);
            return false;
        }
        if (has_called_start) {
            pause_for(START_RETRY_MS); /* it is still loading, or another gateway is starting it */
        }
        if (!sandbox_start(sandboxes, turn->name, turn->token, error)) {
            error_wrap(error, "cannot start the sandbox");
            return false;
        }
        has_called_start = true;
    }
    return true;
}

/* Ends the turn in its sandbox. Fails unless that is still the one in which the turn began. */
static bool leave_sandbox(struct sandboxes *sandboxes, const struct turn *turn, struct error *error)
{
    uint64_t incarnation = 0;
    if (!sandbox_end_turn(sandboxes, turn->name, turn->token, &incarnation, error)) {
        return false;
    }
    if (incarnation != turn->incarnation) {
        error_set(error, "the sandbox was replaced during the turn");
        return false;
    }
    return true;
}

/* Holds the turn's permit if, and only if, it succeeds. */
static bool begin_turn(struct turns *turns, struct turn *turn, struct error *error)
{
    if (!leases_begin_turn(turns->leases, turn->name, &turn->number, error)) {
        return false;
    }
    if (!leases_take_sandbox(turns->leases, turn->name, &turn->token, error) ||
        !enter_sandbox(turns->sandboxes, turn, error)) {
        leases_end_turn(turns->leases, turn->number);
        return false;
    }
    return true;
}

/* Releases the turn's permit, and answers the user. */
static void end_turn(struct turns *turns, const struct turn *turn, int user)
{
    struct error error;
    bool is_done = leave_sandbox(turns->sandboxes, turn, &error);
    if (!is_done) {
        log_turn_failure(turn, &error);
    }

    /* Without its permit, the turn has no right to the sandbox and must not take it again. */
    bool is_protected = leases_is_protected(turns->leases, turn->number);
    uint64_t token = 0;
    if (is_protected && !leases_take_sandbox(turns->leases, turn->name, &token, &error)) {
        error_wrap(&error, "the idle time was not restarted");
        log_turn_failure(turn, &error);
    }
    leases_end_turn(turns->leases, turn->number);

    dprintf(user, "turn %" PRIu64 " in sandbox %" PRIu64 ": %s%s\n", turn->token, turn->incarnation,
            is_done ? "done" : "failed", is_protected ? "" : ", unprotected");
}

static bool receive_request(int user, struct message *out_request, struct error *error)
{
    if (!message_receive(user, out_request, error)) {
        return false;
    }
    if (out_request->number > WORK_MS_MAX) {
        error_set(error, "%" PRIu64 " ms is too long", out_request->number);
        return false;
    }
    return true;
}

static void serve_user(struct turns *turns, int user)
{
    struct error error;
    struct message request;
    if (!receive_request(user, &request, &error)) {
        dprintf(user, "error: send a name and at most %u ms: %s\n", WORK_MS_MAX, error.message);
        return;
    }

    struct turn turn = {.name = request.word, .work_ms = request.number};
    if (!begin_turn(turns, &turn, &error)) {
        dprintf(user, "error: %s\n", error.message);
        log_turn_failure(&turn, &error);
        return;
    }
    do_work(&turn);
    end_turn(turns, &turn, user);
}

static void *run_worker(void *ctx)
{
    struct turns *turns = ctx;
    while (!atomic_load(&turns->is_closing)) {
        int user = accept4(turns->listener, NULL, NULL, SOCK_CLOEXEC);
        if (user >= 0) {
            serve_user(turns, user);
            close(user);
        } else if (!atomic_load(&turns->is_closing)) {
            struct error error;
            error_set_errno(&error, errno, "cannot accept a user");
            error_log(&error);
            pause_for(ACCEPT_RETRY_MS);
        }
    }
    return NULL;
}

struct turns *turns_create(struct leases *leases, struct sandboxes *sandboxes,
                           const char *socket_path, struct error *error)
{
    struct turns *turns = calloc(1, sizeof *turns);
    if (turns == NULL) {
        error_set(error, "out of memory");
        return NULL;
    }
    turns->leases = leases;
    turns->sandboxes = sandboxes;
    turns->listener = message_listen(socket_path, error);
    if (turns->listener < 0) {
        free(turns);
        return NULL;
    }

    while (turns->worker_count < WORKER_COUNT) {
        int errnum = pthread_create(&turns->workers[turns->worker_count], NULL, run_worker, turns);
        if (errnum != 0) {
            error_set_errno(error, errnum, "cannot start a thread for turns");
            turns_destroy(turns);
            return NULL;
        }
        turns->worker_count++;
    }
    return turns;
}

void turns_destroy(struct turns *turns)
{
    atomic_store(&turns->is_closing, true);
    shutdown(turns->listener, SHUT_RDWR); /* wakes the workers that wait in accept4() */
    for (size_t i = 0; i < turns->worker_count; i++) {
        pthread_join(turns->workers[i], NULL);
    }
    close(turns->listener);
    free(turns);
}
