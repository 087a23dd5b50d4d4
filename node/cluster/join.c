/* Becoming a member with a join token, and letting others in.
 *
 *   newcomer                                        leader
 *      │ TLS: knows the authority by its fingerprint   │
 *      ├─ JOIN: secret, request for a certificate ────►│ is it good, by the common time?
 *      │                                               ├─ admit: counted in the replicated state
 *      │◄─ JOIN_REPLY: certificate, trust ─────────────┤ sign
 *      ├─ both on the disk, then the identity          │
 *      └─ from here on a peer like any other: mutual TLS, ADMIT
 *
 * The newcomer's key is on its disk before it asks, and its id belongs to the key: so it may ask
 * again, in this life or the next, and is counted once.
 *
 * A member may ask as well, if it has no certificate yet because the cluster spoke in clear. Its
 * key says that it is one, so its invitation is not counted and nothing has to be written, and
 * whoever has the authority's key answers: the first member that speaks TLS has no majority to
 * lead. It does need one: an id is 64 bits of a key's hash, too few to keep strangers out. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "fsm/base/check.h"
#include "fsm/base/units.h"
#include "fsm/invites.h"
#include "node/config/config_text.h"
#include "node/net/link/link_frame.h"
#include "node/net/peer_frame.h"
#include "node/net/tls/session.h"
#include "node/server/node_internal.h"

#define WHY_LEN    512u
#define GUESTS_MAX 64u /* as many as links let in at one time */
#define GUEST_NS   (4000 * NS_PER_MS)
#define ALONE_NS   (3000 * NS_PER_MS)
#define REFUSED_NS (2000 * NS_PER_MS) /* who is refused twice, so far apart, gives up */
#define UNANSWERED_NS (60 * NS_PER_S) /* between two lines about it */

#define TOKEN_FILE_LEN_MAX 16384u /* a token, in UTF-16 and with white space to spare */

#define WHY_NO_TLS  "a join token is for a cluster with TLS, and this node speaks without"
#define WHY_USED_UP "the invitation is used up"
#define WHY_NO_TOKEN                                                                               \
    "to join a cluster takes a join token: `tenure cluster invite` on a member prints one (or "    \
    "--no-tls, where all nodes speak in clear)"

_Static_assert(PEER_FRAME_SECRET_LEN == JOIN_TOKEN_SECRET_LEN, "a token's secret fits its frame");
_Static_assert(PEER_FRAME_TRUST_LEN_MAX == CREDENTIALS_TEXT_LEN_MAX, "as does trust");
_Static_assert(INVITE_HASH_LEN == JOIN_TOKEN_HASH_LEN, "and its hash the table of invitations");

/* A newcomer whose admission is under way. */
struct guest {
    struct node *node;
    struct list link;
    uint64_t number; /* of its link */
    struct dispatch_call call;
    struct proto_request request;
    uint8_t hash[INVITE_HASH_LEN];
    uint64_t node_id;
    bool invited;    /* it has the secret of an invitation, as far as this node knows */
    struct buf wish; /* its request for a certificate */
};

static enum status read_token(struct node *node, char *out_why, size_t why_len);
static enum status stay(struct node *node, const struct replica_view *view, char *out_why,
                        size_t why_len);
static enum status ask(struct node *node, char *out_why, size_t why_len);
static void become_member(struct node *node, const struct frame_join_reply *reply);
static bool take_papers(struct node *node, const struct frame_join_reply *reply);
static void write_addresses(const struct node *node, const struct replica_view *view,
                            char out_text[JOIN_TOKEN_ADDRESSES_LEN_MAX + 1]);
static void append_address(const char *address, size_t *len, char *out_text);
static enum status judge(struct node *node, const struct frame_join *join, struct guest *guest,
                         const char **out_why);
static void on_admitted(struct dispatch_call *call, const struct proto_reply *reply);
static void welcome(struct guest *guest);
static void send_away(const struct guest *guest, enum status status, const char *why);
static void answer(const struct guest *guest, struct frame_join_reply *reply);
static void forget(struct guest *guest);

