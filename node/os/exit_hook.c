/* A library's destructors run after those of its users, so the destructor here runs before libuv's.
 * Destructors do not receive the exit status, so an on_exit() handler records it. */
#include "node/os/exit_hook.h"

#include <openssl/crypto.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "fsm/base/check.h"

static atomic_uint nodes;
static pid_t host; /* the process that started the first node; 0 if none was started */
static int exit_status;

static void note_status(int status, void *)
{
    exit_status = status;
}

/* Sets up the exit hook, once per process. Also disables OpenSSL's atexit cleanup, which would run
 * before any library's destructor. */
static void prepare(void)
{
    host = getpid();
    CHECK(on_exit(note_status, nullptr) == 0);
    CHECK(OPENSSL_init_crypto(OPENSSL_INIT_NO_ATEXIT, nullptr) == 1);
}

void exit_hook_begin(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    CHECK(pthread_once(&once, prepare) == 0);
    atomic_fetch_add(&nodes, 1);
}

void exit_hook_end(void)
{
    atomic_fetch_sub(&nodes, 1);
}

/* Ends the process at once if a node is still running, or if this is a forked child. Flushes stdio
 * with fcloseall(), as exit() would next; fflush() would wait for a thread that is reading. */
[[gnu::destructor]] static void end_process(void)
{
    if (atomic_load(&nodes) > 0 || (host != 0 && host != getpid())) {
        (void)fcloseall();
        _exit(exit_status);
    }
}
