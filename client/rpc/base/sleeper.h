/* Lets a thread of the library sleep until a given time, or until another thread wakes it. The time
 * is on CLOCK_BOOTTIME, which keeps running while the machine is suspended or the process is
 * stopped. */
#ifndef CLIENT_RPC_BASE_SLEEPER_H_
#define CLIENT_RPC_BASE_SLEEPER_H_

#include <pthread.h>
#include <stdint.h>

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

#endif