/* --- the newcomer ----------------------------------------------------------------------------- */

enum status node_check_join(struct node *node, bool is_new, char *out_why, size_t why_len)
{
    enum status st = read_token(node, out_why, why_len);
    if (st != STATUS_OK || !is_new) {
        return st;
    }
    const struct config *config = &node->config;
    bool by_token = node->has_token || config->join_file[0] != '\0';
    if (node_config_sealed(config) ? !by_token && config->join_count > 0 : node->has_token) {
        (void)snprintf(out_why, why_len, "%s", by_token ? WHY_NO_TLS : WHY_NO_TOKEN);
        return STATUS_INVALID;
    }
    return STATUS_OK;
}

enum status node_open_join(struct node *node, char *out_why, size_t why_len)
{
    struct replica_view view;
    replica_view(node->replica, &view);
    bool member = view.state == REPLICA_STATE_RUNNING;
    enum status st = read_token(node, out_why, why_len);
    if (st != STATUS_OK) {
        return st;
    }
    if (node->has_token) {
        return member ? stay(node, &view, out_why, why_len) : ask(node, out_why, why_len);
    }
    if (member && !node_lacks_certificate(node)) {
        return STATUS_OK;
    }
    if (node->config.join_file[0] != '\0') {
        node->awaits_token = true;
        LOG_EVENT(node->log, LOG_LEVEL_INFO, "join_file_awaited",
                  log_text("path", node->config.join_file));
    } else if (node_config_sealed(&node->config) && node->config.join_count > 0) {
        (void)snprintf(out_why, why_len, "%s", WHY_NO_TOKEN);
        return STATUS_INVALID;
    }
    return STATUS_OK;
}

/* A file that holds no token may be half written, or be corrected in a moment: the node says what
 * is wrong, in the log and in its status, and keeps waiting. */
void node_await_token(struct node *node)
{
    char why[sizeof node->refusal.why] = "";
    if (!node->awaits_token) {
        return;
    }
    enum status st = read_token(node, why, sizeof why);
    if (st == STATUS_OK && !node->has_token) {
        return;
    }
    if (st == STATUS_OK) {
        st = ask(node, why, sizeof why);
    }
    if (st == STATUS_OK) {
        node->awaits_token = false;
        node->refusal.at_ns = 0;
        node_announce_self(node);
        node_doubt_names(node);
        return;
    }
    node->has_token = false;
    if (strcmp(why, node->refusal.why) != 0) {
        LOG_EVENT(node->log, LOG_LEVEL_ERROR, "join_refused", log_text("status", status_name(st)),
                  log_text("why", why));
    }
    memcpy(node->refusal.why, why, sizeof why);
    node->refusal.at_ns = loop_now_ns(node->loop);
    if (st == STATUS_IO) {
        node->awaits_token = false;
        node->exit = NODE_EXIT_FAILED;
        node_stop(node);
    }
}

/* A member that was told to join: done long ago, unless it is another cluster's member. */
static enum status stay(struct node *node, const struct replica_view *view, char *out_why,
                        size_t why_len)
{
    if (memcmp(view->identity.id, node->token.cluster_id, CLUSTER_ID_LEN) == 0) {
        if (node_lacks_certificate(node)) {
            return ask(node, out_why, why_len);
        }
        LOG_EVENT(node->log, LOG_LEVEL_INFO, "member_already", log_id("node_id", view->node_id));
        return STATUS_OK;
    }
    char ours[LINK_IDENTITY_TEXT_LEN];
    char theirs[LINK_IDENTITY_TEXT_LEN];
    struct cluster_identity other = {0};
    memcpy(other.id, node->token.cluster_id, CLUSTER_ID_LEN);
    link_identity_text(&view->identity, ours);
    link_identity_text(&other, theirs);
    (void)snprintf(out_why, why_len,
                   "this node belongs to cluster %.32s, the join token is one of cluster %.32s",
                   ours, theirs);
    return STATUS_INCOMPATIBLE;
}

