/* Gossip within a node: what it is told, and what becomes of what it finds.
 *
 * Gossip has the port of the links, over UDP, and their help: it is told which links are up, and
 * members compare all that they know over them (GOSSIP frames), at once where a link comes up. In
 * return a node dials whoever gossip found, where gossip found it. Whoever has a link up knows the
 * address from that.
 *
 * Nothing here touches a lease, a vote or a term. */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "fsm/base/check.h"
#include "fsm/base/units.h"
#include "fsm/command.h"
#include "node/membership/name_conflict.h"
#include "node/net/peer_frame.h"
#include "node/os/address.h"
#include "node/server/node_internal.h"

/* So long after it met the first member a node may find that its name is somebody else's. Later it
 * stays: who runs is not ended by who comes. */
#define NAME_SETTLES_NS (10 * NS_PER_S)

/* Whoever is said to live for longer does. A machine that lost its disk comes back as a new node,
 * and finds its own ghost. */
#define GHOST_NS (3 * NS_PER_S)

#define TROUBLES_NS (60 * NS_PER_S) /* between lines about what does not get through */

#define REMEMBER_NS (3600 * NS_PER_S) /* ages in the peers file are that exact */

_Static_assert(REPLICA_MEMBERS_MAX <= MEMBERS_SEATS_MAX, "each has a seat");
_Static_assert((int)REPLICA_MEMBER_ROLE_SPARE == (int)ROLE_SPARE + 1 &&
                   (int)REPLICA_MEMBER_ROLE_STANDBY == (int)ROLE_STANDBY + 1 &&
                   (int)REPLICA_MEMBER_ROLE_VOTER == (int)ROLE_VOTER + 1,
               "roles are counted alike");
/* NOLINTNEXTLINE(misc-redundant-expression) */
_Static_assert(PEER_FRAME_TABLE_LEN_MAX == PACKET_TABLE_LEN_MAX, "a table fits its frame");
_Static_assert(CONFIG_NAME_LEN_MAX == MEMBER_NAME_LEN_MAX, "a name can be told");
_Static_assert(CONFIG_ZONE_LEN_MAX == MEMBER_ZONE_LEN_MAX, "a zone can be told");

static void introduce(struct node *node, const struct peer *peer, uint32_t gone_s);
static void on_changed(void *ctx, const struct swim_member *member);
static void on_exchange(void *ctx, uint64_t member_id);
static void send_table(struct node *node, uint64_t peer_id, bool answer);
static void describe_self(const struct node *node, struct member_about *out_about);
static void describe(struct node *node, const struct swim_member *member);
static void log_change(struct node *node, const struct swim_member *member);
static void judge_name(struct node *node, uint64_t peer_id, uint64_t uptime_ms);
static void give_way(struct node *node, const struct swim_member *other);
static const struct swim_member *namesake(const struct node *node, uint64_t id);
static bool votes(const struct node *node, uint64_t id);
static void write_mark(uint32_t mark, char out_text[NODE_KEY_MARK_LEN]);
static void log_foreign(struct node *node, uint64_t now_ns);
static void log_udp_lost(struct node *node);
static void log_one_way(struct node *node);
static void forget_lost(struct node *node);
static bool has_role(const struct node *node, uint64_t id);
static void hear_trust(struct node *node, struct peer *peer, uint64_t version);
static uint64_t wall_ms(void);

/* --- life */

enum status node_gossip_open(struct node *node, const char *listen, char *out_why)
{
    struct address address;
    enum status st = address_parse(slice_text(listen), &address);
    CHECK(st == STATUS_OK); /* the links listen there */
    if (address.port == 0) {
        struct address told;
        st = address_parse(slice_text(links_address(node->links)), &told);
        CHECK(st == STATUS_OK);
        address.port = told.port;
    }
    char text[ADDRESS_TEXT_LEN];
    address_format(&address, text);
    struct gossip_callbacks callbacks = {
        .ctx = node, .on_changed = on_changed, .on_exchange = on_exchange};
    return gossip_open(node->loop, text, &callbacks, out_why, &node->gossip);
}

