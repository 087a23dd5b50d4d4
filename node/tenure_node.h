/* Runs a complete Tenure node inside your process. It is the same node that `tenured` runs as a
 * process of its own.
 *
 * The node runs on a thread of its own. Your process reaches it without a socket, through a client
 * from tenure_node_client(); other processes use its socket. Several nodes may run in one process.
 * A node handles no signals, changes no signal disposition, does not touch standard error, and
 * never exits the process because of a disk or network failure. (Running out of memory or a broken
 * invariant aborts, as in all of Tenure.) libtenure-node(3) lists what a node does share with your
 * process.
 *
 * Stop your nodes before you call exit(), because a running node may call your callbacks at any
 * time. exit() also works after a node has failed, and in a forked child: your own exit handlers
 * run and buffered output is written, but the destructors of libraries may be skipped.
 *
 *     const char *arguments[] = {"--data", "/var/lib/gateway/tenure",
 *                                "--socket", "/run/gateway/tenure.sock",
 *                                "--advertise", "gateway-1:7501",
 *                                "--join", "gateway-1:7501,gateway-2:7501,gateway-3:7501",
 *                                "--bootstrap-expect", "3",
 *                                "--bootstrap-secret-file", "/etc/gateway/secret", NULL};
 *     struct tenure_node_options options = {.arguments = arguments};
 *     struct tenure_failure failure;
 *
 *     struct tenure_node *node = tenure_node_start(&options, &failure);
 *     if (node == NULL) ... failure.message
 *     if (!tenure_node_ready(node, 5000)) ... it goes on trying
 *     struct tenure_client *client = tenure_node_client(node, NULL, &failure);
 *     ... tenure.h
 *     tenure_client_destroy(client);
 *     tenure_node_stop(node); */
#ifndef NODE_TENURE_NODE_H_
#define NODE_TENURE_NODE_H_

#include <stdbool.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

#define TENURE_NODE_API __attribute__((visibility("default")))

struct tenure_node;

struct tenure_client; /* declared in tenure.h, like the next two structs */
struct tenure_failure;
struct tenure_options;

/* The severity of a log line, as passed to on_log. */
enum tenure_log_level {
    TENURE_LOG_LEVEL_ERROR = 0, /* an operator has to act */
    TENURE_LOG_LEVEL_WARN = 1,
    TENURE_LOG_LEVEL_INFO = 2,
    TENURE_LOG_LEVEL_DEBUG = 3,
};

/* Why a node ended without a call of tenure_node_stop(). Passed to on_end. */
enum tenure_node_end {
    /* The node was asked to leave its cluster, and has left. All calls of its clients fail from now
     * on, so their leases are no longer renewed. */
    TENURE_NODE_END_LEFT = 0,

    /* The node must not keep running with its current data directory: it was removed from the
     * cluster, the cluster was recovered without it, or another node has its name. */
    TENURE_NODE_END_REFUSED = 3,

    /* The node's disk or state can no longer be trusted, or the process had no free descriptor when
     * the node needed one for its log. The node does nothing more, but keeps its thread, its memory
     * and the lock on its data directory until the process exits. Only a new process can start a
     * node in that directory again. */
    TENURE_NODE_END_FAILED = 4,
};

/* Options of tenure_node_start(). The callbacks must not call any function of the node or of its
 * clients. They run on different threads, and may overlap if on_log is slow. */
struct tenure_node_options {
    /* The command-line arguments of tenured(8), without the program name, in a NULL-terminated
     * array. tenure_node_start() copies them. */
    const char *const *arguments;

    void *ctx;

    /* Called with each log line, without its newline, in order and on a thread of its own. It may
     * block: the node goes on, queues 1 MiB of lines, and drops and counts the rest. If NULL, log
     * lines are discarded.
     *
     * tenure_node_start(), tenure_node_stop() and on_end wait a few seconds for queued lines, but
     * not for a call that takes over a second. If that is too short for all lines of a node that
     * has ended, on_log gets the last three. */
    void (*on_log)(void *ctx, enum tenure_log_level level, const char *line);

