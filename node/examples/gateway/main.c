/* A gateway with its replica inside. Several copies share a set of sandboxes, and need no other
 * server to agree on who may stop one. docs/gateways.md shows how to build it and run three.
 *
 *     gateway DIRECTORY SANDBOXES IDLE_MS [OPTIONS OF TENURED]
 *
 * DIRECTORY is this gateway's own. It gets the node's data, the node's socket, and turns.sock for
 * users. SANDBOXES is the same for all gateways. A sandbox is stopped IDLE_MS after its last turn.
 *
 * Read the files in this order:
 *
 *     main.c     starts the node and the parts below, and ends them on a signal
 *     leases.h   the keys on which the gateways agree
 *     turns.c    serves users, and protects a sandbox while it is used
 *     stopper.c  stops sandboxes safely, several at once
 *     reaper.c   finds idle sandboxes, and adopts those of gateways that are gone
 *     leave.c    tells a rollout from a full stop
 *     sandbox.h  what you implement for your kind of sandbox */
#define _GNU_SOURCE

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <tenure.h>
#include <tenure_node.h>

#include "error.h"
#include "leases.h"
#include "leave.h"
#include "message.h"
#include "reaper.h"
#include "sandbox.h"
#include "stopper.h"
#include "turns.h"

#define DIRECTORY_LEN_MAX (MESSAGE_PATH_LEN_MAX - strlen("/tenure.sock"))
#define READY_POLL_MS     500u    /* how long a signal may go unnoticed while the node starts */
#define SIGNAL_NODE_ENDED SIGUSR1 /* sent by on_node_end() to wake the main thread */

struct options {
    const char *directory;
    const char *sandboxes;
    uint64_t idle_ms;
    char **node_options;
    size_t node_option_count;
};

struct gateway {
    struct options options;
    sigset_t signals; /* those that end the gateway */
    struct sandboxes *sandboxes;
    struct tenure_node *node;
    struct leases *leases;
    struct stopper *stopper;
};

static bool parse_options(int argc, char **argv, struct options *out_options, struct error *error)
{
    if (argc < 4) {
        error_set(error, "usage: gateway DIRECTORY SANDBOXES IDLE_MS [OPTIONS OF TENURED]");
        return false;
    }
    if (strlen(argv[1]) == 0 || strlen(argv[1]) > DIRECTORY_LEN_MAX) {
        error_set(error, "DIRECTORY must have 1 to %zu bytes", DIRECTORY_LEN_MAX);
        return false;
    }
    uint64_t idle_ms = 0;
    if (!message_parse_number(argv[3], &idle_ms) || idle_ms == 0) {
        error_set(error, "IDLE_MS must be a positive number, not \"%s\"", argv[3]);
        return false;
    }
    *out_options = (struct options){
        .directory = argv[1],
        .sandboxes = argv[2],
        .idle_ms = idle_ms,
        .node_options = &argv[4],
        .node_option_count = (size_t)argc - 4,
    };
    return true;
}

/* Call it before any thread starts. Threads inherit the mask, so only sigwait() gets a signal. */
static void block_signals(sigset_t *out_signals)
{
    sigemptyset(out_signals);
    sigaddset(out_signals, SIGINT);
    sigaddset(out_signals, SIGTERM);
    sigaddset(out_signals, SIGNAL_NODE_ENDED);
    sigprocmask(SIG_BLOCK, out_signals, NULL);

    signal(SIGPIPE, SIG_IGN); /* a user may hang up before the answer */
}

static void on_node_log(void *ctx, enum tenure_log_level level, const char *line)
{
    (void)ctx;
    if (level <= TENURE_LOG_LEVEL_WARN) {
        dprintf(STDERR_FILENO, "%s\n", line);
    }
}

/* The node has left its cluster or has failed, and grants nothing any more. */
static void on_node_end(void *ctx, enum tenure_node_end end)
{
    (void)ctx;
    (void)end;
    kill(getpid(), SIGNAL_NODE_ENDED);
}

static struct tenure_node *start_node(const struct options *options, struct error *error)
{
    char data[sizeof "--data=" + MESSAGE_PATH_LEN_MAX];
    char socket[sizeof "--socket=" + MESSAGE_PATH_LEN_MAX];
    snprintf(data, sizeof data, "--data=%s/tenure", options->directory);
    snprintf(socket, sizeof socket, "--socket=%s/tenure.sock", options->directory);