/* None is no failure. A token is read once: its file may be a pipe. */
static enum status read_token(struct node *node, char *out_why, size_t why_len)
{
    if (node->has_token) {
        return STATUS_OK;
    }
    struct buf file;
    struct buf text;
    buf_init(&file, TOKEN_FILE_LEN_MAX);
    buf_init(&text, 2 * TOKEN_FILE_LEN_MAX);
    enum status st = STATUS_OK;
    bool absent = false;
    if (node->config.join_token[0] != '\0') {
        buf_append(&file, node->config.join_token, strlen(node->config.join_token));
    } else if (node->config.join_file[0] != '\0') {
        st = atomic_file_read(node->config.join_file, &file, &absent);
    }
    int error = errno;
    config_text_decode(buf_slice(&file), &text);
    struct slice token = config_text_trim(buf_slice(&text));
    if (st != STATUS_OK && !absent) {
        (void)snprintf(out_why, why_len, "%.120s: %s", node->config.join_file,
                       buf_overflown(&file) ? "is too long for a join token" : strerror(error));
        st = STATUS_INVALID;
    } else if (token.len == 0) {
        st = STATUS_OK;
    } else {
        struct certificate_why why;
        st = join_token_read(token, &node->token, &why);
        node->has_token = st == STATUS_OK;
        if (st != STATUS_OK) { /* options.c has checked that of `join` */
            (void)snprintf(out_why, why_len, "%.120s: %s", node->config.join_file, why.text);
        }
    }
    credentials_wipe(&file);
    credentials_wipe(&text);
    return st;
}

/* Nobody has told a newcomer the time yet (majority_clock.h). */
static uint64_t on_time(void *ctx)
{
    (void)ctx;
    return node_wall_known_s();
}

/* Prepare the links to ask each seed. */
static enum status ask(struct node *node, char *out_why, size_t why_len)
{
    if (!node_config_sealed(&node->config)) {
        (void)snprintf(out_why, why_len, "%s", WHY_NO_TLS);
        return STATUS_INVALID;
    }
    struct tls_options options = {.fingerprint = node->token.fingerprint, .now_s = on_time};
    memcpy(options.cluster_id, node->token.cluster_id, CLUSTER_ID_LEN);
    struct certificate_why why;
    struct tls *tls = tls_create(&options, &why);
    CHECK(tls != NULL); /* there is nothing in it that could be wrong */
    links_set_tls(node->links, tls);

    struct buf request;
    struct buf payload;
    buf_init(&request, PEER_FRAME_REQUEST_LEN_MAX);
    buf_init(&payload, LINK_FRAME_HELLO_LEN_MAX);
    bool drawn = node->credentials.key.len == 0;
    credentials_request(&node->credentials, &request);
    if (drawn && !node_save_trust_now(node)) {
        buf_deinit(&request);
        (void)snprintf(out_why, why_len, "%s", "the node's key can't be written");
        return STATUS_IO;
    }
    struct frame_join join = {
        .version = PEER_FRAME_JOIN_VERSION,
        .secret = node->token.secret,
        .request = buf_slice(&request),
    };
    frame_join_encode(&join, &payload);
    links_ask_to_join(node->links, buf_slice(&payload));
    credentials_wipe(&payload);
    buf_deinit(&request);
    return STATUS_OK;
}

void node_add_token_seeds(struct node *node)
{
    const char *at = node->has_token ? node->token.addresses : "";
    while (*at != '\0') {
        size_t len = strcspn(at, ",");
        char seed[ENDPOINT_TEXT_LEN_MAX + 1];
        if (len < sizeof seed) {
            memcpy(seed, at, len);
            seed[len] = '\0';
            node_add_seed(node, seed);
        }
        at += len + (at[len] == ',' ? 1 : 0);
    }
}

