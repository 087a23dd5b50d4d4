/* Runs a program on a kernel that refuses what older kernels, sandboxes and network file systems
 * refuse: `refusing_kernel WHAT[,WHAT...] PROGRAM [ARGUMENT...]`. A seccomp filter answers in the
 * kernel's place, so it holds for every library and for every child. If two refusals cover a call,
 * the later one gives the error.
 *
 * Exit code 77: there are no such filters here. */
#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

#define EXIT_SKIPPED 77

struct refusal {
    const char *name;
    uint32_t call;
    uint32_t argument; /* which has the flags */
    uint32_t flags;    /* it is refused with any of these; 0: always */
    uint32_t error;
};

/* Stands for this call and all with a higher number: those that are newer than Linux 3.17. */
#define CALLS_AFTER_3_17 SYS_bpf

static const struct refusal refusals[] = {
    {"rwf_dsync", SYS_pwritev2, 5, UINT32_MAX, EOPNOTSUPP},
    {"pwritev2", SYS_pwritev2, 0, 0, ENOSYS},
    {"pwritev", SYS_pwritev, 0, 0, EIO},
    {"io_uring", SYS_io_uring_setup, 0, 0, ENOSYS},
    {"io_uring_enter", SYS_io_uring_enter, 0, 0, EPERM},
    {"kaio", SYS_io_setup, 0, 0, ENOSYS},
    {"o_tmpfile", SYS_openat, 2, O_TMPFILE & ~O_DIRECTORY, EOPNOTSUPP},
    {"o_direct", SYS_fcntl, 2, O_DIRECT, EINVAL},
    {"link", SYS_linkat, 0, 0, EPERM},
    {"fallocate", SYS_fallocate, 0, 0, EOPNOTSUPP},
    {"rename_flags", SYS_renameat2, 4, UINT32_MAX, EINVAL},
    {"statx", SYS_statx, 0, 0, ENOSYS},
    {"pidfd", SYS_pidfd_open, 0, 0, ENOSYS},
    {"close_range", SYS_close_range, 0, 0, ENOSYS},
    {"clone3", SYS_clone3, 0, 0, ENOSYS},
    {"faccessat2", SYS_faccessat2, 0, 0, ENOSYS},
    {"after_3_17", CALLS_AFTER_3_17, 0, 0, ENOSYS},
    {"after_3_17_eperm", CALLS_AFTER_3_17, 0, 0, EPERM}, /* as older container engines do */
};

/* Little-endian: the flags are in the first half of their argument. */
static int install(const struct refusal *refusal)
{
    uint32_t flags_at = (uint32_t)offsetof(struct seccomp_data, args) + 8 * refusal->argument;
    uint8_t if_other_command = refusal->call == SYS_fcntl ? 3 : 0;
    uint16_t comparison = refusal->call == CALLS_AFTER_3_17 ? BPF_JGE : BPF_JEQ;
    struct sock_filter steps[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | comparison | BPF_K, refusal->call, 0, 5),
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, args[1])),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, F_SETFL, 0, if_other_command),
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, flags_at),
        BPF_JUMP(BPF_JMP | BPF_JSET | BPF_K, refusal->flags, 0, refusal->flags != 0 ? 1 : 0),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | refusal->error),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    const struct sock_fprog filter = {.len = sizeof steps / sizeof steps[0], .filter = steps};
    return prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &filter);
}

static const struct refusal *find(const char *name)
{
    for (size_t idx = 0; idx < sizeof refusals / sizeof refusals[0]; idx++) {
        if (strcmp(name, refusals[idx].name) == 0) {
            return &refusals[idx];
        }
    }
    return nullptr;
}

int main(int argc, char **argv)
{
    if (argc < 3) {
        (void)fputs("usage: refusing_kernel WHAT[,WHAT...] PROGRAM [ARGUMENT...]\n", stderr);
        return 2;
    }
    char *rest = argv[1];
    for (const char *name = strsep(&rest, ","); name != nullptr; name = strsep(&rest, ",")) {
        const struct refusal *refusal = find(name);
        if (refusal == nullptr) {
            (void)fprintf(stderr, "refusing_kernel: %s is unknown\n", name);
            return 2;
        }
        if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0 || install(refusal) != 0) {
            perror("refusing_kernel: seccomp");
            return EXIT_SKIPPED;
        }
    }
    (void)execv(argv[2], argv + 2);
    perror(argv[2]);
    return 2;
}
