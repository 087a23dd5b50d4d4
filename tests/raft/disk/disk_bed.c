/* See the header. */
#include "tests/raft/disk/disk_bed.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "fsm/base/units.h"
#include "raft/disk/disk_internal.h"

int bed_make_dir(void **state)
{
    *state = strdup("./test-disk-XXXXXX");
    CHECK(*state != nullptr && mkdtemp(*state) != nullptr);
    return 0;
}

int bed_remove_dir(void **state)
{
    char command[128];
    (void)snprintf(command, sizeof(command), "rm -rf '%s'", (const char *)*state);
    CHECK(system(command) == 0);
    free(*state);
    return 0;
}

void bed_path(const char *dir, const char *name, char out_path[128])
{
    (void)snprintf(out_path, 128, "%s/%s", dir, name);
}

size_t bed_file_read(const char *dir, const char *name, uint8_t *out_bytes, size_t cap)
{
    char path[128];
    bed_path(dir, name, path);
    int fd = open(path, O_RDONLY);
    CHECK(fd >= 0);
    ssize_t len = read(fd, out_bytes, cap);
    CHECK(len >= 0);
    (void)close(fd);
    return (size_t)len;
}

void bed_file_write(const char *dir, const char *name, const void *bytes, size_t len)
{
    char path[128];
    bed_path(dir, name, path);
    int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC, 0600);
    CHECK(fd >= 0 && write(fd, bytes, len) == (ssize_t)len);
    (void)close(fd);
}

bool bed_file_exists(const char *dir, const char *name)
{
    char path[128];
    bed_path(dir, name, path);
    return access(path, F_OK) == 0;
}

struct disk *bed_open_disk(const char *dir)
{
    struct disk *disk = nullptr;
    struct disk_detail detail = {{0}};
    enum status status = disk_open(dir, &disk, &detail);
    if (status != STATUS_OK) {
        (void)fprintf(stderr, "%s\n", detail.text);
    }
    CHECK(status == STATUS_OK);
    return disk;
}

struct disk_bed *bed_create(const char *dir)
{
    struct disk_bed *node = calloc(1, sizeof(*node));
    CHECK(node != nullptr);
    (void)snprintf(node->dir, sizeof(node->dir), "%s", dir);
    node->snapshot_threshold = 1u << 30;
    disk_options_init(&node->options);
    node->options.reserve_len = 0;
    return node;
}

void bed_destroy(struct disk_bed *node)
{
    free(node);
}

static void on_send(void *, const struct raft_message *)
{
}

static void on_fatal(void *ctx, enum status, const char *detail)
{
    struct disk_bed *node = ctx;
    node->failures++;
    (void)snprintf(node->failure, sizeof(node->failure), "%s", detail);
}

static void on_disk_failure(void *ctx, enum status status, const char *detail)
{
    struct disk_bed *node = ctx;
    guard_fail(node->guard, status, detail);
}

static void on_report(void *ctx, const char *)
{
    struct disk_bed *node = ctx;
    node->reports++;
}

static int on_apply(struct raft_fsm *fsm, const struct raft_buffer *, void **result)
{
    struct disk_bed *node = fsm->data;
    node->applied++;
    *result = nullptr;
    return 0;
}

static int on_snapshot(struct raft_fsm *fsm, struct raft_buffer *bufs[], unsigned *n_bufs)
{
    struct disk_bed *node = fsm->data;
    *n_bufs = 1;
    *bufs = raft_malloc(sizeof(**bufs));
    CHECK(*bufs != nullptr);
    (*bufs)[0].len = sizeof(node->applied);
    (*bufs)[0].base = raft_malloc(sizeof(node->applied));
    CHECK((*bufs)[0].base != nullptr);
    memcpy((*bufs)[0].base, &node->applied, sizeof(node->applied));
    return 0;
}

static int on_restore(struct raft_fsm *fsm, struct raft_buffer *buf)
{
    struct disk_bed *node = fsm->data;
    CHECK(buf->len == sizeof(node->applied));
    memcpy(&node->applied, buf->base, sizeof(node->applied));
    raft_free(buf->base);
    return 0;
}

static void end_turn(struct disk_bed *node)
{
    if (!guard_failed(node->guard)) {
        disk_note_durable(node->disk, guard_durable_index(node->guard));
    }
    guard_end_turn(node->guard);
    uint64_t write = disk_oldest_write(node->disk);
    node->writes_seen = write > node->writes_seen ? write : node->writes_seen;
}

static void on_check(uv_check_t *check)
{
    end_turn(check->data);
}

static void on_prepare(uv_prepare_t *prepare)
{
    end_turn(prepare->data);
}

static void on_tick(uv_timer_t *timer)
{
    struct disk_bed *node = timer->data;
    uint64_t now_ns = uv_hrtime();
    disk_tick(node->disk, now_ns, guard_pending_entries(node->guard) > 0);
    guard_watch(node->guard, now_ns, disk_oldest_write(node->disk));
}

