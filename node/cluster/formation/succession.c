/* Has the leader remove the member that this node was before it was emptied. */
#include "node/cluster/formation/succession.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/base/units.h"
#include "node/membership/view.h"

/* The timeout of a request to remove the id that this node had before it lost its data. After the
 * timeout the request is repeated. */
#define RECONFIG_NS (10 * NS_PER_S)

/* The longest that a new node waits to be made a standby. The leader may never do that, as when the
 * node's disk is full. */
#define STANDBY_NS_MAX (5 * NS_PER_S)

struct succession {
    struct context *context;
    struct roster *roster;
    struct discovery *discovery;
    uint64_t removing_id; /* the member whose removal is pending; 0: none */
    bool complete;
    bool began_empty; /* this process started with an empty data directory */
    bool was_ready;
    uint64_t admitted_ns; /* when this process first knew that it is a member; 0: not yet */
};

static bool awaits_role(const struct succession *succession);
static bool awaits_table(const struct succession *succession);
static uint64_t find_predecessor(const struct succession *succession, enum role role_min);
static bool is_predecessor(const struct context *context, const struct member_about *about);
static void on_done(void *call, enum status status, const char *text);

struct succession *succession_create(struct context *context, struct roster *roster,
                                     struct discovery *discovery)
{
    struct succession *succession = xmalloc(sizeof *succession);
    *succession = (struct succession){.context = context, .roster = roster, .discovery = discovery};
    return succession;
}

void succession_destroy(struct succession *succession)
{
    free(succession);
}

bool succession_tick(struct succession *succession, uint64_t now_ns)
{
    if (succession->removing_id != 0) {
        return true;
    }
    struct reconfig_request request = {.kind = RECONFIG_KIND_REMOVE,
                                       .id = find_predecessor(succession, ROLE_SPARE)};
    if (request.id != 0 && roster_reconfigure(succession->roster, &request, now_ns + RECONFIG_NS,
                                              on_done, succession) == STATUS_OK) {
        succession->removing_id = request.id;
    }
    return request.id != 0;
}

/* Checks whether this node has finished replacing a voter. The leader promotes the new voter before
 * it demotes the old one (roles.h), so an even number of voters means that a replacement is half
 * done. That test works even if the old voter had another name. */
void succession_turn(struct succession *succession)
{
    const struct context *context = succession->context;
    struct dispatch_view known;
    dispatch_view(context->dispatch, &known);
    succession->began_empty |= context->view.state == REPLICA_STATE_EMPTY;
    if (succession->admitted_ns == 0 && roster_is_admitted(succession->roster)) {
        succession->admitted_ns = loop_now_ns(context->loop);
    }
    succession->was_ready |= known.ready && !succession_is_pending(succession);
    /* The log of a spare may end before the entry that took its vote. */
    if (succession->complete && context->view.role == ROLE_VOTER && !known.spare) {
        return;
    }
    struct replica_view view;
    replica_view(context->replica, &view);
    succession->complete = false;
    if (view.role != ROLE_VOTER || view.changing) {
        return;
    }
    struct replica_member members[REPLICA_MEMBERS_MAX];
    unsigned count = roster_configuration(succession->roster, members);
    unsigned voters = 0;
    for (unsigned i = 0; i < count; i++) {
        voters += members[i].role == ROLE_VOTER ? 1 : 0;
    }
    succession->complete =
        known.ready && voters % 2 == 1 &&
        (context->config.bootstrap_expect == 0 || find_predecessor(succession, ROLE_VOTER) == 0);
}

bool succession_is_complete(const struct succession *succession)
{
    return succession->complete;
}

bool succession_is_pending(const struct succession *succession)
{
    const struct config *config = &succession->context->config;
    if (succession->was_ready || succession->complete || config->ephemeral || config->no_vote ||
        discovery_gossip(succession->discovery) == nullptr) {
        return false;
    }
    return (config->bootstrap_expect > 0 && find_predecessor(succession, ROLE_VOTER) != 0) ||
           (succession->began_empty && awaits_role(succession)) || awaits_table(succession);
}

/* Returns true if this node has no table although the leader has made it a standby, or is about to
 * because the node is new and standbys are lacking. Until it has one, it can take over no vote. */
