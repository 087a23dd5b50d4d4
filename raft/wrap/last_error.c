/* One string for each kind, behind a mutex. */
#include "raft/wrap/last_error.h"

#include <pthread.h>
#include <raft.h>
#include <stdio.h>

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static char errors[LAST_ERROR_KIND_COUNT][RAFT_ERRMSG_BUF_SIZE];

void last_error_set(enum last_error_kind kind, const char *why)
{
    (void)pthread_mutex_lock(&mutex);
    (void)snprintf(errors[kind], sizeof errors[kind], "%s", why);
    (void)pthread_mutex_unlock(&mutex);
}

void last_error_get(enum last_error_kind kind, char *out_why, size_t len)
{
    (void)pthread_mutex_lock(&mutex);
    (void)snprintf(out_why, len, "%s", errors[kind]);
    (void)pthread_mutex_unlock(&mutex);
}