void node_seek_members(struct node *node)
{
    struct link_stats stats;
    link_stats(node->links, &stats);
    uint64_t now_ns = loop_now_ns(node->loop);
    if (stats.up > 0 || node->alone_ns == 0) {
        node->alone_ns = now_ns;
    } else if (now_ns - node->alone_ns >= ALONE_NS) {
        node_add_token_seeds(node);
    }
}

/* A dial that leads nowhere says nothing by itself, and the only address of a token may be this
 * node's own. */
void node_tell_unanswered(struct node *node, uint64_t now_ns)
{
    struct replica_view view;
    replica_view(node->replica, &view);
    bool asks = (node->has_token || node->config.join_count > 0) && !node->awaits_token;
    if (view.state != REPLICA_STATE_EMPTY || !asks) {
        node->unanswered = false;
        return;
    }
    if (node->unanswered_ns == 0) {
        node->unanswered_ns = now_ns + ALONE_NS;
    }
    if (now_ns < node->unanswered_ns) {
        return;
    }
    char addresses[JOIN_TOKEN_ADDRESSES_LEN_MAX + 1] = "";
    size_t len = 0;
    append_address(node->has_token ? node->token.addresses : "", &len, addresses);
    for (unsigned i = 0; i < node->config.join_count; i++) {
        append_address(node->config.join[i], &len, addresses);
    }
    node->unanswered = true;
    node->unanswered_ns = now_ns + UNANSWERED_NS;
    if (node_why_refused(node) != NULL) {
        return; /* somebody answers, and the log has what */
    }
    LOG_EVENT(node->log, LOG_LEVEL_WARN, "join_unanswered", log_text("addresses", addresses),
              log_text("own", links_address(node->links)));
}

void node_on_joined(void *ctx, const char *address, struct slice payload)
{
    struct node *node = ctx;
    node->unanswered = false;
    node->unanswered_ns = loop_now_ns(node->loop) + UNANSWERED_NS;
    struct frame_join_reply reply;
    struct replica_view view;
    replica_view(node->replica, &view);
    if ((view.state != REPLICA_STATE_EMPTY && !node_lacks_certificate(node)) ||
        node->phase != NODE_PHASE_RUNNING ||
        frame_join_reply_decode(payload, &reply) != STATUS_OK) {
        return;
    }
    node->kept_out = reply.status == STATUS_LIMIT;
    if (reply.status == STATUS_OK) {
        become_member(node, &reply);
        return;
    }
    if (reply.status == STATUS_NOT_LEADER && reply.address.len > 0) {
        char leader[PEER_FRAME_ADDRESS_LEN_MAX + 1];
        memcpy(leader, reply.address.base, reply.address.len);
        leader[reply.address.len] = '\0';
        links_add_seed(node->links, leader);
        return;
    }
    char why[PEER_FRAME_WHY_LEN_MAX + 1] = "";
    memcpy(why, reply.why.base, reply.why.len);
    why[reply.why.len] = '\0';
    /* A leader that was replaced and has not noticed knows nothing of the latest invitations. */
    uint64_t now_ns = loop_now_ns(node->loop);
    bool refused = status_class(reply.status) == STATUS_CLASS_NEVER;
    node->join_refused_ns = refused && node->join_refused_ns == 0 ? now_ns : node->join_refused_ns;
    bool never = refused && now_ns - node->join_refused_ns >= REFUSED_NS;
    LOG_EVENT(node->log, never ? LOG_LEVEL_ERROR : LOG_LEVEL_WARN,
              never ? "join_refused" : "join_waits", log_text("address", address),
              log_text("status", status_name(reply.status)), log_text("why", why));
    if (never) { /* it takes another token */
        node->exit = NODE_EXIT_REFUSED;
        node_stop(node);
    }
}

