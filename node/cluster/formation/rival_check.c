/* Looks for another cluster with the same bootstrap secret at the addresses of --join. */
#include "node/cluster/formation/rival_check.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "fsm/base/alloc.h"
#include "node/cluster/formation/bootstrap_round.h"

#define TEXT_LEN 480u
/* The pause between two rounds of asking the nodes of --join which cluster they are in. */
#define PAUSE_NS (500 * NS_PER_MS)
/* The shorter pause between two rounds of asking the nodes of --join, used while the first lookup
 * of a host name is pending. */
#define SOON_NS (50 * NS_PER_MS)

/* How long the check for a second cluster waits for the host names of --join to resolve. A hanging
 * name server delays the first grant after a start by this much. */
#define LOOKUP_NS_MAX (2 * NS_PER_S)

/* A second cluster that stops answering is remembered for RIVAL_CHECK_MEMORY_NS. Each round of
 * questions deducts at most this much from that time, since this process may have been paused. */
#define SILENCE_STEP_NS_MAX (1 * NS_PER_S)

struct rival_check {
    struct context *context;
    struct roster *roster;
    const struct tls_secret *secret;
    /* Asks the nodes of --join which cluster they are in. NULL unless this cluster has a single
     * voter. */
    struct bootstrap_round *round;
    struct buf question;
    /* True once the first check for a second cluster has ended, or none was needed. Until then the
     * node grants no lease. */
    bool has_asked;
    /* When the last round of asking the nodes of --join ended, or the first began. */
    uint64_t round_ns;
    uint64_t begun_ns;
    /* For each address of --join, how much longer a second cluster is assumed to run there; 0 if
     * none is. */
    uint64_t rival_left_ns[BOOTSTRAP_MEMBERS_MAX];
    enum status fence;
    /* A warning about a second cluster at an address of --join; empty if there is none. */
    char conflict[TEXT_LEN];
};

static unsigned count_members_of_single_voter(const struct rival_check *check);
static void begin_rounds(struct rival_check *check);
static void on_round(void *ctx);
static void describe_rival(struct rival_check *check, unsigned idx);

struct rival_check *rival_check_create(struct context *context, struct roster *roster,
                                       const struct tls_secret *secret)
{
    struct rival_check *check = xmalloc(sizeof *check);
    *check = (struct rival_check){.context = context, .roster = roster, .secret = secret};
    buf_init(&check->question, TEXT_LEN);
    bootstrap_record_question_encode(
        &(struct bootstrap_record_question){.list = BOOTSTRAP_RECORD_LIST_NONE}, &check->question);
    return check;
}

void rival_check_destroy(struct rival_check *check)
{
    CHECK(check->round == nullptr);
    buf_deinit(&check->question);
    free(check);
}

void rival_check_update(struct rival_check *check)
{
    struct context *context = check->context;
    if (context->phase == NODE_PHASE_CLOSING || context->failed) {
        return;
    }
    unsigned listed = context->config.join_count;
    unsigned members = listed > 1 ? count_members_of_single_voter(check) : 0;
    if (members == 0) {
        rival_check_abort(check);
        memset(check->rival_left_ns, 0, sizeof check->rival_left_ns);
        check->has_asked = true;
    } else if (check->round == nullptr) {
        begin_rounds(check);
    }
    unsigned rivals = 0;
    unsigned first = 0;
    for (unsigned i = listed; i-- > 0;) {
        if (check->rival_left_ns[i] > 0) {
            rivals++;
            first = i;
        }
    }
    /* Members that are not on the list cannot stand in for an address that a rival has. */
    bool majority = 2 * min_u64(members, listed - rivals) > listed;
    enum status fence = rivals > 0 && !majority ? STATUS_QUARANTINED
                        : check->has_asked      ? STATUS_OK
                                                : STATUS_NOT_SERVING;
    bool was_fenced = check->fence == STATUS_QUARANTINED;
    check->fence = fence;
    check->conflict[0] = '\0';
    if (rivals > 0) {
        describe_rival(check, first);
    }
    if (fence == STATUS_QUARANTINED && !was_fenced) {
        LOG_EVENT(context->log, LOG_LEVEL_ERROR, "two_clusters", log_text("why", check->conflict));
    } else if (fence != STATUS_QUARANTINED && was_fenced) {
        log_event(context->log, LOG_LEVEL_INFO, "granting_resumed");
    }
    dispatch_set_fence(context->dispatch, context->is_disowned ? STATUS_QUARANTINED : fence);
}

