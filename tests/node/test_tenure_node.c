/* Whole nodes inside this process: what they leave behind, what they leave alone, and who reaches
 * them how. */
#include "node/tenure_node.h"

#include <dirent.h>
#include <malloc.h>
#include <sched.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "node/router/request.h"
#include "tests/node/host_bed.h"
#include "tests/node/silent_name.h"
#include "tests/unit.h"

#define CYCLES 10u
#define WARM   2u /* until libuv's pool and the libraries have what they keep */

#define PART_KEYS 1000u /* short ones, which fit one entry */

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

/* --- what stays of a node */

struct remains {
    unsigned threads;
    unsigned files;
    size_t bytes;
};

static unsigned entries_of(const char *path)
{
    unsigned count = 0;
    DIR *entries = opendir(path);
    assert_non_null(entries);
    while (readdir(entries) != nullptr) {
        count++;
    }
    (void)closedir(entries);
    return count;
}

static struct remains remains_now(void)
{
    struct mallinfo2 memory = mallinfo2();
    return (struct remains){.threads = entries_of("/proc/self/task"),
                            .files = entries_of("/proc/self/fd"),
                            .bytes = memory.uordblks + memory.hblkhd};
}

static void play_a_cycle(unsigned cycle)
{
    struct host_node *a = host_start(folder, "a", nullptr);
    struct host_node *b = host_start(folder, "b", nullptr);
    if (cycle == 0) {
        host_found(a);
        host_found(b);
    }
    const struct tenure_options options = {.socket = a->socket};
    struct tenure_client *other = nullptr;
    assert_int_equal(tenure_client_create(&options, &other, nullptr), TENURE_ERROR_NONE);
    host_take(a->client, "box", "one");
    host_take(other, "box", "two");
    host_take(b->client, "box", "three");
    host_expect_owner(a->client, "box", "two"); /* the nodes know nothing of each other */
    tenure_client_destroy(other);
    host_stop(a);
    host_stop(b);
}

UNIT_WITH(test_tenure_node__ten_starts_of_two_leave_no_thread_no_file_no_byte, setup, teardown)
{
    struct remains before = {0};
    for (unsigned cycle = 0; cycle < WARM + CYCLES; cycle++) {
        if (cycle == WARM) {
            before = remains_now();
        }
        play_a_cycle(cycle);
    }
    struct remains after = remains_now();
    assert_int_equal(after.threads, before.threads);
    assert_int_equal(after.files, before.files);
    assert_int_equal(after.bytes, before.bytes);
}

/* --- what is the host's */

static volatile sig_atomic_t signals;

static void on_signal(int)
{
    signals++;
}

static void note_handlers(void (*out_handlers[NSIG])(int number))
{
    for (int number = 0; number < NSIG; number++) {
        struct sigaction action = {0};
        (void)sigaction(number, nullptr, &action); /* refused for those that nobody handles */
        out_handlers[number] = action.sa_handler;
    }
}

UNIT_WITH(test_tenure_node__signals_are_the_hosts, setup, teardown)
{
    void (*before[NSIG])(int number);
    void (*during[NSIG])(int number);
    (void)signal(SIGTERM, on_signal);
    note_handlers(before);
    struct host_node *host = host_start(folder, "a", nullptr);
    host_found(host);
    note_handlers(during);
    assert_memory_equal(before, during, sizeof before);
    (void)kill(getpid(), SIGTERM);
    assert_int_equal(signals, 1); /* here: no other thread takes it */
    host_take(host->client, "box", "one");
    host_stop(host);
    (void)signal(SIGTERM, SIG_DFL);
}

UNIT_WITH(test_tenure_node__standard_error_is_the_hosts, setup, teardown)
{
    FILE *file = tmpfile();
    int kept = dup(STDERR_FILENO);
    assert_true(file != nullptr && kept >= 0 && dup2(fileno(file), STDERR_FILENO) >= 0);
    struct host_node *host = host_start(folder, "a", nullptr);
    bool heard = host->address[0] != '\0';
    host_stop(host);
    (void)dup2(kept, STDERR_FILENO);
    (void)close(kept);
    struct stat about;
    assert_int_equal(fstat(fileno(file), &about), 0);
    (void)fclose(file);
    assert_true(heard);
    assert_int_equal(about.st_size, 0);
}

static void refuses(const char *const *arguments, enum tenure_error error, const char *status,
                    const char *sentence)
{
    struct tenure_failure failure;
    const struct tenure_node_options options = {.arguments = arguments};
    assert_null(tenure_node_start(&options, &failure));
    if (failure.error != error || strcmp(failure.status, status) != 0 ||
        strstr(failure.message, sentence) == nullptr) {
        fail_msg("%s, %s: %s", tenure_error_name(failure.error), failure.status, failure.message);
    }
}

