/* The shares of descriptors: they fit the limit, and too small a limit is refused with words. */
#include "node/os/descriptors.h"
#include "tests/unit.h"

#include <fcntl.h>
#include <string.h>
#include <sys/resource.h>
#include <unistd.h>

UNIT(test_descriptors__the_shares_leave_the_reserve_at_any_limit)
{
    char why[DESCRIPTORS_WHY_LEN];
    struct descriptors shares;
    for (uint64_t limit = DESCRIPTORS_MIN + 3; limit < 5000; limit++) {
        assert_true(descriptors_share(limit, 3, &shares, why));
        assert_int_equal(shares.links + shares.callers + DESCRIPTORS_RESERVED + 3, limit);
        assert_in_range(shares.links, DESCRIPTORS_LINKS_MIN, DESCRIPTORS_LINKS_MAX);
        assert_true(shares.callers >= DESCRIPTORS_CALLERS_MIN);
    }
    assert_true(descriptors_share(UINT64_MAX, 3, &shares, why));
    assert_true(shares.callers > 16384);
}

UNIT(test_descriptors__too_few_are_refused_with_the_numbers)
{
    char why[DESCRIPTORS_WHY_LEN];
    struct descriptors shares;
    assert_false(descriptors_share(DESCRIPTORS_MIN + 2, 3, &shares, why));
    assert_false(descriptors_share(1024, 2000, &shares, why));
    assert_non_null(strstr(why, "is 1024 and 2000 are open"));
}

UNIT(test_descriptors__what_a_host_has_open_counts_and_its_limit_stays)
{
    char why[DESCRIPTORS_WHY_LEN];
    struct descriptors before;
    struct descriptors after;
    struct rlimit files;
    assert_int_equal(getrlimit(RLIMIT_NOFILE, &files), 0);
    files.rlim_cur = 256;
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &files), 0);
    assert_true(descriptors_share_process(&before, why));
    int fd = fcntl(STDERR_FILENO, F_DUPFD_CLOEXEC, 200);
    assert_true(descriptors_share_process(&after, why));
    assert_int_equal(close(fd), 0);
    assert_int_equal(after.links + after.callers + 1, before.links + before.callers);
    assert_int_equal(getrlimit(RLIMIT_NOFILE, &files), 0);
    assert_int_equal(files.rlim_cur, 256);
}

UNIT(test_descriptors__another_port_gets_a_quarter_of_the_callers)
{
    struct descriptors shares = {.links = 12, .callers = 400};
    assert_int_equal(descriptors_take(&shares, 1100), 100);
    assert_int_equal(descriptors_take(&shares, 10), 10);
    assert_int_equal(shares.callers, 290);
    shares.callers = DESCRIPTORS_CALLERS_MIN;
    assert_int_equal(descriptors_take(&shares, 1100), 2);
    assert_int_equal(shares.callers, DESCRIPTORS_CALLERS_MIN);
}
