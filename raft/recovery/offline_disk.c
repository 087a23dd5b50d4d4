/* Libraft reports failures through its return values and callbacks, with one exception: if there is
 * no room for a snapshot it retries forever, and only its tracer shows that. */
#include "raft/recovery/offline_disk.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "raft/disk/disk_trace.h"
#include "raft/fsck/disk_error.h"
#include "raft/wrap/last_error.h"

#define RETRY_MS 1000u

enum status offline_disk_open(struct offline_disk *offline_disk, const char *dir,
                              struct disk_detail *detail)
{
    *offline_disk = (struct offline_disk){.detail = detail};
    int code = uv_loop_init(&offline_disk->loop);
    if (code != 0) {
        disk_say(detail, "can't create an event loop: %s", uv_strerror(code));
        return STATUS_IO;
    }
    enum status status = disk_open(dir, &offline_disk->disk, detail);
    if (status != STATUS_OK) {
        CHECK(uv_loop_close(&offline_disk->loop) == 0);
    }
    return status;
}

/* Fails the pending snapshot write when libraft traces that it would retry it. That trace comes on
 * the loop; those from pool threads are ignored. */
static void on_trace(struct raft_tracer *tracer, int type, const void *info)
{
    struct offline_disk *offline_disk = tracer->impl;
    if (type != RAFT_TRACER_DIAGNOSTIC) {
        return;
    }
    const struct trace_place *place = trace_place_find(info);
    if (place != nullptr && place->kind == TRACE_KIND_SNAPSHOT_RETRY) {
        offline_disk->code = RAFT_NOSPACE;
        offline_disk->waits = false;
    }
}

static void no_failure(void *, enum status, const char *)
{
}

enum status offline_disk_start(struct offline_disk *offline_disk, uint64_t node_id)
{
    struct disk_options options = {
        .on_failure = no_failure, .ctx = offline_disk, .retry_ms = RETRY_MS};
    enum status status = disk_start(offline_disk->disk, &offline_disk->loop, &options,
                                    &offline_disk->io, offline_disk->detail);
    if (status != STATUS_OK) {
        offline_disk->io = nullptr;
        return status;
    }
    offline_disk->tracer =
        (struct raft_tracer){.impl = offline_disk, .version = 2, .emit = on_trace};
    raft_uv_set_tracer(offline_disk->io, &offline_disk->tracer);
    (void)snprintf(offline_disk->address, sizeof offline_disk->address, "%" PRIu64, node_id);
    raft_configuration_init(&offline_disk->snapshot.configuration);
    if (offline_disk->io->init(offline_disk->io, node_id, offline_disk->address) != 0) {
        disk_say(offline_disk->detail, "%s", offline_disk->io->errmsg);
        return STATUS_IO;
    }
    CHECK(raft_configuration_add(&offline_disk->snapshot.configuration, node_id,
                                 offline_disk->address, RAFT_VOTER) == 0);
    return STATUS_OK;
}

static void on_put(struct raft_io_snapshot_put *put, int code)
{
    struct offline_disk *offline_disk = put->data;
    offline_disk->code = offline_disk->code != 0 ? offline_disk->code : code;
    offline_disk->waits = false;
}

enum status offline_disk_put(struct offline_disk *offline_disk, struct buf *bytes, uint64_t index,
                             uint64_t term)
{
    CHECK(offline_disk->io != nullptr && offline_disk->snapshot.n_bufs == 0);
    offline_disk->bytes = *bytes;
    *bytes = (struct buf){0};
    offline_disk->buffer =
        (struct raft_buffer){.base = offline_disk->bytes.base, .len = offline_disk->bytes.len};
    offline_disk->snapshot.index = index;
    offline_disk->snapshot.term = term;
    offline_disk->snapshot.configuration_index = index;
    offline_disk->snapshot.bufs = &offline_disk->buffer;
    offline_disk->snapshot.n_bufs = 1;
    offline_disk->put.data = offline_disk;
    offline_disk->waits = true;
    int code = offline_disk->io->set_term(offline_disk->io, term);
    if (code == 0) {
        code = offline_disk->io->set_vote(offline_disk->io, 0); /* this writes the term */
    }
    if (code == 0) {
        code = offline_disk->io->snapshot_put(offline_disk->io, 0, &offline_disk->put,
                                              &offline_disk->snapshot, on_put);
    }
    if (code == 0) {
        while (offline_disk->waits) {
            (void)uv_run(&offline_disk->loop, UV_RUN_ONCE);
        }
        code = offline_disk->code;
    }
    offline_disk->waits = false;
    if (code == RAFT_NOSPACE) {
        struct disk_detail why;
        last_error_get(LAST_ERROR_KIND_SNAPSHOT, why.text, sizeof why.text);
        disk_say(offline_disk->detail,
                 "can't create a snapshot file of %zu bytes; check free disk space (%.300s)",
                 offline_disk->bytes.len, why.text);
        return STATUS_DISK_FULL;
    }
    if (code != 0) {
        disk_say(offline_disk->detail, "the new log can't be written: %s",
                 offline_disk->io->errmsg);
        return STATUS_IO;
    }
    return STATUS_OK;
}

static void on_closed(void *ctx)
{
    struct offline_disk *offline_disk = ctx;
    offline_disk->closed = true;
}

static void on_io_closed(struct raft_io *io)
{
    on_closed(io->data);
}

static void wait_for_end(struct offline_disk *offline_disk)
{
    while (!offline_disk->closed) {
        (void)uv_run(&offline_disk->loop, UV_RUN_ONCE);
    }
    offline_disk->closed = false;
}

void offline_disk_close(struct offline_disk *offline_disk)
{
    if (offline_disk->io != nullptr) {
        offline_disk->io->data = offline_disk;
        offline_disk->io->close(offline_disk->io, on_io_closed);
        wait_for_end(offline_disk);
        raft_configuration_close(&offline_disk->snapshot.configuration);
        buf_deinit(&offline_disk->bytes);
    }
    disk_close(offline_disk->disk, on_closed, offline_disk);
    wait_for_end(offline_disk);
    CHECK(uv_loop_close(&offline_disk->loop) == 0);
}
