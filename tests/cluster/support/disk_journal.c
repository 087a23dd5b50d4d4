/* See the header. */
#include "tests/cluster/support/disk_journal.h"

#include <dlfcn.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/uio.h>

#define HEAD_LEN_MAX 8192u

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static int journal_fd = -1;
static unsigned long records;

void journal_open(const char *path)
{
    if (path != nullptr) {
        journal_fd = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    }
}

void journal_lock(void)
{
    (void)pthread_mutex_lock(&mutex);
}

void journal_unlock(void)
{
    (void)pthread_mutex_unlock(&mutex);
}

unsigned long journal_next(void)
{
    journal_lock();
    unsigned long next = records;
    journal_unlock();
    return next;
}

void journal_put(const struct journal_record *record)
{
    if (journal_fd < 0) {
        return;
    }
    char head[HEAD_LEN_MAX];
    int len = snprintf(head, sizeof head, "%c %lu %lu %lu %lu %s\n", record->kind,
                       record->numbers[0], record->numbers[1], record->numbers[2],
                       record->numbers[3], record->path != nullptr ? record->path : "");
    struct iovec parts[2] = {
        {.iov_base = head, .iov_len = (size_t)len},
        {.iov_base = (void *)(uintptr_t)record->bytes, .iov_len = record->len},
    };
    /* Not our own one, which would put it down as well. */
    typeof(&writev) next =
        __extension__(typeof(&writev)) dlsym(RTLD_NEXT, "writev");
    if (next(journal_fd, parts, 2) != (ssize_t)(parts[0].iov_len + parts[1].iov_len)) {
        abort(); /* a journal with a gap would accuse the node */
    }
    records++;
}
