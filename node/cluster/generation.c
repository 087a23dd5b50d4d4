/* Decides what a node does when it meets another generation of its cluster.
 *
 * A recovery goes on with the table of one survivor, under a higher generation. The nodes that it
 * left behind may still be a majority of the old cluster, and serve until they meet the new one:
 *
 *   the other is newer       this node stops permanently. A node without a log joins the other
 *   the other is older       the other stops, and its grants since the recovery are lost now
 *   two of one generation    both stop, until an operator recovers one of them again. That one is
 *                            then newer, and its tokens and grace periods begin after those of both
 *
 * When two clusters have the same generation, some nodes may never meet the other cluster, and
 * keep running. The other cluster's leases are lost to them too, so a node that stops first
 * records that loss in its own cluster. */
#include "node/cluster/generation.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/base/check.h"
#include "fsm/base/units.h"
#include "node/cluster/superseded.h"
#include "node/os/wall_clock.h"

/* Each recovery starts a new generation of the cluster. This is how long a node of an older
 * generation may keep serving after it connected to this node: until it has read the handshake's
 * answer and finished its event loop iteration. The connection waits just as long to deliver that
 * answer. */
#define ENDS_NS (1000 * NS_PER_MS)
/* The timeout for committing the log entry which says that leases may have been lost in a recovery.
 * After the timeout the entry is submitted again. */
#define LOSS_NS (5000 * NS_PER_MS)

struct generation {
    struct context *context;
    struct roster *roster;
    struct seeds *seeds;
    /* True if the log entry which says that leases may have been lost must still be submitted, or
     * submitted again. */
    bool unreported;
    /* True while the log entry about lost leases has been submitted and has no result yet. */
    bool submitted;
    bool delays_stop;
    /* Until this time, a peer that a recovery left behind, and that this node has met, may still be
     * serving clients. */
    uint64_t ends_ns;
    struct dispatch_call call;
    struct proto_request request;
};

static bool follow(struct generation *generation, const struct cluster_identity *theirs);
static void stop_superseded(struct generation *generation, const struct cluster_identity *theirs);
static void on_loss_noted(struct dispatch_call *call, const struct proto_reply *reply);

struct generation *generation_create(struct context *context, struct roster *roster,
                                     struct seeds *seeds)
{
    struct generation *generation = xmalloc(sizeof *generation);
    *generation = (struct generation){.context = context, .roster = roster, .seeds = seeds};
    return generation;
}

void generation_destroy(struct generation *generation)
{
    free(generation);
}

void generation_on_met(struct generation *generation, const struct cluster_identity *theirs)
{
    struct context *context = generation->context;
    if (context->phase == NODE_PHASE_CLOSING || context->failed || context->superseded) {
        return;
    }
    struct replica_view view;
    replica_view(context->replica, &view);
    if (theirs->generation < view.identity.generation && context->config.ephemeral) {
        return; /* an older node does not stop on an ephemeral node's word */
    }
    if (theirs->generation < view.identity.generation) {
        uint64_t now_ns = loop_now_ns(context->loop);
        LOG_EVENT(context->log, LOG_LEVEL_WARN, "older_generation_met",
                  log_u64("generation", view.identity.generation),
                  log_u64("met", theirs->generation));
        generation->unreported = true;
        generation->ends_ns = now_ns + ENDS_NS;
        generation_tick(generation, now_ns);
    } else if (!follow(generation, theirs) && !context->failed) {
        stop_superseded(generation, theirs);
    }
}

/* Moves this node to a newer generation of the cluster (each recovery starts one), and returns true
 * on success. Only a node without a log can move: it holds nothing of the old generation, and asks
 * to be admitted to the new one. */
static bool follow(struct generation *generation, const struct cluster_identity *theirs)
{
    struct context *context = generation->context;
    struct replica_view view;
    replica_view(context->replica, &view);
    if (replica_follow_generation(context->replica, theirs) != STATUS_OK) {
        return false;
    }
    LOG_EVENT(context->log, LOG_LEVEL_INFO, "generation_followed",
              log_u64("from", view.identity.generation), log_u64("to", theirs->generation));
    roster_set_admitted(generation->roster, false);
    roster_forget_announced(generation->roster);
    seeds_announce_self(generation->seeds);
    dispatch_reset_membership(context->dispatch); /* after the old links' last events */
    context_wake(context);
    return true;
}

static void stop_superseded(struct generation *generation, const struct cluster_identity *theirs)
{
    struct context *context = generation->context;
    struct replica_view view;
    replica_view(context->replica, &view);
    enum superseded how =
        theirs->generation > view.identity.generation ? SUPERSEDED_OLDER : SUPERSEDED_TWICE;
    LOG_EVENT(context->log, LOG_LEVEL_ERROR, "superseded",
              log_u64("generation", view.identity.generation), log_u64("met", theirs->generation),
              log_text("why", superseded_why(how)));
    context->superseded = true;
    context->exit = NODE_EXIT_REFUSED;
    if (context->config.ephemeral) {
        return;
    }
    superseded_mark(context->config.data, how, theirs->generation);
    if (how == SUPERSEDED_TWICE) {
        generation->unreported = true;
        generation_tick(generation, loop_now_ns(context->loop));
        generation->delays_stop = generation->submitted;
    }
}

void generation_tick(struct generation *generation, uint64_t now_ns)
{
    if (!generation->unreported || generation->submitted ||
        generation->context->phase != NODE_PHASE_RUNNING) {
        return;
    }
    generation->request = (struct proto_request){
        .method = PROTO_METHOD_CLUSTER_INVITE, /* as dispatch.h says */
        .op = {.kind = OP_KIND_LOSS, .token_floor = token_floor_now()},
    };
    generation->call = (struct dispatch_call){
        .request = &generation->request,
        .deadline_ns = now_ns + LOSS_NS,
        .on_done = on_loss_noted,
        .ctx = generation,
    };
    generation->submitted =
        dispatch_submit(generation->context->dispatch, &generation->call, now_ns) == STATUS_OK;
    generation->unreported =
        /* Again after the older node has stopped. */
        !generation->submitted || now_ns < generation->ends_ns;
    loop_timer_set(generation->context->tick, now_ns + ENDS_NS);
}

static void on_loss_noted(struct dispatch_call *call, const struct proto_reply *reply)
{
    struct generation *generation = call->ctx;
    CHECK(generation->submitted);
    generation->submitted = generation->delays_stop = false;
    generation->unreported = generation->unreported || reply->status != STATUS_OK;
    LOG_EVENT(generation->context->log, LOG_LEVEL_INFO, "loss_noted",
              log_text("status", status_name(reply->status)));
    dispatch_delivered(generation->context->dispatch, call, true,
                       loop_now_ns(generation->context->loop));
}

bool generation_delays_stop(const struct generation *generation)
{
    return generation->delays_stop;
}