    /* Those two, the user's options, and NULL. */
    const char **arguments = calloc(2 + options->node_option_count + 1, sizeof *arguments);
    if (arguments == NULL) {
        error_set(error, "out of memory");
        return NULL;
    }
    arguments[0] = data;
    arguments[1] = socket;
    for (size_t i = 0; i < options->node_option_count; i++) {
        arguments[2 + i] = options->node_options[i];
    }

    struct tenure_node_options node_options = {
        .arguments = arguments,
        .on_log = on_node_log,
        .on_end = on_node_end,
    };
    struct tenure_failure failure;
    struct tenure_node *node = tenure_node_start(&node_options, &failure);
    free(arguments);
    if (node == NULL) {
        error_set(error, "cannot start the node: %s", failure.message);
    }
    return node;
}

/* At the first start, and after a full stop, this waits for the other gateways. */
static bool wait_until_ready(struct gateway *gateway, struct error *error)
{
    while (!tenure_node_ready(gateway->node, READY_POLL_MS)) {
        struct timespec no_wait = {0};
        int received = sigtimedwait(&gateway->signals, NULL, &no_wait);
        if (received == SIGNAL_NODE_ENDED) {
            error_set(error, "the node has ended before it was ready");
            return false;
        }
        if (received > 0) {
            error_set(error, "stopped by a signal before the node was ready");
            return false;
        }
    }
    return true;
}

/* Serves turns until a signal arrives, and lets the running ones finish. */
static bool serve_turns(struct gateway *gateway, struct error *error)
{
    char path[MESSAGE_PATH_LEN_MAX + 1];
    snprintf(path, sizeof path, "%s/turns.sock", gateway->options.directory);
    struct turns *turns = turns_create(gateway->leases, gateway->sandboxes, path, error);
    if (turns == NULL) {
        return false;
    }

    int received = 0;
    sigwait(&gateway->signals, &received);

    /* If the other gateways are stopping too, their nodes now stay and keep the quorum for us. */
    tenure_node_announce_stop(gateway->node);
    turns_destroy(turns);

    if (received == SIGNAL_NODE_ENDED) {
        error_set(error, "the node has ended, so sandboxes may be left running");
        return false;
    }
    return true;
}

static bool serve_and_leave(struct gateway *gateway, struct error *error)
{
    struct reaper *reaper = reaper_create(gateway->leases, gateway->sandboxes, gateway->stopper,
                                          gateway->options.idle_ms, error);
    if (reaper == NULL) {
        return false;
    }
    bool is_clean = serve_turns(gateway, error);
    reaper_destroy(reaper);
    if (!is_clean) {
        return false;
    }

    if (!leave_fleet(gateway->leases, gateway->sandboxes, gateway->stopper, error)) {
        error_wrap(error, "sandboxes may be left running");
        return false;
    }
    return true;
}

/* All that happens between the start of the node and its stop. */
static bool run_gateway(struct gateway *gateway, struct error *error)
{
    if (!wait_until_ready(gateway, error)) {
        return false;
    }
    gateway->leases = leases_create(gateway->node, error);
    if (gateway->leases == NULL) {
        return false;
    }
    gateway->stopper = stopper_create(gateway->leases, gateway->sandboxes, error);
    if (gateway->stopper == NULL) {
        leases_destroy(gateway->leases);
        return false;
    }

    bool is_clean = serve_and_leave(gateway, error);

    stopper_destroy(gateway->stopper);
    leases_destroy(gateway->leases);
    return is_clean;
}

int main(int argc, char **argv)
{
    sandbox_init(argc, argv);

    struct gateway gateway = {0};
    struct error error;
    if (!parse_options(argc, argv, &gateway.options, &error)) {
        error_log(&error);
        return EXIT_FAILURE;
    }
    block_signals(&gateway.signals);

    gateway.sandboxes = sandboxes_create(gateway.options.sandboxes, &error);
    if (gateway.sandboxes == NULL) {
        error_log(&error);
        return EXIT_FAILURE;
    }
    gateway.node = start_node(&gateway.options, &error);
    bool is_clean = gateway.node != NULL && run_gateway(&gateway, &error);
    if (!is_clean) {
        error_log(&error);
    }
    sandboxes_destroy(gateway.sandboxes);

    if (!tenure_node_stop(gateway.node)) {
        /* The node has failed, or on_node_log() is blocked. exit() would wait for that call. */
        _exit(EXIT_FAILURE);
    }
    return is_clean ? EXIT_SUCCESS : EXIT_FAILURE;
}
