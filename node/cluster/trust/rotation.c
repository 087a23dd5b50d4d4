/* Other keys for gossip, and another authority for certificates, without a stop.
 *
 *     one ──► a second one is accepted ──► and used ──► the first one counts no more
 *
 * The leader takes each step when members have the last one on their disks and use it, which each
 * says over its links (GOSSIP), and tells all. So whoever leads next goes on from what it hears.
 *
 * A gossip key waits for members that are linked: who is away needs no gossip to come back, it gets
 * the keys over its first link. An authority waits for all, since who is away could believe nobody
 * and would not be believed; one that won't come back has to be removed.
 *
 * The wish may be any member's, which asks until it sees the first step, and knows by the last one
 * that it is done; so it outlives leaders. */
#include <stdlib.h>

#include "fsm/base/check.h"
#include "fsm/base/units.h"
#include "fsm/invites.h"
#include "node/server/node_internal.h"

#define CALLERS_MAX 64u

/* Who was let in asks to be a member within a second or two. */
#define NEWCOMER_NS (10 * NS_PER_S)

struct caller {
    struct list link;
    service_later_cb cb;
    void *call;
};

static enum status wish(struct node *node, enum rotation_kind kind, const char **out_detail,
                        const struct caller *caller);
static bool is_wanted(const struct node *node, enum rotation_kind kind);
static bool may_step(const struct node *node, const struct replica_view *view,
                     enum rotation_kind kind);
static bool expects_newcomer(const struct node *node);
static bool all_have(const struct node *node, const struct replica_view *view, bool absent_too);
static void step(struct node *node, const struct replica_view *view, enum rotation_kind kind);
static enum credentials_rotation state_of(const struct node *node, enum rotation_kind kind);
static void answer_callers(struct node *node, enum rotation_kind kind, enum status status);

/* --- who wants it ----------------------------------------------------------------------------- */

enum status node_rotate_keys(void *ctx, const char **out_detail, service_later_cb cb, void *call)
{
    return wish(ctx, ROTATION_KIND_GOSSIP_KEY, out_detail,
                &(struct caller){.cb = cb, .call = call});
}

enum status node_rotate_authority(void *ctx, const char **out_detail, service_later_cb cb,
                                  void *call)
{
    const struct node *node = ctx;
    if (is_wanted(node, ROTATION_KIND_AUTHORITY)) {
        *out_detail = "the authority is being changed already: `tenure status` names the members "
                      "that it waits for";
        return STATUS_HINDERED;
    }
    return wish(ctx, ROTATION_KIND_AUTHORITY, out_detail, &(struct caller){.cb = cb, .call = call});
}

static enum status wish(struct node *node, enum rotation_kind kind, const char **out_detail,
                        const struct caller *caller)
{
    struct rotation *rotation = &node->rotations[kind];
    struct replica_view view;
    replica_view(node->replica, &view);
    if (!node_config_sealed(&node->config)) {
        *out_detail = "without TLS there are no keys";
        return STATUS_NO_TLS;
    }
    if (view.state != REPLICA_STATE_RUNNING || node->phase != NODE_PHASE_RUNNING) {
        bool early = node->phase == NODE_PHASE_RUNNING && view.state == REPLICA_STATE_EMPTY;
        return early ? STATUS_UNINITIALISED : STATUS_CLOSING;
    }
    if (rotation->caller_count >= CALLERS_MAX) {
        *out_detail = "64 requests wait for other keys already, which are on their way";
        return STATUS_OVERLOADED;
    }
    struct caller *waiting = malloc(sizeof *waiting);
    CHECK(waiting != NULL);
    *waiting = *caller;
    list_init(&waiting->link);
    list_append(&rotation->callers, &waiting->link);
    rotation->caller_count++;
    if (rotation->wish == ROTATION_WISH_NONE) {
        rotation->wish = ROTATION_WISH_ASKED;
        node_note_rotations(node);
    }
    loop_timer_set(node->upkeep, loop_now_ns(node->loop));
    return STATUS_OK;
}

void node_hear_wish(struct node *node, enum rotation_kind kind)
{
    struct rotation *rotation = &node->rotations[kind];
    if (rotation->wish == ROTATION_WISH_NONE) {
        rotation->wish = ROTATION_WISH_ASKED;
    }
}

void node_note_rotations(struct node *node)
{
    for (unsigned kind = 0; kind < ROTATION_KIND_COUNT; kind++) {
        struct rotation *rotation = &node->rotations[kind];
        bool under_way = state_of(node, kind) != CREDENTIALS_ROTATION_NONE;
        if (rotation->wish == ROTATION_WISH_ASKED && under_way) {
            rotation->wish = ROTATION_WISH_SEEN;
        } else if (rotation->wish == ROTATION_WISH_SEEN && !under_way) {
            rotation->wish = ROTATION_WISH_NONE;
            answer_callers(node, kind, STATUS_OK);
        }
    }
}

