/* How a thread of the library waits: until a time of CLOCK_BOOTTIME, which a suspended machine and
 * a stopped process do not hold back, or until another thread wakes it. */
#ifndef CLIENT_RPC_SLEEPER_H_
#define CLIENT_RPC_SLEEPER_H_

#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>

struct sleeper {
    int timer_fd;
    int event_fd;
};

/* False: no descriptor is left. */
bool sleeper_init(struct sleeper *sleeper);
void sleeper_deinit(struct sleeper *sleeper);

/* UINT64_MAX: until it is woken. A wake of before counts. */
void sleeper_wait(struct sleeper *sleeper, uint64_t until_ns);
void sleeper_wake(struct sleeper *sleeper);

/* `timer_fd` can be read from then on, until the next alarm or wait. UINT64_MAX: never. */
void sleeper_alarm(struct sleeper *sleeper, uint64_t at_ns);

/* A thread that takes no signals: handlers belong to the program. False: there is none left. */
bool sleeper_thread(pthread_t *out_thread, void *(*run)(void *ctx), void *ctx);

#endif
