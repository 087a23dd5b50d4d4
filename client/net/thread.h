/* Starts the threads of the libraries, so that they take no signal that is meant for the
 * application. Threads that they start in turn, such as those of libuv's pool, inherit that. */
#ifndef CLIENT_NET_THREAD_H_
#define CLIENT_NET_THREAD_H_

#include <pthread.h>
#include <signal.h>
#include <stddef.h>

/* Starts a thread that blocks all signals but those of its own faults, which it treats as the
 * caller does. If one of those is blocked, the kernel ends the process without running a crash
 * handler or a sanitizer. Returns false if the thread cannot be created. */
static inline bool thread_start(pthread_t *out_thread, void *(*run)(void *ctx), void *ctx)
{
    static const int faults[] = {SIGSEGV, SIGBUS, SIGFPE, SIGILL, SIGTRAP, SIGSYS};
    sigset_t blocked;
    sigset_t before;
    (void)sigfillset(&blocked);
    for (size_t i = 0; i < sizeof faults / sizeof faults[0]; i++) {
        (void)sigdelset(&blocked, faults[i]);
    }
    (void)pthread_sigmask(SIG_BLOCK, &blocked, &before);
    int code = pthread_create(out_thread, nullptr, run, ctx);
    (void)pthread_sigmask(SIG_SETMASK, &before, nullptr);
    return code == 0;
}

#endif
