/* Tracks this node's membership and the members' roles, and submits reconfigurations.
 *
 * A node without a log knows only from the file `member` that it was once a member. A node that was
 * removed while it was down must not ask to be added again, because a removed id never returns. */
#include "node/cluster/base/roster.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "fsm/base/alloc.h"
#include "fsm/base/check.h"
#include "fsm/base/units.h"
#include "node/membership/view.h"
#include "node/net/link/link_frame.h"
#include "node/net/peer_frame.h"

#define MEMBER_FILE_LEN_MAX 256u

/* A reconfiguration times out this long before the caller's deadline, so that the caller still
 * receives the reason. */
#define RECONFIG_MARGIN_NS (50u * NS_PER_MS)

#define FULL_NS (60 * NS_PER_S) /* interval between `cluster_full` log lines */
static_assert(REPLICA_MEMBERS_MAX == 64u, "as ROSTER_WHY_FULL has it");

struct roster {
    struct context *context;
    struct address_book *book;
    struct peer_table *peers; /* borrowed from the address book */
    struct atomic_file *file;
    bool admitted;
    bool excluded;
    struct replica_member announced[REPLICA_MEMBERS_MAX];
    unsigned announced_count;
    uint64_t full_logged_ns; /* when `cluster_full` was last logged; 0: never */
    uint64_t rewrite_ns;     /* when to repeat a failed write of the file; 0: none has failed */
};

struct pending_reconfig {
    struct reconfig_call reconfig;
    context_done_cb cb;
    void *call;
};

/* A pending removal of a dead member, which makes room for a joining node. */
struct removal {
    struct roster *roster;
    uint64_t removed_id;
    uint64_t joiner_id;
};

static void membership_text(const struct roster *roster, struct buf *out);
static void save_membership(struct roster *roster);
static void on_member_written(void *ctx, int error);
static void on_removed(void *ctx, enum status status);
static void learn_roles(struct roster *roster, const struct frame_peer *reported, uint32_t count);
static void on_reconfig_done(struct reconfig_call *call, enum status status, const char *text);

struct roster *roster_create(struct context *context, struct address_book *book)
{
    struct roster *roster = xmalloc(sizeof *roster);
    *roster = (struct roster){.context = context, .book = book, .peers = address_book_peers(book)};
    return roster;
}

void roster_destroy(struct roster *roster)
{
    free(roster);
}

/* --- this node */

void roster_load(struct roster *roster)
{
    CHECK(roster->file == nullptr);
    char path[CONTEXT_PATH_LEN];
    context_path(roster->context, "member", path);
    roster->file = atomic_file_create(roster->context->loop, path, on_member_written, roster);
    struct buf text;
    struct buf expected;
    buf_init(&text, MEMBER_FILE_LEN_MAX);
    buf_init(&expected, MEMBER_FILE_LEN_MAX);
    membership_text(roster, &expected);
    bool absent = false;
    roster->admitted =
        context_read(roster->context, path, CONTEXT_ADVICE_REPLACE, &text, &absent) == STATUS_OK &&
        slice_equal(buf_slice(&text), buf_slice(&expected));
    buf_deinit(&text);
    buf_deinit(&expected);
}

struct atomic_file *roster_file(const struct roster *roster)
{
    return roster->file;
}

bool roster_is_admitted(const struct roster *roster)
{
    return roster->admitted;
}

void roster_set_admitted(struct roster *roster, bool admitted)
{
    bool is_new = admitted && !roster->admitted;
    roster->admitted = admitted;
    if (is_new) {
        dispatch_admitted(roster->context->dispatch);
        save_membership(roster);
    }
}

bool roster_is_excluded(const struct roster *roster)
{
    return roster->excluded;
}

void roster_set_excluded(struct roster *roster, bool excluded)
{
    roster->excluded = excluded;
}

static void membership_text(const struct roster *roster, struct buf *out)
{
    struct replica_view view;
    replica_view(roster->context->replica, &view);
    char identity[LINK_IDENTITY_TEXT_LEN];
    link_identity_text(&view.identity, identity);
    char text[LINK_IDENTITY_TEXT_LEN + 64];
    int len =
        snprintf(text, sizeof text, "%016" PRIx64 " is a member of %s\n", view.node_id, identity);
    buf_append(out, text, (size_t)len);
}

static void save_membership(struct roster *roster)
{
    struct buf text;
    buf_init(&text, MEMBER_FILE_LEN_MAX);
    membership_text(roster, &text);
    atomic_file_write(roster->file, buf_slice(&text));
    buf_deinit(&text);
}

/* Called when the file `member`, which records that this node was admitted, has been written. A
 * failure stops nothing: without the file, the node merely fails to notice if it is removed from
 * the cluster while it is down. */
static void on_member_written(void *ctx, int error)
{
    struct roster *roster = ctx;
    if (error != 0) {
        roster->rewrite_ns = loop_now_ns(roster->context->loop) + CONTEXT_REWRITE_NS;
        LOG_EVENT(roster->context->log, LOG_LEVEL_WARN, "member_file_unwritten",
                  log_text("why", strerror(error)));
    }
}

