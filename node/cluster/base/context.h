/* What all modules of a node share: its configuration, its handles and its phase. The state of a
 * feature never goes here, but into that feature's module.
 *
 * The owner (server/node.c, or the simulator) fills it in while the node opens, and alone changes
 * handles and phase. Every module borrows the context, and the modules that it is created with, for
 * its whole life. All of them run on the loop's thread. */
#ifndef NODE_CLUSTER_BASE_CONTEXT_H_
#define NODE_CLUSTER_BASE_CONTEXT_H_

#include "node/config/config.h"
#include "node/dispatch/dispatch.h"
#include "node/net/link/links.h"
#include "node/os/exit_code.h"
#include "node/os/log.h"
#include "node/os/loop.h"
#include "raft/replica/replica.h"

#define CONTEXT_PATH_LEN (CONFIG_PATH_LEN_MAX + 16u)

enum node_phase {
    NODE_PHASE_OPENING,
    NODE_PHASE_RUNNING,
    NODE_PHASE_TRANSFERRING, /* leadership is handed over */
    NODE_PHASE_DRAINING,     /* pending calls are answered */
    NODE_PHASE_CLOSING,
};

/* Completes an administrator's request. `text` may be NULL, and is valid during the call. */
typedef void (*context_done_cb)(void *call, enum status status, const char *text);

struct context {
    struct config config;
    struct loop *loop;
    struct log *log;
    struct replica *replica; /* NULL until it is open, as are the next two */
    struct dispatch *dispatch;
    struct links *links;
    struct loop_timer *tick; /* runs cluster_tick(); during a leadership transfer, its timeout */
    uint64_t start_ns;
    struct replica_view view; /* as of the last cluster_on_view() */
    enum node_phase phase;
    enum node_exit exit;
    bool failed;     /* fail-stop happened */
    bool superseded; /* by a recovery or by an older twin: the node closes after this turn */
    void (*stop)(void *owner); /* begins a graceful shutdown */
    void *owner;
};

/* The path of a file in the data directory; empty on an ephemeral node, see atomic_file.h. */
void context_path(const struct context *context, const char *name, char out_path[CONTEXT_PATH_LEN]);

/* Brings the next tick forward to now. Does nothing unless the node is running. */
void context_wake(struct context *context);

/* Shuts the node down gracefully. NODE_EXIT_STOPPED keeps an exit code that was set before. */
void context_stop(struct context *context, enum node_exit code);

/* Sends a frame that is dropped if the peer has no link or a full queue. */
void context_send(struct context *context, uint64_t peer_id, enum frame_type type,
                  struct slice payload);

/* Tells the dispatcher if the loop has stalled. Call it before handling input that may have waited
 * in the stall. */
void context_report_stall(struct context *context);

#endif
