/* A whole node: the composition root that creates, wires, starts and stops everything in order.
 *
 * Start: loop, data directory and replica, links, dispatcher, local API. Ready when a leader is
 * known and everything that it had committed is applied. Stop is the reverse and asynchronous:
 * leadership is handed over, calls that wait are answered, connections close, libraft closes; no
 * handle is live and no byte leaked at the end. A second request to stop skips the hand-over. */
#ifndef NODE_SERVER_NODE_H_
#define NODE_SERVER_NODE_H_

#include "node/config/config.h"
#include "node/log/log.h"
#include "node/os/exit_code.h"

struct api;
struct context;
struct node;

/* The options and callbacks that the host process gives to a node. */
struct node_callbacks {
    void *ctx;

    /* True if the process runs only this node. SIGTERM and SIGINT then stop the node, and it
     * replaces libraft's heap allocator. If false, the node changes neither the allocator nor any
     * signal disposition. */
    bool owns_process;

    /* If true, node_create() only validates the configuration: it returns before its first write,
     * and creates no node even if all checks pass. */
    bool checks_only;

    /* Receives each log line, including its newline, and returns false if it drops the line. If
     * NULL, the log goes to stderr. */
    bool (*on_log)(void *ctx, enum log_level level, struct slice line);

    /* Sees the fields of each error that is logged, on the node's thread. May be NULL. */
    void (*on_error)(void *ctx, const struct log_line *line);

    /* Called after a fatal error (fail-stop). The node no longer calls libraft and sends nothing. A
     * thread of libuv's pool may hang forever, so a process that runs only this node should end
     * with _exit(code). */
    void (*on_stuck)(void *ctx, enum node_exit code);
};

/* Opens the data directory, ports and sockets. Returns NODE_EXIT_STOPPED on success. On failure the
 * reason has been logged and nothing is left running; with NODE_EXIT_CONFIG no file has changed. */
enum node_exit node_create(const struct config *config, const struct node_callbacks *callbacks,
                           struct node **out_node);

/* Runs the event loop until the node has stopped, and returns its exit code. */
enum node_exit node_run(struct node *node);

/* Begins a graceful shutdown. Call it on the loop's thread. A second call closes the node without
 * waiting for the handover or for pending calls. */
void node_stop(struct node *node);

/* Frees the node. Call it after node_run() has returned. */
void node_destroy(struct node *node);

/* Returns true if the node is ready, as its status reports it. Call it on the loop's thread. */
bool node_is_ready(const struct node *node);

/* Returns the state that the node's modules share, for a program that embeds the node; the next
 * function returns its local API. Call both on the event loop's thread. */
const struct context *node_context(const struct node *node);
struct api *node_api(const struct node *node);

#endif