/* Like refuses(), for a node whose options are good, except that `option` has `value`. */
static void refuses_with(const char *option, const char *value, enum tenure_error error,
                         const char *status, const char *sentence)
{
    char data[96];
    char socket[96];
    (void)snprintf(data, sizeof data, "%s/b", folder);
    (void)snprintf(socket, sizeof socket, "%s/b.sock", folder);
    const char *formats[] = {"text", "json"};
    for (unsigned format = 0; format < 2; format++) {
        const char *arguments[] = {"--data",   data,          "--socket",     socket,
                                   "--listen", "127.0.0.1:0", "--reserve",    "1MiB",
                                   "--http",   "127.0.0.1:0", "--log-format", formats[format],
                                   nullptr};
        for (unsigned i = 0; arguments[i] != nullptr; i += 2) {
            arguments[i + 1] = strcmp(arguments[i], option) == 0 ? value : arguments[i + 1];
        }
        refuses(arguments, error, status, sentence);
    }
}

UNIT_WITH(test_tenure_node__a_start_on_what_is_busy_may_be_retried, setup, teardown)
{
    struct host_node *host = host_start(folder, "a", nullptr);
    const enum tenure_error error = TENURE_ERROR_UNAVAILABLE;
    refuses_with("--data", host->data, error, "IN_USE", "(this process)");
    refuses_with("--socket", host->socket, error, "IN_USE", "another process listens there");
    refuses_with("--listen", host->address, error, "IN_USE", "event=address_refused");
    refuses_with("--http", host->address, error, "IN_USE", "event=http_refused");
    host_stop(host);
}

UNIT_WITH(test_tenure_node__a_start_on_a_damaged_directory_is_corrupt, setup, teardown)
{
    struct host_node *host = host_start(folder, "a", nullptr);
    host_found(host);
    host_stop(host);
    char path[96];
    (void)snprintf(path, sizeof path, "%s/a/identity", folder);
    assert_int_equal(truncate(path, 5), 0);
    (void)snprintf(path, sizeof path, "%s/a", folder);
    refuses_with("--data", path, TENURE_ERROR_INTERNAL, "CORRUPT", "identity");
}

UNIT_WITH(test_tenure_node__a_start_with_few_descriptors_may_be_retried, setup, teardown)
{
    struct rlimit before;
    assert_int_equal(getrlimit(RLIMIT_NOFILE, &before), 0);
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &(struct rlimit){40, before.rlim_max}), 0);
    char socket[96];
    (void)snprintf(socket, sizeof socket, "%s/b.sock", folder);
    const char *arguments[] = {"--data",   folder,        "--socket", socket,
                               "--listen", "127.0.0.1:0", nullptr};
    struct tenure_failure failure;
    struct tenure_node *node =
        tenure_node_start(&(struct tenure_node_options){.arguments = arguments}, &failure);
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &before), 0);
    assert_null(node);
    assert_string_equal(failure.status, "LIMIT");
    assert_int_equal(failure.error, TENURE_ERROR_UNAVAILABLE);
}

UNIT_WITH(test_tenure_node__a_start_with_a_bad_argument_is_invalid, setup, teardown)
{
    const enum tenure_error error = TENURE_ERROR_INVALID;
    refuses((const char *[]){"--voters", "2", nullptr}, error, "INVALID", "voters");
    refuses((const char *[]){"--help", nullptr}, error, "INVALID", "in an embedded node");
    char path[96];
    (void)snprintf(path, sizeof path, "%s/missing/b", folder);
    refuses_with("--data", path, error, "IO", "No such file or directory");
}

/* --- who reaches a node how */

static uint64_t metric(struct tenure_client *client, const char *name)
{
    struct tenure_reply *reply = nullptr;
    uint64_t value = UINT64_MAX;
    assert_int_equal(tenure_metrics(client, nullptr, &reply, nullptr), TENURE_ERROR_NONE);
    for (size_t i = 0; i < reply->field_count; i++) {
        value = strcmp(reply->fields[i].name, name) == 0 ? reply->fields[i].number : value;
    }
    tenure_reply_free(reply);
    return value;
}