void node_end_rotations(struct node *node)
{
    for (unsigned kind = 0; kind < ROTATION_KIND_COUNT; kind++) {
        answer_callers(node, kind, STATUS_UNKNOWN);
    }
}

static void answer_callers(struct node *node, enum rotation_kind kind, enum status status)
{
    struct rotation *rotation = &node->rotations[kind];
    rotation->caller_count = 0;
    struct list *link;
    while ((link = list_pop(&rotation->callers)) != NULL) {
        struct caller *caller = CONTAINER_OF(link, struct caller, link);
        caller->cb(caller->call, status, NULL);
        free(caller);
    }
}

/* --- the leader ------------------------------------------------------------------------------- */

void node_rotate(struct node *node, const struct replica_view *view)
{
    bool key = is_wanted(node, ROTATION_KIND_GOSSIP_KEY);
    bool authority = is_wanted(node, ROTATION_KIND_AUTHORITY);
    if (!view->serving || (!key && !authority)) {
        return;
    }
    if (credentials_claim(&node->credentials, view->term)) {
        node_spread_trust(node, view);
    } else if (key && may_step(node, view, ROTATION_KIND_GOSSIP_KEY)) {
        step(node, view, ROTATION_KIND_GOSSIP_KEY);
    } else if (authority && may_step(node, view, ROTATION_KIND_AUTHORITY)) {
        step(node, view, ROTATION_KIND_AUTHORITY);
    }
}

/* Here, or by what was begun. */
static bool is_wanted(const struct node *node, enum rotation_kind kind)
{
    return state_of(node, kind) != CREDENTIALS_ROTATION_NONE ||
           node->rotations[kind].wish == ROTATION_WISH_ASKED;
}

/* To accept one authority more shuts nobody out. */
static bool may_step(const struct node *node, const struct replica_view *view,
                     enum rotation_kind kind)
{
    if (kind == ROTATION_KIND_GOSSIP_KEY) {
        return all_have(node, view, false);
    }
    bool begun = node->credentials.authority_rotation != CREDENTIALS_ROTATION_NONE;
    return node->credentials.authority_key.len > 0 && all_have(node, view, begun) &&
           !(begun && expects_newcomer(node));
}

/* Somebody who was let in has a certificate and is no member yet: we would wait for it. Who was
 * removed since looks the same, which is why this ends. */
static bool expects_newcomer(const struct node *node)
{
    const struct invites *invites = fsm_invites(replica_fsm(node->replica));
    bool lately = loop_now_ns(node->loop) - node->newcomer_ns < NEWCOMER_NS;
    for (unsigned i = 0; i < invites->count && lately; i++) {
        const struct invite *invite = &invites->items[i];
        for (uint32_t j = 0; j < invite->node_count; j++) {
            if (!node_is_member(node, invite->nodes[j])) {
                return true;
            }
        }
    }
    return false;
}

static bool all_have(const struct node *node, const struct replica_view *view, bool absent_too)
{
    uint64_t version = node->credentials.trust_version;
    struct replica_member members[REPLICA_MEMBERS_MAX];
    unsigned count = replica_members(node->replica, members);
    for (unsigned i = 0; i < count; i++) {
        const struct peer *peer = peer_table_find(&node->peers, members[i].id);
        bool has = members[i].id == view->node_id ? node->trust_settled == version
                                                  : peer != NULL && peer->trust_version == version;
        if (!has && (absent_too || members[i].id == view->node_id ||
                     links_peer_up(node->links, members[i].id))) {
            return false;
        }
    }
    return true;
}

static void step(struct node *node, const struct replica_view *view, enum rotation_kind kind)
{
    struct credentials *credentials = &node->credentials;
    bool key = kind == ROTATION_KIND_GOSSIP_KEY;
    if (key) {
        credentials_rotate(credentials, view->term);
    } else {
        credentials_rotate_authority(credentials, view->identity.id, node_stamp_s(node),
                                     view->term);
    }
    LOG_EVENT(node->log, LOG_LEVEL_INFO, key ? "keys_rotating" : "authority_rotating",
              log_u64("step", (uint64_t)state_of(node, kind)),
              log_u64("version", credentials->trust_version));
    node_spread_trust(node, view);
    node_note_rotations(node);
}

static enum credentials_rotation state_of(const struct node *node, enum rotation_kind kind)
{
    return kind == ROTATION_KIND_GOSSIP_KEY ? node->credentials.rotation
                                            : node->credentials.authority_rotation;
}
