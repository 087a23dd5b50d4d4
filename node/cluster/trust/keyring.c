/* What a node proves itself with, and whom it lets in: keys and certificates in the data directory,
 * and what becomes of them. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "fsm/base/check.h"
#include "fsm/base/units.h"
#include "node/cluster/trust/majority_clock.h"
#include "node/net/peer_frame.h"
#include "node/net/tls/session.h"
#include "node/server/node_internal.h"

#define FILE_NAME "credentials"

/* After a start others are reached within a second, or refuse a certificate that has ended. */
#define ALONE_NS (3 * NS_PER_S)

static enum status read_file(struct node *node, char *out_why, size_t why_len);
static enum status judge(struct node *node, char *out_why, size_t why_len);
static struct tls *make_tls(struct node *node, struct certificate_why *out_why);
static void on_written(void *ctx, int error);
static void ask(struct node *node, uint64_t peer_id);
static void tell(struct node *node, uint64_t peer_id, bool keeps_key, struct slice certificate);
static bool take_trust(struct node *node, const struct replica_view *view, struct slice trust);
static void save(struct node *node);
static void settle(struct node *node);
static enum replica_member_role role_of(const struct node *node, uint64_t id);
static void watch_clock(struct node *node);
static uint64_t on_time(void *ctx);
static uint64_t time_s(const struct node *node);
static bool is_valid(const struct node *node, uint64_t now_s);
static bool is_due(struct node *node);
static void renew_own(struct node *node, const struct replica_view *view);
static void sign_again(struct node *node, uint64_t node_id, struct slice request, struct buf *out);
static bool take_certificate(struct node *node, const struct replica_view *view,
                             struct slice certificate);

enum status node_open_trust(struct node *node, char *out_why, size_t why_len)
{
    enum status st = read_file(node, out_why, why_len);
    if (st == STATUS_OK && node_config_sealed(&node->config)) {
        st = judge(node, out_why, why_len);
    }
    if (st == STATUS_OK && node->credentials.certificate.len > 0) {
        node_use_trust(node);
    }
    return st;
}

bool node_lacks_certificate(const struct node *node)
{
    struct replica_view view;
    replica_view(node->replica, &view);
    return node_config_sealed(&node->config) && view.state == REPLICA_STATE_RUNNING &&
           node->credentials.certificate.len == 0;
}

enum status node_found_trust(struct node *node, struct slice ca_cert, struct slice ca_key,
                             uint8_t random[40], const char **out_detail)
{
    bool by_authority = ca_cert.len + ca_key.len > 0;
    if (by_authority && !node_config_sealed(&node->config)) {
        *out_detail = "without TLS there is nothing to sign";
        return STATUS_NO_TLS;
    }
    struct certificate_subject self = {.node_id = credentials_node_id(&node->credentials)};
    memcpy(random, &self.node_id, sizeof self.node_id);
    memcpy(self.cluster_id, random, sizeof self.cluster_id);
    if (!by_authority) {
        credentials_found(&node->credentials, &self, node_wall_s());
    } else if (credentials_found_by(&node->credentials, &self,
                                    &(struct certificate_signer){ca_key, ca_cert, node_wall_s()},
                                    &node->ca_refused) != STATUS_OK) {
        *out_detail = node->ca_refused.text;
        return STATUS_INVALID;
    }
    *out_detail = "the node's credentials can't be written";
    return node_save_trust_now(node) ? STATUS_OK : STATUS_IO;
}

void node_use_trust(struct node *node)
{
    struct replica_view view;
    replica_view(node->replica, &view);
    if (view.state != REPLICA_STATE_RUNNING) {
        return;
    }
    if (node_config_sealed(&node->config)) {
        node_gossip_set_keys(node, node->credentials.gossip_keys,
                             node->credentials.gossip_key_count);
    }
    struct certificate_why why;
    struct tls *tls = make_tls(node, &why);
    if (tls != NULL) {
        links_set_tls(node->links, tls);
    } else { /* those that there are go on */
        LOG_EVENT(node->log, LOG_LEVEL_ERROR, "credentials_unusable", log_text("why", why.text));
    }
}