static void become_member(struct node *node, const struct frame_join_reply *reply)
{
    if (!take_papers(node, reply)) {
        log_event(node->log, LOG_LEVEL_ERROR, "join_answer_unusable");
        return;
    }
    if (!node_save_trust_now(node)) {
        return; /* asked again in a moment */
    }
    char leader[PEER_FRAME_ADDRESS_LEN_MAX + 1];
    memcpy(leader, reply->address.base, reply->address.len);
    leader[reply->address.len] = '\0';
    struct replica_view view;
    replica_view(node->replica, &view);
    enum status st = view.state == REPLICA_STATE_RUNNING
                         ? STATUS_OK
                         : node_join_by(node, &reply->identity, reply->leader_id, leader);
    LOG_EVENT(node->log, st == STATUS_OK ? LOG_LEVEL_INFO : LOG_LEVEL_ERROR, "joining",
              log_id("node_id", credentials_node_id(&node->credentials)),
              log_id("leader", reply->leader_id), log_text("status", status_name(st)));
    if (st == STATUS_OK) {
        node_use_trust(node);
        node_learn_peer(node, reply->leader_id, leader, true);
        node_announce_self(node);
    }
}

/* What came from a member of the cluster that the token names; still, nothing is taken that does
 * not fit. */
static bool take_papers(struct node *node, const struct frame_join_reply *reply)
{
    struct credentials theirs;
    struct certificate_about about;
    credentials_init(&theirs);
    bool good = memcmp(reply->identity.id, node->token.cluster_id, CLUSTER_ID_LEN) == 0 &&
                certificate_read(reply->certificate, &about) == STATUS_OK &&
                about.node_id == credentials_node_id(&node->credentials) &&
                certificate_has_key(reply->certificate, buf_slice(&node->credentials.key)) &&
                credentials_read(reply->trust, &theirs) == STATUS_OK && theirs.trust_version > 0;
    if (good) {
        credentials_forget_cluster(&node->credentials);
        (void)credentials_take(&node->credentials, &theirs);
        buf_append(&node->credentials.certificate, reply->certificate.base,
                   reply->certificate.len);
    }
    credentials_deinit(&theirs);
    return good;
}

/* --- inviting --------------------------------------------------------------------------------- */

enum status node_join_token(void *ctx, uint8_t out_hash[INVITE_HASH_LEN], struct buf *out_text,
                            const char **out_detail)
{
    struct node *node = ctx;
    struct replica_view view;
    replica_view(node->replica, &view);
    if (view.state != REPLICA_STATE_RUNNING) {
        return view.state == REPLICA_STATE_EMPTY ? STATUS_UNINITIALISED : STATUS_CLOSING;
    }
    struct join_token token = {0};
    if (certificate_fingerprint(buf_slice(&node->credentials.authorities), token.fingerprint) !=
        STATUS_OK) {
        *out_detail = "nobody needs an invitation: start the new node with --join HOST:PORT; to "
                      "leave --no-tls behind ask the node that has founded the cluster";
        return STATUS_NO_TLS;
    }
    memcpy(token.cluster_id, view.identity.id, CLUSTER_ID_LEN);
    join_token_draw_secret(token.secret);
    join_token_hash(token.secret, out_hash);
    write_addresses(node, &view, token.addresses);
    join_token_write(&token, out_text);
    explicit_bzero(&token, sizeof token);
    return STATUS_OK;
}

/* This node's first, and before it the name that it has, which holds for longer; then those of the
 * leader and of others, as far as there is room: any of them says who leads. */
static void write_addresses(const struct node *node, const struct replica_view *view,
                            char out_text[JOIN_TOKEN_ADDRESSES_LEN_MAX + 1])
{
    size_t len = 0;
    if (node_has_name(node)) {
        append_address(node->config.advertise, &len, out_text);
    }
    append_address(links_address(node->links), &len, out_text);
    const struct peer *leader = peer_table_find(&node->peers, view->leader_id);
    if (leader != NULL) {
        append_address(leader->address, &len, out_text);
    }
    for (uint32_t i = 0; i < node->peers.count && i < CONFIG_JOIN_MAX - 2; i++) {
        if (&node->peers.items[i] != leader) {
            append_address(node->peers.items[i].address, &len, out_text);
        }
    }
}