void node_gossip_begin(struct node *node)
{
    struct replica_view view;
    replica_view(node->replica, &view);
    if (node->gossip == NULL || view.state != REPLICA_STATE_RUNNING ||
        links_address(node->links)[0] == '\0') {
        return;
    }
    struct gossip_options options = {
        .identity = &view.identity,
        .self_id = view.node_id,
        .life = node->peers.life,
        .seed = node->start_ns ^ view.node_id,
    };
    describe_self(node, &options.about);
    if (node->gossips) { /* and may have moved, or followed its cluster to another generation */
        gossip_set_identity(node->gossip, &view.identity);
        gossip_set_about(node->gossip, &options.about);
        return;
    }
    gossip_begin(node->gossip, &options);
    node->gossips = true;
    if (node->gossip_key_count == 0) {
        seal_open_key(&view.identity, &node->gossip_keys[0]);
        node->gossip_key_count = 1;
    }
    gossip_set_keys(node->gossip, node->gossip_keys, node->gossip_key_count);
    for (uint32_t i = 0; i < node->peers.count; i++) {
        introduce(node, &node->peers.items[i], node->peers.items[i].gone_s);
    }
    node_see_format(node);
    dispatch_set_gossip(node->dispatch, gossip_swim(node->gossip));
}

/* Tell gossip of a peer that was dead for so long. */
static void introduce(struct node *node, const struct peer *peer, uint32_t gone_s)
{
    struct member_about about;
    peer_about(peer, &about);
    if (about.address[0] != '\0') {
        gossip_know(node->gossip, peer->id, &about, gone_s);
    }
}

void node_gossip_set_keys(struct node *node, const struct seal_key *keys, unsigned count)
{
    CHECK(count > 0 && count <= SEAL_KEYS_MAX);
    char before[NODE_KEY_MARK_LEN];
    char now[NODE_KEY_MARK_LEN];
    node_gossip_key(node, before);
    memcpy(node->gossip_keys, keys, count * sizeof keys[0]);
    node->gossip_key_count = count;
    node_gossip_key(node, now);
    if (strcmp(before, now) != 0) {
        LOG_EVENT(node->log, LOG_LEVEL_INFO, "gossip_key", log_text("key", now),
                  log_text("before", before));
    }
    if (node->gossips) {
        gossip_set_keys(node->gossip, keys, count);
    }
}

void node_gossip_key(const struct node *node, char out_mark[NODE_KEY_MARK_LEN])
{
    out_mark[0] = '\0';
    if (node->gossip_key_count > 0) {
        write_mark(seal_key_mark(&node->gossip_keys[0]), out_mark);
    }
}

static void write_mark(uint32_t mark, char out_text[NODE_KEY_MARK_LEN])
{
    (void)snprintf(out_text, NODE_KEY_MARK_LEN, "%08" PRIx32, mark);
}

/* What others are told. A name that nobody gave is the host's with the port; the colon in it is in
 * no name that anybody can give. */
static void describe_self(const struct node *node, struct member_about *out_about)
{
    const char *address = links_address(node->links);
    *out_about = (struct member_about){
        .version = TENURE_VERSION,
        .format_min = FORMAT_FIRST,
        .format_max = FORMAT_VERSION,
        .wish = node->config.no_vote ? MEMBER_WISH_NO_VOTE : MEMBER_WISH_ANY,
    };
    memcpy(out_about->zone, node->config.zone, sizeof out_about->zone);
    (void)snprintf(out_about->address, sizeof out_about->address, "%s", address);
    if (node->config.name[0] != '\0') {
        memcpy(out_about->name, node->config.name, sizeof out_about->name);
        return;
    }
    char host[MEMBER_NAME_LEN_MAX - 6 + 1] = "";
    if (gethostname(host, sizeof host - 1) != 0) {
        host[0] = '\0';
    }
    for (char *at = host; *at != '\0'; at++) {
        *at = *at > ' ' && *at < 0x7f ? *at : '_';
    }
    (void)snprintf(out_about->name, sizeof out_about->name, "%s%s", host, strrchr(address, ':'));
}

/* --- links and tables */

void node_gossip_link(struct node *node, uint64_t peer_id, enum swim_link link)
{
    if (!node->gossips) {
        return;
    }
    gossip_link(node->gossip, peer_id, link);
    if (link == SWIM_LINK_UP) {
        send_table(node, peer_id, false); /* it sends its own as well */
    }
}

static void on_exchange(void *ctx, uint64_t member_id)
{
    node_gossip_exchange(ctx, member_id);
}

void node_gossip_compare(struct node *node)
{
    for (uint32_t i = 0; node->gossips && i < node->peers.count; i++) {
        if (links_peer_up(node->links, node->peers.items[i].id)) {
            node_gossip_exchange(node, node->peers.items[i].id);
        }
    }
}

void node_gossip_exchange(struct node *node, uint64_t peer_id)
{
    send_table(node, peer_id, true);
}

