/* See the header. What `tenure cluster invite` does (node/api/native/service.c) stands here once
 * more. */
#include "tests/sim/sim_trust.h"

#include <stdlib.h>

#include "fsm/base/check.h"
#include "fsm/tables/invites.h"
#include "node/cluster/cluster.h"
#include "node/net/tls/session.h"
#include "node/os/wall_clock.h"
#include "tests/sim/sim_dates.h"
#include "tests/sim/sim_faults.h"
#include "tests/sim/sim_glue.h"
#include "tests/sim/sim_machine.h"
#include "tests/sim/sim_members.h"
#include "tests/sim/sim_tls.h"

#define INVITE_MS_MAX 5000u
#define INVITE_TTL_S  (14ull * 24 * 3600)
#define DAY_S         (24ull * 3600)
#define REMOVE_NS     (1000 * SIM_MS) /* between two orders to remove somebody */
#define VERSION_TERM_SHIFT 20u             /* as in credentials.c */
#define STEPS_MAX     4u              /* that one leader can take between two looks */

struct invitation {
    struct sim *sim;
    struct sim_node *node; /* that was asked for it */
    struct dispatch_call call;
    struct proto_request request;
    uint8_t hash[INVITE_HASH_LEN];
    struct buf token;
};

struct sim_trust {
    struct buf token;
    struct credentials stolen; /* some member's, as they were before the last other authority */
    uint64_t removed_ns;       /* when somebody was removed last */
    struct invitation *asked;  /* owned; NULL: none is under way */
    /* The id by which a leader last had each machine among its members. */
    uint64_t member_ids[SIM_NODES_MAX];
    /* At the last look: what the leader trusted, and its connections to members. */
    uint64_t version;
    unsigned link[SIM_NODES_MAX];
};

static void note_members(struct sim *sim, const struct sim_node *leader);
static void invite(struct sim_node *node);
static void on_invited(struct dispatch_call *call, const struct proto_reply *reply);
static void forget(struct invitation *invitation);
static void check_step(struct sim *sim, const struct sim_node *leader);
static void steal(struct sim_node *node);
static void on_rotated(void *call, enum status status, const char *detail);
static bool is_settled(const struct sim_node *node, const struct sim_node *leader);
static void remove_gone(struct sim_node *leader);
static bool counts(const struct credentials *papers, const struct sim_node *node);
static bool is_in_date(const struct credentials *papers, const struct sim_node *node);
static void expect(struct sim_node *node, const struct credentials *papers, bool admitted);
static uint64_t on_time(void *ctx);

void sim_trust_create(struct sim *sim)
{
    sim->trust = calloc(1, sizeof *sim->trust);
    CHECK(sim->trust != nullptr);
    buf_init(&sim->trust->token, JOIN_TOKEN_TEXT_LEN_MAX);
    credentials_init(&sim->trust->stolen);
    sim_dates_before_bootstrap(sim);
}

void sim_trust_destroy(struct sim *sim)
{
    credentials_deinit(&sim->trust->stolen);
    buf_deinit(&sim->trust->token);
    free(sim->trust);
}

struct slice sim_trust_token(const struct sim *sim)
{
    return buf_slice(&sim->trust->token);
}

void sim_trust_drop_token(struct sim *sim)
{
    buf_clear(&sim->trust->token);
}

void sim_trust_look(struct sim *sim)
{
    int leader = sim_leader(sim);
    if (sim->config.sealed && sim->trust->token.len == 0 && sim->trust->asked == nullptr &&
        leader >= 0) {
        invite(&sim->nodes[leader]);
    }
    if (sim->config.sealed && leader >= 0) {
        check_step(sim, &sim->nodes[leader]);
        note_members(sim, &sim->nodes[leader]);
    }
}

static void note_members(struct sim *sim, const struct sim_node *leader)
{
    for (unsigned i = 0; i < sim->config.nodes; i++) {
        uint64_t id = sim->nodes[i].node_id;
        if (id != sim->trust->member_ids[i] && roster_is_member(leader->self->roster, id)) {
            sim->trust->member_ids[i] = id;
        }
    }
}

