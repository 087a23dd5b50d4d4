/* The snapshot is encoded over several turns of the loop, and then kept while a client fetches its
 * parts. There is only one at a time, since it may be as large as the table.
 *
 * A client that disappears midway blocks the next one for only PAUSE_NS. A slow client's snapshot
 * is kept for RETAINED_NS, unless another client has begun a new one, or the replica has needed its
 * memory (raft/replica/snapshot_slot.h). */
#include "node/server/backup.h"

#include <stdlib.h>
#include <sys/random.h>

#include "fsm/base/alloc.h"
#include "fsm/base/units.h"

#define PAUSE_NS    (2000 * NS_PER_MS)
#define RETAINED_NS (10000 * NS_PER_MS)

struct backup {
    struct context *context;
    /* The copy of the lease table that is served as the snapshot. This struct owns it. */
    struct table_copy *copy;
    uint64_t number; /* random id of the snapshot; 0: there is none */
    uint64_t used_ns;
    /* True once the client has fetched the last chunk of the snapshot. */
    bool fetched;
};

static enum status begin(struct backup *backup, uint64_t index);

struct backup *backup_create(struct context *context)
{
    struct backup *backup = xmalloc(sizeof *backup);
    *backup = (struct backup){.context = context};
    return backup;
}

void backup_destroy(struct backup *backup)
{
    table_copy_destroy(backup->copy);
    free(backup);
}

enum status backup_part(struct backup *backup, const struct proto_request *request, uint64_t index,
                        struct service_part *out_part)
{
    if (request->snapshot == 0) {
        enum status st = begin(backup, index);
        if (st != STATUS_OK) {
            return st;
        }
    } else if (request->snapshot != backup->number || table_copy_is_dropped(backup->copy)) {
        return STATUS_INVALID;
    }
    struct slice bytes = table_copy_bytes(backup->copy);
    if (bytes.base == nullptr && request->offset == 0) {
        backup->used_ns = loop_now_ns(backup->context->loop);
        *out_part = (struct service_part){.snapshot = backup->number, .pending = true};
        return STATUS_OK;
    }
    if (request->offset >= bytes.len) {
        return STATUS_INVALID;
    }
    size_t left = bytes.len - request->offset;
    size_t len = left < PROTO_PART_LEN_MAX ? left : PROTO_PART_LEN_MAX;
    backup->used_ns = loop_now_ns(backup->context->loop);
    backup->fetched = len == left;
    table_copy_set_spare(backup->copy, backup->fetched);
    struct table_copy_point point = table_copy_point(backup->copy);
    *out_part = (struct service_part){
        .snapshot = backup->number,
        .snapshot_len = bytes.len,
        .index = point.index,
        .clock_ms = point.clock_ms,
        .bytes = slice_from(bytes.base + request->offset, len),
    };
    return STATUS_OK;
}

void backup_tick(struct backup *backup, uint64_t now_ns)
{
    if (backup->number != 0 && now_ns - backup->used_ns >= RETAINED_NS) {
        table_copy_destroy(backup->copy);
        *backup = (struct backup){.context = backup->context};
    }
}

/* Returns true on a voter or standby, whose table is behind only until its disk answers. */
static bool keeps_table(const struct context *context)
{
    struct dispatch_view known;
    dispatch_view(context->dispatch, &known);
    return context->view.role >= ROLE_STANDBY && !known.spare;
}

static enum status begin(struct backup *backup, uint64_t index)
{
    const struct fsm *fsm = replica_fsm(backup->context->replica);
    uint64_t now_ns = loop_now_ns(backup->context->loop);
    if (backup->number != 0 && !backup->fetched && now_ns - backup->used_ns < PAUSE_NS) {
        return STATUS_BUSY;
    }
    if (fsm == nullptr || fsm_index(fsm) < index) { /* the leader answered the read */
        return keeps_table(backup->context) ? STATUS_HINDERED : STATUS_INVALID;
    }
    uint64_t number = 0;
    while (number == 0) {
        if (getrandom(&number, sizeof number, 0) != (ssize_t)sizeof number) {
            return STATUS_IO;
        }
    }
    table_copy_destroy(backup->copy);
    *backup = (struct backup){
        .context = backup->context,
        .number = number,
        .copy = replica_copy_table(backup->context->replica),
    };
    return STATUS_OK;
}
