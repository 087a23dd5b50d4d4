/* Nodes with plain links, which no test here is about. */
#include "tests/node/host_bed.h"

#include <dirent.h>
#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include <cmocka.h>

void host_open(char out_folder[64])
{
    memcpy(out_folder, "/tmp/test_host.XXXXXX", sizeof "/tmp/test_host.XXXXXX");
    assert_non_null(mkdtemp(out_folder));
}

void host_close(const char *folder)
{
    char command[96];
    (void)snprintf(command, sizeof command, "rm -rf %s", folder);
    assert_int_equal(system(command), 0);
}

void host_close_after_failure(const char *folder)
{
    char command[256];
    (void)snprintf(command, sizeof command,
                   "timeout 60 sh -c 'until rm -rf %s 2>/dev/null; do sleep 0.1; done'", folder);
    assert_int_equal(system(command), 0);
}

static void on_log(void *ctx, enum tenure_log_level level, const char *line)
{
    struct host_node *host = ctx;
    const char *address = strstr(line, " address=");
    if (level == TENURE_LOG_LEVEL_INFO && strstr(line, "event=started") != nullptr) {
        (void)snprintf(host->address, sizeof host->address, "%s", address + strlen(" address="));
    }
}

static void on_end(void *ctx, enum tenure_node_end end)
{
    struct host_node *host = ctx;
    (void)pthread_mutex_lock(&host->mutex);
    host->ended = true;
    host->end = end;
    (void)pthread_cond_signal(&host->heard);
    (void)pthread_mutex_unlock(&host->mutex);
}

struct host_node *host_start(const char *folder, const char *name, const char *join)
{
    struct host_node *host = calloc(1, sizeof *host);
    assert_non_null(host);
    (void)pthread_mutex_init(&host->mutex, nullptr);
    (void)pthread_cond_init(&host->heard, nullptr);
    (void)snprintf(host->data, sizeof host->data, "%s/%s", folder, name);
    (void)snprintf(host->socket, sizeof host->socket, "%s/%s.sock", folder, name);
    const char *arguments[] = {
        "--data",    host->data, "--socket",           host->socket, "--listen", "127.0.0.1:0",
        "--reserve", "1MiB",     "--insecure-network", "--name",     name,       nullptr,
        nullptr,        nullptr};
    if (join != nullptr) {
        arguments[11] = "--join";
        arguments[12] = join;
    }
    const struct tenure_node_options options = {
        .arguments = arguments, .ctx = host, .on_log = on_log, .on_end = on_end};
    struct tenure_failure failure;
    host->node = tenure_node_start(&options, &failure);
    if (host->node == nullptr) {
        fail_msg("%s", failure.message);
    }
    host->client = tenure_node_client(host->node, nullptr, nullptr);
    assert_non_null(host->client);
    return host;
}

void host_found(const struct host_node *host)
{
    const struct tenure_cluster_call found = {.voters = 1, .deadline_ms = HOST_WAIT_MS};
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    if (tenure_cluster_init(host->client, &found, &reply, &failure) != TENURE_ERROR_NONE) {
        fail_msg("%s", failure.message);
    }
    tenure_reply_free(reply);
    assert_true(tenure_node_ready(host->node, HOST_WAIT_MS));
}

void host_stop(struct host_node *host)
{
    tenure_client_destroy(host->client);
    tenure_node_stop(host->node);
    (void)pthread_cond_destroy(&host->heard);
    (void)pthread_mutex_destroy(&host->mutex);
    free(host);
}

enum tenure_node_end host_wait_for_end(struct host_node *host)
{
    struct timespec until;
    (void)clock_gettime(CLOCK_REALTIME, &until);
    until.tv_sec += HOST_WAIT_MS / 1000;
    int error = 0;
    (void)pthread_mutex_lock(&host->mutex);
    while (!host->ended && error == 0) {
        error = pthread_cond_timedwait(&host->heard, &host->mutex, &until);
    }
    enum tenure_node_end end = host->end;
    (void)pthread_mutex_unlock(&host->mutex);
    assert_int_equal(error, 0);
    return end;
}

void host_break_files_below(const char *path)
{
    int broken = open("/dev/null", O_RDONLY | O_CLOEXEC);
    DIR *files = opendir("/proc/self/fd");
    assert_true(broken >= 0 && files != nullptr);
    for (const struct dirent *file = readdir(files); file != nullptr; file = readdir(files)) {
        char link[32];
        char target[256] = "";
        (void)snprintf(link, sizeof link, "/proc/self/fd/%.10s", file->d_name);
        /* The disk watcher opens the segment for reading too, and closes it at any moment. */
        struct stat opened;
        bool is_for_writing = lstat(link, &opened) == 0 && (opened.st_mode & S_IWUSR) != 0;
        if (is_for_writing && readlink(link, target, sizeof target - 1) > 0 &&
            strncmp(target, path, strlen(path)) == 0 && strstr(target, "/open-1") != nullptr) {
            assert_true(dup2(broken, (int)strtol(file->d_name, nullptr, 10)) >= 0);
        }
    }
    (void)closedir(files);
    (void)close(broken);
}

static void *ask_until_it_is_gone(void *ctx)
{
    const struct host_node *host = ctx;
    const struct tenure_item item = {.key = "box"};
    const struct tenure_call call = {
        .deadline_ms = 500, .stale = true, .items = &item, .item_count = 1};
    struct tenure_reply *reply = nullptr;
    enum tenure_error error = TENURE_ERROR_NONE;
    while ((error = tenure_owner(host->client, &call, &reply, nullptr)) == TENURE_ERROR_NONE) {
        tenure_reply_free(reply);
    }
    return (void *)(uintptr_t)error;
}

void host_ask(struct host_node *host, pthread_t out_askers[HOST_ASKERS])
{
    for (unsigned i = 0; i < HOST_ASKERS; i++) {
        assert_int_equal(pthread_create(&out_askers[i], nullptr, ask_until_it_is_gone, host), 0);
    }
}

void host_join(const pthread_t askers[HOST_ASKERS])
{
    for (unsigned i = 0; i < HOST_ASKERS; i++) {
        void *error = nullptr;
        assert_int_equal(pthread_join(askers[i], &error), 0);
        assert_int_equal((uintptr_t)error, TENURE_ERROR_UNAVAILABLE);
    }
}

void host_take(struct tenure_client *client, const char *key, const char *owner)
{
    const struct tenure_item item = {.key = key};
    const struct tenure_call call = {.owner = owner,
                                     .ttl_ms = 60000,
                                     .deadline_ms = HOST_WAIT_MS,
                                     .items = &item,
                                     .item_count = 1};
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    if (tenure_take(client, &call, &reply, &failure) != TENURE_ERROR_NONE) {
        fail_msg("%s", failure.message);
    }
    assert_int_equal(reply->outcomes[0].kind, TENURE_OUTCOME_GRANTED);
    tenure_reply_free(reply);
}

void host_expect_owner(struct tenure_client *client, const char *key, const char *owner)
{
    const struct tenure_item item = {.key = key};
    const struct tenure_call call = {.deadline_ms = HOST_WAIT_MS, .items = &item, .item_count = 1};
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    if (tenure_owner(client, &call, &reply, &failure) != TENURE_ERROR_NONE) {
        fail_msg("%s", failure.message);
    }
    if (owner == nullptr) {
        assert_null(reply->leases[0].key);
    } else {
        assert_string_equal(reply->leases[0].owner, owner);
    }
    tenure_reply_free(reply);
}