static void invite(struct sim_node *node)
{
    struct invitation *invitation = calloc(1, sizeof *invitation);
    CHECK(invitation != nullptr);
    invitation->sim = node->sim;
    invitation->node = node;
    buf_init(&invitation->token, JOIN_TOKEN_TEXT_LEN_MAX);
    sim_machine_run_on(node->idx);
    const char *detail = "";
    CHECK(seeds_issue_token(node->self->seeds, false, invitation->hash, &invitation->token,
                            &detail) == STATUS_OK);
    uint64_t now_s = keyring_now_s(node->self->keyring);
    invitation->request = (struct proto_request){
        .method = PROTO_METHOD_CLUSTER_INVITE,
        .op = {.kind = OP_KIND_INVITE,
               .invite = slice_from(invitation->hash, INVITE_HASH_LEN),
               .uses = INVITE_USES_MAX,
               .now_s = now_s,
               .until_s = now_s + INVITE_TTL_S},
    };
    uint64_t now_ns = sim_local_ns(node);
    invitation->call = (struct dispatch_call){
        .request = &invitation->request,
        .deadline_ns = now_ns + INVITE_MS_MAX * SIM_MS,
        .on_done = on_invited,
        .ctx = invitation,
    };
    if (dispatch_submit(node->dispatch, &invitation->call, now_ns) != STATUS_OK) {
        forget(invitation); /* asked again with the next look */
        return;
    }
    node->sim->trust->asked = invitation;
    sim_turn_soon(node);
}

static void on_invited(struct dispatch_call *call, const struct proto_reply *reply)
{
    struct invitation *invitation = call->ctx;
    struct sim_node *node = invitation->node;
    struct sim_trust *trust = invitation->sim->trust;
    sim_note(invitation->sim, "invited", node->idx, (uint64_t)reply->status);
    if (reply->status == STATUS_OK) {
        buf_append(&trust->token, invitation->token.base, invitation->token.len);
    }
    trust->asked = nullptr;
    dispatch_delivered(node->dispatch, call, true, sim_local_ns(node));
    forget(invitation);
}

static void forget(struct invitation *invitation)
{
    buf_deinit(&invitation->token);
    free(invitation);
}

/* It starts again with what is in the file then. */
void sim_trust_doubt(struct sim_node *newcomer)
{
    struct sim *sim = newcomer->sim;
    struct join_token latest;
    struct certificate_why why;
    const struct join_token *own = seeds_token(newcomer->self->seeds);
    bool same = join_token_read(buf_slice(&sim->trust->token), &latest, &why) == STATUS_OK &&
                own != nullptr && memcmp(latest.secret, own->secret, sizeof latest.secret) == 0;
    if (same) {
        buf_clear(&sim->trust->token); /* the next look has another one made */
    }
    sim_kill(newcomer);
    sim_faults_stopped(newcomer);
}

/* Returns true if a join token that the node has used is still valid. A CA rotation waits for a
 * joining node only then. */
static bool is_invited(const struct sim_node *node, const struct sim_node *leader)
{
    const struct invites *invites = fsm_invites(replica_fsm(leader->replica));
    for (unsigned i = 0; i < invites->count; i++) {
        for (uint32_t k = 0; k < invites->items[i].node_count; k++) {
            if (invites->items[i].nodes[k] == node->node_id) {
                return true;
            }
        }
    }
    return false;
}

void sim_trust_refused(struct sim_node *node, const struct sim_node *by)
{
    struct sim *sim = node->sim;
    if (sim_leader(sim) != (int)by->idx || node->self == nullptr) {
        return;
    }
    const struct credentials *own = keyring_credentials(node->self->keyring);
    const struct credentials *theirs = keyring_credentials(by->self->keyring);
    bool removed = sim->trust->member_ids[node->idx] == node->node_id &&
                   !roster_is_member(by->self->roster, node->node_id);
    bool missed_rotation =
        own->trust_version < theirs->trust_version &&
        !slice_equal(buf_slice(&own->ca_certs), buf_slice(&theirs->ca_certs));
    bool outside = !roster_is_member(by->self->roster, node->node_id) &&
                   (removed || !sim_glue_is_member(node));
    bool unawaited = removed || (outside && !is_invited(node, by));
    if ((unawaited && missed_rotation) || (outside && !is_in_date(own, by))) {
        sim_note(sim, "shut_out", node->idx, node->node_id);
        sim_kill(node);
        sim_lose_disk(node);
        sim_faults_stopped(node);
    }
}

