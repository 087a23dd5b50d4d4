/* An embedded node in a process that closed its standard input, or changes its directory. */
#include "node/tenure_node.h"

#include <poll.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "tests/node/host_bed.h"
#include "tests/unit.h"

static char folder[64];

static int setup(void **)
{
    host_open(folder);
    return 0;
}

static int teardown(void **)
{
    host_close(folder);
    return 0;
}

UNIT_WITH(test_tenure_node_host__no_file_of_the_node_gets_a_standard_descriptor, setup, teardown)
{
    assert_int_equal(close(STDIN_FILENO), 0);
    struct host_node *host = host_start(folder, "a", nullptr);
    struct stat null;
    struct stat input;
    assert_int_equal(stat("/dev/null", &null), 0);
    assert_int_equal(fstat(STDIN_FILENO, &input), 0);
    assert_true(S_ISCHR(input.st_mode) && input.st_rdev == null.st_rdev);
    host_stop(host);
}

UNIT_WITH(test_tenure_node_host__a_relative_socket_does_not_follow_the_host, setup, teardown)
{
    assert_int_equal(chdir(folder), 0);
    assert_int_equal(mkdir("elsewhere", 0700), 0);
    char data[96];
    (void)snprintf(data, sizeof data, "%s/data", folder);
    const char *arguments[] = {"--data",      data,        "--socket", "api.sock", "--listen",
                               "127.0.0.1:0", "--reserve", "1MiB",     nullptr};
    struct tenure_node *node =
        tenure_node_start(&(struct tenure_node_options){.arguments = arguments}, nullptr);
    assert_non_null(node);
    assert_int_equal(chdir("elsewhere"), 0);
    (void)poll(nullptr, 0, 2500); /* a lost socket is made again within two seconds */
    assert_int_equal(access("api.sock", F_OK), -1);
    assert_int_equal(chdir(folder), 0);
    assert_true(tenure_node_stop(node));
    assert_int_equal(chdir("/"), 0);
}
