/* The check at the start runs the loop itself: until there is a dispatcher the replica gets no
 * turn, so a copy of a sole voter elects nobody and grants nothing. */
#include "node/cluster/node_twin.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>
#include <uv.h>

#include "fsm/base/units.h"
#include "node/server/node_internal.h"

#define FILE_NAME    "twin"
#define PROBATION_NS (5 * NS_PER_S)   /* longer than a supervisor takes to restart a node */
#define REPORTED_NS  (600 * NS_PER_S) /* longer than its back-off between two starts of a twin */
#define REPEATED_NS  (60 * NS_PER_S)  /* between two lines about one twin */

#define ADVICE                                                                                     \
    "one of the two data directories is a copy; to add a node, start it on an empty directory "    \
    "with --join; to move one, stop it before you copy its directory"

static bool read_mark(const char *path, char out_address[PEER_ADDRESS_LEN_MAX]);

bool node_twin_check(struct node *node)
{
    struct replica_view view;
    replica_view(node->replica, &view);
    if (view.state != REPLICA_STATE_RUNNING || node_lacks_certificate(node)) {
        return true;
    }
    char path[NODE_PATH_LEN];
    char address[PEER_ADDRESS_LEN_MAX];
    node_path(node, FILE_NAME, path);
    memcpy(address, node->peers.self_address, sizeof address);
    bool marked = read_mark(path, address);
    struct link_self self = {.node_id = view.node_id, .identity = view.identity};
    (void)snprintf(self.address, sizeof self.address, "%s", links_address(node->links));
    uint64_t until_ns = loop_refresh_ns(node->loop) + (marked ? PROBATION_NS : 0);
    links_set_self(node->links, &self);
    links_hold(node->links, true);
    if (strcmp(address, node->config.listen) != 0) { /* else we hold that port ourselves */
        links_probe_twin(node->links, address);
    }
    if (marked) {
        LOG_EVENT(node->log, LOG_LEVEL_WARN, "twin_awaited", log_text("address", address),
                  log_u64("wait_ms", ns_to_ms_floor(PROBATION_NS)));
    }
    while (!node->superseded &&
           (!links_twin_probed(node->links) || loop_now_ns(node->loop) < until_ns)) {
        (void)uv_run(loop_uv(node->loop), UV_RUN_ONCE);
    }
    if (node->superseded) {
        return false;
    }
    if (marked) {
        (void)unlink(path); /* if it stays, the next start waits again */
    }
    links_hold(node->links, false);
    return true;
}

void node_on_twin(void *ctx, uint64_t node_id, const char *address)
{
    struct node *node = ctx;
    struct node_twin *twin = &node->twin;
    twin->seen_ns = loop_now_ns(node->loop);
    if (twin->node_id != node_id || twin->seen_ns - twin->logged_ns >= REPEATED_NS) {
        twin->logged_ns = twin->seen_ns;
        LOG_EVENT(node->log, LOG_LEVEL_ERROR, "twin_seen", log_id("node_id", node_id),
                  log_text("address", address),
                  log_text("why", "two processes run with this node id: " ADVICE));
    }
    twin->node_id = node_id;
    (void)snprintf(twin->address, sizeof twin->address, "%s", address);
}

void node_on_yield(void *ctx, const char *address, const char *why)
{
    struct node *node = ctx;
    if (node->phase == NODE_PHASE_CLOSING || node->failed || node->superseded) {
        return;
    }
    LOG_EVENT(node->log, LOG_LEVEL_ERROR, "twin", log_text("data", node->config.data),
              log_text("why", why), log_text("advice", "this process stops: " ADVICE));
    node->superseded = true;
    node->exit = NODE_EXIT_REFUSED;
    char path[NODE_PATH_LEN];
    node_path(node, FILE_NAME, path);
    int error = atomic_file_replace(path, slice_text(address));
    if (error != 0) {
        LOG_EVENT(node->log, LOG_LEVEL_WARN, "twin_file_unwritten",
                  log_text("why", strerror(error)));
    }
}

bool node_twin_describe(const struct node *node, char *out_text, size_t len)
{
    const struct node_twin *twin = &node->twin;
    uint64_t ago_ns = loop_now_ns(node->loop) - twin->seen_ns;
    if (twin->node_id == 0 || ago_ns >= REPORTED_NS) {
        return false;
    }
    (void)snprintf(out_text, len,
                   "A second process ran with the id of node %016" PRIx64 "%s%s, last seen %" PRIu64
                   " s ago: a data directory was copied.",
                   twin->node_id, twin->address[0] != '\0' ? " at " : "", twin->address,
                   (uint64_t)(ago_ns / NS_PER_S));
    return true;
}

/* False: there is no such file. One that names no address leaves `out_address` as it is. */
static bool read_mark(const char *path, char out_address[PEER_ADDRESS_LEN_MAX])
{
    struct buf text;
    buf_init(&text, PEER_ADDRESS_LEN_MAX - 1);
    bool absent = false;
    if (atomic_file_read(path, &text, &absent) == STATUS_OK && text.len > 0) {
        memcpy(out_address, text.base, text.len);
        out_address[text.len] = '\0';
    }
    buf_deinit(&text);
    return !absent;
}
