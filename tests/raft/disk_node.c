/* Timers of the replica are real ones: the loop turns as a node's does. */
#include "tests/raft/disk_node.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include <ftw.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>

#include "fsm/base/check.h"
#include "fsm/codec/command_codec.h"
#include "fsm/codec/result.h"

#define RESERVE_LEN 1048576u /* less than the default: no test is about it */

static uint64_t now_ns(void *)
{
    struct timespec now;
    (void)clock_gettime(CLOCK_BOOTTIME, &now);
    return (uint64_t)now.tv_sec * 1000000000ull + (uint64_t)now.tv_nsec;
}

static bool no_send(void *, uint64_t, bool, struct slice)
{
    return false;
}

static void no_view(void *)
{
}

static void no_applied(void *, uint64_t, const struct changes *)
{
}

static void on_fatal(void *ctx, enum status status, const char *detail)
{
    struct disk_node *node = ctx;
    (void)fprintf(stderr, "fatal: %s: %s\n", status_name(status), detail);
    node->fatals++;
}

static void no_log(void *, int, const char *, const char *)
{
}

static void on_timer(uv_timer_t *timer)
{
    (void)timer; /* the turn follows before the next poll */
}

static void turn(struct disk_node *node)
{
    replica_turn(node->replica, now_ns(nullptr));
    uint64_t next = replica_next_timer_ns(node->replica);
    if (next == UINT64_MAX) {
        (void)uv_timer_stop(&node->timer);
        return;
    }
    uint64_t now = now_ns(nullptr);
    uint64_t ms = next > now ? (next - now) / 1000000 + 1 : 0;
    CHECK(uv_timer_start(&node->timer, on_timer, ms, 0) == 0);
}

static void on_check(uv_check_t *handle)
{
    turn(handle->data);
}

static void on_prepare(uv_prepare_t *handle)
{
    turn(handle->data);
}

static void on_closed(void *ctx)
{
    struct disk_node *node = ctx;
    node->closed = true;
}

enum status disk_node_open_at(struct disk_node *node, const char *dir, uint64_t token_floor)
{
    const struct replica_config config = {.dir = dir, .token_floor = token_floor};
    return disk_node_open_with(node, &config);
}

enum status disk_node_open_with(struct disk_node *node, const struct replica_config *given)
{
    *node = (struct disk_node){.fatals = 0};
    CHECK(uv_loop_init(&node->loop) == 0);
    struct replica_config config = *given;
    config.loop = &node->loop;
    config.reserve_len = RESERVE_LEN;
    struct replica_callbacks callbacks = {
        .ctx = node,
        .now_ns = now_ns,
        .send = no_send,
        .on_view = no_view,
        .on_applied = no_applied,
        .on_fatal = on_fatal,
        .on_log = no_log,
    };
    enum status status = replica_open(&config, &callbacks, node->why, &node->replica);
    if (status != STATUS_OK) {
        if (node->replica != nullptr) {
            replica_close(node->replica, on_closed, node);
            (void)uv_run(&node->loop, UV_RUN_DEFAULT);
            CHECK(node->closed);
            replica_destroy(node->replica);
        }
        CHECK(uv_loop_close(&node->loop) == 0);
        return status;
    }
    CHECK(uv_check_init(&node->loop, &node->after_poll) == 0);
    CHECK(uv_prepare_init(&node->loop, &node->before_poll) == 0);
    CHECK(uv_timer_init(&node->loop, &node->timer) == 0);
    node->after_poll.data = node;
    node->before_poll.data = node;
    CHECK(uv_check_start(&node->after_poll, on_check) == 0);
    CHECK(uv_prepare_start(&node->before_poll, on_prepare) == 0);
    return STATUS_OK;
}

void disk_node_close(struct disk_node *node)
{
    replica_close(node->replica, on_closed, node);
    while (!node->closed) {
        (void)uv_run(&node->loop, UV_RUN_ONCE);
    }
    uv_close((uv_handle_t *)&node->after_poll, nullptr);
    uv_close((uv_handle_t *)&node->before_poll, nullptr);
    uv_close((uv_handle_t *)&node->timer, nullptr);
    (void)uv_run(&node->loop, UV_RUN_DEFAULT);
    assert_int_equal(uv_loop_close(&node->loop), 0);
    replica_destroy(node->replica);
    assert_int_equal(node->fatals, 0);
}

void disk_node_wait_serving(struct disk_node *node)
{
    struct replica_view view;
    do {
        (void)uv_run(&node->loop, UV_RUN_ONCE);
        replica_view(node->replica, &view);
    } while (!view.serving);
}

struct call {
    struct replica_proposal proposal;
    unsigned completions;
    enum status status;
    uint64_t origin;
};

static void on_result(struct replica_proposal *proposal, enum status status, struct slice result)
{
    struct call *call = CONTAINER_OF(proposal, struct call, proposal);
    call->completions++;
    call->status = status;
    struct result_decoder *decoder = result_decoder_create();
    struct result decoded = {0};
    CHECK(status != STATUS_OK || result_decode(decoder, result, &decoded) == STATUS_OK);
    call->origin = decoded.origin;
    result_decoder_destroy(decoder);
}

uint64_t disk_node_open_origin(struct disk_node *node, uint64_t nonce)
{
    struct command command = {
        .op = {.kind = OP_KIND_OPEN_ORIGIN, .node_id = 1, .nonce = nonce},
    };
    return disk_node_do(node, &command);
}

uint64_t disk_node_do(struct disk_node *node, const struct command *command)
{
    struct buf bytes;
    buf_init(&bytes, ENTRY_LEN_MAX);
    command_encode(command, &bytes);
    struct call call = {.proposal = {.cb = on_result, .deadline_ns = UINT64_MAX}};
    assert_int_equal(replica_propose(node->replica, buf_slice(&bytes), &call.proposal), STATUS_OK);
    buf_deinit(&bytes);
    assert_int_equal(call.completions, 0);
    while (call.completions == 0) {
        (void)uv_run(&node->loop, UV_RUN_ONCE);
    }
    assert_int_equal(call.status, STATUS_OK);
    return call.origin;
}

static int remove_one(const char *path, const struct stat *, int, struct FTW *)
{
    return remove(path);
}

int disk_node_make_dir(void **state)
{
    char *dir = strdup("/tmp/tenure-test-replica-XXXXXX");
    *state = mkdtemp(dir);
    return *state == nullptr ? -1 : 0;
}

int disk_node_remove_dir(void **state)
{
    (void)nftw(*state, remove_one, 8, FTW_DEPTH | FTW_PHYS);
    free(*state);
    return 0;
}