static void send_table(struct node *node, uint64_t peer_id, bool answer)
{
    struct buf table;
    buf_init(&table, PEER_FRAME_TABLE_LEN_MAX);
    gossip_write_table(node->gossip, &table);
    struct frame_gossip frame = {
        .answer = answer,
        .wall_ms = wall_ms(),
        .uptime_ms = ns_to_ms_floor(loop_now_ns(node->loop) - node->start_ns),
        .trust_version = node->trust_settled,
        .table = buf_slice(&table),
    };
    struct buf payload;
    buf_init(&payload, FRAME_LEN_MAX);
    frame_gossip_encode(&frame, &payload);
    node_tell(node, peer_id, FRAME_TYPE_GOSSIP, true, buf_slice(&payload));
    buf_deinit(&payload);
    buf_deinit(&table);
}

void node_gossip_receive(struct node *node, uint64_t peer_id, struct slice payload)
{
    struct frame_gossip frame;
    if (!node->gossips || frame_gossip_decode(payload, &frame) != STATUS_OK) {
        return;
    }
    gossip_read_table(node->gossip, peer_id, frame.table);
    for (uint32_t i = 0; i < node->peers.count; i++) {
        if (node->peers.items[i].id == peer_id) {
            uint64_t now_ms = ns_to_ms_floor(loop_now_ns(node->loop));
            node->peers.items[i].wall_ahead_ms = (int64_t)(frame.wall_ms - wall_ms());
            node->peers.items[i].wall_at_0_s = sub_or_zero_u64(frame.wall_ms, now_ms) / MS_PER_S;
            hear_trust(node, &node->peers.items[i], frame.trust_version);
        }
    }
    if (frame.answer) {
        send_table(node, peer_id, false);
    }
    judge_name(node, peer_id, frame.uptime_ms);
}

/* Which of the cluster's keys it has: a leader may have waited for that. */
static void hear_trust(struct node *node, struct peer *peer, uint64_t version)
{
    if (peer->trust_version != version && node->view.leader && node->phase == NODE_PHASE_RUNNING) {
        loop_timer_set(node->upkeep, loop_now_ns(node->loop));
    }
    peer->trust_version = version;
}

static uint64_t wall_ms(void)
{
    struct timespec t;
    (void)clock_gettime(CLOCK_REALTIME, &t);
    return t.tv_sec < 0 ? 0 : (uint64_t)t.tv_sec * MS_PER_S + (uint64_t)t.tv_nsec / NS_PER_MS;
}

/* --- what was found */

static void on_changed(void *ctx, const struct swim_member *member)
{
    struct node *node = ctx;
    if (node->phase == NODE_PHASE_CLOSING || node->failed) {
        return;
    }
    bool up = links_peer_up(node->links, member->id);
    if (!up) {
        node_learn_peer(node, member->id, member->about.address, true);
    }
    gossip_link(node->gossip, member->id, up ? SWIM_LINK_UP : member->link);
    log_change(node, member);
    const struct peer *peer = peer_table_find(&node->peers, member->id);
    bool new_format = peer != NULL && peer->format_max != member->about.format_max;
    describe(node, member);
    node->peers_unsaved = true;
    if (new_format && node->phase == NODE_PHASE_RUNNING) {
        loop_timer_set(node->upkeep, loop_now_ns(node->loop)); /* the next start needs it */
    }
    node_see_format(node);
    dispatch_set_gossip(node->dispatch, gossip_swim(node->gossip));
}

static void log_change(struct node *node, const struct swim_member *member)
{
    const struct peer *peer = peer_table_find(&node->peers, member->id);
    bool dead = member->state == MEMBER_STATE_DEAD;
    if (peer != NULL && dead != (peer->gone_s > 0)) {
        bool missed = dead && has_role(node, member->id);
        LOG_EVENT(node->log, missed ? LOG_LEVEL_WARN : LOG_LEVEL_INFO,
                  dead ? "member_down" : "member_back", log_id("member", member->id),
                  log_text("name", member->about.name), log_text("address", peer->address));
    }
}

static void describe(struct node *node, const struct swim_member *member)
{
    uint64_t gone_s = 0;
    if (member->state == MEMBER_STATE_DEAD) {
        gone_s = 1 + (loop_now_ns(node->loop) - member->since_ns) / NS_PER_S;
    }
    peer_table_describe(&node->peers, member->id, &member->about,
                        (uint32_t)min_u64(gone_s, SWIM_FORGET_S));
}

void node_gossip_describe(struct node *node)
{
    for (uint32_t i = 0; node->gossips && i < swim_count(gossip_swim(node->gossip)); i++) {
        describe(node, swim_at(gossip_swim(node->gossip), i));
    }
}

