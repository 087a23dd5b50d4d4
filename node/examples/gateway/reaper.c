/* The reaper's passes. It remembers nothing between them: each reads the sandboxes and the leases
 * again. So whatever fails is logged, and the next pass tries it once more. */
#include "reaper.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>

#include "timing.h"

#define PASS_INTERVAL_MS 500u

struct reaper {
    struct leases *leases;
    struct sandboxes *sandboxes;
    struct stopper *stopper;
    uint64_t idle_ms;
    pthread_t thread;
    atomic_bool is_closing;
};

struct adoption_pass {
    struct reaper *reaper;
    bool has_failed; /* then the rest is skipped: without a quorum, each call would time out */
};

static void on_running_sandbox(void *ctx, const char *name)
{
    struct adoption_pass *pass = ctx;
    if (pass->has_failed || atomic_load(&pass->reaper->is_closing)) {
        return;
    }
    struct error error;
    if (!leases_adopt_sandbox(pass->reaper->leases, name, &error)) {
        error_wrap(&error, "adoption of %s", name);
        error_log(&error);
        pass->has_failed = true;
    }
}

static bool adopt_orphans(struct reaper *reaper, struct error *error)
{
    struct adoption_pass pass = {.reaper = reaper};
    return sandbox_each(reaper->sandboxes, on_running_sandbox, &pass, error);
}

/* A sandbox in a long turn looks idle here. The turn's permit makes the stopper pass it by. */
static void on_owned_sandbox(void *ctx, const char *name, uint64_t token, uint64_t idle_ms)
{
    struct reaper *reaper = ctx;
    if (idle_ms >= reaper->idle_ms && !atomic_load(&reaper->is_closing)) {
        stopper_submit(reaper->stopper, name, token);
    }
}

static bool stop_idle_sandboxes(struct reaper *reaper, struct error *error)
{
    bool is_listed = leases_each_owned(reaper->leases, on_owned_sandbox, reaper, error);
    stopper_wait(reaper->stopper);
    return is_listed;
}

static void *run_reaper(void *ctx)
{
    struct reaper *reaper = ctx;
    while (!atomic_load(&reaper->is_closing)) {
        struct error error;
        if (!leases_register_gateway(reaper->leases, &error)) {
            error_log(&error);
        }
        if (!adopt_orphans(reaper, &error)) {
            error_log(&error);
        }
        if (!stop_idle_sandboxes(reaper, &error)) {
            error_log(&error);
        }
        pause_for(PASS_INTERVAL_MS);
    }
    return NULL;
}

struct reaper *reaper_create(struct leases *leases, struct sandboxes *sandboxes,
                             struct stopper *stopper, uint64_t idle_ms, struct error *error)
{
    struct reaper *reaper = calloc(1, sizeof *reaper);
    if (reaper == NULL) {
        error_set(error, "out of memory");
        return NULL;
    }
    reaper->leases = leases;
    reaper->sandboxes = sandboxes;
    reaper->stopper = stopper;
    reaper->idle_ms = idle_ms;

    int errnum = pthread_create(&reaper->thread, NULL, run_reaper, reaper);
    if (errnum != 0) {
        error_set_errno(error, errnum, "cannot start the reaper's thread");
        free(reaper);
        return NULL;
    }
    return reaper;
}

void reaper_destroy(struct reaper *reaper)
{
    atomic_store(&reaper->is_closing, true);
    pthread_join(reaper->thread, NULL);
    free(reaper);
}