void sim_trust_died(struct sim_node *node)
{
    struct sim_trust *trust = node->sim->trust;
    if (trust->asked != nullptr && trust->asked->node == node) {
        dispatch_abandon(node->dispatch, &trust->asked->call, sim_local_ns(node));
        forget(trust->asked);
        trust->asked = nullptr;
    }
}

/* --- other keys */

bool sim_trust_rotate(struct sim_node *node)
{
    struct sim *sim = node->sim;
    bool authority = rng_chance(&sim->rng, 500);
    if (!sim->config.sealed || node->replica == nullptr || node->paused || node->stopped) {
        return false;
    }
    if (authority) {
        steal(node);
    }
    const char *detail = "";
    enum rotation_kind kind = authority ? ROTATION_KIND_CA : ROTATION_KIND_GOSSIP_KEY;
    return rotation_request(node->self->rotation, kind, &detail, on_rotated, sim) == STATUS_OK;
}

static void on_rotated(void *call, enum status status, const char *)
{
    sim_note(call, "rotated", (uint64_t)status, 0);
}

/* A leader that takes a step towards other keys has waited for all members that were linked to it:
 * they have the last step on their disks, and use it. */
static void check_step(struct sim *sim, const struct sim_node *leader)
{
    struct sim_trust *trust = sim->trust;
    uint64_t version = keyring_credentials(leader->self->keyring)->trust_version;
    struct replica_view view;
    replica_view(leader->replica, &view);
    bool own = version >> VERSION_TERM_SHIFT == view.term; /* not learned late of a predecessor */
    bool stepped = own && version > trust->version && version - trust->version <= STEPS_MAX;
    for (unsigned i = 0; i < sim->config.nodes; i++) {
        const struct sim_node *node = &sim->nodes[i];
        bool member = leader->peer_ids[i] == node->node_id && node->self != nullptr &&
                      node->link[leader->idx] == leader->link[i] &&
                      roster_is_member(leader->self->roster, node->node_id);
        unsigned link = member ? leader->link[i] : 0;
        if (stepped && link != 0 && link == trust->link[i] &&
            discovery_trust_version(node->self->discovery) + 1 < version) {
            sim_fail(sim, "node %u changes keys before node %u has followed", leader->idx, i);
        }
        trust->link[i] = link;
    }
    trust->version = version;
}

/* Whoever has a copy of its directory has what it proves itself with. */
static void steal(struct sim_node *node)
{
    struct credentials *stolen = &node->sim->trust->stolen;
    struct buf text;
    buf_init(&text, CREDENTIALS_TEXT_LEN_MAX);
    credentials_write(keyring_credentials(node->self->keyring), CREDENTIALS_PART_ALL, &text);
    credentials_deinit(stolen);
    credentials_init(stolen);
    CHECK(credentials_read(buf_slice(&text), stolen) == STATUS_OK);
    buf_deinit(&text);
}

void sim_trust_sleep(struct sim *sim)
{
    uint64_t left_s = sim->config.sealed ? UINT64_MAX : 0;
    for (unsigned i = 0; i < sim->config.nodes; i++) {
        const struct cluster *node = sim->nodes[i].self;
        left_s = min_u64(left_s, node == nullptr ? 0 : keyring_certificate_left_s(node->keyring));
    }
    if (left_s > 2 * DAY_S) {
        sim->asleep_s += rng_below(&sim->rng, left_s - DAY_S);
        buf_clear(&sim->trust->token);
    }
}

bool sim_trust_settled(struct sim *sim)
{
    int leader = sim_leader(sim);
    bool settled = leader >= 0;
    for (unsigned i = 0; i < sim->config.nodes && settled; i++) {
        settled = is_settled(&sim->nodes[i], &sim->nodes[leader]);
    }
    if (leader >= 0 && !settled) {
        remove_gone(&sim->nodes[leader]);
    }
    return settled;
}

