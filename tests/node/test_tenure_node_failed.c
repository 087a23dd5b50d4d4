/* A node inside this process whose disk fails: it is dead, and the process lives. */
#include "node/tenure_node.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "tests/node/host_bed.h"
#include "tests/unit.h"

/* In a child that starts its first node itself, as a host does. */
static void fail_at_the_end_and_exit(const char *folder)
{
    char segment[128];
    (void)alarm(HOST_WAIT_MS / 1000);
    struct host_node *host = host_start(folder, "a", nullptr);
    host_found(host);
    (void)snprintf(segment, sizeof segment, "%s/raft/open-1", host->data);
    bool broken = unlink(segment) == 0; /* closing it fails, and holds a thread of libuv's pool */
    bool stopped = tenure_node_stop(host->node);
    tenure_node_announce_stop(host->node); /* it has not been freed, so all calls are allowed */
    tenure_client_destroy(tenure_node_client(host->node, nullptr, nullptr));
    stopped = stopped || tenure_node_stop(host->node);
    exit(broken && !stopped && !host->ended ? 7 : 1);
}

/* This test comes first: ThreadSanitizer refuses new threads after a fork with threads, and the
 * failed nodes of the others leave theirs behind. */
UNIT(test_tenure_node__its_host_can_exit_with_a_thread_held_in_the_pool)
{
    char folder[64];
    host_open(folder);
    (void)fflush(nullptr);
    pid_t child = fork();
    if (child == 0) {
        fail_at_the_end_and_exit(folder);
    }
    int status = -1;
    assert_int_equal(waitpid(child, &status, 0), child);
    assert_true(WIFEXITED(status));
    assert_int_equal(WEXITSTATUS(status), 7);
    host_close(folder);
}

UNIT(test_tenure_node__k12_a_failed_disk_ends_the_node_and_not_the_process)
{
    char folder[64];
    host_open(folder);
    struct host_node *host = host_start(folder, "a", nullptr);
    struct host_node *other = host_start(folder, "b", nullptr);
    host_found(host);
    host_found(other);

    /* The take must be the first write to fail. So the node has no lease yet: with one it would
     * write its clock unasked, and could end before the take comes. */
    pthread_t askers[HOST_ASKERS];
    host_ask(host, askers);
    host_break_files_below(host->data);
    const struct tenure_item item = {.key = "box"};
    const struct tenure_call call = {
        .deadline_ms = 500, .ttl_ms = 60000, .items = &item, .item_count = 1};
    struct tenure_reply *reply = nullptr;
    assert_int_equal(tenure_take(host->client, &call, &reply, nullptr), TENURE_ERROR_UNKNOWN);
    assert_int_equal(host_wait_for_end(host), TENURE_NODE_END_FAILED);
    host_join(askers);
    assert_false(tenure_node_ready(host->node, 0));
    assert_int_equal(tenure_take(host->client, &call, &reply, nullptr), TENURE_ERROR_UNAVAILABLE);

    /* Nobody listens at its socket, and nobody else gets its directory. */
    struct tenure_client *client = nullptr;
    const struct tenure_options options = {.socket = host->socket, .deadline_ms = 100};
    assert_int_equal(tenure_client_create(&options, &client, nullptr), TENURE_ERROR_NONE);
    assert_int_equal(tenure_take(client, &call, &reply, nullptr), TENURE_ERROR_UNAVAILABLE);
    tenure_client_destroy(client);
    const char *arguments[] = {"--data", host->data, "--socket", host->socket, nullptr};
    struct tenure_failure failure;
    assert_null(tenure_node_start(&(struct tenure_node_options){.arguments = arguments}, &failure));
    assert_non_null(strstr(failure.message, "restart the process"));

    host_stop(host);
    host_take(other->client, "box", "two");
    host_stop(other);
    host_close_after_failure(folder);
}

/* A gateway that waits a whole deadline for each call and each lease would seem to hang. */
UNIT(test_tenure_node__clients_of_a_failed_node_do_not_wait_for_it)
{
    char folder[64];
    host_open(folder);
    struct host_node *host = host_start(folder, "a", nullptr);
    host_found(host);
    struct tenure_keeper *keeper = nullptr;
    assert_int_equal(tenure_keeper_create(host->client, nullptr, &keeper, nullptr),
                     TENURE_ERROR_NONE);
    const struct tenure_item item = {.key = "box"};
    const struct tenure_call call = {
        .deadline_ms = HOST_WAIT_MS, .ttl_ms = 60000, .items = &item, .item_count = 1};
    struct tenure_reply *reply = nullptr;
    assert_int_equal(tenure_keeper_take(keeper, &call, &reply, nullptr), TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    /* While a lease lives, the leader writes its clock unasked. */
    host_break_files_below(host->data);
    assert_int_equal(host_wait_for_end(host), TENURE_NODE_END_FAILED);

    uint64_t began_ns = tenure_now_ns();
    struct tenure_failure failure;
    assert_int_equal(tenure_take(host->client, &call, &reply, &failure), TENURE_ERROR_UNAVAILABLE);
    assert_string_equal(failure.status, "NODE_FAILED");
    struct tenure_watch *watch = nullptr;
    const struct tenure_change *change = nullptr;
    assert_int_equal(tenure_watch_create(host->client, nullptr, &watch, nullptr),
                     TENURE_ERROR_NONE);
    assert_int_equal(tenure_watch_next(watch, HOST_WAIT_MS, &change, &failure),
                     TENURE_ERROR_UNAVAILABLE);
    assert_string_equal(failure.status, "NODE_FAILED");
    tenure_watch_destroy(watch);
    const struct tenure_shutdown how = {.deadline_ms = HOST_WAIT_MS};
    assert_int_equal(tenure_client_shutdown(&host->client, &keeper, &how), 1);
    assert_true(tenure_now_ns() - began_ns < HOST_WAIT_MS / 2 * 1000000ull);
    host_stop(host);
    host_close_after_failure(folder);
}
