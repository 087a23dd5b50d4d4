/* Returns the memory of ended leases to the kernel, which malloc does by itself only at the top of
 * the heap. It trims the whole process, so an embedded node leaves that to its program. */
#ifndef NODE_SERVER_HEAP_TRIM_H_
#define NODE_SERVER_HEAP_TRIM_H_

#include "node/cluster/base/context.h"

/* Set `context`, and zero the rest. */
struct heap_trim {
    const struct context *context;
    uint64_t peaks[2]; /* the most leases, and the most tombstones, since each caused a trim */
    uint64_t look_ns;
    uint64_t shrunk_ns; /* when the table last caused a trim */
    uint64_t repeat_ns; /* the next trim is due this long after `shrunk_ns`; 0: none is */
};

/* Returns true if the heap should be trimmed now, given the table's present counts. */
bool heap_trim_is_due(struct heap_trim *trim, uint64_t leases, uint64_t tombstones,
                      uint64_t now_ns);

/* A callback for loop_add_turn_end(), whose `ctx` is a struct heap_trim. */
void heap_trim_turn(void *ctx, uint64_t now_ns);

#endif
