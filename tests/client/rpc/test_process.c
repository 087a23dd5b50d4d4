/* A generated owner stays in its process, also where a child has its parent's pid. */
#include <sched.h>
#include <signal.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "client/rpc/base/process.h"
#include "client/tenure.h"
#include "tests/unit.h"

enum verdict { VERDICT_OWN_OWNER, VERDICT_SAME_OWNER, VERDICT_NO_NAMESPACE, VERDICT_BROKEN };

/* What madvise() does: ask the kernel, or stand for an old kernel or for an emulator. */
static enum advice_fate { ADVICE_FOLLOWED, ADVICE_REFUSED, ADVICE_IGNORED } advice_fate;

int madvise(void *addr, size_t len, int advice)
{
    if (advice_fate == ADVICE_FOLLOWED) {
        return (int)syscall(SYS_madvise, addr, len, advice);
    }
    return advice_fate == ADVICE_REFUSED ? -1 : 0;
}

/* No fork handler runs. */
static pid_t fork_by_system_call(void)
{
    return (pid_t)syscall(SYS_clone, SIGCHLD, 0, 0, 0, 0);
}

static int wait_for(pid_t child)
{
    int status = 0;
    bool exited = child > 0 && waitpid(child, &status, 0) == child && WIFEXITED(status);
    return exited ? WEXITSTATUS(status) : VERDICT_BROKEN;
}

/* Runs as pid 1, and makes a child that is pid 1 of another namespace. */
static int compare_owners(pid_t (*make_child)(void))
{
    struct tenure_client *client = nullptr;
    if (tenure_client_create(nullptr, &client, nullptr) != TENURE_ERROR_NONE) {
        return VERDICT_BROKEN;
    }
    const char *owner = tenure_client_owner(client);
    pid_t pid = getpid();
    if (unshare(CLONE_NEWPID) != 0) {
        return VERDICT_NO_NAMESPACE;
    }
    pid_t child = make_child();
    if (child == 0) {
        bool same = strcmp(tenure_client_owner(client), owner) == 0;
        _exit(getpid() != pid ? VERDICT_BROKEN : same ? VERDICT_SAME_OWNER : VERDICT_OWN_OWNER);
    }
    int verdict = wait_for(child);
    return tenure_client_owner(client) == owner ? verdict : VERDICT_BROKEN;
}

static void expect_own_owner(pid_t (*make_child)(void))
{
    pid_t child = fork();
    if (child == 0) {
        if (unshare(CLONE_NEWPID) != 0 && unshare(CLONE_NEWUSER | CLONE_NEWPID) != 0) {
            _exit(VERDICT_NO_NAMESPACE);
        }
        pid_t first = fork();
        _exit(first == 0 ? compare_owners(make_child) : wait_for(first));
    }
    int verdict = wait_for(child);
    if (verdict == VERDICT_NO_NAMESPACE) {
        print_message("this user may not make a PID namespace\n");
        skip();
    }
    assert_int_equal(verdict, VERDICT_OWN_OWNER);
}

UNIT(test_process__a_forked_child_with_the_same_pid_has_its_own_owner)
{
    expect_own_owner(fork);
}

UNIT(test_process__a_cloned_child_with_the_same_pid_has_its_own_owner)
{
    expect_own_owner(fork_by_system_call);
}

/* The library gives its advice at the first stamp, so a new process takes that. */
static void expect_own_stamp(enum advice_fate fate)
{
    pid_t parent = fork();
    if (parent == 0) {
        advice_fate = fate;
        uint64_t stamp = process_stamp();
        pid_t child = fork_by_system_call();
        if (child == 0) {
            _exit(process_stamp() == stamp ? VERDICT_SAME_OWNER : VERDICT_OWN_OWNER);
        }
        _exit(wait_for(child));
    }
    assert_int_equal(wait_for(parent), VERDICT_OWN_OWNER);
}

UNIT(test_process__a_cloned_child_has_its_own_stamp_where_the_kernel_clears_no_page)
{
    expect_own_stamp(ADVICE_REFUSED);
    expect_own_stamp(ADVICE_IGNORED);
}
