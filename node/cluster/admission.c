/* Answers the JOIN and ADMIT requests of nodes that want to become members. */
#include "node/cluster/admission.h"

#include <stdlib.h>
#include <string.h>

#include "fsm/base/alloc.h"
#include "fsm/base/check.h"
#include "fsm/base/units.h"
#include "fsm/tables/invites.h"
#include "node/net/peer_frame.h"
#include "node/net/tls/join_token.h"

/* The most JOIN requests in progress at once; the transport accepts no more joining nodes. */
#define JOINERS_MAX 64u
#define JOINER_NS   (4000 * NS_PER_MS)

#define WHY_USED_UP "the join token is used up"

struct admission {
    struct context *context;
    struct roster *roster;
    struct keyring *keyring;
    struct rotation *rotation;
    struct peer_table *peers;        /* borrowed from the address book */
    struct credentials *credentials; /* borrowed from the keyring */
    /* The JOIN requests in progress, as a list of struct joiner. */
    struct list joiners;
    uint32_t joiner_count;
};

/* A joining node whose JOIN request is being processed. */
struct joiner {
    struct admission *admission;
    struct list link;
    /* Identifies the joining node's connection, so that links_answer() can send the reply on it. */
    uint64_t number;
    struct dispatch_call call;
    struct proto_request request;
    uint8_t hash[INVITE_HASH_LEN];
    uint64_t node_id;
    /* True if the secret in the node's join token matches an invitation that this node knows. */
    bool invited;
    /* The joining node's certificate signing request. */
    struct buf csr;
};

/* A peer whose ADMIT request waits for the configuration change to complete. */
struct admit_call {
    struct admission *admission;
    uint64_t peer_id;
};

static enum status validate_join(struct admission *admission, const struct frame_join *join,
                                 struct joiner *joiner, const char **out_why);
static void on_admitted(struct dispatch_call *call, const struct proto_reply *reply);
static void welcome(struct joiner *joiner);
static void send_away(const struct joiner *joiner, enum status status, const char *why);
static void answer(const struct joiner *joiner, struct frame_join_reply *reply);
static void forget(struct joiner *joiner);
static void on_added(void *ctx, enum status status);
static void admit_reply(struct admission *admission, uint64_t peer_id, enum status status);

struct admission *admission_create(struct context *context, struct address_book *book,
                                   struct roster *roster, struct keyring *keyring,
                                   struct rotation *rotation)
{
    struct admission *admission = xmalloc(sizeof *admission);
    *admission = (struct admission){.context = context,
                                    .roster = roster,
                                    .keyring = keyring,
                                    .rotation = rotation,
                                    .peers = address_book_peers(book),
                                    .credentials = keyring_credentials(keyring)};
    list_init(&admission->joiners);
    return admission;
}

void admission_destroy(struct admission *admission)
{
    CHECK(admission->joiner_count == 0);
    free(admission);
}

/* --- JOIN */

void admission_on_join(struct admission *admission, uint64_t number, struct slice payload)
{
    struct frame_join join;
    enum status st = frame_join_decode(payload, &join);
    if (st != STATUS_OK) {
        send_away(&(struct joiner){.admission = admission, .number = number}, st,
                  "malformed join request, or one of another version");
        return;
    }
    if (admission->context->phase != NODE_PHASE_RUNNING || admission->joiner_count >= JOINERS_MAX) {
        send_away(&(struct joiner){.admission = admission, .number = number}, STATUS_OVERLOADED,
                  "later");
        return;
    }
    struct joiner *joiner = xcalloc(1, sizeof *joiner);
    joiner->admission = admission;
    joiner->number = number;
    buf_init(&joiner->csr, PEER_FRAME_REQUEST_LEN_MAX);
    buf_append(&joiner->csr, join.request.base, join.request.len);
    list_init(&joiner->link);
    list_append(&admission->joiners, &joiner->link);
    admission->joiner_count++;
    const char *why = "";
    uint64_t now_ns = loop_now_ns(admission->context->loop);
    st = validate_join(admission, &join, joiner, &why);
    if (st == STATUS_OK && roster_is_member(admission->roster, joiner->node_id)) {
        LOG_EVENT(admission->context->log, LOG_LEVEL_INFO, "member_certified",
                  log_id("peer", joiner->node_id));
        welcome(joiner);
        forget(joiner);
        return;
    }
    if (st == STATUS_OK) {
        joiner->request = (struct proto_request){
            .method = PROTO_METHOD_CLUSTER_INVITE, /* the closest method to this operation */
            .op = {.kind = OP_KIND_ADMIT,
                   .invite = slice_from(joiner->hash, sizeof joiner->hash),
                   .node_id = joiner->node_id,
                   .now_s = keyring_now_s(admission->keyring)},
        };
        joiner->call = (struct dispatch_call){
            .request = &joiner->request,
            .deadline_ns = now_ns + JOINER_NS,
            .on_done = on_admitted,
            .ctx = joiner,
        };
        st = dispatch_submit(admission->context->dispatch, &joiner->call, now_ns);
        why = "the leader can't admit a node right now";
    }
    if (st != STATUS_OK) {
        send_away(joiner, st, why);
        forget(joiner);
    }
}

