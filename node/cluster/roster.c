/* Whether this node is a member, and what an administrator wants done to one.
 *
 * A node without a log knows from the file `member` alone that it was a member once. One that was
 * removed while it was down must not ask to be added again: its id never comes back (hazard M6). */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "fsm/base/check.h"
#include "fsm/base/units.h"
#include "node/net/link/link_frame.h"
#include "node/server/node_internal.h"

#define PATH_LEN            (CONFIG_PATH_LEN_MAX + 16u)
#define MEMBER_FILE_LEN_MAX 256u

/* Why an order was not carried out is said before the caller gives up. */
#define ORDER_MARGIN_NS (50u * NS_PER_MS)

#define FULL_NS (60 * NS_PER_S) /* between two lines about it */
_Static_assert(REPLICA_MEMBERS_MAX == 64u, "as NODE_WHY_FULL has it");

struct wish {
    struct dispatch_order order;
    service_later_cb cb;
    void *call;
};

/* A dead member that is taken out for somebody who would join. */
struct removal {
    struct node *node;
    uint64_t removed_id;
    uint64_t newcomer_id;
};

static void on_member_written(void *ctx, int error);
static void on_removed(void *ctx, enum status status);
static void on_order_done(struct dispatch_order *order, enum status status, const char *text);

static void membership_text(const struct node *node, struct buf *out)
{
    struct replica_view view;
    replica_view(node->replica, &view);
    char identity[LINK_IDENTITY_TEXT_LEN];
    link_identity_text(&view.identity, identity);
    char text[LINK_IDENTITY_TEXT_LEN + 64];
    int len =
        snprintf(text, sizeof text, "%016" PRIx64 " is a member of %s\n", view.node_id, identity);
    buf_append(out, text, (size_t)len);
}

void node_read_membership(struct node *node)
{
    char path[PATH_LEN];
    (void)snprintf(path, sizeof path, "%s/member", node->config.data);
    node->member_file = atomic_file_create(node->loop, path, on_member_written, node);
    struct buf text;
    struct buf expected;
    buf_init(&text, MEMBER_FILE_LEN_MAX);
    buf_init(&expected, MEMBER_FILE_LEN_MAX);
    membership_text(node, &expected);
    bool absent = false;
    node->admitted = atomic_file_read(path, &text, &absent) == STATUS_OK &&
                     slice_equal(buf_slice(&text), buf_slice(&expected));
    buf_deinit(&text);
    buf_deinit(&expected);
}

void node_save_membership(struct node *node)
{
    struct buf text;
    buf_init(&text, MEMBER_FILE_LEN_MAX);
    membership_text(node, &text);
    atomic_file_write(node->member_file, buf_slice(&text));
    buf_deinit(&text);
}

/* Only a removal while this node is down is missed by that. */
static void on_member_written(void *ctx, int error)
{
    struct node *node = ctx;
    if (error != 0) {
        LOG_EVENT(node->log, LOG_LEVEL_WARN, "member_file_unwritten",
                  log_text("why", strerror(error)));
    }
}

/* The log of a spare that was more ends where it lost its role, or before. */
unsigned node_configuration(const struct node *node,
                            struct replica_member out_members[REPLICA_MEMBERS_MAX])
{
    struct dispatch_view known = {0};
    if (node->dispatch != NULL) {
        dispatch_view(node->dispatch, &known);
    }
    return known.spare ? 0 : replica_members(node->replica, out_members);
}

bool node_cluster_is_full(const struct node *node)
{
    struct replica_member members[REPLICA_MEMBERS_MAX];
    unsigned count = node_configuration(node, members);
    count = count == 0 ? node->told_count : count; /* who has the log was told long ago */
    return (node->kept_out && !node->admitted) || count >= REPLICA_MEMBERS_MAX;
}

void node_tell_full(struct node *node, uint64_t refused_id)
{
    uint64_t now_ns = loop_now_ns(node->loop);
    if (node->full_ns == 0 || now_ns - node->full_ns >= FULL_NS) {
        node->full_ns = now_ns;
        LOG_EVENT(node->log, LOG_LEVEL_WARN, "cluster_full", log_id("refused", refused_id),
                  log_text("why", NODE_WHY_FULL));
    }
}

enum status node_make_room(struct node *node, uint64_t newcomer_id)
{
    uint64_t dead_id = dispatch_who_makes_room(node->dispatch);
    if (dead_id == 0) {
        node_tell_full(node, newcomer_id);
        return STATUS_LIMIT;
    }
    struct removal *removal = calloc(1, sizeof *removal);
    CHECK(removal != NULL);
    *removal = (struct removal){.node = node, .removed_id = dead_id, .newcomer_id = newcomer_id};
    if (replica_assign(node->replica, dead_id, REPLICA_MEMBER_ROLE_NONE, on_removed, removal) !=
        STATUS_OK) {
        free(removal); /* most likely another change is under way: the next asking tries again */
    }
    return STATUS_BUSY;
}

/* A change that was not committed may be lost with this leader. */
static void on_removed(void *ctx, enum status status)
{
    struct removal *removal = ctx;
    if (status == STATUS_OK) {
        LOG_EVENT(removal->node->log, LOG_LEVEL_WARN, "dead_member_removed",
                  log_id("node_id", removal->removed_id), log_id("newcomer", removal->newcomer_id));
    }
    free(removal);
}

/* At the end of a turn. */
void node_check_membership(struct node *node)
{
    struct dispatch_view known;
    dispatch_view(node->dispatch, &known);
    if (node->phase != NODE_PHASE_RUNNING || !(known.left || known.removed)) {
        return;
    }
    if (known.left) {
        log_event(node->log, LOG_LEVEL_INFO, "left");
    } else {
        LOG_EVENT(node->log, LOG_LEVEL_ERROR, "removed",
                  log_text("why", "the cluster has removed this node, whose id never comes back: "
                                  "join anew with an empty data directory"));
        node->exit = NODE_EXIT_REFUSED;
    }
    node_stop(node);
}

enum status node_order(void *ctx, const struct order *order, uint64_t deadline_ns,
                       service_later_cb cb, void *call)
{
    struct node *node = ctx;
    if (node->phase != NODE_PHASE_RUNNING) {
        return STATUS_CLOSING;
    }
    struct wish *wish = calloc(1, sizeof *wish);
    CHECK(wish != NULL);
    *wish = (struct wish){
        .order = {.order = *order,
                  .deadline_ns = sub_or_zero_u64(deadline_ns, ORDER_MARGIN_NS),
                  .on_done = on_order_done},
        .cb = cb,
        .call = call,
    };
    enum status st = dispatch_order(node->dispatch, &wish->order);
    if (st != STATUS_OK) {
        free(wish);
    }
    return st;
}

static void on_order_done(struct dispatch_order *order, enum status status, const char *text)
{
    struct wish *wish = CONTAINER_OF(order, struct wish, order);
    wish->cb(wish->call, status, text);
    free(wish);
}
