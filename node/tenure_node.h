/* A whole node inside your process, as `tenured` is one in its own.
 *
 * It runs on a thread of its own. Calls of this process reach it without a socket, through a client
 * from tenure_node_client(); other processes use its socket. Several nodes may run in one process.
 * The process stays yours: a node takes no signals, touches neither their dispositions nor standard
 * error, and does not end it, whatever disk and network do. (Memory that runs out and a broken
 * invariant abort, as in all of Tenure.) libtenure-node(3) says what is shared nevertheless.
 *
 * Stop your nodes before you call exit(): until the end one may call you back. It works with a node
 * that has failed, too, and in a child that was forked: your own handlers run and what is buffered
 * is written, but the destructors of libraries may be left out.
 *
 *     const char *arguments[] = {"--data", "/var/lib/gateway/tenure",
 *                                "--socket", "/run/gateway/tenure.sock", NULL};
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

struct tenure_client; /* these three: tenure.h */
struct tenure_failure;
struct tenure_options;

/* As in a line of the log. */
enum tenure_log_level {
    TENURE_LOG_LEVEL_ERROR = 0, /* needs a person */
    TENURE_LOG_LEVEL_WARN = 1,
    TENURE_LOG_LEVEL_INFO = 2,
    TENURE_LOG_LEVEL_DEBUG = 3,
};

/* Why a node has ended that nobody stopped. */
enum tenure_node_end {
    TENURE_NODE_END_LEFT = 0, /* it was told to leave its cluster, and has */

    /* It must not go on with its directory as it is: it was removed, a recovery has left it behind,
     * or another node has its name. */
    TENURE_NODE_END_REFUSED = 3,

    /* The disk or the state can't be trusted any more. The node is dead: it does nothing, and keeps
     * its thread, its memory and the lock of its directory until the process ends. Only a new
     * process can start a node there again. */
    TENURE_NODE_END_FAILED = 4,
};

/* The callbacks run on the node's thread, which waits for them: they must be quick, call nothing of
 * the node or its clients, and take no lock that somebody holds who starts or stops the node. */
struct tenure_node_options {
    /* Those of the command line of tenured(8), ended by NULL; copied. */
    const char *const *arguments;

    void *ctx;

    /* A line of the log, without a newline. NULL: nobody wants them. */
    void (*on_log)(void *ctx, enum tenure_log_level level, const char *line);

    /* It has ended, and was not asked to. NULL: nobody wants to know. */
    void (*on_end)(void *ctx, enum tenure_node_end end);
};

/* Returns when the node has read its directory and listens; NULL where it can't, and nothing is
 * left running. `out_failure` may be NULL. */
TENURE_NODE_API struct tenure_node *tenure_node_start(const struct tenure_node_options *options,
                                                      struct tenure_failure *out_failure);

/* Whether it knows a leader and is caught up with it now; waits for it at most so long.
 * As long as it belongs to no cluster it is not ready. */
TENURE_NODE_API bool tenure_node_ready(struct tenure_node *node, uint64_t wait_ms);

/* A client as tenure_client_create() makes it, whose calls need no socket. `options` may be NULL;
 * their `socket` is the node's. It may outlive the node. Then its calls end at once, UNAVAILABLE
 * with status NODE_ENDED or NODE_FAILED, also when another node was started since, which needs
 * clients of its own. In a child that was forked it uses the socket. */
TENURE_NODE_API struct tenure_client *tenure_node_client(struct tenure_node *node,
                                                         const struct tenure_options *options,
                                                         struct tenure_failure *out_failure);

/* Hands leadership over, answers who waits, and frees the node; that takes a few seconds at most
 * where the disk works. Afterwards it may be started again. False: it has
 * failed, before or meanwhile, and stays what it is. NULL is harmless, as is a child that was
 * forked. */
TENURE_NODE_API bool tenure_node_stop(struct tenure_node *node);

#ifdef __cplusplus
}
#endif

#endif
