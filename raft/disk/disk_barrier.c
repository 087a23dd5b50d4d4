/* Keeps libraft from forgetting a truncation ("lost cuts" and "closing segments").
 *
 * A truncation or a snapshot sets a *barrier*, which waits until the open segments are closed. If
 * another barrier still stands, libraft can lose the new one. It then never truncates, but numbers
 * the next entries as if it had. Two rules prevent that:
 *
 * - A truncation is accepted only while no barrier stands.
 * - After a truncation, no append is accepted until no barrier stands. So no entry ever follows
 *   entries that should be gone. And no segments queue up behind the barrier, of which libraft's
 *   close would forget one.
 *
 * A snapshot needs no rule. Libraft stores one at a time, and one that follows a truncation finds
 * no new segment, so it shares that barrier.
 *
 * A refused call returns RAFT_BUSY and has no effect. The guard repeats it (guard_log.c). */
#include "fsm/base/list.h"
#include "raft/disk/disk_internal.h"

/* The linker redirects the calls that set a barrier and that end its work here (`--wrap`). */
int on_barrier(struct raft_io **uv, raft_index next, void *request) __asm__("__wrap_UvBarrier");
int real_barrier(struct raft_io **uv, raft_index next, void *request) __asm__("__real_UvBarrier");
void on_unblock(struct raft_io **uv) __asm__("__wrap_UvUnblock");
void real_unblock(struct raft_io **uv) __asm__("__real_UvUnblock");

/* Libraft sets a barrier within this call, unless the log ends before `index` anyway. */
static int truncate_alone(struct raft_io *io, raft_index index)
{
    struct disk *disk = CONTAINER_OF(io, struct disk, io);
    disk->barriers.in_truncate = true;
    int code = disk->barriers.raft_truncate(io, index);
    disk->barriers.in_truncate = false;
    return code;
}

static int append_behind_cut(struct raft_io *io, struct raft_io_append *request,
                             const struct raft_entry entries[], unsigned count,
                             raft_io_append_cb cb)
{
    struct disk *disk = CONTAINER_OF(io, struct disk, io);
    if (disk->barriers.cut_index != 0) {
        return RAFT_BUSY;
    }
    return disk->barriers.raft_append(io, request, entries, count, cb);
}

void disk_barrier_init(struct disk *disk)
{
    disk->barriers.raft_truncate = disk->io.truncate;
    disk->io.truncate = truncate_alone;
    disk->barriers.raft_append = disk->io.append;
    disk->io.append = append_behind_cut;
}

[[gnu::used]] int on_barrier(struct raft_io **uv, raft_index next, void *request)
{
    struct barriers *barriers = &disk_of_backend(uv)->barriers;
    if (barriers->in_truncate) {
        if (barriers->count > 0) {
            return RAFT_BUSY;
        }
        barriers->cut_index = next;
    }
    barriers->count++;
    return real_barrier(uv, next, request);
}

/* A snapshot that a close abandons gets here without a barrier. The count no longer matters then.
 */
[[gnu::used]] void on_unblock(struct raft_io **uv)
{
    struct barriers *barriers = &disk_of_backend(uv)->barriers;
    if (barriers->count > 0 && --barriers->count == 0) {
        barriers->cut_index = 0;
    }
    real_unblock(uv);
}