static bool awaits_table(const struct succession *succession)
{
    const struct context *context = succession->context;
    struct dispatch_view known;
    dispatch_view(context->dispatch, &known);
    if ((context->view.role >= ROLE_STANDBY && !known.spare) || context->view.disk_stalled) {
        return false; /* with a stalled disk it serves through the others, as a sidecar does */
    }
    struct replica_member members[REPLICA_MEMBERS_MAX];
    unsigned count = roster_announced(succession->roster, members);
    if (view_role_of(members, count, context->view.node_id) >= ROLE_STANDBY) {
        return true;
    }
    struct dispatch_health health;
    dispatch_health(context->dispatch, &health);
    bool is_new = succession->began_empty && !roster_is_excluded(succession->roster) &&
                  (succession->admitted_ns == 0 ||
                   loop_now_ns(context->loop) - succession->admitted_ns < STANDBY_NS_MAX);
    return is_new && (health.leader_conditions & FRAME_CONDITION_LACKS_STANDBY) != 0;
}

static bool is_listed(const struct members_view *view, uint64_t id)
{
    const struct swim_member *member = swim_find(view->swim, id);
    return member != nullptr && member->about.listed;
}

/* Returns true if the leader has yet to admit this node, or to complete its promotion. A listed
 * node is due the vote of a voter that is down or unlisted. It does not wait for a cluster with
 * fewer voters than listed nodes to grow, since that may need a further node. */
static bool awaits_role(const struct succession *succession)
{
    struct configured_member configuration[CONFIGURED_MEMBERS_MAX];
    struct members_view view;
    discovery_members(succession->discovery, configuration, &view);
    bool is_member = false;
    bool is_vote_due = false;
    bool has_unlisted = false;
    unsigned voters = 0;
    for (unsigned i = 0; i < view.configuration_count; i++) {
        const struct configured_member *member = &configuration[i];
        bool is_self = member->id == view.self_id;
        is_member |= is_self;
        if (member->role == ROLE_VOTER) {
            voters++;
            is_vote_due |= is_self || !member->link_up;
            has_unlisted |= !is_listed(&view, member->id);
        }
    }
    is_vote_due |= has_unlisted && voters >= succession->context->config.bootstrap_expect;
    return is_member ? is_vote_due && is_listed(&view, view.self_id)
                     : !roster_is_excluded(succession->roster);
}

/* Returns the id of a predecessor (a member that this node was before it lost its data) whose role
 * is at least `role_min`. Returns 0 if there is none, or if this node is not a member yet. An
 * ephemeral node may share its name with any other. */
static uint64_t find_predecessor(const struct succession *succession, enum role role_min)
{
    if (discovery_gossip(succession->discovery) == nullptr) {
        return 0;
    }
    struct configured_member configuration[CONFIGURED_MEMBERS_MAX];
    struct members_view view;
    discovery_members(succession->discovery, configuration, &view);
    bool configured = false;
    uint64_t found_id = 0;
    for (unsigned i = 0; i < view.configuration_count; i++) {
        const struct swim_member *member = swim_find(view.swim, configuration[i].id);
        if (configuration[i].id == view.self_id) {
            configured = true;
        } else if (!configuration[i].link_up && configuration[i].role >= role_min &&
                   !node_id_is_ephemeral(configuration[i].id) && member != nullptr &&
                   is_predecessor(succession->context, &member->about)) {
            found_id = configuration[i].id;
        }
    }
    return configured ? found_id : 0;
}

/* Returns true if `about` describes an earlier incarnation of this node: it has the same name or,
 * if neither has a configured name, the same address. Names come first because addresses pass from
 * one container to another. A default name is recognized by its colon. */
static bool is_predecessor(const struct context *context, const struct member_about *about)
{
    if (context->config.name[0] != '\0') {
        return strcmp(about->name, context->config.name) == 0;
    }
    bool unnamed = about->name[0] == '\0' || strchr(about->name, ':') != nullptr;
    bool fixed = strcmp(context->config.advertise, links_address(context->links)) == 0 ||
                 context->config.advertise[0] == '\0';
    return unnamed && fixed && strcmp(about->address, links_address(context->links)) == 0;
}

static void on_done(void *call, enum status status, const char *text)
{
    struct succession *succession = call;
    LOG_EVENT(succession->context->log, status == STATUS_OK ? LOG_LEVEL_INFO : LOG_LEVEL_DEBUG,
              status == STATUS_OK ? "predecessor_removed" : "predecessor_stays",
              log_id("member", succession->removing_id),
              log_text("why", text != nullptr ? text : ""));
    succession->removing_id = 0;
}
