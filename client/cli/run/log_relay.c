/* The thread takes no lock, so the process may fork while it runs. */
#include "client/cli/run/log_relay.h"

#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <time.h>
#include <unistd.h>

#define FLUSH_S 1

static struct {
    FILE *original; /* the former `stderr`; NULL unless the relay runs */
    int read_fd;
    pthread_t thread;
} relay;

static void *copy_messages(void *unused)
{
    char text[PIPE_BUF];
    for (ssize_t len; (len = read(relay.read_fd, text, sizeof text)) > 0;) {
        (void)!write(STDERR_FILENO, text, (size_t)len);
    }
    (void)close(relay.read_fd);
    return unused;
}

void log_relay_start(void)
{
    int ends[2];
    if (pipe2(ends, O_CLOEXEC) != 0) {
        return;
    }
    relay.read_fd = ends[0];
    sigset_t all;
    sigset_t before;
    (void)sigfillset(&all);
    (void)pthread_sigmask(SIG_SETMASK, &all, &before);
    int error = pthread_create(&relay.thread, nullptr, copy_messages, nullptr);
    (void)pthread_sigmask(SIG_SETMASK, &before, nullptr);
    if (error != 0) {
        (void)close(ends[0]);
    }
    FILE *stream = error == 0 ? fdopen(ends[1], "w") : nullptr;
    if (stream == nullptr) {
        (void)close(ends[1]);
        return;
    }
    (void)fcntl(ends[1], F_SETFL, O_NONBLOCK);
    (void)setvbuf(stream, nullptr, _IOLBF, 0);
    relay.original = stderr;
    stderr = stream;
}

void log_relay_bypass(void)
{
    if (relay.original != nullptr) {
        stderr = relay.original;
        relay.original = nullptr;
    }
}

void log_relay_stop(void)
{
    if (relay.original == nullptr) {
        return;
    }
    FILE *stream = stderr;
    log_relay_bypass();
    (void)fclose(stream);
    struct timespec end;
    (void)clock_gettime(CLOCK_REALTIME, &end);
    end.tv_sec += FLUSH_S;
    if (pthread_timedjoin_np(relay.thread, nullptr, &end) != 0) {
        (void)pthread_detach(relay.thread);
    }
}
