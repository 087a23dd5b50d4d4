/* A failed CHECK says where it is and ends the process, whatever its standard error is like. */
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

#include "fsm/base/check.h"
#include "tests/unit.h"

enum { CHECK_LINE = __LINE__ + 3 };
static void check_voters(int voter_count)
{
    CHECK(voter_count % 2 == 1);
}

static void expect_trap(int stderr_fd)
{
    pid_t child = fork();
    assert_true(child >= 0);
    if (child == 0) {
        (void)signal(SIGILL, SIG_DFL); /* cmocka catches it */
        (void)setrlimit(RLIMIT_CORE, &(struct rlimit){0});
        (void)dup2(stderr_fd, STDERR_FILENO);
        (void)alarm(20);
        check_voters(3);
        check_voters(2);
        _exit(0);
    }
    int how = 0;
    assert_int_equal(waitpid(child, &how, 0), child);
    assert_true(WIFSIGNALED(how));
    assert_true(WTERMSIG(how) == SIGILL || WTERMSIG(how) == SIGTRAP);
}

UNIT(test_check__writes_file_line_and_condition)
{
    int ends[2];
    assert_int_equal(pipe(ends), 0);
    expect_trap(ends[1]);
    close(ends[1]);
    char said[512] = "";
    assert_true(read(ends[0], said, sizeof said - 1) > 0);
    close(ends[0]);
    char expected[512];
    (void)snprintf(expected, sizeof expected,
                   "tenure: CHECK failed at %s:%d: voter_count %% 2 == 1 "
                   "(this is a bug in Tenure; please report it)\n",
                   __FILE_NAME__, CHECK_LINE);
    assert_string_equal(said, expected);
}

UNIT(test_check__traps_when_stderr_is_full_or_has_no_reader)
{
    int ends[2];
    assert_int_equal(pipe2(ends, O_NONBLOCK), 0);
    const char page[4096] = "";
    while (write(ends[1], page, sizeof page) > 0) {
    }
    assert_int_equal(fcntl(ends[1], F_SETFL, 0), 0);
    expect_trap(ends[1]);
    close(ends[0]);
    expect_trap(ends[1]);
    close(ends[1]);
}
