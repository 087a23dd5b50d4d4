/* Carries out `cluster init` on this node. */
#include "node/cluster/bootstrap.h"

#include <stdlib.h>
#include <sys/random.h>

#include "fsm/base/alloc.h"
#include "fsm/base/check.h"
#include "node/os/wall_clock.h"

/* The most `cluster init` calls that may wait. A call stays in the list even after its client has
 * gone, so a hanging bootstrap must not collect them without limit. */
#define INIT_CALLS_MAX 64u

#define TEXT_LATE "this node belonged to the cluster already: nothing was changed"

struct init_call {
    struct list link;
    context_done_cb cb;
    void *call;
    bool late; /* the cluster existed, or was being bootstrapped, before this call */
};

struct bootstrap {
    struct context *context;
    struct keyring *keyring;
    struct seeds *seeds;
    struct member_claims *claims;
    /* The `cluster init` calls that wait for an answer, as a list of struct init_call. */
    struct list callers;
    uint32_t caller_count;
    bool under_way;
};

static enum status start_bootstrap(struct bootstrap *bootstrap, const struct proto_request *request,
                                   const char **out_detail);
static void answer_all(struct bootstrap *bootstrap, enum status status);

struct bootstrap *bootstrap_create(struct context *context, struct keyring *keyring,
                                   struct seeds *seeds, struct member_claims *claims)
{
    struct bootstrap *bootstrap = xmalloc(sizeof *bootstrap);
    *bootstrap = (struct bootstrap){
        .context = context, .keyring = keyring, .seeds = seeds, .claims = claims};
    list_init(&bootstrap->callers);
    return bootstrap;
}

void bootstrap_destroy(struct bootstrap *bootstrap)
{
    CHECK(bootstrap->caller_count == 0);
    free(bootstrap);
}

/* Handles `cluster init`. Returns OK if a cluster exists or is being bootstrapped, and calls `cb`
 * later. All calls that arrive during a bootstrap wait for that bootstrap to finish. */
enum status bootstrap_init_cluster(struct bootstrap *bootstrap, const struct proto_request *request,
                                   const char **out_detail, context_done_cb cb, void *call)
{
    if (bootstrap->context->phase == NODE_PHASE_CLOSING) {
        return STATUS_CLOSING; /* pending calls have been answered already */
    }
    if (bootstrap->caller_count >= INIT_CALLS_MAX) {
        *out_detail = "the bootstrap is in progress, and 64 requests already wait for it";
        return STATUS_OVERLOADED;
    }
    struct replica_view view;
    replica_view(bootstrap->context->replica, &view);
    bool late = view.state == REPLICA_STATE_RUNNING;
    if (!late) {
        if (bootstrap->context->phase != NODE_PHASE_RUNNING) {
            return STATUS_CLOSING;
        }
        enum status st = start_bootstrap(bootstrap, request, out_detail);
        if (st != STATUS_OK) {
            return st;
        }
    }
    struct init_call *waiter = xcalloc(1, sizeof *waiter);
    *waiter = (struct init_call){.cb = cb, .call = call, .late = late};
    list_init(&waiter->link);
    list_append(&bootstrap->callers, &waiter->link);
    bootstrap->caller_count++;
    return STATUS_OK;
}

static enum status start_bootstrap(struct bootstrap *bootstrap, const struct proto_request *request,
                                   const char **out_detail)
{
    if (bootstrap->context->config.join_count > 0 || seeds_token(bootstrap->seeds) != nullptr ||
        seeds_awaits_token(bootstrap->seeds)) {
        *out_detail = "this node was told to join a cluster (--join)";
        return STATUS_HINDERED;
    }
    const char *claimed = member_claims_why_claimed(bootstrap->claims);
    if (claimed != nullptr) {
        *out_detail = claimed;
        return STATUS_HINDERED;
    }
    uint64_t floor = request->has_token_floor ? request->token_floor : token_floor_now();
    if (floor == 0) {
        *out_detail = TOKEN_FLOOR_REFUSED;
        return STATUS_HINDERED;
    }
    uint8_t random[40];
    if (getrandom(random, sizeof random, 0) != (ssize_t)sizeof random) {
        *out_detail = "the kernel gave no random bytes";
        return STATUS_IO;
    }
    enum status st = keyring_bootstrap(bootstrap->keyring, request->ca_cert, request->ca_key,
                                       random, out_detail);
    if (st != STATUS_OK) {
        return st;
    }
    st = replica_init_cluster(bootstrap->context->replica, floor, request->voters_wanted, random);
    if (st == STATUS_OK) {
        keyring_use(bootstrap->keyring);
        seeds_announce_self(bootstrap->seeds);
        bootstrap_resume(bootstrap);
    } else if (bootstrap->context->failed || status_class(st) == STATUS_CLASS_MAYBE) {
        *out_detail = "the disk failed during the bootstrap; the next start may resume it";
        st = STATUS_UNKNOWN;
    }
    return st;
}

void bootstrap_resume(struct bootstrap *bootstrap)
{
    struct replica_view view;
    replica_view(bootstrap->context->replica, &view);
    bootstrap->under_way = view.bootstrapping;
    if (view.bootstrapping) {
        LOG_EVENT(bootstrap->context->log, LOG_LEVEL_INFO, "cluster_founding",
                  log_id("node_id", view.node_id));
    }
}

void bootstrap_turn(struct bootstrap *bootstrap)
{
    if (bootstrap->under_way) {
        struct replica_view view;
        replica_view(bootstrap->context->replica, &view);
        if (view.state != REPLICA_STATE_RUNNING || view.bootstrapping) {
            return;
        }
        bootstrap->under_way = false;
        LOG_EVENT(bootstrap->context->log, LOG_LEVEL_INFO, "cluster_born",
                  log_id("node_id", view.node_id));
    }
    answer_all(bootstrap, STATUS_OK);
}

void bootstrap_abort(struct bootstrap *bootstrap)
{
    answer_all(bootstrap, STATUS_UNKNOWN);
}

static void answer_all(struct bootstrap *bootstrap, enum status status)
{
    bootstrap->caller_count = 0;
    struct list *link;
    while ((link = list_pop(&bootstrap->callers)) != nullptr) {
        struct init_call *waiter = CONTAINER_OF(link, struct init_call, link);
        waiter->cb(waiter->call, status, waiter->late ? TEXT_LATE : nullptr);
        free(waiter);
    }
}
