/* Libraries are taken apart after those that need them: a destructor of ours runs before libuv's.
 * It isn't told the status, which on_exit() notes. */
#include "node/os/exit_hook.h"

#include <openssl/crypto.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "fsm/base/check.h"

static atomic_uint nodes;
static pid_t host; /* 0: there never was a node */
static int exit_status;

static void note_status(int status, void *arg)
{
    (void)arg;
    exit_status = status;
}

/* OpenSSL would be taken apart before any library. */
static void prepare(void)
{
    host = getpid();
    CHECK(on_exit(note_status, NULL) == 0);
    CHECK(OPENSSL_init_crypto(OPENSSL_INIT_NO_ATEXIT, NULL) == 1);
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

/* As exit() does it next. fflush() would wait for a thread that reads. */
__attribute__((destructor)) static void end_process(void)
{
    if (atomic_load(&nodes) > 0 || (host != 0 && host != getpid())) {
        (void)fcloseall();
        _exit(exit_status);
    }
}