void node_gossip_upkeep(struct node *node, uint64_t now_ns)
{
    node_see_format(node); /* a spare's view does not change with the roles of others */
    if (node->gossips && now_ns - node->peers_saved_ns >= REMEMBER_NS) {
        forget_lost(node);
        node->peers_unsaved = true;
    }
    if (node->gossips && now_ns - node->udp_lost_ns >= TROUBLES_NS) {
        node->udp_lost_ns = now_ns;
        log_udp_lost(node);
        log_one_way(node);
    }
    if (node->gossips && (node->foreign_ns == 0 || now_ns - node->foreign_ns >= TROUBLES_NS)) {
        log_foreign(node, now_ns);
    }
}

/* Somebody speaks to us with a key that we lack, or with one that we gave up (G7); or as one of
 * another cluster, at an address that was somebody else's (G6). The first line comes with the next
 * upkeep, further ones once a minute. */
static void log_foreign(struct node *node, uint64_t now_ns)
{
    struct gossip_stats stats;
    gossip_stats(node->gossip, &stats);
    if (stats.foreign > node->foreign_logged && stats.foreign_mark != 0) {
        char mark[NODE_KEY_MARK_LEN];
        char ours[NODE_KEY_MARK_LEN];
        write_mark(stats.foreign_mark, mark);
        node_gossip_key(node, ours);
        node->foreign_ns = now_ns;
        LOG_EVENT(node->log, LOG_LEVEL_WARN, "gossip_key_unknown", log_text("key", mark),
                  log_text("ours", ours), log_u64("packets", stats.foreign - node->foreign_logged));
    }
    node->foreign_logged = stats.foreign;
}

/* Nothing but finding the dead suffers, so that one line a minute will do (G4). */
static void log_udp_lost(struct node *node)
{
    const struct swim *swim = gossip_swim(node->gossip);
    const struct swim_member *lost = NULL;
    unsigned count = 0;
    for (uint32_t i = 0; i < swim_count(swim); i++) {
        const struct swim_member *member = swim_at(swim, i);
        if (member->link == SWIM_LINK_UP && !member->answers) {
            lost = member;
            count++;
        }
    }
    if (lost != NULL) {
        LOG_EVENT(node->log, LOG_LEVEL_WARN, "udp_lost", log_id("member", lost->id),
                  log_text("address", lost->about.address), log_u64("members", count));
    }
}

/* A wrong --advertise, or a firewall: all is well until the links that they made break (M7). */
static void log_one_way(struct node *node)
{
    const struct peer *lost = NULL;
    unsigned count = 0;
    for (uint32_t i = 0; i < node->peers.count; i++) {
        if (links_peer_one_way(node->links, node->peers.items[i].id)) {
            lost = &node->peers.items[i];
            count++;
        }
    }
    if (lost != NULL) {
        LOG_EVENT(node->log, LOG_LEVEL_WARN, "one_way", log_id("member", lost->id),
                  log_text("address", lost->address), log_u64("members", count));
    }
}

/* Gossip forgets who was dead for long. Who has a role may come back to it, and what it understands
 * still counts: gossip hears of it again. Nobody needs to know the others. */
static void forget_lost(struct node *node)
{
    const struct swim *swim = gossip_swim(node->gossip);
    for (uint32_t i = node->peers.count; i > 0; i--) {
        const struct peer *peer = &node->peers.items[i - 1];
        uint64_t id = peer->id;
        if (swim_find(swim, id) != NULL || links_peer_up(node->links, id)) {
            continue;
        }
        if (has_role(node, id)) {
            introduce(node, peer, SWIM_FORGET_S - 2 * (uint32_t)(REMEMBER_NS / NS_PER_S));
        } else {
            links_remove_peer(node->links, id);
            peer_table_forget(&node->peers, id);
        }
    }
}

static bool has_role(const struct node *node, uint64_t id)
{
    struct replica_member members[REPLICA_MEMBERS_MAX];
    unsigned count = node_configuration(node, members);
    bool found = false;
    for (unsigned i = 0; i < count; i++) {
        found = found || members[i].id == id;
    }
    for (unsigned i = 0; i < node->told_count; i++) {
        found = found || node->told[i].id == id;
    }
    return found;
}

/* --- everybody */

