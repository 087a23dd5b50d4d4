/* Handles the claims by which an emptied node learns that it still counts as a member. */
#include "node/cluster/formation/member_claims.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "fsm/base/alloc.h"
#include "fsm/base/digits.h"

#define TEXT_LEN 256u

/* Before it bootstraps, a node waits a fixed time for an existing cluster to contact it. One call
 * of member_claims_listen() counts at most this much towards that time, since a longer gap between
 * calls may be a pause of the process, during which it received nothing. */
#define LISTEN_STEP_NS_MAX (1 * NS_PER_S)

struct member_claims {
    struct context *context;
    struct roster *roster;
    uint64_t listen_left_ns;
    /* When member_claims_listen() last added to the time waited for a cluster to contact this node;
     * 0 if the wait has not begun. */
    uint64_t listened_ns;
    char why_claimed[TEXT_LEN];
    uint64_t claimed_until_ns;
    char conflict[TEXT_LEN];
    uint64_t conflict_until_ns;
};

static bool keeps_log(enum role role);
static bool is_rebuilding(const struct context *context, unsigned voters);
static void note_conflict(struct member_claims *claims);

struct member_claims *member_claims_create(struct context *context, struct roster *roster)
{
    struct member_claims *claims = xmalloc(sizeof *claims);
    *claims = (struct member_claims){
        .context = context, .roster = roster, .listen_left_ns = MEMBER_CLAIMS_LISTEN_NS};
    return claims;
}

void member_claims_destroy(struct member_claims *claims)
{
    free(claims);
}

/* Returns true if this node, when it dials `peer_id`, should tell it that it belongs to this
 * cluster, which keeps an emptied node from bootstrapping. 0 stands for a seed (an address from
 * --join or a token), which may lead to a member's new address. A seed is told only while a voter
 * or standby is unreachable, since a stale seed could otherwise never bootstrap. */
bool member_claims_covers(const struct member_claims *claims, uint64_t peer_id)
{
    const struct context *context = claims->context;
    struct replica_member members[REPLICA_MEMBERS_MAX];
    unsigned count =
        context->replica != nullptr ? roster_configuration(claims->roster, members) : 0;
    bool may_claim = false;
    bool expected = false;
    unsigned voters = 0;
    for (unsigned i = 0; i < count; i++) {
        uint64_t id = members[i].id;
        voters += members[i].role == ROLE_VOTER ? 1 : 0;
        if (id == context->view.node_id) {
            may_claim = keeps_log(members[i].role);
        } else if (peer_id != 0) {
            expected = expected || (id == peer_id && !node_id_is_ephemeral(id));
        } else {
            expected =
                expected || (keeps_log(members[i].role) && !links_peer_up(context->links, id));
        }
    }
    bool lasting_peer = peer_id != 0 && !node_id_is_ephemeral(peer_id);
    return may_claim && (expected || (lasting_peer && is_rebuilding(context, voters)));
}

/* Returns true from a recovery until the cluster has its voters again. The peers that this node
 * still dials then include the members that the recovery left behind, whose hosts are about to
 * start with empty disks. */
static bool is_rebuilding(const struct context *context, unsigned voters)
{
    const struct fsm *fsm = replica_fsm(context->replica);
    return context->view.identity.generation > 1 && fsm != nullptr && fsm_bootstrapped(fsm) &&
           voters < fsm_settings(fsm)->voters_wanted;
}

static bool keeps_log(enum role role)
{
    return role == ROLE_VOTER || role == ROLE_STANDBY;
}

void member_claims_on_claimed(struct member_claims *claims,
                              const uint8_t cluster_id[CLUSTER_ID_LEN], const char *host)
{
    struct context *context = claims->context;
    struct replica_view view;
    replica_view(context->replica, &view);
    if (context->config.ephemeral || memcmp(cluster_id, view.identity.id, CLUSTER_ID_LEN) == 0) {
        return;
    }
    char id[2 * CLUSTER_ID_LEN + 1];
    hex_encode(cluster_id, CLUSTER_ID_LEN, id);
    host = host[0] != '\0' ? host : "another host";
    if (view.state != REPLICA_STATE_EMPTY) {
        (void)snprintf(claims->conflict, sizeof claims->conflict,
                       "A node of another cluster, %s, calls this node from %.64s as one of its "
                       "members",
                       id, host);
        note_conflict(claims);
        return;
    }
    uint64_t now_ns = loop_now_ns(context->loop);
    /* The first caller stays in the text, so that several callers do not fill the log. */
    if (now_ns >= claims->claimed_until_ns) {
        (void)snprintf(claims->why_claimed, sizeof claims->why_claimed,
                       "cluster %s calls this node from %.64s as one of its members: join it with "
                       "a token from `tenure cluster invite`, or stop its nodes",
                       id, host);
        LOG_EVENT(context->log, LOG_LEVEL_INFO, "claimed", log_text("cluster", id),
                  log_text("host", host));
    }
    claims->claimed_until_ns = now_ns + MEMBER_CLAIMS_VALID_NS;
    claims->listen_left_ns = MEMBER_CLAIMS_LISTEN_NS;
}

void member_claims_on_other_cluster(struct member_claims *claims, const char *address)
{
    (void)snprintf(claims->conflict, sizeof claims->conflict,
                   "A node of another cluster answers at %.64s, where this cluster expects one of "
                   "its members",
                   address);
    note_conflict(claims);
}

static void note_conflict(struct member_claims *claims)
{
    uint64_t now_ns = loop_now_ns(claims->context->loop);
    if (now_ns >= claims->conflict_until_ns) {
        LOG_EVENT(claims->context->log, LOG_LEVEL_ERROR, "two_clusters",
                  log_text("why", claims->conflict));
    }
    claims->conflict_until_ns = now_ns + MEMBER_CLAIMS_VALID_NS;
}

const char *member_claims_why_claimed(const struct member_claims *claims)
{
    bool valid = loop_now_ns(claims->context->loop) < claims->claimed_until_ns;
    return valid ? claims->why_claimed : nullptr;
}

/* Returns true once this node has waited long enough for an existing cluster to contact it, and
 * none counts it as a member. The wait runs only while this node has an address, since it accepts
 * no connection before. */
bool member_claims_listen(struct member_claims *claims)
{
    uint64_t now_ns = loop_now_ns(claims->context->loop);
    if (claims->listened_ns != 0) {
        uint64_t step_ns = min_u64(now_ns - claims->listened_ns, LISTEN_STEP_NS_MAX);
        claims->listen_left_ns = sub_or_zero_u64(claims->listen_left_ns, step_ns);
    }
    claims->listened_ns = links_address(claims->context->links)[0] != '\0' ? now_ns : 0;
    return claims->listen_left_ns == 0 && member_claims_why_claimed(claims) == nullptr;
}

const char *member_claims_conflict(const struct member_claims *claims)
{
    bool valid = loop_now_ns(claims->context->loop) < claims->conflict_until_ns;
    return valid ? claims->conflict : nullptr;
}
