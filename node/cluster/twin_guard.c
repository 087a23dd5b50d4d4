/* The check at startup runs the event loop itself. The replica does not run until there is a
 * dispatcher, so a copy of a sole voter holds no election and grants nothing meanwhile. */
#include "node/cluster/twin_guard.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <uv.h>

#include "fsm/base/alloc.h"
#include "fsm/base/check.h"
#include "fsm/base/units.h"
#include "node/os/address.h"

#define FILE_NAME "twin"
/* A node that stopped because another process had its id (a copied data directory) looks for that
 * process for this long at its next start. This is longer than a supervisor takes to restart the
 * original. */
#define PROBATION_NS (5 * NS_PER_S)
/* How long the status warns of a twin (a second process with the same node id) after it was last
 * seen. This is longer than a supervisor's back-off between two starts. */
#define REPORTED_NS (600 * NS_PER_S)
/* The interval between log lines about the same twin (a second process with one node's id). */
#define REPEATED_NS (60 * NS_PER_S)

#define ADVICE                                                                                     \
    "one of the two data directories is a copy; to add a node, start it on an empty directory "    \
    "with --join; to move one, stop it before you copy its directory"

struct twin_guard {
    struct context *context;
    struct address_book *book;
    struct keyring *keyring;
    /* The node id that two processes were last seen to share; 0 if that never happened. */
    uint64_t node_id;
    char address[ADDRESS_TEXT_LEN];
    uint64_t seen_ns;
    uint64_t logged_ns;
};

static bool read_mark(struct context *context, const char *path,
                      char out_address[PEER_ADDRESS_LEN_MAX]);

struct twin_guard *twin_guard_create(struct context *context, struct address_book *book,
                                     struct keyring *keyring)
{
    struct twin_guard *twin_guard = xmalloc(sizeof *twin_guard);
    *twin_guard = (struct twin_guard){.context = context, .book = book, .keyring = keyring};
    return twin_guard;
}

void twin_guard_destroy(struct twin_guard *twin_guard)
{
    free(twin_guard);
}

bool twin_guard_check(struct twin_guard *twin_guard)
{
    struct context *context = twin_guard->context;
    CHECK(context->dispatch == nullptr);
    struct replica_view view;
    replica_view(context->replica, &view);
    if (view.state != REPLICA_STATE_RUNNING || keyring_lacks_certificate(twin_guard->keyring)) {
        return true;
    }
    char path[CONTEXT_PATH_LEN];
    char address[PEER_ADDRESS_LEN_MAX];
    context_path(context, FILE_NAME, path);
    memcpy(address, address_book_peers(twin_guard->book)->self_address, sizeof address);
    bool marked = read_mark(context, path, address);
    if (context->exit != NODE_EXIT_STOPPED) {
        return false;
    }
    struct link_self self = {.node_id = view.node_id, .identity = view.identity};
    (void)snprintf(self.address, sizeof self.address, "%s", links_address(context->links));
    uint64_t until_ns = loop_refresh_ns(context->loop) + (marked ? PROBATION_NS : 0);
    links_set_self(context->links, &self);
    links_hold(context->links, true);
    if (strcmp(address, context->config.listen) != 0) { /* else we hold that port ourselves */
        links_probe_twin(context->links, address);
    }
    if (marked) {
        LOG_EVENT(context->log, LOG_LEVEL_WARN, "twin_awaited", log_text("address", address),
                  log_u64("wait_ms", ns_to_ms_floor(PROBATION_NS)));
    }
    while (!context->superseded &&
           (!links_twin_probed(context->links) || loop_now_ns(context->loop) < until_ns)) {
        (void)uv_run(loop_uv(context->loop), UV_RUN_ONCE);
    }
    if (context->superseded) {
        return false;
    }
    if (marked) {
        (void)unlink(path); /* if it stays, the next start waits again */
    }
    links_hold(context->links, false);
    return true;
}

void twin_guard_on_twin(struct twin_guard *twin_guard, uint64_t node_id, const char *address)
{
    twin_guard->seen_ns = loop_now_ns(twin_guard->context->loop);
    if (twin_guard->node_id != node_id ||
        twin_guard->seen_ns - twin_guard->logged_ns >= REPEATED_NS) {
        twin_guard->logged_ns = twin_guard->seen_ns;
        LOG_EVENT(twin_guard->context->log, LOG_LEVEL_ERROR, "twin_seen",
                  log_id("node_id", node_id), log_text("address", address),
                  log_text("why", "two processes run with this node id: " ADVICE));
    }
    twin_guard->node_id = node_id;
    (void)snprintf(twin_guard->address, sizeof twin_guard->address, "%s", address);
}

void twin_guard_on_yield(struct twin_guard *twin_guard, const char *address, const char *why)
{
    struct context *context = twin_guard->context;
    if (context->phase == NODE_PHASE_CLOSING || context->failed || context->superseded) {
        return;
    }
    LOG_EVENT(context->log, LOG_LEVEL_ERROR, "twin", log_text("data", context->config.data),
              log_text("why", why), log_text("advice", "this process stops: " ADVICE));
    context->superseded = true;
    context->exit = NODE_EXIT_REFUSED;
    char path[CONTEXT_PATH_LEN];
    context_path(context, FILE_NAME, path);
    int error = atomic_file_replace(path, slice_text(address));
    if (error != 0) {
        LOG_EVENT(context->log, LOG_LEVEL_WARN, "twin_file_unwritten",
                  log_text("why", strerror(error)));
    }
}

bool twin_guard_describe(const struct twin_guard *twin_guard, char *out_text, size_t len)
{
    uint64_t ago_ns = loop_now_ns(twin_guard->context->loop) - twin_guard->seen_ns;
    if (twin_guard->node_id == 0 || ago_ns >= REPORTED_NS) {
        return false;
    }
    (void)snprintf(out_text, len,
                   "A second process ran with the id of node %016" PRIx64 "%s%s, last seen %" PRIu64
                   " s ago: a data directory was copied.",
                   twin_guard->node_id, twin_guard->address[0] != '\0' ? " at " : "",
                   twin_guard->address, (uint64_t)(ago_ns / NS_PER_S));
    return true;
}

/* Reads the file `twin`, which a node leaves when it stops because another process has its id, and
 * which holds the address to probe for that process. Returns false if there is no such file. An
 * empty file leaves `out_address` unchanged. */
static bool read_mark(struct context *context, const char *path,
                      char out_address[PEER_ADDRESS_LEN_MAX])
{
    struct buf text;
    buf_init(&text, PEER_ADDRESS_LEN_MAX - 1);
    bool absent = false;
    if (context_read(context, path, CONTEXT_ADVICE_REPLACE, &text, &absent) == STATUS_OK &&
        text.len > 0) {
        memcpy(out_address, text.base, text.len);
        out_address[text.len] = '\0';
    }
    buf_deinit(&text);
    return !absent;
}
