/* Adds up the time between samples, so it needs no timer and no record of each write. */
#include "node/router/write_watchdog.h"

#include "fsm/base/units.h"

#define STEP_NS_MIN (100 * NS_PER_MS)

/* A longer gap between samples was a pause of this node, in which it could read no answer. */
#define STEP_NS_MAX (500 * NS_PER_MS)

bool write_watchdog_is_due(const struct write_watchdog *watchdog, uint64_t now_ns)
{
    return now_ns >= watchdog->sampled_ns + STEP_NS_MIN;
}

void write_watchdog_update(struct write_watchdog *watchdog, const struct write_sample *sample,
                           uint64_t now_ns)
{
    uint64_t step_ns = min_u64(now_ns - watchdog->sampled_ns, STEP_NS_MAX);
    if (!sample->cluster_commits || sample->answers != watchdog->answers) {
        watchdog->waited_ns = 0;
    } else if (sample->waiting) {
        watchdog->waited_ns = min_u64(watchdog->waited_ns + step_ns, sample->timeout_ns);
    } else {
        watchdog->waited_ns = sub_or_zero_u64(watchdog->waited_ns, step_ns);
    }
    watchdog->stalled =
        watchdog->stalled ? watchdog->waited_ns > 0 : watchdog->waited_ns >= sample->timeout_ns;
    watchdog->answers = sample->answers;
    watchdog->sampled_ns = now_ns;
}