static void append_address(const char *address, size_t *len, char *out_text)
{
    if (address[0] != '\0' && *len + 1 + strlen(address) <= JOIN_TOKEN_ADDRESSES_LEN_MAX) {
        *len += (size_t)snprintf(out_text + *len, JOIN_TOKEN_ADDRESSES_LEN_MAX + 1 - *len, "%s%s",
                                 *len > 0 ? "," : "", address);
    }
}

/* --- the leader ------------------------------------------------------------------------------- */

void node_on_join(void *ctx, uint64_t number, struct slice payload)
{
    struct node *node = ctx;
    struct frame_join join;
    enum status st = frame_join_decode(payload, &join);
    if (st != STATUS_OK) {
        send_away(&(struct guest){.node = node, .number = number}, st,
                  "that is no question of this version");
        return;
    }
    if (node->phase != NODE_PHASE_RUNNING || node->guest_count >= GUESTS_MAX) {
        send_away(&(struct guest){.node = node, .number = number}, STATUS_OVERLOADED, "later");
        return;
    }
    struct guest *guest = calloc(1, sizeof *guest);
    CHECK(guest != NULL);
    guest->node = node;
    guest->number = number;
    buf_init(&guest->wish, PEER_FRAME_REQUEST_LEN_MAX);
    buf_append(&guest->wish, join.request.base, join.request.len);
    list_init(&guest->link);
    list_append(&node->guests, &guest->link);
    node->guest_count++;
    const char *why = "";
    uint64_t now_ns = loop_now_ns(node->loop);
    st = judge(node, &join, guest, &why);
    if (st == STATUS_OK && node_is_member(node, guest->node_id)) {
        LOG_EVENT(node->log, LOG_LEVEL_INFO, "member_certified", log_id("peer", guest->node_id));
        welcome(guest);
        forget(guest);
        return;
    }
    if (st == STATUS_OK) {
        guest->request = (struct proto_request){
            .method = PROTO_METHOD_CLUSTER_INVITE, /* what comes nearest */
            .op = {.kind = OP_KIND_ADMIT,
                   .invite = slice_from(guest->hash, sizeof guest->hash),
                   .node_id = guest->node_id,
                   .now_s = node_stamp_s(node)},
        };
        guest->call = (struct dispatch_call){
            .request = &guest->request,
            .deadline_ns = now_ns + GUEST_NS,
            .on_done = on_admitted,
            .ctx = guest,
        };
        st = dispatch_submit(node->dispatch, &guest->call, now_ns);
        why = "not now";
    }
    if (st != STATUS_OK) {
        send_away(guest, st, why);
        forget(guest);
    }
}

/* May it come in? Its uses are the state machine's to count, but whoever finds none left costs the
 * log nothing; nor is one lost to a cluster that has no room. Only who was invited hears who leads,
 * and has his request read. */
static enum status judge(struct node *node, const struct frame_join *join, struct guest *guest,
                         const char **out_why)
{
    struct replica_view view;
    replica_view(node->replica, &view);
    join_token_hash(join->secret, guest->hash);
    const struct fsm *fsm = replica_fsm(node->replica);
    const struct invite *invite = invites_find(fsm_invites(fsm), guest->hash);
    guest->invited = invite != NULL;
    if (guest->invited && certificate_node_id(join->request, &guest->node_id) != STATUS_OK) {
        *out_why = "that is no request for a certificate";
        return STATUS_INVALID;
    }
    bool signs = node->credentials.authority_key.len > 0;
    if (guest->invited && signs && node_is_member(node, guest->node_id)) {
        return STATUS_OK; /* the request is signed with its key */
    }
    if (!view.leader) {
        *out_why = "this node does not lead";
        return STATUS_NOT_LEADER;
    }
    if (!view.serving || !signs) {
        *out_why = view.serving ? "the leader does not have the authority's key yet"
                                : "the leader has only begun";
        return STATUS_NOT_SERVING;
    }
    if (invite == NULL) {
        *out_why = "there is no such invitation: it was revoked, or ended a while ago";
        return STATUS_DENIED;
    }
    if (invite->until_s < node_stamp_s(node)) {
        *out_why = "the invitation has expired";
        return STATUS_DENIED;
    }
    if (!invite_admits(invite, guest->node_id)) {
        *out_why = WHY_USED_UP;
        return STATUS_DENIED;
    }
    if (node_cluster_is_full(node)) {
        enum status st = node_make_room(node, guest->node_id);
        *out_why = st == STATUS_LIMIT ? NODE_WHY_FULL : "a dead member makes room: ask again";
        return st;
    }
    return STATUS_OK;
}

