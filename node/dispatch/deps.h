/* The handles that dispatch.c lends to the modules of this folder. Each module keeps a copy; the
 * objects outlive it. A module's own state never goes here. */
#ifndef NODE_DISPATCH_DEPS_H_
#define NODE_DISPATCH_DEPS_H_

#include "node/dispatch/call.h"
#include "node/dispatch/forward_gate.h"
#include "node/dispatch/memory/memory_control.h"
#include "node/dispatch/order/predecessors.h"
#include "node/membership/view.h"
#include "node/os/client_memory.h"
#include "node/router/router.h"

struct dispatch_deps {
    struct replica *replica;
    struct outbox *outbox;
    struct view *view;
    struct router *router;
    struct forward_gate *gate;
    struct predecessors *predecessors;
    struct memory_control *memory;
    /* The decoder for protocol messages, shared by all modules of the dispatcher. A decoded message
     * is valid only until any of them decodes another. */
    struct proto_decoder *decoder;
    struct dispatch_stats *stats;
    struct client_memory *client_memory;
};

#endif
