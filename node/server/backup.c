/* A snapshot for whoever wants to save one: encoded at once, since the table changes with the next
 * entry, and kept while its parts are fetched. One at a time: it may be as large as the table.
 *
 * A caller that went away in the middle keeps the next one waiting for PAUSE_NS only; one that is
 * merely slow finds its snapshot for KEPT_NS, unless another was begun since. */
#include <sys/random.h>

#include "fsm/base/units.h"
#include "fsm/snapshot.h"
#include "node/server/node_internal.h"

#define PAUSE_NS (2000 * NS_PER_MS)
#define KEPT_NS  (10000 * NS_PER_MS)

static enum status begin(struct node *node, uint64_t index);

enum status node_snapshot_part(void *ctx, const struct proto_request *request, uint64_t index,
                               struct service_part *out_part)
{
    struct node *node = ctx;
    struct kept_snapshot *kept = &node->snapshot;
    if (request->snapshot == 0) {
        enum status st = begin(node, index);
        if (st != STATUS_OK) {
            return st;
        }
    } else if (request->snapshot != kept->number || request->offset >= kept->bytes.len) {
        return STATUS_INVALID;
    }
    size_t left = kept->bytes.len - request->offset;
    size_t len = left < PROTO_PART_LEN_MAX ? left : PROTO_PART_LEN_MAX;
    kept->used_ns = loop_now_ns(node->loop);
    kept->fetched = len == left;
    *out_part = (struct service_part){
        .snapshot = kept->number,
        .snapshot_len = kept->bytes.len,
        .index = kept->index,
        .clock_ms = kept->clock_ms,
        .bytes = slice_from(kept->bytes.base + request->offset, len),
    };
    return STATUS_OK;
}

void node_forget_snapshot(struct node *node, uint64_t now_ns)
{
    struct kept_snapshot *kept = &node->snapshot;
    if (kept->number != 0 && now_ns - kept->used_ns >= KEPT_NS) {
        buf_deinit(&kept->bytes);
        *kept = (struct kept_snapshot){0};
    }
}

static enum status begin(struct node *node, uint64_t index)
{
    struct kept_snapshot *kept = &node->snapshot;
    const struct fsm *fsm = replica_fsm(node->replica);
    uint64_t now_ns = loop_now_ns(node->loop);
    if (kept->number != 0 && !kept->fetched && now_ns - kept->used_ns < PAUSE_NS) {
        return STATUS_BUSY;
    }
    if (fsm == NULL || fsm_index(fsm) < index) {
        return STATUS_INVALID; /* a spare: its leader has answered the read */
    }
    uint64_t number = 0;
    while (number == 0) {
        if (getrandom(&number, sizeof number, 0) != (ssize_t)sizeof number) {
            return STATUS_IO;
        }
    }
    buf_deinit(&kept->bytes);
    *kept = (struct kept_snapshot){
        .number = number,
        .index = fsm_index(fsm),
        .clock_ms = fsm_clock_ms(fsm),
    };
    buf_init(&kept->bytes, snapshot_len_estimate(fsm));
    snapshot_encode(fsm, &kept->bytes);
    return STATUS_OK;
}