void node_see_members(const struct node *node, struct members_seat out_seats[MEMBERS_SEATS_MAX],
                      struct members_view *out_view)
{
    struct replica_view view;
    replica_view(node->replica, &view);
    struct replica_member members[REPLICA_MEMBERS_MAX];
    unsigned count = node_configuration(node, members);
    if (count == 0) {
        memcpy(members, node->told, sizeof members);
        count = node->told_count;
    }
    for (unsigned i = 0; i < count; i++) {
        CHECK(members[i].role != REPLICA_MEMBER_ROLE_NONE);
        out_seats[i] = (struct members_seat){
            .id = members[i].id,
            .role = (enum role)((int)members[i].role - 1),
            .match_index = members[i].match_index,
            .link_up = members[i].id == view.node_id || links_peer_up(node->links, members[i].id),
            .one_way = links_peer_one_way(node->links, members[i].id),
        };
    }
    *out_view = (struct members_view){
        .swim = gossip_swim(node->gossip),
        .self_id = view.node_id,
        .seats = out_seats,
        .seat_count = count,
        .last_index = view.last_index,
        .now_ns = loop_now_ns(node->loop),
    };
}

/* A node that knows of nobody's role leaves it to the leader. */
void node_see_format(struct node *node)
{
    if (!node->gossips || node->dispatch == NULL) {
        return;
    }
    struct members_seat seats[MEMBERS_SEATS_MAX];
    struct members_view view;
    node_see_members(node, seats, &view);
    if (view.seat_count > 0) {
        dispatch_set_format(node->dispatch, members_format(&view));
    }
}

/* --- names */

bool node_gossip_may_join(struct node *node)
{
    if (node->name_settled_ns == 0) {
        return false;
    }
    const struct swim_member *other = namesake(node, 0);
    uint64_t known_ns = loop_now_ns(node->loop) + NAME_SETTLES_NS - node->name_settled_ns;
    if (other != NULL && (links_peer_up(node->links, other->id) || known_ns >= GHOST_NS)) {
        give_way(node, other);
    }
    return other == NULL;
}

/* Of two members with one name one ends, if it has only started (G8). */
static void judge_name(struct node *node, uint64_t peer_id, uint64_t uptime_ms)
{
    uint64_t now_ns = loop_now_ns(node->loop);
    if (node->name_settled_ns == 0) {
        node->name_settled_ns = now_ns + NAME_SETTLES_NS;
        loop_timer_set(node->upkeep, now_ns); /* to be admitted */
    }
    struct replica_view view;
    replica_view(node->replica, &view);
    const struct swim_member *other = namesake(node, peer_id);
    if (other == NULL || (view.role == REPLICA_MEMBER_ROLE_NONE && !node->admitted)) {
        return;
    }
    struct namesake self = {.id = view.node_id,
                            .uptime_ms = ns_to_ms_floor(now_ns - node->start_ns),
                            .votes = votes(node, view.node_id)};
    struct namesake peer = {
        .id = other->id, .uptime_ms = uptime_ms, .votes = votes(node, other->id)};
    if (now_ns < node->name_settled_ns && name_conflict_yields(&self, &peer)) {
        give_way(node, other);
    } else if (node->namesake_id != other->id) {
        node->namesake_id = other->id;
        LOG_EVENT(node->log, LOG_LEVEL_WARN, "name_shared", log_text("name", node->config.name),
                  log_id("by", other->id), log_text("address", other->about.address));
    }
}

/* As far as this node knows. */
static bool votes(const struct node *node, uint64_t id)
{
    struct members_seat seats[MEMBERS_SEATS_MAX];
    struct members_view view;
    node_see_members(node, seats, &view);
    bool found = false;
    for (unsigned i = 0; i < view.seat_count; i++) {
        found = found || (seats[i].id == id && seats[i].role == ROLE_VOTER);
    }
    return found;
}

static void give_way(struct node *node, const struct swim_member *other)
{
    if (node->phase == NODE_PHASE_RUNNING) {
        LOG_EVENT(node->log, LOG_LEVEL_ERROR, "name_taken", log_text("name", node->config.name),
                  log_id("by", other->id), log_text("address", other->about.address));
        node->exit = NODE_EXIT_REFUSED;
        node_stop(node);
    }
}

/* Another node that lives and has this one's name: that member, or any for 0. Not who was known
 * before this start and has not been heard since, nor who was reached where this node is: that is
 * its forerunner. */
static const struct swim_member *namesake(const struct node *node, uint64_t id)
{
    const struct swim *swim = gossip_swim(node->gossip);
    const char *address = links_address(node->links);
    for (uint32_t i = 0; i < swim_count(swim); i++) {
        const struct swim_member *other = swim_at(swim, i);
        if ((id == 0 || other->id == id) && other->state == MEMBER_STATE_ALIVE &&
            other->incarnation > 0 && node->config.name[0] != '\0' &&
            strcmp(other->about.name, node->config.name) == 0 &&
            strcmp(other->about.address, address) != 0) {
            return other;
        }
    }
    return NULL;
}
