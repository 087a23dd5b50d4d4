/* A process that has a node inside, and a child that lives on: it keeps nothing of the node, and
 * nobody takes it for one. */
#include "node/tenure_node.h"

#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "tests/node/host_bed.h"
#include "tests/unit.h"

#define FILES 256 /* more than are open here */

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

static void live_on(void)
{
    (void)alarm(3 * HOST_WAIT_MS / 1000);
    for (;;) {
        (void)pause();
    }
}

/* A client as another process has it, with a connection that it keeps. */
static struct tenure_client *connect_to(const char *socket)
{
    const struct tenure_options options = {.socket = socket};
    struct tenure_client *client = nullptr;
    assert_int_equal(tenure_client_create(&options, &client, nullptr), TENURE_ERROR_NONE);
    host_take(client, "box", "one");
    return client;
}

/* The next node is where the last one was, and the client's connection to that has ended. */
static void start_again(struct tenure_client *client, const char *address)
{
    struct host_node *host = host_start(folder, "a", nullptr);
    if (address != nullptr) {
        assert_string_equal(host->address, address);
    }
    assert_true(tenure_node_ready(host->node, HOST_WAIT_MS));
    host_take(client, "box", "two");
    tenure_client_destroy(client);
    host_stop(host);
}

/* Says where its node is, and when it is told to, has a child, which says who it is, and dies. */
static void be_a_host(int end)
{
    char byte;
    (void)alarm(HOST_WAIT_MS / 1000);
    struct host_node *host = host_start(folder, "a", nullptr);
    host_found(host);
    (void)!write(end, host->address, sizeof host->address);
    (void)!read(end, &byte, 1);
    if (fork() == 0) {
        pid_t self = getpid();
        (void)!write(end, &self, sizeof self);
        live_on();
    }
    _exit(0);
}

UNIT_WITH(test_tenure_node__a_child_keeps_nothing_of_a_host_that_has_died, setup, teardown)
{
    int ends[2];
    char address[64];
    char path[96];
    pid_t child = -1;
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM, 0, ends), 0);
    (void)fflush(nullptr);
    pid_t host = fork();
    if (host == 0) {
        be_a_host(ends[1]);
    }
    (void)close(ends[1]);
    assert_int_equal(read(ends[0], address, sizeof address), sizeof address);
    (void)snprintf(path, sizeof path, "%s/a.sock", folder);
    struct tenure_client *client = connect_to(path);
    assert_int_equal(write(ends[0], "x", 1), 1);
    assert_int_equal(read(ends[0], &child, sizeof child), sizeof child);
    assert_int_equal(waitpid(host, nullptr, 0), host);
    start_again(client, address);
    assert_int_equal(kill(child, SIGKILL), 0);
    (void)close(ends[0]);
}

/* Nothing of ours runs in a child that was made past fork(), so it has copies of everything. */
UNIT_WITH(test_tenure_node__a_child_past_fork_keeps_neither_lock_nor_connections, setup, teardown)
{
    struct host_node *host = host_start(folder, "a", nullptr);
    host_found(host);
    struct tenure_client *client = connect_to(host->socket);
    pid_t child = _Fork();
    if (child == 0) {
        live_on();
    }
    host_stop(host);
    start_again(client, nullptr);
    assert_int_equal(kill(child, SIGKILL), 0);
    assert_int_equal(waitpid(child, nullptr, 0), child);
}

UNIT_WITH(test_tenure_node__a_program_that_is_executed_inherits_nothing, setup, teardown)
{
    bool before[FILES];
    for (int fd = 0; fd < FILES; fd++) {
        before[fd] = fcntl(fd, F_GETFD) >= 0;
    }
    struct host_node *host = host_start(folder, "a", nullptr);
    host_found(host);
    struct tenure_client *client = connect_to(host->socket);
    for (int fd = 0; fd < FILES; fd++) {
        int flags = fcntl(fd, F_GETFD);
        assert_true(before[fd] || flags < 0 || (flags & FD_CLOEXEC) != 0);
    }
    tenure_client_destroy(client);
    host_stop(host);
}
