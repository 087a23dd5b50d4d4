/* Remembers which processes hold leases through this node and which wait, on all ports. It takes at
 * most 9 MiB, and then forgets those that called longest ago; their next call brings them back.
 *
 * A holder's record is of one owner in one process, so a call of many keys costs one lookup.
 * Processes may share an owner. One is named for a lease only if a reply gave it that lease's
 * fencing token. */
#ifndef NODE_WHY_CALLERS_H_
#define NODE_WHY_CALLERS_H_

#include "node/why/caller_process.h"
#include "node/why/ends.h"

struct callers;

/* A client's call, at the moment at which it begins or ends. */
struct seen_call {
    const struct caller_process *process; /* NULL for a call of the node itself or of a peer */
    const struct proto_request *request;
    uint64_t now_ns;
};

struct callers *callers_create(struct lease_log *log, uint64_t seed);
void callers_destroy(struct callers *callers);

/* Report each call once to both. `reply` is NULL if the call was cancelled. */
void callers_begin(struct callers *callers, const struct seen_call *call);
void callers_end(struct callers *callers, const struct seen_call *call,
                 const struct proto_reply *reply);

/* Once a second, logs who has waited for long or has fallen silent. `ends` may be NULL.
 * A sidecar sees no lease expire. So it logs no silence of a process that has ever taken or lost a
 * lease, and whose last call released or lost one: others may have taken all its remaining keys. */
void callers_turn(struct callers *callers, const struct ends *ends, uint64_t now_ns);

/* Asks this node's table whether `owner` holds `key`. */
struct lease_lookup {
    bool (*holds)(const void *ctx, struct slice ns, struct slice key, struct slice owner);
    const void *ctx;
};

/* Names the processes of the answer's leases and tickets, and adds the other waiters. */
void callers_report(struct callers *callers, const struct lease_lookup *leases,
                    struct answer *answer);

#endif