    /* Called when the node has ended without a call of tenure_node_stop(). May be NULL.
     * tenure_node_stop() waits for it. So it must not block, as on a full standard error, nor take
     * a lock that another thread holds while it starts or stops the node. */
    void (*on_end)(void *ctx, enum tenure_node_end end);
};

/* Starts a node, and returns once it has loaded its data directory and is listening. Returns NULL
 * if the node cannot start; nothing is left running then, except a call of on_log that is blocked
 * and still has `ctx`. `out_failure`, which may be NULL, receives the reason, with the status that
 * the node logs. Its error says what to do:
 *
 *   UNAVAILABLE   try again later: the directory, a port or the socket is taken (status IN_USE),
 *                 the disk is full (DISK_FULL), or too few descriptors are free (LIMIT)
 *   INVALID       correct an argument, or the path, permission or address that it names
 *   INCOMPATIBLE  the directory does not fit this version or this cluster
 *   INTERNAL      the directory is damaged (CORRUPT), or its disk fails (IO) */
TENURE_NODE_API struct tenure_node *tenure_node_start(const struct tenure_node_options *options,
                                                      struct tenure_failure *out_failure);

/* Waits up to `wait_ms` for the node to be ready, and returns true if it is. A node is ready when
 * it knows a leader and has caught up with that leader. A node that belongs to no cluster is not
 * ready, nor is one that replaces a voter of --bootstrap-expect and does not vote yet, nor one
 * whose thread has been stuck for 2 s. */
TENURE_NODE_API bool tenure_node_ready(struct tenure_node *node, uint64_t wait_ms);

/* Creates a client like tenure_client_create(), but its calls reach the node without a socket.
 * `options` may be NULL; `options->socket` is ignored, and the node's socket path is used instead.
 * In a forked child the client connects to that socket.
 *
 * The client may outlive the node. Its calls then fail at once with UNAVAILABLE and the status
 * NODE_ENDED or NODE_FAILED. They keep failing if you start another node, which needs new
 * clients. */
TENURE_NODE_API struct tenure_client *tenure_node_client(struct tenure_node *node,
                                                         const struct tenure_options *options,
                                                         struct tenure_failure *out_failure);

/* Tells the cluster that this program has begun to shut down, and still needs a quorum. Voters that
 * are embedded, or run under `tenure run`, then put off their own stop until this program calls
 * tenure_node_stop(), for up to 90 s. Call it first in your shutdown, before you wait for work to
 * end. While tenure_client_shutdown() stops sandboxes, it announces that by itself.
 *
 * Returns at once. Any thread may call it, but no signal handler. Does nothing if `node` is NULL,
 * or in a forked child. */
TENURE_NODE_API void tenure_node_announce_stop(struct tenure_node *node);

/* Stops the node: hands over its vote and leadership, answers pending calls, and frees the node.
 * With a working disk this takes a few seconds at most. Afterwards nothing writes to the data
 * directory, and a node may be started there again.
 *
 * Before that, a voter that is not the only member stays while other processes announce a shutdown:
 * for at least 1 s and at most 90 s. These count from an announcement of the last 90 s, or else
 * from this call. It gives up after 5 s without a quorum. It stays for other nodes of this process
 * only while a tenure_client_shutdown() runs, so one thread can stop them in turn.
 *
 * Returns false if the node has failed, before or during this call, or if its disk does not answer.
 * It is then not freed (see TENURE_NODE_END_FAILED), and writes that it had begun may still finish,
 * so leave its directory alone until the process ends. Does nothing and returns true if `node` is
 * NULL, or in a forked child.
 *
 * No callback begins after this has returned. It also returns false if a call of on_log is blocked.
 * That call may still use `ctx`, so do not free it, and end with _exit(): exit() waits for any
 * stdio call, even dprintf(). The node is freed then, unless it has failed. */
TENURE_NODE_API bool tenure_node_stop(struct tenure_node *node);

#ifdef __cplusplus
}
#endif

#endif
