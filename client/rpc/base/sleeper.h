/* Lets a thread of the library sleep until a given time, or until another thread wakes it. The time
 * is on CLOCK_BOOTTIME, which keeps running while the machine is suspended or the process is
 * stopped. */
#ifndef CLIENT_RPC_BASE_SLEEPER_H_
#define CLIENT_RPC_BASE_SLEEPER_H_

#include <pthread.h>
#include <stdint.h>
#include <time.h>

#include "fsm/base/check.h"
#include "fsm/base/units.h"

struct sleeper {
    int timer_fd;
    int event_fd;
};

/* Initializes a sleeper, on which a thread waits for a time or a wakeup, by opening its two
 * descriptors. Returns false if the process is out of descriptors. */
bool sleeper_init(struct sleeper *sleeper);
void sleeper_deinit(struct sleeper *sleeper);

/* Sleeps until `until_ns` or until sleeper_wake(); UINT64_MAX means no time limit. Returns at once
 * if sleeper_wake() was called since the last wait. */
void sleeper_wait(struct sleeper *sleeper, uint64_t until_ns);
void sleeper_wake(struct sleeper *sleeper);

/* Makes `timer_fd` readable from `at_ns` on, until the next sleeper_alarm() or sleeper_wait().
 * UINT64_MAX disarms the timer. */
void sleeper_alarm(struct sleeper *sleeper, uint64_t at_ns);

/* Calls thread_start(). The simulator replaces this function. */
bool sleeper_thread(pthread_t *out_thread, void *(*run)(void *ctx), void *ctx);

/* Returns the time `length_ns` from now on CLOCK_MONOTONIC, which condition variables and
 * semaphores take. That clock stops during a suspend, so their wait then ends late. */
static inline struct timespec monotonic_after(uint64_t length_ns)
{
    struct timespec now;
    CHECK(clock_gettime(CLOCK_MONOTONIC, &now) == 0);
    uint64_t ns = (uint64_t)now.tv_nsec + length_ns;
    return (struct timespec){.tv_sec = now.tv_sec + (time_t)(ns / NS_PER_S),
                             .tv_nsec = (long)(ns % NS_PER_S)};
}

#endif