/* Returns OK if the sender of a JOIN request may join the cluster. The state machine makes the
 * final check of the invitation (the record behind a join token), but checking here keeps hopeless
 * requests out of the log, and does not use up an invitation on a full cluster. Only a node with an
 * invitation has its certificate request parsed and is told which node leads. */
static enum status validate_join(struct admission *admission, const struct frame_join *join,
                                 struct joiner *joiner, const char **out_why)
{
    struct replica_view view;
    replica_view(admission->context->replica, &view);
    join_token_hash(join->secret, joiner->hash);
    const struct fsm *fsm = replica_fsm(admission->context->replica);
    const struct invite *invite = invites_find(fsm_invites(fsm), joiner->hash);
    joiner->invited = invite != nullptr;
    if (joiner->invited && certificate_node_id(join->request, &joiner->node_id) != STATUS_OK) {
        *out_why = "not a valid certificate signing request";
        return STATUS_INVALID;
    }
    if (joiner->invited && invite_is_ephemeral(invite)) {
        joiner->node_id = node_id_ephemeral(joiner->node_id);
    }
    bool signs = admission->credentials->ca_key.len > 0;
    if (joiner->invited && signs && roster_is_member(admission->roster, joiner->node_id)) {
        return STATUS_OK; /* the request is signed with its key */
    }
    if (!view.leader) {
        *out_why = "this node is not the leader";
        return STATUS_NOT_LEADER;
    }
    if (!view.serving || !signs) {
        *out_why = view.serving ? "the leader does not have the CA key yet"
                                : "the leader was just elected and is not ready yet";
        return STATUS_NOT_SERVING;
    }
    if (invite == nullptr) {
        *out_why = "there is no such join token: it was revoked or has expired";
        return STATUS_DENIED;
    }
    if (invite_has_expired(invite, keyring_now_s(admission->keyring))) {
        *out_why = "the join token has expired";
        return STATUS_DENIED;
    }
    if (!invite_admits(invite, joiner->node_id)) {
        *out_why = WHY_USED_UP;
        return STATUS_DENIED;
    }
    if (roster_is_full(admission->roster)) {
        enum status st = roster_make_room(admission->roster, joiner->node_id);
        *out_why = st == STATUS_LIMIT ? ROSTER_WHY_FULL
                                      : "a member is being removed to make room; try again";
        return st;
    }
    return STATUS_OK;
}

static void on_admitted(struct dispatch_call *call, const struct proto_reply *reply)
{
    struct joiner *joiner = call->ctx;
    struct admission *admission = joiner->admission;
    enum status st = reply->status;
    LOG_EVENT(admission->context->log, LOG_LEVEL_INFO, "invited", log_id("peer", joiner->node_id),
              log_text("status", status_name(st)));
    if (st == STATUS_OK) {
        welcome(joiner);
    } else {
        send_away(joiner, st, st == STATUS_DENIED ? WHY_USED_UP : status_text(st));
    }
    dispatch_delivered(admission->context->dispatch, call, true,
                       loop_now_ns(admission->context->loop));
    forget(joiner);
}

static void welcome(struct joiner *joiner)
{
    struct admission *admission = joiner->admission;
    struct replica_view view;
    struct certificate_subject subject = {.node_id = joiner->node_id};
    struct buf certificate;
    struct buf trust;
    replica_view(admission->context->replica, &view);
    memcpy(subject.cluster_id, view.identity.id, CLUSTER_ID_LEN);
    buf_init(&certificate, CERTIFICATE_TEXT_LEN_MAX);
    buf_init(&trust, CREDENTIALS_TEXT_LEN_MAX);
    enum status st = credentials_sign(admission->credentials, buf_slice(&joiner->csr), &subject,
                                      keyring_now_s(admission->keyring), &certificate);
    if (st == STATUS_OK) {
        rotation_expect_joiner(admission->rotation);
        credentials_write(admission->credentials, CREDENTIALS_PART_TRUST, &trust);
        struct frame_join_reply reply = {
            .status = STATUS_OK,
            .identity = view.identity,
            .certificate = buf_slice(&certificate),
            .trust = buf_slice(&trust),
        };
        answer(joiner, &reply);
    } else {
        send_away(joiner, STATUS_NOT_SERVING, "the CA can't sign the certificate");
    }
    buf_deinit(&certificate);
    credentials_wipe(&trust);
}

