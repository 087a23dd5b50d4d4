/* What a node does about twins (twin.h): it looks for one before it serves, stops if it is the
 * later one, and remembers the last one that it heard of for `status` and `doctor`.
 *
 * A node that stops as a twin leaves the file `twin` in its directory, with the address that it
 * probed. A supervisor may start it again and again, and it must not take over the id while the
 * original merely restarts: with that file a start first probes for five seconds. If no twin
 * answers the file is removed, and the start is a move like any other. */
#ifndef NODE_CLUSTER_NODE_TWIN_H_
#define NODE_CLUSTER_NODE_TWIN_H_

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "node/os/address.h"

struct node;

/* The last twin that this node heard of. The node embeds it; the fields are node_twin.c's. */
struct node_twin {
    uint64_t node_id; /* 0: none */
    char address[ADDRESS_TEXT_LEN];
    uint64_t seen_ns;
    uint64_t logged_ns;
};

/* At the start, with links and credentials open and no dispatcher yet, and before the peers file is
 * written: probe the address that this directory had last. Runs the loop meanwhile, for at most
 * 1.5 s, or 6.5 s with the file `twin`. False: this process is a twin, and the log says so. */
bool node_twin_check(struct node *node);

/* As on_twin and on_yield of struct link_callbacks. */
void node_on_twin(void *ctx, uint64_t node_id, const char *address);
void node_on_yield(void *ctx, const char *address, const char *why);

/* True, with a sentence, for ten minutes after a twin was last heard of. */
bool node_twin_describe(const struct node *node, char *out_text, size_t len);

#endif
