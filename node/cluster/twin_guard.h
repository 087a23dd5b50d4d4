/* What a node does about twins (twin.h): it looks for one before it serves, stops if it is the
 * later one, and remembers the last one that it heard of for `status` and `doctor`.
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

/* At the start, with links and credentials open and no dispatcher yet, and before the peers file is
 * written: probe the address that this directory had last. Runs the loop meanwhile, for at most
 * 1.5 s, or 6.5 s with the file `twin`. False: this process is a twin, and the log says so. */
bool twin_guard_check(struct twin_guard *twin_guard);

/* As on_twin and on_yield of struct link_callbacks. */
void twin_guard_on_twin(struct twin_guard *twin_guard, uint64_t node_id, const char *address);
void twin_guard_on_yield(struct twin_guard *twin_guard, const char *address, const char *why);

/* True, with a sentence, for ten minutes after a twin was last heard of. */
bool twin_guard_describe(const struct twin_guard *twin_guard, char *out_text, size_t len);

#endif
