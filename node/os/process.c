/* exec(2) keeps the signal mask, ignored signals, pending alarms, the umask and closed descriptors,
 * and supervisors differ in all of them. */
#include "node/os/process.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

static void ignore_signal(int number);
static void on_early_stop(int number);

void process_open_standard_files(void)
{
    for (int fd = STDIN_FILENO; fd <= STDERR_FILENO; fd++) {
        /* open() takes the lowest free number. A bare chroot has no /dev/null. */
        if (fcntl(fd, F_GETFD) < 0 && open("/dev/null", O_RDWR) < 0) {
            (void)open("/", O_PATH);
        }
    }
}

void process_correct_umask(void)
{
    mode_t inherited = umask(0);
    (void)umask((inherited & (S_IRWXG | S_IRWXO)) | S_IWGRP | S_IWOTH);
}

static sigset_t only_sighup(void)
{
    sigset_t set;
    (void)sigemptyset(&set);
    (void)sigaddset(&set, SIGHUP);
    return set;
}

void process_reset_signals(void)
{
    /* With SIGXFSZ ignored, a write beyond the file size limit fails normally and is logged. */
    static const int ignored[] = {SIGHUP,  SIGUSR1, SIGUSR2, SIGPIPE, SIGALRM, SIGVTALRM,
                                  SIGPROF, SIGIO,   SIGPWR,  SIGXFSZ, SIGTTOU};
    for (size_t i = 0; i < sizeof ignored / sizeof ignored[0]; i++) {
        ignore_signal(ignored[i]);
    }
    for (int number = SIGRTMIN; number <= SIGRTMAX; number++) {
        ignore_signal(number);
    }
    if (getpid() == 1) {
        ignore_signal(SIGCHLD); /* the kernel then reaps the orphans of a container */
    }
    (void)signal(SIGTERM, on_early_stop);
    (void)signal(SIGINT, on_early_stop);
    sigset_t blocked = only_sighup();
    (void)sigprocmask(SIG_SETMASK, &blocked, nullptr);
}

/* Linux keeps a blocked signal pending even if it is ignored. So the node can notice SIGHUP without
 * a handler, which would interrupt system calls. */
bool process_take_sighup(void)
{
    sigset_t sighup = only_sighup();
    return sigtimedwait(&sighup, nullptr, &(struct timespec){0}) == SIGHUP;
}

int process_notify_started(void)
{
    static const char message[] = "READY=1";
    const char *name = getenv("NOTIFY_SOCKET");
    if (name == nullptr || name[0] == '\0') {
        return 0;
    }
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    size_t len = strlen(name);
    if ((name[0] != '/' && name[0] != '@') || len >= sizeof address.sun_path) {
        return EINVAL;
    }
    memcpy(address.sun_path, name, len + 1);
    if (name[0] == '@') {
        address.sun_path[0] = '\0'; /* the abstract namespace */
    }
    int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    if (fd < 0) {
        return errno;
    }
    ssize_t sent = sendto(fd, message, sizeof message - 1, 0, (const struct sockaddr *)&address,
                          (socklen_t)(offsetof(struct sockaddr_un, sun_path) + len));
    int error = sent < 0 ? errno : 0;
    (void)close(fd);
    return error;
}

/* Ignores the signal, unless it already has a handler, such as that of a preloaded profiler. */
static void ignore_signal(int number)
{
    struct sigaction action;
    if (sigaction(number, nullptr, &action) == 0 && action.sa_handler == SIG_DFL) {
        (void)signal(number, SIG_IGN);
    }
}

/* Handles SIGTERM and SIGINT during startup, since PID 1 ignores signals that have no handler.
 * Exiting at once is safe: the node has served no client yet, and its files survive a crash at any
 * point. */
static void on_early_stop(int)
{
    _exit(0);
}