static void send_away(const struct joiner *joiner, enum status status, const char *why)
{
    struct frame_join_reply reply = {.status = status, .why = slice_text(why)};
    answer(joiner, &reply);
}

static void answer(const struct joiner *joiner, struct frame_join_reply *reply)
{
    const struct admission *admission = joiner->admission;
    struct replica_view view;
    struct buf payload;
    replica_view(admission->context->replica, &view);
    const struct peer *leader = peer_table_find(admission->peers, view.leader_id);
    const char *address = view.leader         ? links_address(admission->context->links)
                          : leader != nullptr ? leader->address
                                              : "";
    if (joiner->invited) {
        reply->leader_id = view.leader_id;
        reply->address = slice_text(address);
    }
    buf_init(&payload, FRAME_LEN_MAX);
    frame_join_reply_encode(reply, &payload);
    links_answer(admission->context->links, joiner->number, buf_slice(&payload));
    credentials_wipe(&payload);
}

static void forget(struct joiner *joiner)
{
    CHECK(joiner->admission->joiner_count > 0);
    joiner->admission->joiner_count--;
    list_remove(&joiner->link);
    buf_deinit(&joiner->csr);
    free(joiner);
}

void admission_abort(struct admission *admission)
{
    struct list *link;
    while ((link = list_first(&admission->joiners)) != nullptr) {
        struct joiner *joiner = CONTAINER_OF(link, struct joiner, link);
        dispatch_abandon(admission->context->dispatch, &joiner->call,
                         loop_now_ns(admission->context->loop));
        forget(joiner);
    }
}

/* --- ADMIT */

void admission_on_admit(struct admission *admission, uint64_t peer_id, struct slice payload)
{
    struct frame_admit admit;
    /* A node may request admission only for itself. */
    if (frame_admit_decode(payload, &admit) != STATUS_OK || admit.node_id != peer_id) {
        return;
    }
    /* A link outlives a CA rotation. A node that missed one could never link again as a member, so
     * it loses its link here, and learns the reason from its next handshake. */
    if (!links_verify_peer(admission->context->links, peer_id)) {
        return;
    }
    dispatch_peer_joins(admission->context->dispatch, peer_id);
    struct replica_view view;
    replica_view(admission->context->replica, &view);
    if (!view.leader) {
        admit_reply(admission, peer_id, STATUS_NOT_LEADER);
        return;
    }
    struct admit_call *call = xcalloc(1, sizeof *call);
    *call = (struct admit_call){.admission = admission, .peer_id = peer_id};
    enum status st = replica_admit(admission->context->replica, peer_id, on_added, call);
    if (st == STATUS_LIMIT) {
        st = roster_make_room(admission->roster, peer_id);
    }
    if (st != STATUS_OK) {
        free(call);
        admit_reply(admission, peer_id, st);
    }
}

static void on_added(void *ctx, enum status status)
{
    struct admit_call *call = ctx;
    struct admission *admission = call->admission;
    LOG_EVENT(admission->context->log, LOG_LEVEL_INFO, "admitted", log_id("peer", call->peer_id),
              log_text("status", status_name(status)));
    if (admission->context->phase != NODE_PHASE_CLOSING) { /* when closing, the links are gone */
        admit_reply(admission, call->peer_id, status);
    }
    free(call);
}

static void admit_reply(struct admission *admission, uint64_t peer_id, enum status status)
{
    struct replica_view view;
    replica_view(admission->context->replica, &view);
    const struct peer *leader = peer_table_find(admission->peers, view.leader_id);
    struct frame_admit_reply reply = {
        .status = status,
        .leader_id = view.leader_id,
        .address = leader == nullptr ? (struct slice){0} : slice_text(leader->address),
    };
    struct buf payload;
    buf_init(&payload, FRAME_LEN_MAX);
    frame_admit_reply_encode(&reply, &payload);
    context_send(admission->context, peer_id, FRAME_TYPE_ADMIT_REPLY, buf_slice(&payload));
    buf_deinit(&payload);
}