UNIT_WITH(test_tenure_node__a_child_uses_the_socket_and_its_parent_does_not, setup, teardown)
{
    struct host_node *host = host_start(folder, "a", nullptr);
    host_found(host);
    host_take(host->client, "box", "one");
    assert_int_equal(metric(host->client, "tenure_api_connections_accepted_total"), 0);
    (void)fflush(nullptr);
    pid_t child = fork();
    if (child == 0) {
        (void)alarm(HOST_WAIT_MS / 1000);
        uint64_t accepted = metric(host->client, "tenure_api_connections_accepted_total");
        bool ready = tenure_node_ready(host->node, 0);
        tenure_client_destroy(host->client);
        tenure_node_stop(host->node);
        exit(accepted == 1 && !ready ? 0 : 1);
    }
    int status = -1;
    assert_int_equal(waitpid(child, &status, 0), child);
    assert_int_equal(status, 0);
    host_expect_owner(host->client, "box", "one");
    host_stop(host);
}

/* Somebody may still be waiting in it when the node is stopped: a keeper that hangs, say. */
UNIT_WITH(test_tenure_node__a_client_may_outlive_it, setup, teardown)
{
    struct host_node *host = host_start(folder, "a", nullptr);
    host_found(host);
    pthread_t askers[HOST_ASKERS];
    host_ask(host, askers);
    tenure_node_stop(host->node);
    host->node = nullptr;
    host_join(askers);
    host_stop(host);
}

UNIT_WITH(test_tenure_node__stops_while_a_name_server_is_silent, setup, teardown)
{
    struct host_node *host = host_start(folder, "a", SILENT_NAME ":7420");
    silent_name_wait();
    host_stop(host);
    silent_name_answer();
}

