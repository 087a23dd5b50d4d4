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

enum status shelf_open(struct shelf *shelf, const char *dir, struct disk_detail *detail)
{
    *shelf = (struct shelf){.detail = detail};
    int code = uv_loop_init(&shelf->loop);
    if (code != 0) {
        disk_say(detail, "can't create an event loop: %s", uv_strerror(code));
        return STATUS_IO;
    }
    enum status status = disk_open(dir, &shelf->disk, detail);
    if (status != STATUS_OK) {
        CHECK(uv_loop_close(&shelf->loop) == 0);
    }
    return status;
}

/* Fails the pending snapshot write when libraft traces that it would retry it. That trace comes on
 * the loop; those from pool threads are ignored. */
static void on_trace(struct raft_tracer *tracer, int type, const void *info)
{
    struct shelf *shelf = tracer->impl;
    if (type != RAFT_TRACER_DIAGNOSTIC) {
        return;
    }
    const struct trace_place *place = trace_place_find(info);
    if (place != NULL && place->kind == TRACE_KIND_SNAPSHOT_RETRY) {
        shelf->code = RAFT_NOSPACE;
        shelf->waits = false;
    }
}

static void no_failure(void *ctx, enum status status, const char *detail)
{
    (void)ctx;
    (void)status;
    (void)detail;
}

enum status shelf_start(struct shelf *shelf, uint64_t node_id)
{
    struct disk_options options = {.on_failure = no_failure, .ctx = shelf, .retry_ms = RETRY_MS};
    enum status status = disk_start(shelf->disk, &shelf->loop, &options, &shelf->io, shelf->detail);
    if (status != STATUS_OK) {
        shelf->io = NULL;
        return status;
    }
    shelf->tracer = (struct raft_tracer){.impl = shelf, .version = 2, .emit = on_trace};
    raft_uv_set_tracer(shelf->io, &shelf->tracer);
    (void)snprintf(shelf->address, sizeof shelf->address, "%" PRIu64, node_id);
    raft_configuration_init(&shelf->snapshot.configuration);
    if (shelf->io->init(shelf->io, node_id, shelf->address) != 0) {
        disk_say(shelf->detail, "%s", shelf->io->errmsg);
        return STATUS_IO;
    }
    CHECK(raft_configuration_add(&shelf->snapshot.configuration, node_id, shelf->address,
                                 RAFT_VOTER) == 0);
    return STATUS_OK;
}

static void on_put(struct raft_io_snapshot_put *put, int code)
{
    struct shelf *shelf = put->data;
    shelf->code = shelf->code != 0 ? shelf->code : code;
    shelf->waits = false;
}

enum status shelf_put(struct shelf *shelf, struct buf *bytes, uint64_t index, uint64_t term)
{
    shelf->bytes = *bytes;
    *bytes = (struct buf){0};
    shelf->buffer = (struct raft_buffer){.base = shelf->bytes.base, .len = shelf->bytes.len};
    shelf->snapshot.index = index;
    shelf->snapshot.term = term;
    shelf->snapshot.configuration_index = index;
    shelf->snapshot.bufs = &shelf->buffer;
    shelf->snapshot.n_bufs = 1;
    shelf->put.data = shelf;
    shelf->waits = true;
    int code = shelf->io->set_term(shelf->io, term);
    if (code == 0) {
        code = shelf->io->snapshot_put(shelf->io, 0, &shelf->put, &shelf->snapshot, on_put);
    }
    if (code == 0) {
        while (shelf->waits) {
            (void)uv_run(&shelf->loop, UV_RUN_ONCE);
        }
        code = shelf->code;
    }
    shelf->waits = false;
    if (code == RAFT_NOSPACE) {
        struct disk_detail why;
        last_error_get(LAST_ERROR_KIND_SNAPSHOT, why.text, sizeof why.text);
        disk_say(shelf->detail,
                 "can't create a snapshot file of %zu bytes; check free disk space (%.300s)",
                 shelf->bytes.len, why.text);
        return STATUS_DISK_FULL;
    }
    if (code != 0) {
        disk_say(shelf->detail, "the new log can't be written: %s", shelf->io->errmsg);
        return STATUS_IO;
    }
    return STATUS_OK;
}

static void on_closed(void *ctx)
{
    struct shelf *shelf = ctx;
    shelf->closed = true;
}

static void on_io_closed(struct raft_io *io)
{
    on_closed(io->data);
}

static void wait_for_end(struct shelf *shelf)
{
    while (!shelf->closed) {
        (void)uv_run(&shelf->loop, UV_RUN_ONCE);
    }
    shelf->closed = false;
}

void shelf_close(struct shelf *shelf)
{
    if (shelf->io != NULL) {
        shelf->io->data = shelf;
        shelf->io->close(shelf->io, on_io_closed);
        wait_for_end(shelf);
        raft_configuration_close(&shelf->snapshot.configuration);
        buf_deinit(&shelf->bytes);
    }
    disk_close(shelf->disk, on_closed, shelf);
    wait_for_end(shelf);
    CHECK(uv_loop_close(&shelf->loop) == 0);
}
