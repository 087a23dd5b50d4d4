/* A whole node: the composition root that creates, wires, starts and stops everything in order.
 *
 * Start: loop, data directory and replica, links, dispatcher, local API. Ready when a leader is
 * known and everything that it had committed is applied. Stop is the reverse and asynchronous:
 * leadership is handed over, calls that wait are answered, connections close, libraft closes; no
 * handle is live and no byte leaked at the end. A second request to stop skips the hand-over. */
#ifndef NODE_SERVER_NODE_H_
#define NODE_SERVER_NODE_H_

#include "node/config/config.h"
#include "node/os/exit_code.h"
#include "node/os/log.h"

struct api;
struct context;
struct node;

/* What the node asks of the process that it runs in. */
struct node_callbacks {
    void *ctx;

    /* The process runs this node alone. SIGTERM and SIGINT stop it, and it replaces libraft's
     * heap. Else it leaves both, and the dispositions of all signals, alone. */
    bool owns_process;

    /* node_create() ends before its first write, and makes no node even where all is well. */
    bool checks_only;

    /* Where lines of the log go, newline included; NULL: stderr. */
    void (*on_log)(void *ctx, enum log_level level, struct slice line);

    /* Fail-stop. The node calls nothing of libraft any more and sends nothing; a thread may hang in
     * the pool of libuv for ever, so a process that is only this node ends with _exit(code). */
    void (*on_stuck)(void *ctx, enum node_exit code);
};

/* Open everything. On failure a line has been logged and nothing is left running; with
 * NODE_EXIT_CONFIG no file has changed. */
enum node_exit node_create(const struct config *config, const struct node_callbacks *callbacks,
                           struct node **out_node);

/* Run until stopped. */
enum node_exit node_run(struct node *node);

/* Begin to stop; on the loop's thread. The second call skips the hand-over. */
void node_stop(struct node *node);

/* After node_run. */
void node_destroy(struct node *node);

/* For a host that embeds the node; on the loop's thread. */
const struct context *node_context(const struct node *node);
struct api *node_api(const struct node *node);

#endif
