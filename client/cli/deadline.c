/* Deadlines of commands that make more than one call. */
#include "client/cli/cli.h"

uint64_t ms_until(uint64_t end_ns)
{
    uint64_t now_ns = tenure_now_ns();
    return end_ns > now_ns ? (end_ns - now_ns) / NS_PER_MS : 0;
}

uint64_t deadline_of_command_ms(const struct options *options)
{
    return options->has_deadline ? options->deadline_ms : TENURE_DEADLINE_MS_DEFAULT;
}

uint64_t deadline_left_ms(uint64_t end_ns)
{
    uint64_t left_ms = ms_until(end_ns);
    return left_ms > DEADLINE_MS_MIN ? left_ms : DEADLINE_MS_MIN;
}

uint64_t deadline_for_wait_ms(uint64_t wait_ms)
{
    bool fits = wait_ms < DEADLINE_MS_MAX - TENURE_DEADLINE_MS_DEFAULT;
    return fits ? wait_ms + TENURE_DEADLINE_MS_DEFAULT : DEADLINE_MS_MAX;
}
