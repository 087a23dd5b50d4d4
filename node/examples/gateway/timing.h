/* Deadlines and pauses. A deadline is a time on the clock of tenure_now_ns(). */
#ifndef NODE_EXAMPLES_GATEWAY_TIMING_H_
#define NODE_EXAMPLES_GATEWAY_TIMING_H_

#include <poll.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <tenure.h>

#define NS_PER_MS UINT64_C(1000000)

static inline uint64_t deadline_after(uint64_t duration_ms)
{
    return tenure_now_ns() + duration_ms * NS_PER_MS;
}

static inline bool deadline_has_passed(uint64_t deadline_ns)
{
    return tenure_now_ns() >= deadline_ns;
}

/* Returns 0 if the deadline has passed. */
static inline uint64_t deadline_ms_left(uint64_t deadline_ns)
{
    uint64_t now_ns = tenure_now_ns();
    return now_ns < deadline_ns ? (deadline_ns - now_ns) / NS_PER_MS : 0;
}

static inline void pause_for(uint64_t duration_ms)
{
    poll(NULL, 0, (int)duration_ms);
}

#endif
