/* tenured: options, configuration, run, exit code. Everything else is node/server/node.c. */
#include <dirent.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "node/cluster/base/context.h"
#include "node/config/help.h"
#include "node/config/options.h"
#include "node/os/descriptors.h"
#include "node/os/process.h"
#include "node/server/node.h"
#include "node/server/offline.h"

#define TEXT_LEN_MAX 65536u
/* libraft works in libuv's pool, of four threads by default; a stuck write must not keep the others
 * waiting. Whatever the environment says is meant for other programs. */
#define POOL_THREADS "8"

/* Names are looked up one at a time: the next one is not to wait for the usual ten seconds where a
 * name server is silent. See resolv.conf(5). */
#define RESOLVER_OPTIONS "timeout:1 attempts:2"

static void notify_started(const struct node *node);
static void on_stuck(void *ctx, enum node_exit code);
static void hang_up(void);
static int print(void (*fill)(struct buf *out));
static int check(const struct config *config);

int main(int argc, char **argv)
{
    process_open_standard_files();
    process_correct_umask();
    descriptors_raise_limit();
    if (offline_asked(argc, argv)) {
        return (int)offline_run(argc, argv);
    }
    struct config config;
    enum options_mode mode = OPTIONS_MODE_RUN;
    struct config_error error;
    if (options_read(argc, argv, &config, &mode, &error) != STATUS_OK) {
        (void)fprintf(stderr, "tenured: %s\n", error.text);
        return NODE_EXIT_CONFIG;
    }
    switch (mode) {
    case OPTIONS_MODE_HELP:
        return print(help_usage);
    case OPTIONS_MODE_MANUAL:
        return print(help_manual_page);
    case OPTIONS_MODE_SAMPLE:
        return print(help_sample_config);
    case OPTIONS_MODE_VERSION:
        return puts("tenured " TENURE_VERSION) < 0 ? NODE_EXIT_FAILED : NODE_EXIT_STOPPED;
    case OPTIONS_MODE_CHECK:
        return check(&config);
    case OPTIONS_MODE_RUN:
        break;
    }
    process_reset_signals();
    (void)setenv("UV_THREADPOOL_SIZE", POOL_THREADS, 1);
    (void)setenv("RES_OPTIONS", RESOLVER_OPTIONS, 0);
    struct node_callbacks callbacks = {.owns_process = true, .on_stuck = on_stuck};
    struct node *node = NULL;
    enum node_exit code = node_create(&config, &callbacks, &node);
    if (code != NODE_EXIT_STOPPED) {
        return (int)code;
    }
    notify_started(node);
    code = node_run(node);
    node_destroy(node);
    return (int)code;
}

/* Now, and not once there is a leader: a cluster or a quorum may need an operator, or hosts that
 * boot later, and the supervisor would hold up the boot and then kill the node. */
static void notify_started(const struct node *node)
{
    int error = process_notify_started();
    if (error != 0) {
        LOG_EVENT(node_context(node)->log, LOG_LEVEL_WARN, "notify_failed",
                  log_text("why", strerror(error)));
    }
}

/* Not exit(): it would wait for a pool thread that may be stuck in the disk. */
static void on_stuck(void *ctx, enum node_exit code)
{
    (void)ctx;
    hang_up();
    _exit((int)code);
}

/* A thread in a frozen volume keeps a process that has ended, and its sockets with it, until the
 * volume thaws. Peers and clients are to know before. */
static void hang_up(void)
{
    DIR *files = opendir("/proc/self/fd");
    if (files == NULL) {
        return;
    }
    for (const struct dirent *file = readdir(files); file != NULL; file = readdir(files)) {
        (void)shutdown((int)strtol(file->d_name, NULL, 10), SHUT_RDWR); /* refused if it is none */
    }
    (void)closedir(files);
}

static int print(void (*fill)(struct buf *out))
{
    struct buf text;
    buf_init(&text, TEXT_LEN_MAX);
    fill(&text);
    bool written = fwrite(text.base, 1, text.len, stdout) == text.len && fflush(stdout) == 0;
    buf_deinit(&text);
    return written ? NODE_EXIT_STOPPED : NODE_EXIT_FAILED;
}

static int check(const struct config *config)
{
    struct node *none = NULL;
    enum node_exit code = node_create(config, &(struct node_callbacks){.checks_only = true}, &none);
    if (code != NODE_EXIT_STOPPED) {
        return (int)code;
    }
    struct buf text;
    buf_init(&text, TEXT_LEN_MAX);
    node_config_print(config, &text);
    bool written = fwrite(text.base, 1, text.len, stdout) == text.len && fflush(stdout) == 0;
    buf_deinit(&text);
    return written ? NODE_EXIT_STOPPED : NODE_EXIT_FAILED;
}
