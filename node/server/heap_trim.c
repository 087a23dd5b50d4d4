/* A trim blocks the loop, so it goes in steps: one for each fifth of the leases or tombstones. */
#include "node/server/heap_trim.h"

#include <malloc.h>

#include "fsm/base/units.h"
#include "fsm/fsm.h"

/* A snapshot or a backup that began before the table shrank frees its memory only when it ends. So
 * the last trim is repeated after 4, 16 and 64 s. */
#define REPEAT_NS_MIN (4 * NS_PER_S)
#define REPEAT_NS_MAX (64 * NS_PER_S)
#define REPEAT_FACTOR 4u

bool heap_trim_is_due(struct heap_trim *trim, uint64_t leases, uint64_t tombstones, uint64_t now_ns)
{
    const uint64_t counts[] = {leases, tombstones};
    bool has_shrunk = false;
    for (unsigned i = 0; i < 2; i++) {
        trim->peaks[i] = max_u64(trim->peaks[i], counts[i]);
        if (trim->peaks[i] > counts[i] + counts[i] / 4 + 1000) {
            trim->peaks[i] = counts[i];
            has_shrunk = true;
        }
    }
    if (has_shrunk) {
        trim->shrunk_ns = now_ns;
        trim->repeat_ns = REPEAT_NS_MIN;
        return true;
    }
    if (trim->repeat_ns == 0 || now_ns < trim->shrunk_ns + trim->repeat_ns) {
        return false;
    }
    trim->repeat_ns = trim->repeat_ns < REPEAT_NS_MAX ? trim->repeat_ns * REPEAT_FACTOR : 0;
    return true;
}

void heap_trim_turn(void *ctx, uint64_t now_ns)
{
    struct heap_trim *trim = ctx;
    if (now_ns < trim->look_ns || trim->context->phase != NODE_PHASE_RUNNING ||
        replica_fsm(trim->context->replica) == nullptr) {
        return;
    }
    trim->look_ns = now_ns + 100 * NS_PER_MS;
    struct fsm_stats table;
    fsm_stats(replica_fsm(trim->context->replica), &table);
    if (heap_trim_is_due(trim, table.leases_own + table.leases_del, table.tombstones, now_ns)) {
        (void)malloc_trim(0);
    }
}
