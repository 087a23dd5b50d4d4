/* Tracks one noted target (the mark) at a time. That is enough, since a position that has not
 * reached it has not reached any later target either. */
#include "node/router/lag.h"

void lag_update(struct lag *lag, uint64_t target_index, uint64_t index, uint64_t timeout_ns,
                uint64_t now_ns)
{
    if (index >= target_index) {
        *lag = (struct lag){0};
        return;
    }
    bool marked = lag->mark_index != 0 && lag->mark_index <= target_index;
    uint64_t age_ns = sub_or_zero_u64(now_ns, lag->mark_ns);
    if (marked && index < lag->mark_index) {
        lag->behind = lag->behind || age_ns >= timeout_ns;
        return;
    }
    if (marked) {
        lag->took_ns = age_ns;
        lag->behind = lag->behind && age_ns > timeout_ns / 2;
    }
    lag->mark_index = target_index;
    lag->mark_ns = now_ns;
}

uint64_t lag_ns(const struct lag *lag, uint64_t now_ns)
{
    return lag->mark_index == 0 ? 0 : max_u64(lag->took_ns, sub_or_zero_u64(now_ns, lag->mark_ns));
}
