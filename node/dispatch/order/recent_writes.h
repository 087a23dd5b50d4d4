/* Remembers in fixed memory when each Redis lock was last written, and by which source. A lock is a
 * key with a value. The caller numbers the writes with a growing count. Pure. */
#ifndef NODE_DISPATCH_ORDER_RECENT_WRITES_H_
#define NODE_DISPATCH_ORDER_RECENT_WRITES_H_

#include "fsm/codec/types.h"

#define RECENT_WRITES_NOBODY UINT64_MAX

/* All zero when it is empty. */
struct recent_writes {
    struct write_bucket *buckets; /* owned; NULL until the first write */
};

/* Leaves it empty. */
void recent_writes_deinit(struct recent_writes *writes);

void recent_writes_add(struct recent_writes *writes, const struct op *op, uint64_t source,
                       uint64_t count);

/* Returns the count of the last write that `op` could undo, among those of all sources but
 * `except`. That is a write of the same lock or, if `op` replaces a value, of the same key. The
 * result is never too low. It may be too high once thousands of other locks have been written since
 * that count. */
uint64_t recent_writes_last(const struct recent_writes *writes, const struct op *op,
                            uint64_t except);

#endif
