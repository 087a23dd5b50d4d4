/* A forbidden system call fails with EPERM. It does not kill the process, since the C library
 * tries some calls that it can do without. */
#include "node/lua/sandbox.h"

#include <errno.h>
#include <seccomp.h>
#include <signal.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <unistd.h>

#include "fsm/base/units.h"

/* The limit on the process's address space. It bounds what is allocated outside Lua's heap, as
 * cjson does. */
#define ADDRESS_SPACE_LEN (128 * MIB)

/* Only a program with a sanitizer has these, and it needs terabytes of address space. */
[[gnu::weak]] extern void __asan_init(void); /* NOLINT: the name is not ours */
[[gnu::weak]] extern void __tsan_init(void); /* NOLINT: the name is not ours */

static int load_filter(void)
{
    static const int allowed[] = {
        SCMP_SYS(brk),          SCMP_SYS(munmap),        SCMP_SYS(mremap),
        SCMP_SYS(setitimer),    SCMP_SYS(clock_gettime), SCMP_SYS(clock_gettime64),
        SCMP_SYS(rt_sigreturn), SCMP_SYS(sigreturn),     SCMP_SYS(rt_sigprocmask),
        SCMP_SYS(sigaltstack),  SCMP_SYS(exit_group),
    };
    const struct scmp_arg_cmp is_socket = {0, SCMP_CMP_EQ, STDIN_FILENO, 0};
    const struct scmp_arg_cmp is_data = {2, SCMP_CMP_MASKED_EQ, PROT_EXEC, 0};
    scmp_filter_ctx filter = seccomp_init(SCMP_ACT_ERRNO(EPERM));
    if (filter == nullptr) {
        return ENOSYS;
    }
    int rc = 0;
    for (size_t i = 0; rc == 0 && i < sizeof allowed / sizeof allowed[0]; i++) {
        rc = seccomp_rule_add(filter, SCMP_ACT_ALLOW, allowed[i], 0);
    }
    rc = rc != 0 ? rc : seccomp_rule_add(filter, SCMP_ACT_ALLOW, SCMP_SYS(read), 1, is_socket);
    rc = rc != 0 ? rc : seccomp_rule_add(filter, SCMP_ACT_ALLOW, SCMP_SYS(write), 1, is_socket);
    rc = rc != 0 ? rc : seccomp_rule_add(filter, SCMP_ACT_ALLOW, SCMP_SYS(mmap), 1, is_data);
    rc = rc != 0 ? rc : seccomp_rule_add(filter, SCMP_ACT_ALLOW, SCMP_SYS(mmap2), 1, is_data);
    rc = rc != 0 ? rc : seccomp_load(filter);
    seccomp_release(filter);
    return -rc;
}

int sandbox_enter(void)
{
    struct rlimit space;
    if (chdir("/") != 0 || prctl(PR_SET_PDEATHSIG, SIGKILL) != 0 ||
        setrlimit(RLIMIT_CORE, &(struct rlimit){0, 0}) != 0 || getrlimit(RLIMIT_AS, &space) != 0) {
        return errno;
    }
    if (__asan_init == nullptr && __tsan_init == nullptr && space.rlim_cur > ADDRESS_SPACE_LEN &&
        setrlimit(RLIMIT_AS, &(struct rlimit){ADDRESS_SPACE_LEN, ADDRESS_SPACE_LEN}) != 0) {
        return errno;
    }
    return load_filter();
}