void bed_start(struct disk_bed *node)
{
    struct disk_detail detail = {{0}};
    CHECK(uv_loop_init(&node->loop) == 0);
    node->raft_closed = false;
    node->disk = bed_open_disk(node->dir);
    struct fsck_options check = {.on_report = on_report, .ctx = node};
    enum status status = disk_verify(node->disk, &check, &node->found, &detail);
    if (status != STATUS_OK) {
        (void)fprintf(stderr, "%s\n", detail.text);
    }
    CHECK(status == STATUS_OK);
    node->options.on_failure = on_disk_failure;
    node->options.on_report = on_report;
    node->options.ctx = node;
    struct raft_io *io = nullptr;
    CHECK(disk_start(node->disk, &node->loop, &node->options, &io, &detail) == STATUS_OK);
    struct guard_options options;
    guard_options_init(&options);
    options.on_send = on_send;
    options.on_fatal = on_fatal;
    options.ctx = node;
    node->guard = guard_create(io, &options);
    node->fsm = (struct raft_fsm){.version = 1,
                                  .data = node,
                                  .apply = on_apply,
                                  .snapshot = on_snapshot,
                                  .restore = on_restore};
    memset(&node->raft, 0, sizeof(node->raft));
    CHECK(raft_init(&node->raft, guard_io(node->guard), &node->fsm, 1, "1") == 0);
    node->raft.tracer = nullptr;
    raft_set_snapshot_threshold(&node->raft, node->snapshot_threshold);
    raft_set_snapshot_trailing(&node->raft, 4);
    if (node->found.last_index == 0) {
        struct raft_configuration configuration;
        raft_configuration_init(&configuration);
        CHECK(raft_configuration_add(&configuration, 1, "1", RAFT_VOTER) == 0);
        CHECK(raft_bootstrap(&node->raft, &configuration) == 0);
        raft_configuration_close(&configuration);
    }
    CHECK(raft_start(&node->raft) == 0);
    node->tick.data = node;
    node->turn.data = node;
    node->before.data = node;
    CHECK(uv_timer_init(&node->loop, &node->tick) == 0);
    CHECK(uv_timer_start(&node->tick, on_tick, BED_TICK_MS, BED_TICK_MS) == 0);
    CHECK(uv_check_init(&node->loop, &node->turn) == 0);
    CHECK(uv_check_start(&node->turn, on_check) == 0);
    CHECK(uv_prepare_init(&node->loop, &node->before) == 0);
    CHECK(uv_prepare_start(&node->before, on_prepare) == 0);
}

static void on_disk_closed(void *ctx)
{
    struct disk_bed *node = ctx;
    node->closed = true;
}

static void on_raft_closed(struct raft *raft)
{
    struct disk_bed *node = raft->data;
    node->raft_closed = true;
    guard_destroy(node->guard);
    disk_close(node->disk, on_disk_closed, node);
}

void bed_stop(struct disk_bed *node)
{
    uv_close((uv_handle_t *)&node->tick, nullptr);
    uv_close((uv_handle_t *)&node->turn, nullptr);
    uv_close((uv_handle_t *)&node->before, nullptr);
    node->raft.data = node;
    raft_close(&node->raft, on_raft_closed);
    CHECK(uv_run(&node->loop, UV_RUN_DEFAULT) == 0);
    CHECK(node->closed);
    node->closed = false;
    CHECK(uv_loop_close(&node->loop) == 0); /* no live handle */
}

static void on_applied(struct raft_apply *request, int, void *)
{
    free(request);
}

int bed_propose(struct disk_bed *node, size_t len)
{
    struct raft_apply *request = calloc(1, sizeof(*request));
    struct raft_buffer buf = {.len = len, .base = raft_calloc(1, len)};
    CHECK(request != nullptr && buf.base != nullptr);
    int code = raft_apply(&node->raft, request, &buf, 1, on_applied);
    if (code != 0) {
        free(request);
        raft_free(buf.base);
    }
    return code;
}

void bed_run_until_applied(struct disk_bed *node, uint64_t applied)
{
    uint64_t end_ns = uv_hrtime() + ms_to_ns(10000);
    while (node->applied < applied && uv_hrtime() < end_ns && node->failures == 0) {
        (void)uv_run(&node->loop, UV_RUN_ONCE);
    }
    CHECK(node->applied >= applied);
}

void bed_run_ms(struct disk_bed *node, uint64_t ms)
{
    uint64_t end_ns = uv_hrtime() + ms_to_ns(ms);
    while (uv_hrtime() < end_ns) {
        (void)uv_run(&node->loop, UV_RUN_ONCE);
    }
}

void bed_tick_at(struct disk_bed *node, uint64_t now_ns, bool append_waits)
{
    CHECK(uv_timer_stop(&node->tick) == 0);
    disk_tick(node->disk, now_ns, append_waits);
    while (node->disk->job != JOB_NONE) {
        (void)uv_run(&node->loop, UV_RUN_ONCE);
    }
}

void bed_write(struct disk_bed *node, unsigned count, size_t len)
{
    for (unsigned idx = 0; idx < count; idx++) {
        CHECK(bed_propose(node, len) == 0);
        bed_run_until_applied(node, node->applied + 1);
    }
}

void bed_receive_snapshot(struct disk_bed *node)
{
    struct raft_message message = {
        .type = RAFT_INSTALL_SNAPSHOT, .server_id = 2, .server_address = "2"};
    struct raft_install_snapshot *install = &message.install_snapshot;
    install->version = 1;
    install->term = raft_current_term(&node->raft) + 1;
    install->last_index = raft_last_index(&node->raft) + 10;
    install->last_term = install->term;
    install->conf_index = 1;
    raft_configuration_init(&install->conf);
    CHECK(raft_configuration_add(&install->conf, 1, "1", RAFT_VOTER) == 0);
    install->data.len = sizeof node->applied;
    install->data.base = raft_calloc(1, install->data.len);
    CHECK(install->data.base != nullptr);
    CHECK(guard_receive(node->guard, &message));
    CHECK(node->raft.snapshot.installing);
}
