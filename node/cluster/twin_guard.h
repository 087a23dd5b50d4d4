/* Handles twins: two processes with the same node id, from a copied data directory (twin.h). A node
 * looks for a twin before it serves, stops if it is the later of the two, and remembers the last
 * twin reported to it for `status` and `doctor`.
 *
 * A node that stops as a twin leaves the file `twin` in its directory, with the address that it
 * probed. A supervisor may start it again and again, and it must not take over the id while the
 * original merely restarts: with that file a start first probes for five seconds. If no twin
 * answers the file is removed, and the start is a move like any other. */
#ifndef NODE_CLUSTER_TWIN_GUARD_H_
#define NODE_CLUSTER_TWIN_GUARD_H_

#include "node/cluster/trust/keyring.h"

struct twin_guard;

struct twin_guard *twin_guard_create(struct context *context, struct address_book *book,
                                     struct keyring *keyring);
void twin_guard_destroy(struct twin_guard *twin_guard);

/* Probes the address that this data directory last had, to find a running node with the same id.
 * Returns false, logs why and sets the context's `exit` if this process is the duplicate or its
 * disk fails. Call it at startup, after links and credentials are open, and before the dispatcher
 * is created or the peers file is written. Runs the loop for at most 1.5 s, or 6.5 s if the
 * previous run stopped as a duplicate and left the file `twin`. */
bool twin_guard_check(struct twin_guard *twin_guard);

/* Logs and records that two processes run with `node_id` (on_twin of struct link_callbacks). */
void twin_guard_on_twin(struct twin_guard *twin_guard, uint64_t node_id, const char *address);

/* Stops this node because an older process runs with the same node id, and records that in the file
 * `twin`. Implements on_yield of struct link_callbacks. */
void twin_guard_on_yield(struct twin_guard *twin_guard, const char *address, const char *why);

/* Returns true, and writes a warning to `out_text`, if two processes with the same node id were
 * seen in the last ten minutes. */
bool twin_guard_describe(const struct twin_guard *twin_guard, char *out_text, size_t len);

#endif
