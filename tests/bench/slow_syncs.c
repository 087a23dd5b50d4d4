/* Runs a command whose disk syncs are slow: `bench_slow_syncs SWITCH DELAY_MS COMMAND...`.
 *
 * While the file SWITCH exists, each fsync, fdatasync and pwritev2 with RWF_DSYNC waits DELAY_MS
 * before the kernel executes it. A seccomp filter stops these calls, so it also works for Go, which
 * bypasses libc. The filter cannot see into an io_uring, and therefore refuses to create one.
 *
 * The command keeps this process's id. A child does the waiting, and dies with the command. */
#include <err.h>
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stddef.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

#define THREAD_COUNT 16u /* so many syncs can wait at once */

#define LOAD(field)    BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, field))
#define RETURN(action) BPF_STMT(BPF_RET | BPF_K, action)
#define RETURN_IF(test, value, action)                                                             \
    BPF_JUMP(BPF_JMP | (test) | BPF_K, value, 0, 1), RETURN(action)

struct brake {
    const char *switch_path;
    int delay_ms;
    int listener_fd;
};

/* Returns the descriptor on which the kernel reports each stopped call. */
static int install_filter(void)
{
    struct sock_filter rules[] = {
        LOAD(nr),
        RETURN_IF(BPF_JEQ, SYS_io_uring_setup, SECCOMP_RET_ERRNO | ENOSYS),
        RETURN_IF(BPF_JEQ, SYS_fsync, SECCOMP_RET_USER_NOTIF),
        RETURN_IF(BPF_JEQ, SYS_fdatasync, SECCOMP_RET_USER_NOTIF),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_pwritev2, 1, 0),
        RETURN(SECCOMP_RET_ALLOW),
        LOAD(args[5]),
        RETURN_IF(BPF_JSET, RWF_DSYNC, SECCOMP_RET_USER_NOTIF),
        RETURN(SECCOMP_RET_ALLOW),
    };
    struct sock_fprog program = {sizeof rules / sizeof *rules, rules};
    long listener_fd =
        syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, SECCOMP_FILTER_FLAG_NEW_LISTENER, &program);
    if (listener_fd < 0) {
        err(1, "seccomp");
    }
    return (int)listener_fd;
}

static void *delay_calls(void *ctx)
{
    const struct brake *brake = ctx;
    for (;;) {
        struct seccomp_notif call = {0};
        if (ioctl(brake->listener_fd, SECCOMP_IOCTL_NOTIF_RECV, &call) != 0) {
            if (errno == EINTR || errno == ENOENT) { /* ENOENT: the caller got a signal */
                continue;
            }
            return nullptr;
        }
        if (access(brake->switch_path, F_OK) == 0) {
            (void)poll(nullptr, 0, brake->delay_ms);
        }
        struct seccomp_notif_resp reply = {.id = call.id,
                                           .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
        (void)ioctl(brake->listener_fd, SECCOMP_IOCTL_NOTIF_SEND, &reply);
    }
}

int main(int argc, char **argv)
{
    if (argc < 4) {
        errx(2, "usage: bench_slow_syncs SWITCH DELAY_MS COMMAND...");
    }
    struct brake brake = {argv[1], (int)strtol(argv[2], nullptr, 10), install_filter()};
    pid_t command = getpid();
    pid_t child = fork();
    if (child < 0) {
        err(1, "fork");
    }
    if (child > 0) {
        (void)execvp(argv[3], argv + 3);
        err(1, "%s", argv[3]);
    }
    if (prctl(PR_SET_PDEATHSIG, SIGKILL) != 0 || getppid() != command) {
        return 1;
    }
    for (unsigned i = 1; i < THREAD_COUNT; i++) {
        pthread_t thread;
        if (pthread_create(&thread, nullptr, delay_calls, &brake) != 0) {
            errx(1, "cannot start a thread");
        }
    }
    (void)delay_calls(&brake);
    err(1, "cannot receive a call");
}
