/* A sleeper polls a timerfd and an eventfd together. A wakeup that arrives while no thread waits
 * stays in the eventfd. */
#include "client/rpc/base/sleeper.h"

#include <poll.h>
#include <stddef.h>
#include <sys/eventfd.h>
#include <sys/timerfd.h>
#include <unistd.h>

#include "client/net/thread.h"
#include "fsm/base/check.h"
#include "fsm/base/units.h"

bool sleeper_init(struct sleeper *sleeper)
{
    sleeper->timer_fd = timerfd_create(CLOCK_BOOTTIME, TFD_CLOEXEC);
    sleeper->event_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (sleeper->timer_fd < 0 || sleeper->event_fd < 0) {
        sleeper_deinit(sleeper);
        return false;
    }
    return true;
}

void sleeper_deinit(struct sleeper *sleeper)
{
    if (sleeper->timer_fd >= 0) {
        (void)close(sleeper->timer_fd);
    }
    if (sleeper->event_fd >= 0) {
        (void)close(sleeper->event_fd);
    }
    *sleeper = (struct sleeper){.timer_fd = -1, .event_fd = -1};
}

void sleeper_alarm(struct sleeper *sleeper, uint64_t at_ns)
{
    uint64_t ns = at_ns == UINT64_MAX ? 0 : max_u64(at_ns, 1); /* 0 turns it off */
    const struct itimerspec timer = {
        .it_value = {.tv_sec = (time_t)(ns / NS_PER_S), .tv_nsec = (long)(ns % NS_PER_S)}};
    CHECK(timerfd_settime(sleeper->timer_fd, TFD_TIMER_ABSTIME, &timer, nullptr) == 0);
}

void sleeper_wait(struct sleeper *sleeper, uint64_t until_ns)
{
    uint64_t count = 0;
    struct pollfd files[] = {{.fd = sleeper->timer_fd, .events = POLLIN},
                             {.fd = sleeper->event_fd, .events = POLLIN}};
    sleeper_alarm(sleeper, until_ns);
    (void)poll(files, 2, -1);
    (void)!read(sleeper->event_fd, &count, sizeof count);
}

void sleeper_wake(struct sleeper *sleeper)
{
    uint64_t one = 1;
    (void)!write(sleeper->event_fd, &one, sizeof one);
}

bool sleeper_thread(pthread_t *out_thread, void *(*run)(void *ctx), void *ctx)
{
    return thread_start(out_thread, run, ctx);
}
