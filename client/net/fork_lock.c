/* The fork handlers are installed on first use, so a program without a URL has none. */
#include "client/net/fork_lock.h"

#include <pthread.h>

#include "fsm/base/check.h"

static pthread_mutex_t mutexes[FORK_LOCK_COUNT] = {PTHREAD_MUTEX_INITIALIZER,
                                                   PTHREAD_MUTEX_INITIALIZER};

/* For each lock, the cancellation state that its holder had before. The lock guards it. */
static int cancel_states[FORK_LOCK_COUNT];

/* Takes the slow lock first, so that the other is not held while a fork waits for it. */
static void take_all(void)
{
    (void)pthread_mutex_lock(&mutexes[FORK_LOCK_OPENSSL]);
    (void)pthread_mutex_lock(&mutexes[FORK_LOCK_REMOTE]);
}

static void release_all(void)
{
    (void)pthread_mutex_unlock(&mutexes[FORK_LOCK_REMOTE]);
    (void)pthread_mutex_unlock(&mutexes[FORK_LOCK_OPENSSL]);
}

static void install_handlers(void)
{
    CHECK(pthread_atfork(take_all, release_all, release_all) == 0);
}

void fork_lock_take(enum fork_lock lock)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    CHECK(pthread_once(&once, install_handlers) == 0);
    (void)pthread_mutex_lock(&mutexes[lock]);
    (void)pthread_setcancelstate(PTHREAD_CANCEL_DISABLE, &cancel_states[lock]);
}

void fork_lock_release(enum fork_lock lock)
{
    int cancel_state = cancel_states[lock];
    (void)pthread_mutex_unlock(&mutexes[lock]);
    (void)pthread_setcancelstate(cancel_state, nullptr);
}