static bool is_settled(const struct sim_node *node, const struct sim_node *leader)
{
    if (node->self == nullptr || leader->self == nullptr) {
        return false;
    }
    const struct credentials *own = keyring_credentials(node->self->keyring);
    const struct credentials *theirs = keyring_credentials(leader->self->keyring);
    for (unsigned peer = 0; peer < node->sim->config.nodes; peer++) {
        if (sim_lacks_link(node, &node->sim->nodes[peer])) {
            return false;
        }
    }
    return rotation_is_idle(node->self->rotation) && own->rotation == CREDENTIALS_ROTATION_NONE &&
           own->ca_rotation == CREDENTIALS_ROTATION_NONE &&
           own->trust_version == theirs->trust_version &&
           slice_equal(buf_slice(&own->ca_certs), buf_slice(&theirs->ca_certs)) &&
           memcmp(&own->gossip_keys[0], &theirs->gossip_keys[0], sizeof own->gossip_keys[0]) == 0;
}

static void remove_gone(struct sim_node *leader)
{
    struct sim *sim = leader->sim;
    struct replica_member members[REPLICA_MEMBERS_MAX];
    unsigned count = replica_members(leader->replica, members);
    for (unsigned i = 0; i < count; i++) {
        bool there = false;
        for (unsigned at = 0; at < sim->config.nodes; at++) {
            there = there || sim->nodes[at].node_id == members[i].id;
        }
        if (!there && sim->clock.now_ns - sim->trust->removed_ns >= REMOVE_NS) {
            sim->trust->removed_ns = sim->clock.now_ns;
            sim_members_remove(leader, members[i].id);
        }
    }
}

/* --- who is let in */

void sim_trust_check(struct sim *sim)
{
    struct credentials forged;
    credentials_init(&forged);
    for (unsigned i = 0; i < sim->config.nodes; i++) {
        struct sim_node *node = &sim->nodes[i];
        const struct sim_node *other = &sim->nodes[(i + 1) % sim->config.nodes];
        const struct credentials *stolen = &sim->trust->stolen;
        struct certificate_subject subject = {.node_id = other->node_id};
        memcpy(subject.cluster_id, other->identity.id, CLUSTER_ID_LEN);
        credentials_bootstrap(&forged, &subject, node_wall_s());
        expect(node, keyring_credentials(other->self->keyring), true);
        expect(node, &forged, false);
        if (stolen->certificate.len > 0) {
            expect(node, stolen, counts(stolen, node));
        }
    }
    credentials_deinit(&forged);
}

/* Its authority has not changed since, and it is a member's or in date. */
static bool counts(const struct credentials *papers, const struct sim_node *node)
{
    const struct credentials *own = keyring_credentials(node->self->keyring);
    struct slice text = buf_slice(&papers->certificate);
    struct certificate_about about;
    CHECK(certificate_read(text, &about) == STATUS_OK);
    return certificate_is_signed_by(text, buf_slice(&own->ca_certs)) &&
           (roster_has_role(node->self->roster, about.node_id) || is_in_date(papers, node));
}

/* By the time that this node goes by. */
static bool is_in_date(const struct credentials *papers, const struct sim_node *node)
{
    struct certificate_about about;
    sim_machine_run_on(node->idx);
    uint64_t now_s = keyring_now_s(node->self->keyring);
    return certificate_read(buf_slice(&papers->certificate), &about) != STATUS_OK ||
           (about.from_s <= now_s && now_s < about.until_s);
}

/* It believes whomever it meets. */
static void expect(struct sim_node *node, const struct credentials *papers, bool admitted)
{
    struct buf authorities;
    buf_init(&authorities, 4 * CERTIFICATE_TEXT_LEN_MAX);
    buf_append(&authorities, papers->ca_certs.base, papers->ca_certs.len);
    const struct credentials *own = keyring_credentials(node->self->keyring);
    buf_append(&authorities, own->ca_certs.base, own->ca_certs.len);
    struct tls_options options = {
        .key = buf_slice(&papers->key),
        .certificate = buf_slice(&papers->certificate),
        .ca_certs = buf_slice(&authorities),
        .now_s = on_time,
    };
    memcpy(options.cluster_id, node->identity.id, CLUSTER_ID_LEN);
    struct certificate_why why = {""};
    struct tls *stranger = tls_create(&options, &why);
    if (stranger == nullptr || sim_tls_admits(node, stranger) != admitted) {
        sim_fail(node->sim, "X6: node %u %s a certificate: %s", node->idx,
                 admitted ? "refuses a member by" : "believes", why.text);
    }
    tls_destroy(stranger);
    buf_deinit(&authorities);
}

static uint64_t on_time(void *)
{
    return 0; /* the node's own certificate may be due for renewal */
}