UNIT_WITH(test_tenure_node__a_keeper_needs_no_socket_either, setup, teardown)
{
    struct host_node *host = host_start(folder, "a", nullptr);
    host_found(host);
    struct tenure_keeper *keeper = nullptr;
    struct tenure_reply *reply = nullptr;
    const struct tenure_item item = {.key = "box"};
    const struct tenure_call call = {.ttl_ms = 60000, .items = &item, .item_count = 1};
    assert_int_equal(tenure_keeper_create(host->client, nullptr, &keeper, nullptr),
                     TENURE_ERROR_NONE);
    assert_int_equal(tenure_keeper_claim(keeper, &call, &reply, nullptr), TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    assert_true(tenure_keeper_holds(keeper, nullptr, "box"));
    host_expect_owner(host->client, "box", tenure_client_owner(host->client));
    host_take(host->client, "box", "two");
    while (tenure_keeper_holds(keeper, nullptr, "box")) { /* it watches what it holds */
        host_expect_owner(host->client, "box", "two");
    }
    assert_int_equal(metric(host->client, "tenure_api_connections_accepted_total"), 0);
    tenure_keeper_destroy(keeper);
    host_stop(host);
}

struct watcher {
    struct tenure_watch *watch;
    atomic_bool heard;
};

static void *watch_for_two(void *ctx)
{
    struct watcher *watcher = ctx;
    const struct tenure_change *change = nullptr;
    do {
        assert_int_equal(tenure_watch_next(watcher->watch, HOST_WAIT_MS, &change, nullptr),
                         TENURE_ERROR_NONE);
    } while (change == nullptr || change->owner == nullptr || strcmp(change->owner, "two") != 0);
    atomic_store(&watcher->heard, true);
    return nullptr;
}

/* How many keys of a long renewal are done together with the first. */
static unsigned first_part_count(struct tenure_client *client)
{
    char keys[PART_KEYS][8];
    struct tenure_item items[PART_KEYS];
    for (unsigned i = 0; i < PART_KEYS; i++) {
        (void)snprintf(keys[i], sizeof keys[i], "%u", i);
        items[i] = (struct tenure_item){.key = keys[i]};
    }
    const struct tenure_call call = {.ttl_ms = 1000, .items = items, .item_count = PART_KEYS};
    struct tenure_reply *reply = nullptr;
    assert_int_equal(tenure_renew(client, &call, &reply, nullptr), TENURE_ERROR_NONE);
    const struct tenure_outcome *done = reply->outcomes;
    unsigned count = 0;
    for (unsigned i = 0; i < PART_KEYS; i++) {
        count += done[i].index == done[0].index && done[i].place == done[0].place ? 1 : 0;
    }
    tenure_reply_free(reply);
    return count;
}

UNIT_WITH(test_tenure_node__cuts_long_writes_finely_while_takeovers_are_watched, setup, teardown)
{
    struct host_node *host = host_start(folder, "a", nullptr);
    host_found(host);
    assert_int_equal(first_part_count(host->client), PART_KEYS);
    struct tenure_watch *watch = nullptr;
    const struct tenure_change *change = nullptr;
    const struct tenure_watch_options options = {.key = "box"};
    assert_int_equal(tenure_watch_create(host->client, &options, &watch, nullptr),
                     TENURE_ERROR_NONE);
    while (metric(host->client, "tenure_watching") == 0) {
        /* On a busy machine the watch is not open yet after so short a wait. */
        enum tenure_error error = tenure_watch_next(watch, 10, &change, nullptr);
        assert_true(error == TENURE_ERROR_NONE || error == TENURE_ERROR_UNAVAILABLE);
    }
    host_take(host->client, "box", "one");
    assert_int_equal(first_part_count(host->client), PART_KEYS);
    host_take(host->client, "box", "two");
    assert_int_equal(first_part_count(host->client), REQUEST_FINE_KEYS_MAX);
    tenure_watch_destroy(watch);
    while (metric(host->client, "tenure_watching") != 0) {
        (void)sched_yield();
    }
    assert_int_equal(first_part_count(host->client), PART_KEYS);
    host_stop(host);
}

UNIT_WITH(test_tenure_node__who_watches_hears_of_a_takeover, setup, teardown)
{
    struct host_node *host = host_start(folder, "a", nullptr);
    host_found(host);
    struct watcher watcher = {0};
    const struct tenure_watch_options options = {.key = "box"};
    assert_int_equal(tenure_watch_create(host->client, &options, &watcher.watch, nullptr),
                     TENURE_ERROR_NONE);
    pthread_t thread;
    assert_int_equal(pthread_create(&thread, nullptr, watch_for_two, &watcher), 0);
    while (!atomic_load(&watcher.heard)) { /* he hears from when he has asked */
        host_take(host->client, "box", "one");
        host_take(host->client, "box", "two");
    }
    (void)pthread_join(thread, nullptr);
    tenure_watch_destroy(watcher.watch);
    host_stop(host);
}

UNIT_WITH(test_tenure_node__two_of_a_process_are_a_cluster_until_one_leaves, setup, teardown)
{
    struct host_node *a = host_start(folder, "a", nullptr);
    host_found(a);
    struct host_node *b = host_start(folder, "b", a->address);
    assert_true(tenure_node_ready(b->node, HOST_WAIT_MS));
    host_take(a->client, "box", "one");
    host_expect_owner(b->client, "box", "one");
    pthread_t askers[HOST_ASKERS];
    host_ask(b, askers);
    const struct tenure_cluster_call leave = {.deadline_ms = HOST_WAIT_MS};
    struct tenure_reply *reply = nullptr;
    assert_int_equal(tenure_cluster_leave(b->client, &leave, &reply, nullptr), TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    assert_int_equal(host_wait_for_end(b), TENURE_NODE_END_LEFT);
    host_join(askers);
    assert_false(tenure_node_ready(b->node, 0));
    struct tenure_failure failure;
    const struct tenure_call look = {.items = &(struct tenure_item){.key = "box"}, .item_count = 1};
    assert_int_equal(tenure_owner(b->client, &look, &reply, &failure), TENURE_ERROR_UNAVAILABLE);
    assert_string_equal(failure.status, "NODE_ENDED");
    host_stop(b);
    host_stop(a);
}

/* A shutdown releases them with one request for each namespace, all in one write. */
UNIT_WITH(test_tenure_node__serves_requests_that_are_sent_together, setup, teardown)
{
    struct host_node *a = host_start(folder, "a", nullptr);
    struct tenure_keeper *keeper = nullptr;
    const struct tenure_item item = {.key = "box"};
    const char *const namespaces[] = {"one", "two", "three"};
    host_found(a);
    assert_int_equal(tenure_keeper_create(a->client, nullptr, &keeper, nullptr), TENURE_ERROR_NONE);
    for (size_t i = 0; i < 3; i++) {
        struct tenure_reply *reply = nullptr;
        const struct tenure_call call = {
            .ns = namespaces[i], .ttl_ms = 60000, .items = &item, .item_count = 1};
        assert_int_equal(tenure_keeper_claim(keeper, &call, &reply, nullptr), TENURE_ERROR_NONE);
        tenure_reply_free(reply);
    }
    size_t left = tenure_client_shutdown(&a->client, &keeper, &(struct tenure_shutdown){0});
    host_stop(a);
    assert_int_equal(left, 0);
}

int main(int argc, char **argv)
{
    /* What threads keep for themselves of freed memory would count as used, and each of the pool's
     * has something of the C library from its first work on. What is freed is overwritten, so that
     * who still uses it fails. */
    if (getenv("GLIBC_TUNABLES") == nullptr) {
        (void)setenv("GLIBC_TUNABLES", "glibc.malloc.tcache_count=0:glibc.malloc.perturb=165", 1);
        (void)setenv("UV_THREADPOOL_SIZE", "1", 1);
        (void)execv("/proc/self/exe", argv);
        return 1;
    }
    return unit_main(argc, argv);
}