/* --- members */

/* Copies the members of this node's Raft configuration and returns their number. Returns 0 on a
 * spare: it receives no log entries, so any configuration that it has is out of date. */
unsigned roster_configuration(const struct roster *roster,
                              struct replica_member out_members[REPLICA_MEMBERS_MAX])
{
    struct dispatch_view known = {0};
    if (roster->context->dispatch != nullptr) {
        dispatch_view(roster->context->dispatch, &known);
    }
    bool outdated = known.spare || roster->context->view.table_stale;
    return outdated ? 0 : replica_members(roster->context->replica, out_members);
}

unsigned roster_announced(const struct roster *roster,
                          struct replica_member out_members[REPLICA_MEMBERS_MAX])
{
    CHECK(roster->announced_count <= REPLICA_MEMBERS_MAX);
    memcpy(out_members, roster->announced, sizeof roster->announced);
    return roster->announced_count;
}

void roster_forget_announced(struct roster *roster)
{
    roster->announced_count = 0;
}

unsigned roster_members(const struct roster *roster,
                        struct replica_member out_members[REPLICA_MEMBERS_MAX])
{
    unsigned count = roster_configuration(roster, out_members);
    return count > 0 ? count : roster_announced(roster, out_members);
}

enum role roster_role_of(const struct roster *roster, uint64_t id)
{
    struct replica_member members[REPLICA_MEMBERS_MAX];
    unsigned count = replica_members(roster->context->replica, members);
    return view_role_of(members, count, id);
}

bool roster_is_member(const struct roster *roster, uint64_t id)
{
    return roster_role_of(roster, id) != ROLE_NONE;
}

bool roster_has_role(const struct roster *roster, uint64_t id)
{
    struct replica_member members[REPLICA_MEMBERS_MAX];
    unsigned count = roster_configuration(roster, members);
    bool found = false;
    for (unsigned i = 0; i < count; i++) {
        found = found || members[i].id == id;
    }
    for (unsigned i = 0; i < roster->announced_count; i++) {
        found = found || roster->announced[i].id == id;
    }
    return found;
}

bool roster_is_full(const struct roster *roster)
{
    struct replica_member members[REPLICA_MEMBERS_MAX];
    unsigned count = roster_members(roster, members);
    return (roster->excluded && !roster->admitted) || count >= REPLICA_MEMBERS_MAX;
}

void roster_log_full(struct roster *roster, uint64_t refused_id)
{
    uint64_t now_ns = loop_now_ns(roster->context->loop);
    if (roster->full_logged_ns == 0 || now_ns - roster->full_logged_ns >= FULL_NS) {
        roster->full_logged_ns = now_ns;
        LOG_EVENT(roster->context->log, LOG_LEVEL_WARN, "cluster_full",
                  log_id("refused", refused_id), log_text("why", ROSTER_WHY_FULL));
    }
}

enum status roster_make_room(struct roster *roster, uint64_t joiner_id)
{
    uint64_t dead_id = dispatch_eviction_candidate(roster->context->dispatch, joiner_id);
    if (dead_id == 0) {
        roster_log_full(roster, joiner_id);
        return STATUS_LIMIT;
    }
    struct removal *removal = xcalloc(1, sizeof *removal);
    *removal = (struct removal){.roster = roster, .removed_id = dead_id, .joiner_id = joiner_id};
    if (replica_assign(roster->context->replica, dead_id, ROLE_NONE, on_removed, removal) !=
        STATUS_OK) {
        free(removal); /* probably another change is pending; the next request retries */
    }
    return STATUS_BUSY;
}

/* Called when the removal of a dead member, to make room for a joining node, has ended. Logs the
 * removal only if it was committed, since it may otherwise never take effect. */
static void on_removed(void *ctx, enum status status)
{
    struct removal *removal = ctx;
    bool routine = node_id_is_ephemeral(removal->removed_id);
    if (status == STATUS_OK) {
        LOG_EVENT(removal->roster->context->log, routine ? LOG_LEVEL_INFO : LOG_LEVEL_WARN,
                  routine ? "ephemeral_member_removed" : "dead_member_removed",
                  log_id("node_id", removal->removed_id), log_id("newcomer", removal->joiner_id));
    }
    free(removal);
}

/* --- PEERS frames */

void roster_announce(struct roster *roster)
{
    for (uint32_t i = 0; i < roster->peers->count; i++) {
        if (links_peer_up(roster->context->links, roster->peers->items[i].id)) {
            roster_announce_to(roster, roster->peers->items[i].id);
        }
    }
}

/* Sends one peer the members' roles and addresses, if this node is the leader; only the leader's
 * view is authoritative. The leader includes itself, since the receiver uses the frame to list all
 * members. */
