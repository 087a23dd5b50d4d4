/* One cluster, several generations: what becomes of a node that meets another table of its cluster.
 *
 * A recovery goes on with the table of one survivor, under a higher generation. The nodes that it
 * left behind may still be a majority of the old cluster, and serve until they meet the new one:
 *
 *   the other is newer       this node stops and stays so. A node without a log goes over to it
 *   the other is older       it stops, and what it granted since the recovery is lost just now
 *   two of one generation    both stop, until a person has recovered one of them again: then it is
 *                            the newer, and its tokens and graces begin behind all that either gave
 *
 * Of two clusters of one generation several nodes may be left that met nobody, and go on. They have
 * outlived another table as well: so who stops says that first. */
#include <string.h>

#include "fsm/base/units.h"
#include "node/cluster/superseded.h"
#include "node/os/wall_clock.h"
#include "node/server/node_internal.h"

/* So long an older node may go on after we met it: until it has read our answer, and its turn has
 * ended. A link gives it as much to take the answer. */
#define ENDS_NS (1000 * NS_PER_MS)
#define LOSS_NS (5000 * NS_PER_MS) /* to be known to the cluster; then it is said again */

static bool follow(struct node *node, const struct cluster_identity *theirs);
static void stop_superseded(struct node *node, const struct cluster_identity *theirs);
static void on_loss_noted(struct dispatch_call *call, const struct proto_reply *reply);

void node_on_generation(void *ctx, const struct cluster_identity *theirs)
{
    struct node *node = ctx;
    if (node->phase == NODE_PHASE_CLOSING || node->failed || node->superseded) {
        return;
    }
    struct replica_view view;
    replica_view(node->replica, &view);
    if (theirs->generation < view.identity.generation) {
        uint64_t now_ns = loop_now_ns(node->loop);
        LOG_EVENT(node->log, LOG_LEVEL_WARN, "older_generation_met",
                  log_u64("generation", view.identity.generation),
                  log_u64("met", theirs->generation));
        node->loss.unsaid = true;
        node->loss.ends_ns = now_ns + ENDS_NS;
        node_note_loss(node, now_ns);
    } else if (!follow(node, theirs) && !node->failed) {
        stop_superseded(node, theirs);
    }
}

/* A node without a log has nothing that belongs to the old generation, and asks to be admitted to
 * the new one. */
static bool follow(struct node *node, const struct cluster_identity *theirs)
{
    struct replica_view view;
    replica_view(node->replica, &view);
    if (replica_follow_generation(node->replica, theirs) != STATUS_OK) {
        return false;
    }
    LOG_EVENT(node->log, LOG_LEVEL_INFO, "generation_followed",
              log_u64("from", view.identity.generation), log_u64("to", theirs->generation));
    node->admitted = false;
    node->told_count = 0;
    node_announce_self(node);
    dispatch_begin_anew(node->dispatch); /* behind the last word of the old links */
    if (node->phase == NODE_PHASE_RUNNING) {
        loop_timer_set(node->upkeep, loop_now_ns(node->loop));
    }
    return true;
}

static void stop_superseded(struct node *node, const struct cluster_identity *theirs)
{
    struct replica_view view;
    replica_view(node->replica, &view);
    enum superseded how =
        theirs->generation > view.identity.generation ? SUPERSEDED_OLDER : SUPERSEDED_TWICE;
    LOG_EVENT(node->log, LOG_LEVEL_ERROR, "superseded",
              log_u64("generation", view.identity.generation), log_u64("met", theirs->generation),
              log_text("why", superseded_why(how)));
    node->superseded = true;
    node->exit = NODE_EXIT_REFUSED;
    superseded_mark(node->config.data, how, theirs->generation);
    if (how == SUPERSEDED_TWICE) {
        node->loss.unsaid = true;
        node_note_loss(node, loop_now_ns(node->loop));
        node->loss.keeps = node->loss.asked;
    }
}

void node_note_loss(struct node *node, uint64_t now_ns)
{
    struct node_loss *loss = &node->loss;
    if (!loss->unsaid || loss->asked || node->phase != NODE_PHASE_RUNNING) {
        return;
    }
    loss->request = (struct proto_request){
        .method = PROTO_METHOD_CLUSTER_INVITE, /* as dispatch.h says */
        .op = {.kind = OP_KIND_LOSS, .token_floor = token_floor_now()},
    };
    loss->call = (struct dispatch_call){
        .request = &loss->request,
        .deadline_ns = now_ns + LOSS_NS,
        .on_done = on_loss_noted,
        .ctx = node,
    };
    loss->asked = dispatch_submit(node->dispatch, &loss->call, now_ns) == STATUS_OK;
    loss->unsaid = !loss->asked || now_ns < loss->ends_ns; /* once more, behind its very end */
    loop_timer_set(node->upkeep, now_ns + ENDS_NS);
}

static void on_loss_noted(struct dispatch_call *call, const struct proto_reply *reply)
{
    struct node *node = call->ctx;
    node->loss.asked = node->loss.keeps = false;
    node->loss.unsaid = node->loss.unsaid || reply->status != STATUS_OK;
    LOG_EVENT(node->log, LOG_LEVEL_INFO, "loss_noted",
              log_text("status", status_name(reply->status)));
    dispatch_delivered(node->dispatch, call, true, loop_now_ns(node->loop));
}
