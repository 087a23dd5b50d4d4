/* Each gateway unregisters first, and looks for the others afterwards. So of several that leave
 * together, at least one finds nobody. If more do, the teardown markers divide the work. */
#include "leave.h"

#include "timing.h"

/* With the longest turn before it, this must fit the 90 s for which the other nodes stay. */
#define LEAVE_MS         20000u
#define POLL_INTERVAL_MS 50u
#define PASS_INTERVAL_MS 200u

struct stop_pass {
    struct stopper *stopper;
    uint64_t deadline_ns;
    size_t running_count;
};

/* Finds out whether all other gateways are gone. The lease of one that was killed lasts for its
 * TTL, so only a renewal proves that a gateway lives. This waits for a renewal, or for the end of
 * all leases, and fails if neither comes by the deadline. */
static bool find_out_if_last(struct leases *leases, uint64_t deadline_ns, bool *out_is_last,
                             struct error *error)
{
    uint64_t first_expiry_ms = UINT64_MAX; /* not read yet */
    do {
        uint64_t expiry_ms = 0;
        if (leases_read_gateway_expiry(leases, &expiry_ms, error)) {
            if (first_expiry_ms == UINT64_MAX) {
                first_expiry_ms = expiry_ms;
            }
            bool are_all_gone = expiry_ms == 0;
            bool has_renewed = expiry_ms > first_expiry_ms;
            if (are_all_gone || has_renewed) {
                *out_is_last = are_all_gone;
                return true;
            }
            error_set(error, "another gateway has neither renewed its lease nor left");
        }
        pause_for(POLL_INTERVAL_MS);
    } while (!deadline_has_passed(deadline_ns));
    return false;
}

static void on_running_sandbox(void *ctx, const char *name)
{
    struct stop_pass *pass = ctx;
    pass->running_count++;
    if (!deadline_has_passed(pass->deadline_ns)) {
        stopper_submit(pass->stopper, name, STOPPER_ANY_TOKEN);
    }
}

/* Tries to stop each sandbox, unless the deadline has passed. Succeeds only if it has found none,
 * so it takes another pass to confirm the stops of this one. */
static bool run_stop_pass(struct sandboxes *sandboxes, struct stopper *stopper,
                          uint64_t deadline_ns, struct error *error)
{
    struct stop_pass pass = {.stopper = stopper, .deadline_ns = deadline_ns};
    bool is_listed = sandbox_each(sandboxes, on_running_sandbox, &pass, error);
    stopper_wait(stopper);
    if (!is_listed) {
        return false;
    }
    if (pass.running_count > 0) {
        error_set(error, "%zu still run after %u ms", pass.running_count, LEAVE_MS);
        return false;
    }
    return true;
}

bool leave_fleet(struct leases *leases, struct sandboxes *sandboxes, struct stopper *stopper,
                 struct error *error)
{
    uint64_t deadline_ns = deadline_after(LEAVE_MS);
    leases_unregister_gateway(leases);

    while (!deadline_has_passed(deadline_ns)) {
        /* A gateway may start at any time, so each pass asks again. */
        bool is_last = false;
        if (!find_out_if_last(leases, deadline_ns, &is_last, error)) {
            return false;
        }
        if (!is_last) {
            return true;
        }
        if (run_stop_pass(sandboxes, stopper, deadline_ns, error)) {
            return true;
        }
        pause_for(PASS_INTERVAL_MS);
    }
    /* The time is over, so this pass only counts what is left. */
    return run_stop_pass(sandboxes, stopper, deadline_ns, error);
}