/* Returns the number of non-ephemeral members if exactly one member is a voter, and 0 otherwise. */
static unsigned count_members_of_single_voter(const struct rival_check *check)
{
    struct replica_member members[REPLICA_MEMBERS_MAX];
    unsigned count = roster_configuration(check->roster, members);
    unsigned voters = 0;
    unsigned lasting = 0;
    for (unsigned i = 0; i < count; i++) {
        voters += members[i].role == ROLE_VOTER ? 1 : 0;
        lasting += node_id_is_ephemeral(members[i].id) ? 0 : 1;
    }
    return voters == 1 ? lasting : 0;
}

static void begin_rounds(struct rival_check *check)
{
    check->begun_ns = loop_now_ns(check->context->loop);
    check->round_ns = check->begun_ns;
    check->round = bootstrap_round_create(check->context, check->secret, on_round, check);
    bootstrap_round_begin(check->round, buf_slice(&check->question), check->begun_ns);
}

static void on_round(void *ctx)
{
    struct rival_check *check = ctx;
    struct context *context = check->context;
    struct replica_view view;
    replica_view(context->replica, &view);
    uint64_t now_ns = loop_now_ns(context->loop);
    uint64_t step_ns = min_u64(now_ns - check->round_ns, SILENCE_STEP_NS_MAX);
    check->round_ns = now_ns;
    for (unsigned i = 0; i < context->config.join_count; i++) {
        struct bootstrap_record_report report = {0};
        uint64_t *left_ns = &check->rival_left_ns[i];
        if (bootstrap_round_answer(check->round, i, &report) != BOOTSTRAP_ANSWER_OTHER_LIST) {
            *left_ns = sub_or_zero_u64(*left_ns, step_ns);
            continue;
        }
        const struct cluster_identity *theirs = &report.record.identity;
        bool rival =
            theirs->generation != 0 && memcmp(theirs->id, view.identity.id, CLUSTER_ID_LEN) != 0;
        *left_ns = rival ? RIVAL_CHECK_MEMORY_NS : 0;
    }
    check->has_asked = check->has_asked || !bootstrap_round_lacked_lookup(check->round) ||
                       now_ns - check->begun_ns >= LOOKUP_NS_MAX;
    bootstrap_round_begin(check->round, buf_slice(&check->question),
                          now_ns + (check->has_asked ? PAUSE_NS : SOON_NS));
    rival_check_update(check);
}

static void describe_rival(struct rival_check *check, unsigned idx)
{
    const char *effect = check->fence == STATUS_QUARANTINED
                             ? ". This cluster has no majority of --join, and grants nothing"
                             : "";
    (void)snprintf(check->conflict, sizeof check->conflict,
                   "Another cluster answers at %.260s with this node's bootstrap secret, as when a "
                   "snapshot is restored on more than one node%s",
                   check->context->config.join[idx], effect);
}

const char *rival_check_conflict(const struct rival_check *check)
{
    return check->conflict[0] != '\0' ? check->conflict : nullptr;
}

const char *rival_check_why_fenced(const struct rival_check *check)
{
    return check->fence == STATUS_QUARANTINED ? "another cluster answers at an address of --join"
           : check->fence == STATUS_OK        ? nullptr
                                              : "asking the nodes of --join for another cluster";
}

void rival_check_abort(struct rival_check *check)
{
    if (check->round != nullptr) {
        bootstrap_round_close(check->round);
        check->round = nullptr;
    }
}
