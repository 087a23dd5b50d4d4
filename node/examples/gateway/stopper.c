/* The steps of a safe stop, and the threads that run them.
 *
 * The decision to stop is old by the time that it is carried out: a whole turn may have come and
 * gone. So a stop first gets the teardown marker, which keeps new turns out, and only then checks
 * that the owner's token is still the one on which the decision rested. */
#include "stopper.h"

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

#include <tenure.h>

/* Stops at once. A stop mostly waits, so this is about what the sandboxes' engine can bear. */
#define THREAD_COUNT 32

struct stop {
    char name[SANDBOX_NAME_LEN_MAX + 1];
    uint64_t token;
};

struct stopper {
    struct leases *leases;
    struct sandboxes *sandboxes;
    pthread_t threads[THREAD_COUNT];
    size_t thread_count;

    pthread_mutex_t mutex;            /* guards all that follows */
    pthread_cond_t submitted;         /* a stop was queued, or the stopper is closing */
    pthread_cond_t finished;          /* a stop has ended */
    struct stop queued[THREAD_COUNT]; /* in no order, since none waits for another */
    size_t queued_count;
    size_t pending_count; /* queued or running; at most THREAD_COUNT, so each has a thread */
    bool is_closing;
};

/* Also succeeds if it leaves the sandbox alone, because a turn has used that meanwhile. */
static bool stop_under_marker(struct stopper *stopper, const struct stop *stop,
                              struct tenure_teardown *teardown, struct error *error)
{
    uint64_t token = stop->token;
    if (token == STOPPER_ANY_TOKEN) {
        if (!leases_take_sandbox(stopper->leases, stop->name, &token, error)) {
            return false;
        }
    }

    uint64_t current_token = 0;
    if (!leases_read_token(stopper->leases, stop->name, &current_token, error)) {
        return false;
    }
    if (current_token != token) {
        return true;
    }

    if (!tenure_teardown_holds(teardown)) {
        error_set(error, "its teardown marker has lapsed");
        return false;
    }
    if (!sandbox_stop(stopper->sandboxes, stop->name, token, error)) {
        return false;
    }
    leases_release_sandbox(stopper->leases, stop->name);
    return true;
}

static bool stop_unless_used(struct stopper *stopper, const struct stop *stop, struct error *error)
{
    struct tenure_teardown *teardown = NULL;
    if (!leases_begin_stop(stopper->leases, stop->name, &teardown, error)) {
        return false;
    }
    if (teardown == NULL) {
        return true; /* a turn uses the sandbox, or another gateway is stopping it */
    }
    bool is_settled = stop_under_marker(stopper, stop, teardown, error);
    leases_end_stop(teardown);
    return is_settled;
}

/* Waits for a stop to run. Returns false once the stopper is closing and none is left. */
static bool dequeue_stop(struct stopper *stopper, struct stop *out_stop)
{
    pthread_mutex_lock(&stopper->mutex);
    while (stopper->queued_count == 0 && !stopper->is_closing) {
        pthread_cond_wait(&stopper->submitted, &stopper->mutex);
    }
    bool has_stop = stopper->queued_count > 0;
    if (has_stop) {
        stopper->queued_count--;
        *out_stop = stopper->queued[stopper->queued_count];
    }
    pthread_mutex_unlock(&stopper->mutex);
    return has_stop;
}

static void finish_stop(struct stopper *stopper)
{
    pthread_mutex_lock(&stopper->mutex);
    stopper->pending_count--;
    pthread_cond_broadcast(&stopper->finished);
    pthread_mutex_unlock(&stopper->mutex);
}

static void *run_stops(void *ctx)
{
    struct stopper *stopper = ctx;
    struct stop stop;
    while (dequeue_stop(stopper, &stop)) {
        struct error error;
        if (!stop_unless_used(stopper, &stop, &error)) {
            error_wrap(&error, "cannot stop %s", stop.name);
            error_log(&error);
        }
        finish_stop(stopper);
    }
    return NULL;
}

struct stopper *stopper_create(struct leases *leases, struct sandboxes *sandboxes,
                               struct error *error)
{
    struct stopper *stopper = calloc(1, sizeof *stopper);
    if (stopper == NULL) {
        error_set(error, "out of memory");
        return NULL;
    }
    stopper->leases = leases;
    stopper->sandboxes = sandboxes;
    pthread_mutex_init(&stopper->mutex, NULL);
    pthread_cond_init(&stopper->submitted, NULL);
    pthread_cond_init(&stopper->finished, NULL);

    while (stopper->thread_count < THREAD_COUNT) {
        pthread_t *thread = &stopper->threads[stopper->thread_count];
        int errnum = pthread_create(thread, NULL, run_stops, stopper);
        if (errnum != 0) {
            error_set_errno(error, errnum, "cannot start a thread for stops");
            stopper_destroy(stopper);
            return NULL;
        }
        stopper->thread_count++;
    }
    return stopper;
}

void stopper_destroy(struct stopper *stopper)
{
    pthread_mutex_lock(&stopper->mutex);
    stopper->is_closing = true;
    pthread_cond_broadcast(&stopper->submitted);
    pthread_mutex_unlock(&stopper->mutex);

    for (size_t i = 0; i < stopper->thread_count; i++) {
        pthread_join(stopper->threads[i], NULL);
    }
    pthread_cond_destroy(&stopper->finished);
    pthread_cond_destroy(&stopper->submitted);
    pthread_mutex_destroy(&stopper->mutex);
    free(stopper);
}

void stopper_submit(struct stopper *stopper, const char *name, uint64_t token)
{
    struct stop stop = {.token = token};
    snprintf(stop.name, sizeof stop.name, "%s", name);

    pthread_mutex_lock(&stopper->mutex);
    while (stopper->pending_count == THREAD_COUNT) {
        pthread_cond_wait(&stopper->finished, &stopper->mutex);
    }
    stopper->queued[stopper->queued_count] = stop;
    stopper->queued_count++;
    stopper->pending_count++;
    pthread_cond_signal(&stopper->submitted);
    pthread_mutex_unlock(&stopper->mutex);
}

void stopper_wait(struct stopper *stopper)
{
    pthread_mutex_lock(&stopper->mutex);
    while (stopper->pending_count > 0) {
        pthread_cond_wait(&stopper->finished, &stopper->mutex);
    }
    pthread_mutex_unlock(&stopper->mutex);
}