/* Absent: a node that is in no cluster yet. */
static enum status read_file(struct node *node, char *out_why, size_t why_len)
{
    char path[NODE_PATH_LEN];
    node_path(node, FILE_NAME, path);
    node->credentials_file = atomic_file_create(node->loop, path, on_written, node);
    struct buf text;
    buf_init(&text, CREDENTIALS_TEXT_LEN_MAX);
    CHECK(buf_reserve(&text, CREDENTIALS_TEXT_LEN_MAX) != NULL); /* one copy, to be wiped */
    bool absent = false;
    enum status st = atomic_file_read(path, &text, &absent);
    int error = errno;
    if (st == STATUS_OK) {
        st = credentials_read(buf_slice(&text), &node->credentials);
        error = 0;
    }
    credentials_wipe(&text);
    if (absent) {
        return STATUS_OK;
    }
    node->credentials_kept = st == STATUS_OK;
    if (st != STATUS_OK) {
        (void)snprintf(out_why, why_len, "%s: %s", path,
                       error != 0                  ? strerror(error)
                       : st == STATUS_INCOMPATIBLE ? "is of a later version"
                                                   : "is damaged");
    }
    return st;
}

/* Do they belong to the node that this directory is? */
static enum status judge(struct node *node, char *out_why, size_t why_len)
{
    struct replica_view view;
    replica_view(node->replica, &view);
    if (view.state != REPLICA_STATE_RUNNING) {
        return STATUS_OK;
    }
    struct certificate_about about;
    struct certificate_why why = {""};
    if (node->credentials.certificate.len == 0) {
        bool same = node->credentials.key.len > 0 &&
                    credentials_node_id(&node->credentials) == view.node_id;
        if (same && (node->config.join_token[0] != '\0' || node->config.join_file[0] != '\0')) {
            return STATUS_OK; /* it asks for one */
        }
        (void)snprintf(out_why, why_len, "%s",
                       same ? "there is no certificate: the cluster speaks without TLS (--no-tls), "
                              "or leaves that now and this node needs a join token (--join)"
                            : "there is no certificate, and the node's key is lost: it must join "
                              "anew, with an empty directory");
        return STATUS_INCOMPATIBLE;
    }
    if (certificate_read(buf_slice(&node->credentials.certificate), &about) != STATUS_OK ||
        about.node_id != view.node_id ||
        memcmp(about.cluster_id, view.identity.id, CLUSTER_ID_LEN) != 0) {
        (void)snprintf(out_why, why_len, "the certificate is another node's");
        return STATUS_INCOMPATIBLE;
    }
    struct tls *tls = make_tls(node, &why);
    if (tls == NULL) {
        (void)snprintf(out_why, why_len, "%s", why.text);
        return STATUS_CORRUPT;
    }
    tls_destroy(tls);
    return STATUS_OK;
}

static struct tls *make_tls(struct node *node, struct certificate_why *out_why)
{
    struct replica_view view;
    replica_view(node->replica, &view);
    struct tls_options options = {
        .key = buf_slice(&node->credentials.key),
        .certificate = buf_slice(&node->credentials.certificate),
        .authorities = buf_slice(&node->credentials.authorities),
        .now_s = on_time,
        .now_ctx = node, /* which the links don't outlive */
    };
    memcpy(options.cluster_id, view.identity.id, CLUSTER_ID_LEN);
    return tls_create(&options, out_why);
}

bool node_save_trust_now(struct node *node)
{
    char path[NODE_PATH_LEN];
    node_path(node, FILE_NAME, path);
    struct buf text;
    buf_init(&text, CREDENTIALS_TEXT_LEN_MAX);
    credentials_write(&node->credentials, CREDENTIALS_PART_ALL, &text);
    int error = atomic_file_replace(path, buf_slice(&text));
    credentials_wipe(&text);
    on_written(node, error);
    return error == 0;
}

static void on_written(void *ctx, int error)
{
    struct node *node = ctx;
    node->credentials_kept = error == 0;
    node->credentials_unsaved = error != 0; /* tried again with the next upkeep */
    if (error != 0) {
        LOG_EVENT(node->log, LOG_LEVEL_ERROR, "credentials_unwritten",
                  log_text("why", strerror(error)));
    } else if (node->phase == NODE_PHASE_RUNNING &&
               node->trust_settled != node->credentials.trust_version) {
        loop_timer_set(node->upkeep, loop_now_ns(node->loop)); /* others may wait for it */
    }
}

/* --- among members ----------------------------------------------------------------------------
 *
 * Members ask the leader, saying what they have; it answers with what they lack. A leader that
 * hears of newer trust than its own, or of the key that signs and it has not, asks in turn.
 * Voters and standbys get the key that signs, so that whoever leads next has it. */

