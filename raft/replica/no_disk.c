/* A raft_io that stores nothing (see no_disk.h). It has no send, receive or tick, because the guard
 * provides those. */
#include "raft/replica/no_disk.h"

#include <stdio.h>

#include "raft/replica/replica_internal.h"

static int refuse_io(struct raft_io *io)
{
    (void)snprintf(io->errmsg, sizeof io->errmsg, "this node has no data directory");
    return RAFT_IOERR;
}

static int on_init(struct raft_io *, raft_id, const char *)
{
    return 0;
}

static void on_close(struct raft_io *io, raft_io_close_cb cb)
{
    cb(io);
}

static int no_disk_load(struct raft_io *, raft_term *out_term, raft_id *out_voted_for,
                        struct raft_snapshot **out_snapshot, raft_index *out_start_index,
                        struct raft_entry *out_entries[], size_t *out_count)
{
    *out_term = 0;
    *out_voted_for = 0;
    *out_snapshot = nullptr;
    *out_start_index = 1;
    *out_entries = nullptr;
    *out_count = 0;
    return 0;
}

static int on_start(struct raft_io *, unsigned, raft_io_tick_cb, raft_io_recv_cb)
{
    return 0;
}

static int on_configuration(struct raft_io *io, const struct raft_configuration *)
{
    return refuse_io(io);
}

/* Stands in for set_term, set_vote and truncate, which each take one number. It always fails. */
static int on_number(struct raft_io *io, unsigned long long)
{
    return refuse_io(io);
}

static int on_append(struct raft_io *io, struct raft_io_append *, const struct raft_entry[],
                     unsigned, raft_io_append_cb)
{
    return refuse_io(io);
}

static int on_snapshot_put(struct raft_io *io, unsigned, struct raft_io_snapshot_put *,
                           const struct raft_snapshot *, raft_io_snapshot_put_cb)
{
    return refuse_io(io);
}

static int on_snapshot_get(struct raft_io *io, struct raft_io_snapshot_get *,
                           raft_io_snapshot_get_cb)
{
    return refuse_io(io);
}

static raft_time on_time(struct raft_io *io)
{
    return ns_to_ms_floor(replica_now(io->impl));
}

/* Libraft uses random numbers for election timeouts. A spare never campaigns, so a constant will
 * do. */
static int on_random(struct raft_io *, int min, int)
{
    return min;
}

void no_disk_init(struct raft_io *io, struct replica *replica)
{
    *io = (struct raft_io){
        .version = 2,
        .impl = replica,
        .init = on_init,
        .close = on_close,
        .load = no_disk_load,
        .start = on_start,
        .bootstrap = on_configuration,
        .recover = on_configuration,
        .set_term = on_number,
        .set_vote = on_number,
        .append = on_append,
        .truncate = on_number,
        .snapshot_put = on_snapshot_put,
        .snapshot_get = on_snapshot_get,
        .time = on_time,
        .random = on_random,
    };
}
