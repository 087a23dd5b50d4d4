/* A fault on a thread of the libraries reaches the program's crash handler. */
#include "node/tenure_node.h"

#include <netdb.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>
#include <uv.h>

#include "tests/node/host_bed.h"
#include "tests/unit.h"

#define EXIT_HANDLED 42
#define FAULTY_NAME  "faulty.invalid"

static char folder[64];

static void on_crash(int)
{
    _exit(EXIT_HANDLED);
}

[[gnu::no_sanitize("undefined")]] static void write_to_null(void)
{
    static int *volatile nowhere;
    *nowhere = 1; /* NOLINT(clang-analyzer-core.NullDereference) */
}

/* Runs `scene` in a child that has a crash handler. */
static void expect_handler(void (*scene)(void))
{
    host_open(folder);
    (void)fflush(nullptr);
    pid_t child = fork();
    if (child == 0) {
        (void)alarm(HOST_WAIT_MS / 1000);
        (void)signal(SIGSEGV, on_crash);
        scene();
        for (;;) {
            (void)pause();
        }
    }
    int status = -1;
    assert_int_equal(waitpid(child, &status, 0), child);
    host_close(folder);
    assert_int_equal(status, W_EXITCODE(EXIT_HANDLED, 0));
}

static void on_log(void *, enum tenure_log_level, const char *)
{
    write_to_null();
}

static void crash_in_on_log(void)
{
    char socket[96];
    (void)snprintf(socket, sizeof socket, "%s/a.sock", folder);
    const char *arguments[] = {"--data",   folder,        "--socket", socket,
                               "--listen", "127.0.0.1:0", nullptr};
    (void)tenure_node_start(&(struct tenure_node_options){.arguments = arguments, .on_log = on_log},
                            nullptr);
}

UNIT(test_tenure_node_crash__in_on_log)
{
    expect_handler(crash_in_on_log);
}

static void on_event(void *, const struct tenure_event *)
{
    write_to_null();
}

static void crash_in_on_event(void)
{
    struct host_node *host = host_start(folder, "a", nullptr);
    host_found(host);
    struct tenure_keeper *keeper = nullptr;
    struct tenure_reply *reply = nullptr;
    const struct tenure_keeper_options options = {.on_event = on_event};
    const struct tenure_item item = {.key = "box"};
    const struct tenure_call call = {.ttl_ms = 3000, .items = &item, .item_count = 1};
    (void)tenure_keeper_create(host->client, &options, &keeper, nullptr);
    (void)tenure_keeper_claim(keeper, &call, &reply, nullptr);
    host_take(host->client, "box", "two");
}

UNIT(test_tenure_node_crash__in_on_event)
{
    expect_handler(crash_in_on_event);
}

static void on_work(uv_work_t *)
{
    write_to_null();
}

/* The node has started the threads of libuv's pool, which the program uses too. */
static void crash_in_the_pool(void)
{
    static uv_work_t work;
    host_found(host_start(folder, "a", nullptr));
    (void)uv_queue_work(uv_default_loop(), &work, on_work, nullptr);
}

UNIT(test_tenure_node_crash__in_the_pool)
{
    expect_handler(crash_in_the_pool);
}

/* Replaces the C library's, as a faulty module of the name service would. */
int getaddrinfo(const char *name, const char *, const struct addrinfo *, struct addrinfo **)
{
    if (strcmp(name, FAULTY_NAME) == 0 && gettid() != getpid()) {
        write_to_null();
    }
    return EAI_NONAME;
}

static void crash_in_a_nodes_lookup(void)
{
    (void)host_start(folder, "a", FAULTY_NAME ":7420");
}

UNIT(test_tenure_node_crash__in_a_nodes_lookup)
{
    expect_handler(crash_in_a_nodes_lookup);
}

static void crash_in_a_clients_lookup(void)
{
    struct tenure_client *client = nullptr;
    char url[160];
    (void)snprintf(url, sizeof url, "%s/token", folder);
    FILE *token = fopen(url, "w");
    assert_true(token != nullptr && fprintf(token, "tenure_%064d", 0) > 0 && fclose(token) == 0);
    (void)snprintf(url, sizeof url, "tenure://" FAULTY_NAME ":7422?token_file=%s/token", folder);
    const struct tenure_options options = {.socket = url};
    assert_int_equal(tenure_client_create(&options, &client, nullptr), TENURE_ERROR_NONE);
    host_expect_owner(client, "box", nullptr);
}

UNIT(test_tenure_node_crash__in_a_clients_lookup)
{
    expect_handler(crash_in_a_clients_lookup);
}