void node_tend_trust(struct node *node)
{
    struct replica_view view;
    replica_view(node->replica, &view);
    if (view.state != REPLICA_STATE_RUNNING) {
        return;
    }
    watch_clock(node);
    if (node->credentials.authority_key.len > 0 && !node->wall_jumped) {
        renew_own(node, &view); /* in clear, too: the cluster may leave that any day */
    }
    bool sealed = node_config_sealed(&node->config);
    if (sealed) {
        settle(node);
    }
    if (sealed && view.leader) {
        node_rotate(node, &view);
    } else if (sealed) {
        struct dispatch_view known;
        dispatch_view(node->dispatch, &known);
        if (links_peer_up(node->links, known.leader_id)) {
            ask(node, known.leader_id);
        }
    }
    if (node->credentials_unsaved) {
        save(node);
    }
}

void node_on_trust_ask(struct node *node, uint64_t peer_id, struct slice payload)
{
    struct frame_trust_ask frame;
    if (!links_peer_sealed(node->links, peer_id) ||
        frame_trust_ask_decode(payload, &frame) != STATUS_OK) {
        return;
    }
    enum replica_member_role role = role_of(node, peer_id);
    if (role == REPLICA_MEMBER_ROLE_NONE) {
        return; /* not admitted yet, or removed: then its certificate ends for good */
    }
    struct buf certificate;
    buf_init(&certificate, CERTIFICATE_TEXT_LEN_MAX);
    if (frame.request.len > 0) {
        sign_again(node, peer_id, frame.request, &certificate);
    }
    bool keeps_key = role >= REPLICA_MEMBER_ROLE_STANDBY;
    bool newer = frame.version > node->credentials.trust_version; /* then our key may not fit */
    bool lacks_key = keeps_key && !frame.signs && !newer && node->credentials.authority_key.len > 0;
    if (certificate.len > 0 || lacks_key || frame.version < node->credentials.trust_version) {
        tell(node, peer_id, keeps_key, buf_slice(&certificate));
    } else if (keeps_key && (newer || (frame.signs && node->credentials.authority_key.len == 0))) {
        ask(node, peer_id);
    }
    buf_deinit(&certificate);
    struct replica_view view;
    replica_view(node->replica, &view);
    if (view.leader && node_config_sealed(&node->config) &&
        frame.version == node->credentials.trust_version) {
        if (frame.other_key) {
            node_hear_wish(node, ROTATION_KIND_GOSSIP_KEY);
        }
        if (frame.other_authority) {
            node_hear_wish(node, ROTATION_KIND_AUTHORITY);
        }
        node_rotate(node, &view);
    }
}

/* The leader's word counts, and to a leader that of those who may lead. */
void node_on_trust(struct node *node, uint64_t peer_id, struct slice payload)
{
    struct frame_trust frame;
    struct replica_view view;
    struct dispatch_view known;
    replica_view(node->replica, &view);
    dispatch_view(node->dispatch, &known);
    bool heard = view.leader ? role_of(node, peer_id) >= REPLICA_MEMBER_ROLE_STANDBY
                             : known.leader_id == peer_id;
    if (!node_config_sealed(&node->config) || !heard ||
        frame_trust_decode(payload, &frame) != STATUS_OK) {
        return;
    }
    bool changed = take_trust(node, &view, frame.trust);
    changed = take_certificate(node, &view, frame.certificate) || changed;
    if (changed) {
        save(node);
        node_use_trust(node);
        node_note_rotations(node);
        loop_timer_set(node->upkeep, loop_now_ns(node->loop)); /* to have another certificate */
    }
}

/* A leader that is lost may have told a spare alone of the next authority, and nobody has its key
 * any more. Whoever may lead keeps the key that there is, and whoever leads says again what goes
 * with it, so that the spare follows. */
static bool take_trust(struct node *node, const struct replica_view *view, struct slice trust)
{
    struct credentials theirs;
    struct dispatch_view known;
    dispatch_view(node->dispatch, &known);
    credentials_init(&theirs);
    bool good = credentials_read(trust, &theirs) == STATUS_OK;
    bool signs = view->role >= REPLICA_MEMBER_ROLE_STANDBY && !known.spare;
    bool refused = good && signs && credentials_would_lose_key(&node->credentials, &theirs);
    bool changed = good && !refused && credentials_take(&node->credentials, &theirs);
    credentials_deinit(&theirs);
    if (refused && view->serving && credentials_claim(&node->credentials, view->term)) {
        node_spread_trust(node, view);
    }
    return changed;
}