void roster_announce_to(struct roster *roster, uint64_t peer_id)
{
    struct replica_view view;
    replica_view(roster->context->replica, &view);
    if (!view.leader) {
        return;
    }
    struct replica_member members[REPLICA_MEMBERS_MAX];
    unsigned member_count = replica_members(roster->context->replica, members);
    struct frame_peer *known = xcalloc(PEER_TABLE_MAX + 1, sizeof *known);
    uint32_t count = 0;
    known[count++] = (struct frame_peer){
        .id = view.node_id,
        .role = (uint8_t)view_role_of(members, member_count, view.node_id),
        .address = slice_text(links_address(roster->context->links)),
    };
    for (uint32_t i = 0; i < roster->peers->count && count < PEER_FRAME_PEERS_MAX; i++) {
        const struct peer *peer = &roster->peers->items[i];
        known[count++] = (struct frame_peer){
            .id = peer->id,
            .role = (uint8_t)view_role_of(members, member_count, peer->id),
            .address = slice_text(peer->address),
        };
    }
    struct buf payload;
    buf_init(&payload, FRAME_LEN_MAX);
    frame_peers_encode(known, count, &payload);
    address_book_send(roster->book, peer_id, FRAME_TYPE_PEERS, false, buf_slice(&payload));
    buf_deinit(&payload);
    free(known);
}

void roster_receive(struct roster *roster, struct slice payload)
{
    struct frame_peer *reported = xcalloc(PEER_TABLE_MAX, sizeof *reported);
    uint32_t count = 0;
    if (frame_peers_decode(payload, PEER_TABLE_MAX, reported, &count) != STATUS_OK) {
        count = 0;
    }
    learn_roles(roster, reported, count);
    for (uint32_t i = 0; i < count; i++) {
        char address[PEER_ADDRESS_LEN_MAX];
        if (reported[i].address.len < sizeof address) {
            memcpy(address, reported[i].address.base, reported[i].address.len);
            address[reported[i].address.len] = '\0';
            address_book_learn(roster->book, reported[i].id, address, false);
        }
    }
    free(reported);
}

/* Stores the roles from a PEERS frame. A frame without any role is not from a leader, and changes
 * nothing. */
static void learn_roles(struct roster *roster, const struct frame_peer *reported, uint32_t count)
{
    unsigned members = 0;
    struct replica_member known[REPLICA_MEMBERS_MAX];
    for (uint32_t i = 0; i < count && members < REPLICA_MEMBERS_MAX; i++) {
        if (reported[i].role >= ROLE_SPARE && reported[i].role <= ROLE_VOTER) {
            known[members++] = (struct replica_member){
                .id = reported[i].id,
                .role = (enum role)reported[i].role,
            };
        }
    }
    if (members > 0) {
        memcpy(roster->announced, known, members * sizeof known[0]);
        roster->announced_count = members;
    }
}

/* --- reconfiguration */

enum status roster_reconfigure(struct roster *roster, const struct reconfig_request *request,
                               uint64_t deadline_ns, context_done_cb cb, void *call)
{
    if (roster->context->phase != NODE_PHASE_RUNNING) {
        return STATUS_CLOSING;
    }
    struct pending_reconfig *pending = xcalloc(1, sizeof *pending);
    *pending = (struct pending_reconfig){
        .reconfig = {.request = *request,
                     .deadline_ns = sub_or_zero_u64(deadline_ns, RECONFIG_MARGIN_NS),
                     .on_done = on_reconfig_done},
        .cb = cb,
        .call = call,
    };
    enum status st = dispatch_reconfigure(roster->context->dispatch, &pending->reconfig);
    if (st != STATUS_OK) {
        free(pending);
    }
    return st;
}

static void on_reconfig_done(struct reconfig_call *call, enum status status, const char *text)
{
    struct pending_reconfig *pending = CONTAINER_OF(call, struct pending_reconfig, reconfig);
    pending->cb(pending->call, status, text);
    free(pending);
}

void roster_turn(struct roster *roster)
{
    struct context *context = roster->context;
    if (context->phase == NODE_PHASE_RUNNING && roster->admitted && roster->rewrite_ns != 0 &&
        loop_now_ns(context->loop) >= roster->rewrite_ns) {
        roster->rewrite_ns = 0;
        save_membership(roster);
    }
    struct dispatch_view known;
    dispatch_view(context->dispatch, &known);
    if (context->phase != NODE_PHASE_RUNNING || !(known.left || known.removed)) {
        return;
    }
    if (known.left) {
        context->has_left = true;
        log_event(context->log, LOG_LEVEL_INFO, "left");
    } else {
        LOG_EVENT(context->log, LOG_LEVEL_ERROR, "removed",
                  log_text("why", "the cluster has removed this node, and its id can't be reused: "
                                  "if `tenure cluster members` on another host shows a leader and "
                                  "not this node, join again with an empty data directory"));
    }
    context_stop(context, known.left ? NODE_EXIT_STOPPED : NODE_EXIT_REFUSED);
}