static void on_admitted(struct dispatch_call *call, const struct proto_reply *reply)
{
    struct guest *guest = call->ctx;
    struct node *node = guest->node;
    enum status st = reply->status;
    LOG_EVENT(node->log, LOG_LEVEL_INFO, "invited", log_id("peer", guest->node_id),
              log_text("status", status_name(st)));
    if (st == STATUS_OK) {
        welcome(guest);
    } else {
        send_away(guest, st,
                  st == STATUS_DENIED ? WHY_USED_UP : status_text(st));
    }
    dispatch_delivered(node->dispatch, call, true, loop_now_ns(node->loop));
    forget(guest);
}

static void welcome(struct guest *guest)
{
    struct node *node = guest->node;
    struct replica_view view;
    struct certificate_subject subject = {.node_id = guest->node_id};
    struct buf certificate;
    struct buf trust;
    replica_view(node->replica, &view);
    memcpy(subject.cluster_id, view.identity.id, CLUSTER_ID_LEN);
    buf_init(&certificate, CERTIFICATE_TEXT_LEN_MAX);
    buf_init(&trust, CREDENTIALS_TEXT_LEN_MAX);
    enum status st = credentials_sign(&node->credentials, buf_slice(&guest->wish), &subject,
                                      node_stamp_s(node), &certificate);
    if (st == STATUS_OK) {
        node->newcomer_ns = loop_now_ns(node->loop);
        credentials_write(&node->credentials, CREDENTIALS_PART_TRUST, &trust);
        struct frame_join_reply reply = {
            .status = STATUS_OK,
            .identity = view.identity,
            .certificate = buf_slice(&certificate),
            .trust = buf_slice(&trust),
        };
        answer(guest, &reply);
    } else {
        send_away(guest, STATUS_NOT_SERVING, "the authority can't sign");
    }
    buf_deinit(&certificate);
    credentials_wipe(&trust);
}

static void send_away(const struct guest *guest, enum status status, const char *why)
{
    struct frame_join_reply reply = {.status = status, .why = slice_text(why)};
    answer(guest, &reply);
}

static void answer(const struct guest *guest, struct frame_join_reply *reply)
{
    const struct node *node = guest->node;
    struct replica_view view;
    struct buf payload;
    replica_view(node->replica, &view);
    const struct peer *leader = peer_table_find(&node->peers, view.leader_id);
    const char *address = view.leader        ? links_address(node->links)
                          : leader != NULL ? leader->address
                                           : "";
    if (guest->invited) {
        reply->leader_id = view.leader_id;
        reply->address = slice_text(address);
    }
    buf_init(&payload, FRAME_LEN_MAX);
    frame_join_reply_encode(reply, &payload);
    links_answer(node->links, guest->number, buf_slice(&payload));
    credentials_wipe(&payload);
}

static void forget(struct guest *guest)
{
    guest->node->guest_count--;
    list_remove(&guest->link);
    buf_deinit(&guest->wish);
    free(guest);
}

void node_end_guests(struct node *node)
{
    struct list *link;
    while ((link = list_first(&node->guests)) != NULL) {
        struct guest *guest = CONTAINER_OF(link, struct guest, link);
        dispatch_abandon(node->dispatch, &guest->call, loop_now_ns(node->loop));
        forget(guest);
    }
}