/* Say what this node has, and ask for what it needs. */
static void ask(struct node *node, uint64_t peer_id)
{
    struct buf request;
    struct buf payload;
    buf_init(&request, PEER_FRAME_REQUEST_LEN_MAX);
    buf_init(&payload, PEER_FRAME_REQUEST_LEN_MAX * 2);
    if (is_due(node)) {
        credentials_request(&node->credentials, &request);
    }
    struct frame_trust_ask frame = {
        .version = node->credentials.trust_version,
        .signs = node->credentials.authority_key.len > 0,
        .other_key = node->rotations[ROTATION_KIND_GOSSIP_KEY].wish == ROTATION_WISH_ASKED,
        .other_authority = node->rotations[ROTATION_KIND_AUTHORITY].wish == ROTATION_WISH_ASKED,
        .request = buf_slice(&request),
    };
    frame_trust_ask_encode(&frame, &payload);
    struct transport transport = links_transport(node->links);
    (void)transport.send(transport.ctx, peer_id, FRAME_TYPE_TRUST_ASK, false, buf_slice(&payload));
    buf_deinit(&request);
    buf_deinit(&payload);
}

static void tell(struct node *node, uint64_t peer_id, bool keeps_key, struct slice certificate)
{
    struct buf text;
    struct buf payload;
    buf_init(&text, CREDENTIALS_TEXT_LEN_MAX);
    buf_init(&payload, PEER_FRAME_TRUST_LEN_MAX + PEER_FRAME_CERTIFICATE_LEN_MAX + 2);
    CHECK(buf_reserve(&payload, payload.len_max) != NULL); /* one copy, to be wiped */
    credentials_write(&node->credentials,
                      CREDENTIALS_PART_TRUST | (keeps_key ? CREDENTIALS_PART_SIGNING : 0), &text);
    frame_trust_encode(&(struct frame_trust){.certificate = certificate, .trust = buf_slice(&text)},
                       &payload);
    struct transport transport = links_transport(node->links);
    (void)transport.send(transport.ctx, peer_id, FRAME_TYPE_TRUST, false, buf_slice(&payload));
    credentials_wipe(&text);
    credentials_wipe(&payload);
}

static void save(struct node *node)
{
    struct buf text;
    buf_init(&text, CREDENTIALS_TEXT_LEN_MAX);
    credentials_write(&node->credentials, CREDENTIALS_PART_ALL, &text);
    atomic_file_write(node->credentials_file, buf_slice(&text));
    credentials_wipe(&text);
    node->credentials_unsaved = false;
    node->credentials_kept = false; /* until on_written() */
}

/* What is on the disk, and used, is what others may rely on: they hear of it. */
static void settle(struct node *node)
{
    const struct credentials *credentials = &node->credentials;
    if (node->credentials_kept && node->trust_settled != credentials->trust_version &&
        !credentials_is_superseded(credentials)) {
        node->trust_settled = credentials->trust_version;
        node_gossip_compare(node);
    }
}

void node_spread_trust(struct node *node, const struct replica_view *view)
{
    save(node);
    node_use_trust(node);
    struct replica_member members[REPLICA_MEMBERS_MAX];
    unsigned count = replica_members(node->replica, members);
    for (unsigned i = 0; i < count; i++) {
        if (members[i].id != view->node_id) {
            tell(node, members[i].id, members[i].role >= REPLICA_MEMBER_ROLE_STANDBY,
                 (struct slice){0});
        }
    }
}

bool node_is_member(const struct node *node, uint64_t id)
{
    return role_of(node, id) != REPLICA_MEMBER_ROLE_NONE;
}

static enum replica_member_role role_of(const struct node *node, uint64_t id)
{
    struct replica_member members[REPLICA_MEMBERS_MAX];
    unsigned count = replica_members(node->replica, members);
    for (unsigned i = 0; i < count; i++) {
        if (members[i].id == id) {
            return members[i].role;
        }
    }
    return REPLICA_MEMBER_ROLE_NONE;
}

/* --- certificates that end -------------------------------------------------------------------- */

static uint64_t on_time(void *ctx)
{
    return time_s(ctx);
}

/* Seconds since 1970; 0: not known. */
static uint64_t time_s(const struct node *node)
{
    uint64_t clocks_s[MAJORITY_CLOCK_CLOCKS_MAX] = {node_wall_s()};
    uint64_t up_s = loop_now_ns(node->loop) / NS_PER_S;
    unsigned count = 1;
    for (uint32_t i = 0; i < node->peers.count && count < MAJORITY_CLOCK_CLOCKS_MAX; i++) {
        if (node->peers.items[i].wall_at_0_s != 0) {
            clocks_s[count++] = node->peers.items[i].wall_at_0_s + up_s;
        }
    }
    bool fresh = loop_now_ns(node->loop) - node->start_ns < ALONE_NS;
    bool never_set = node_wall_known_s() == 0;
    bool doubtful = never_set || (fresh && !is_valid(node, clocks_s[0]));
    return count == 1 && doubtful ? 0 : majority_clock_s(clocks_s, count);
}

