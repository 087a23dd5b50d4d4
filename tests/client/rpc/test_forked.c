/* What a forked child keeps of its parent's connections: nothing (C7). The first argument is the
 * shared library, which may be gone when its process forks. */
#include <stdlib.h>

#include <dlfcn.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "client/tenure.h"
#include "tests/client/fake_node.h"
#include "tests/unit.h"

#define WAIT_MS 20000u /* for hangs */

static const struct tenure_item item = {.key = "box"};
static const struct tenure_call take = {
    .ttl_ms = WAIT_MS, .deadline_ms = WAIT_MS, .items = &item, .item_count = 1};

static void *wait_for_key(void *client)
{
    struct tenure_reply *reply = nullptr;
    (void)tenure_take(client, &take, &reply, nullptr);
    return nullptr;
}

/* Waits on a thread and, when it is told to, has a child, which says who it is and lives on. */
static void be_a_waiter(const char *path, int end)
{
    struct tenure_client *client = nullptr;
    const struct tenure_options options = {.socket = path, .owner = "me"};
    pthread_t thread;
    char byte;
    (void)alarm(WAIT_MS / 1000);
    (void)!read(end, &byte, 1);
    if (tenure_client_create(&options, &client, nullptr) == TENURE_ERROR_NONE &&
        pthread_create(&thread, nullptr, wait_for_key, client) == 0) {
        (void)!read(end, &byte, 1);
        if (fork() == 0) {
            pid_t self = getpid();
            (void)alarm(WAIT_MS / 1000);
            (void)!write(end, &self, sizeof self);
        }
    }
    for (;;) {
        (void)pause();
    }
}

/* Or the node would grant the key to nobody. */
UNIT(test_forked__a_wait_ends_with_its_process)
{
    const struct fake_step silence = {.kind = FAKE_STEP_SILENCE};
    char folder[128];
    char path[160];
    int ends[2];
    pid_t child = -1;
    fake_folder_make(folder, sizeof folder);
    (void)snprintf(path, sizeof path, "%s/api.sock", folder);
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM, 0, ends), 0);
    (void)fflush(nullptr);
    pid_t waiter = fork();
    if (waiter == 0) {
        be_a_waiter(path, ends[1]);
    }
    struct fake_node *node = fake_node_start_at(path, &silence, 1);
    assert_int_equal(write(ends[0], "x", 1), 1);
    while (fake_node_seen(node).requests == 0) {
        (void)poll(nullptr, 0, 1);
    }
    assert_int_equal(write(ends[0], "x", 1), 1);
    assert_int_equal(read(ends[0], &child, sizeof child), sizeof child);
    assert_int_equal(fake_node_seen(node).hang_ups, 0);
    assert_int_equal(kill(waiter, SIGKILL), 0);
    assert_int_equal(waitpid(waiter, nullptr, 0), waiter);
    uint64_t end_ns = tenure_now_ns() + ms_to_ns(WAIT_MS / 2);
    while (fake_node_seen(node).hang_ups == 0 && tenure_now_ns() < end_ns) {
        (void)poll(nullptr, 0, 1);
    }
    assert_int_equal(fake_node_seen(node).hang_ups, 1);
    assert_int_equal(kill(child, SIGKILL), 0);
    (void)close(ends[0]);
    (void)close(ends[1]);
    fake_node_stop(node, false);
}

/* A function of the library that was loaded. */
static void find(void *library, const char *name, void *out_function)
{
    void *found = dlsym(library, name);
    assert_non_null(found);
    memcpy(out_function, &found, sizeof found);
}

UNIT(test_forked__an_unloaded_library_is_no_harm)
{
    const struct fake_step step = {.kind = FAKE_STEP_HANG_UP};
    struct fake_node *node = fake_node_start(&step, 1);
    const struct tenure_options options = {.socket = fake_node_path(node), .owner = "me"};
    void *library = dlopen(unit_build_path("libtenure.so"), RTLD_NOW | RTLD_LOCAL);
    assert_non_null(library);
    typeof(&tenure_client_create) create = nullptr;
    typeof(&tenure_take) ask = nullptr;
    typeof(&tenure_client_destroy) destroy = nullptr;
    find(library, "tenure_client_create", &create);
    find(library, "tenure_take", &ask);
    find(library, "tenure_client_destroy", &destroy);
    struct tenure_client *client = nullptr;
    struct tenure_reply *reply = nullptr;
    assert_int_equal(create(&options, &client, nullptr), TENURE_ERROR_NONE);
    assert_int_equal(ask(client, &take, &reply, nullptr), TENURE_ERROR_UNKNOWN);
    destroy(client);
    assert_int_equal(dlclose(library), 0);
    assert_null(dlopen(unit_build_path("libtenure.so"), RTLD_NOW | RTLD_NOLOAD));
    int status = -1;
    pid_t child = fork();
    if (child == 0) {
        _exit(0);
    }
    assert_int_equal(waitpid(child, &status, 0), child);
    assert_int_equal(status, 0);
    fake_node_stop(node, false);
}

/* Loads the library, tries a URL, and unloads it. Returns true if it has stayed in memory. */
static bool stays_after_url(const char *path)
{
    const struct tenure_options options = {.socket = "tenure://127.0.0.1?token_file=/dev/null"};
    void *library = dlopen(path, RTLD_NOW | RTLD_LOCAL);
    typeof(&tenure_client_create) create = nullptr;
    typeof(&tenure_take) ask = nullptr;
    typeof(&tenure_client_destroy) destroy = nullptr;
    find(library, "tenure_client_create", &create);
    find(library, "tenure_take", &ask);
    find(library, "tenure_client_destroy", &destroy);
    struct tenure_client *client = nullptr;
    struct tenure_reply *reply = nullptr;
    if (create(&options, &client, nullptr) == TENURE_ERROR_NONE) {
        (void)ask(client, &take, &reply, nullptr);
        destroy(client);
    }
    return dlclose(library) == 0 && dlopen(path, RTLD_NOW | RTLD_NOLOAD) != nullptr;
}

/* OpenSSL calls into the library when it cleans up. The child keeps other tests free of it. */
UNIT(test_forked__a_library_that_has_used_openssl_stays_loaded)
{
    int status = -1;
    pid_t child = fork();
    if (child == 0) {
        _exit(stays_after_url(unit_build_path("libtenure.so")) ? 0 : 1);
    }
    assert_int_equal(waitpid(child, &status, 0), child);
    assert_int_equal(status, 0);
}