bool node_knows_time(const struct node *node)
{
    return !node_config_sealed(&node->config) || (time_s(node) != 0 && !node->wall_jumped);
}

/* What the others' clocks show is known from before, and theirs may have jumped, too. */
static void watch_clock(struct node *node)
{
    uint64_t at_0_s = sub_or_zero_u64(node_wall_s(), loop_now_ns(node->loop) / NS_PER_S);
    uint64_t before_s = node->wall_at_0_s;
    uint64_t by_s = at_0_s > before_s ? at_0_s - before_s : before_s - at_0_s;
    node->wall_jumped = before_s != 0 && by_s > MAJORITY_CLOCK_SKEW_S;
    node->wall_at_0_s = at_0_s;
    if (node->wall_jumped) {
        LOG_EVENT(node->log, LOG_LEVEL_WARN, "wall_clock_jumped", log_u64("by_s", by_s));
        node_gossip_compare(node);
    }
}

static bool is_valid(const struct node *node, uint64_t now_s)
{
    struct certificate_about about;
    return certificate_read(buf_slice(&node->credentials.certificate), &about) == STATUS_OK &&
           about.from_s <= now_s && now_s < about.until_s;
}

uint64_t node_stamp_s(const struct node *node)
{
    uint64_t now_s = time_s(node);
    return now_s != 0 ? now_s : node_wall_s();
}

uint64_t node_certificate_left_s(const struct node *node)
{
    struct certificate_about about;
    uint64_t now_s = node_stamp_s(node);
    bool known = certificate_read(buf_slice(&node->credentials.certificate), &about) == STATUS_OK;
    return known && about.until_s > now_s ? about.until_s - now_s : 0;
}

static bool is_due(struct node *node)
{
    uint64_t now_s = time_s(node);
    return credentials_is_superseded(&node->credentials) ||
           (now_s != 0 && credentials_is_due(&node->credentials, now_s));
}

/* Whoever can sign needs nobody for it, and comes back with any clock and after any time. */
static void renew_own(struct node *node, const struct replica_view *view)
{
    if (!is_due(node)) {
        return;
    }
    struct buf request;
    struct buf certificate;
    buf_init(&request, CERTIFICATE_TEXT_LEN_MAX);
    buf_init(&certificate, CERTIFICATE_TEXT_LEN_MAX);
    credentials_request(&node->credentials, &request);
    sign_again(node, view->node_id, buf_slice(&request), &certificate);
    if (take_certificate(node, view, buf_slice(&certificate))) {
        save(node);
        node_use_trust(node);
    }
    buf_deinit(&request);
    buf_deinit(&certificate);
}

/* Nothing is appended where this node can't sign, or where that is not the key of that member. */
static void sign_again(struct node *node, uint64_t node_id, struct slice request, struct buf *out)
{
    struct replica_view view;
    replica_view(node->replica, &view);
    struct certificate_subject subject = {.node_id = node_id};
    memcpy(subject.cluster_id, view.identity.id, CLUSTER_ID_LEN);
    uint64_t key_id = 0;
    if (certificate_node_id(request, &key_id) != STATUS_OK || key_id != node_id ||
        credentials_sign(&node->credentials, request, &subject, node_stamp_s(node), out) !=
            STATUS_OK) {
        LOG_EVENT(node->log, LOG_LEVEL_WARN, "certificate_unsigned", log_id("peer", node_id));
    }
}

/* True when it is one for this node, and another than the one that it has. */
static bool take_certificate(struct node *node, const struct replica_view *view,
                             struct slice certificate)
{
    struct certificate_about about;
    struct buf *own = &node->credentials.certificate;
    if (certificate.len == 0 || slice_equal(certificate, buf_slice(own)) ||
        certificate_read(certificate, &about) != STATUS_OK || about.node_id != view->node_id ||
        memcmp(about.cluster_id, view->identity.id, CLUSTER_ID_LEN) != 0 ||
        !certificate_has_key(certificate, buf_slice(&node->credentials.key))) {
        return false;
    }
    buf_clear(own);
    buf_append(own, certificate.base, certificate.len);
    LOG_EVENT(node->log, LOG_LEVEL_INFO, "certificate_renewed", log_u64("until_s", about.until_s));
    return true;
}
