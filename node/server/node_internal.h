/* What the files of the composition root share; nobody else includes it. */
#ifndef NODE_SERVER_NODE_INTERNAL_H_
#define NODE_SERVER_NODE_INTERNAL_H_

#include "node/api/api.h"
#include "node/api/fields.h"
#include "node/api/service.h"
#include "node/cluster/node_twin.h"
#include "node/cluster/trust/credentials.h"
#include "node/config/config.h"
#include "node/dispatch/digest_vote.h"
#include "node/dispatch/dispatch.h"
#include "node/membership/members.h"
#include "node/membership/peer_table.h"
#include "node/net/gossip/gossip.h"
#include "node/net/link/link_frame.h"
#include "node/net/link/links.h"
#include "node/net/tls/join_token.h"
#include "node/os/atomic_file.h"
#include "node/os/descriptors.h"
#include "node/os/log.h"
#include "node/os/loop.h"
#include "node/os/resolver.h"
#include "node/os/wall_clock.h"
#include "node/server/node.h"
#include "raft/replica/replica.h"

enum node_phase {
    NODE_PHASE_OPENING,
    NODE_PHASE_RUNNING,
    NODE_PHASE_TRANSFERRING, /* leadership is handed over */
    NODE_PHASE_DRAINING,     /* what waits is answered */
    NODE_PHASE_CLOSING,
};

/* See backup.c. */
struct kept_snapshot {
    struct buf bytes;
    uint64_t number; /* 0: there is none */
    uint64_t index;
    uint64_t clock_ms;
    uint64_t used_ns;
    bool fetched; /* to its end */
};

/* See rotation.c. */
enum rotation_kind {
    ROTATION_KIND_GOSSIP_KEY,
    ROTATION_KIND_AUTHORITY,
};
#define ROTATION_KIND_COUNT 2u

/* Somebody here wants another one. */
enum rotation_wish {
    ROTATION_WISH_NONE,
    ROTATION_WISH_ASKED, /* until the first step shows that it was heard */
    ROTATION_WISH_SEEN,  /* until the last one */
};

struct rotation {
    enum rotation_wish wish;
    struct list callers; /* who asked for that, and waits */
    uint32_t caller_count;
};

/* A host name, and when the log last said that it leads nowhere; 0: never. */
struct node_name {
    struct endpoint endpoint;
    uint64_t said_ns;
};

/* See dns.c. The node's own, those of `join`, and as many of a join token. */
#define NODE_NAMES_MAX (1u + 2u * CONFIG_JOIN_MAX)
struct node_names {
    struct resolver *resolver; /* NULL: closed */
    struct loop_timer *timer;
    uint64_t at_ns; /* when it is due; UINT64_MAX: it is off */
    struct node_name items[NODE_NAMES_MAX]; /* first this node's own, empty where it has none */
    unsigned count;
    unsigned next;     /* of the round that is under way */
    bool found_itself; /* when its own name was looked up last */
    uint64_t moved_ns; /* when others were last told another address */
};

/* See generation.c. */
struct node_loss {
    bool unsaid;      /* the cluster has to hear of it, or to hear again */
    bool asked;       /* the call is under way */
    bool keeps;       /* this node, which is superseded, stops only behind it */
    uint64_t ends_ns; /* until then an older node that was met may go on */
    struct dispatch_call call;
    struct proto_request request;
};

/* The last time that a link of a node that is in no cluster was refused: it asks more than once a
 * second, and may do so for ever. */
struct node_refusal {
    char why[LINK_FRAME_WHY_LEN_MAX + 1];
    uint64_t at_ns;     /* 0: nobody did */
    uint64_t logged_ns; /* when the log said this very thing */
};

struct node {
    struct config config;
    struct node_callbacks callbacks;
    struct loop *loop;
    struct log *log;
    struct replica *replica;
    struct dispatch *dispatch;
    struct links *links;
    struct gossip *gossip; /* on the port of the links */
    bool gossips;          /* it has begun: this node belongs to a cluster */
    struct seal_key gossip_keys[SEAL_KEYS_MAX];
    unsigned gossip_key_count; /* 0: the cluster has no secret */
    uint64_t name_settled_ns;  /* from then on this node keeps its name; 0: it met nobody yet */
    uint64_t namesake_id;      /* of whom the log says that it has this node's name */
    uint64_t udp_lost_ns;      /* when such members were looked for last */
    uint64_t foreign_ns;       /* when a line told of foreign packets; 0: none did */
    uint64_t foreign_logged;   /* how many there were then */
    struct api *api;
    struct service *service;
    struct loop_timer *timer;  /* whatever dispatcher and replica want next */
    struct loop_timer *upkeep; /* joining, and the peers file */
    struct list founders; /* who asked for a cluster and waits for its birth */
    uint32_t founder_count;
    struct join_token token; /* a secret */
    bool has_token;
    uint64_t alone_ns; /* since when there is no link; 0: not looked yet */
    uint64_t join_refused_ns; /* when a leader said no for the first time; 0: none did */
    bool awaits_token; /* the file that will have it is not there yet */
    uint64_t unanswered_ns; /* when the log says next that nobody lets this node in; 0: not yet */
    bool unanswered;        /* it has said so, and nobody has answered since */
    struct node_refusal refusal;     /* where this node was told to join: people are told */
    struct node_refusal turned_away; /* of somebody who came here: for the log alone */
    bool kept_out;          /* a leader said that the cluster is full */
    uint64_t full_ns;       /* when the log said last that it is; 0: never */
    struct list guests; /* newcomers whose admission is under way */
    uint32_t guest_count;
    uint64_t newcomer_ns; /* when somebody may have got a certificate last, here or elsewhere */
    struct node_names names;
    struct peer_table peers;
    struct atomic_file *peers_file;
    uint64_t peers_saved_ns;
    uint64_t told_again_ns; /* when peers that missed something were looked for last */
    struct credentials credentials;
    struct atomic_file *credentials_file;
    bool credentials_unsaved;
    bool credentials_kept;  /* they are on the disk as they are here */
    uint64_t trust_settled; /* the version that this node has there, and uses; 0: none */
    uint64_t wall_at_0_s; /* as in struct peer, of this node, when that was looked at last */
    bool wall_jumped;     /* since then */
    struct certificate_why ca_refused; /* the last authority that people gave */
    struct rotation rotations[ROTATION_KIND_COUNT];
    struct atomic_file *member_file;
    enum node_phase phase;
    enum node_exit exit;
    bool failed;        /* fail-stop happened */
    bool superseded;    /* by a recovery or by an older twin: it stops behind this turn */
    struct node_twin twin;
    struct descriptors descriptors;
    struct node_loss loss; /* of what older nodes granted until they met this one */
    bool founding;      /* the birth of a cluster is under way here */
    bool admitted;      /* a leader said that this node is a member, perhaps before this start */
    struct replica_member told[REPLICA_MEMBERS_MAX]; /* by a leader, for want of a configuration */
    unsigned told_count;
    bool peers_unsaved;
    struct kept_snapshot snapshot;
    unsigned parts_open; /* that close_all waits for */
    uint64_t start_ns;
    struct replica_view view; /* as of the last on_view, to log what changed */
    enum digest_vote_verdict verdict; /* as it was logged last; likewise the next */
    uint64_t differing_index;
    uint64_t connectivity_transfers; /* that the log has told of */
};

/* cluster.c: the path of a file in the data directory. */
#define NODE_PATH_LEN (CONFIG_PATH_LEN_MAX + 16u)
void node_path(const struct node *node, const char *name, char out_path[NODE_PATH_LEN]);

/* node.c: tell the dispatcher of a stall before the input that waited in it is judged. */
void node_tell_stall(struct node *node);

/* cluster.c: links, peers, joining, birth. Reading counts this start of the node; that must be
 * on disk before gossip says anything. */
void node_read_peers(struct node *node);
void node_count_start(struct node *node);
void node_save_peers(struct node *node);

/* A peer is reached there: as it says itself, or as others do, which only fills a gap. */
void node_learn_peer(struct node *node, uint64_t peer_id, const char *address, bool itself);

/* Become a node of that cluster, which is in none yet and has met this member: that is on the disk
 * before the identity. As replica_join_cluster(). */
NODISCARD enum status node_join_by(struct node *node, const struct cluster_identity *identity,
                                   uint64_t peer_id, const char *address);
struct link_callbacks node_link_callbacks(struct node *node);

/* Why a member refused, a moment ago, this node that is in no cluster; NULL: nobody did. */
const char *node_why_refused(const struct node *node);
struct service_node node_service_node(struct node *node);

/* Tell links who we are; while we belong to no cluster, look for one where seeds were given. */
void node_announce_self(struct node *node);
void node_ask_to_be_admitted(struct node *node);

/* Tell everybody, or one peer, what each node is to the cluster; nothing unless this one leads. */
void node_tell_peers(struct node *node);
void node_tell_peers_to(struct node *node, uint64_t peer_id);

/* A founding was begun, here or before the last end of this node. */
void node_note_founding(struct node *node);

/* At the end of a turn: the birth that was waited for may be applied now. */
void node_answer_founders(struct node *node);

/* Who still waits won't hear how it ends. */
void node_end_founders(struct node *node);

/* dns.c: host names are looked up from node_start_names() on, which needs the dispatcher. */
void node_open_names(struct node *node);
void node_start_names(struct node *node);
void node_close_names(struct node *node);

/* Others are told an address that has to be looked up. */
bool node_has_name(const struct node *node);

/* Look for members there: HOST:PORT as `join` takes it. */
void node_add_seed(struct node *node, const char *text);

/* A link broke, or there is no leader any more: somebody may have moved, perhaps this node. Names
 * are looked up again in a moment. */
void node_doubt_names(struct node *node);

/* roster.c: the members by this node's log, as replica_members(); none where that log is
 * not kept up any more. */
unsigned node_configuration(const struct node *node,
                            struct replica_member out_members[REPLICA_MEMBERS_MAX]);

/* Nobody else can be admitted, as far as this node knows. */
#define NODE_WHY_FULL                                                                              \
    "the cluster has 64 members, the most there can be: `tenure cluster remove` makes room"
bool node_cluster_is_full(const struct node *node);

/* The log says once a minute that this peer, or this node itself, was not admitted for that. */
void node_tell_full(struct node *node, uint64_t refused_id);

/* What a leader tells a newcomer to its full cluster. BUSY: one that has been dead for long is
 * taken out for it as soon as that can be, so that it should ask again; LIMIT: there is none, and
 * the log says so. */
enum status node_make_room(struct node *node, uint64_t newcomer_id);

/* Whether a leader has ever admitted this node, which it keeps in a file. */
void node_read_membership(struct node *node);
void node_save_membership(struct node *node);

/* At the end of a turn: stop when this node is no member any more. */
void node_check_membership(struct node *node);

/* Part of node_service_node(). */
enum status node_order(void *ctx, const struct order *order, uint64_t deadline_ns,
                       service_later_cb cb, void *call);

/* discovery.c: bind the port that the links have; STATUS_IN_USE, STATUS_IO, STATUS_INVALID with a
 * sentence. */
NODISCARD enum status node_gossip_open(struct node *node, const char *listen, char *out_why);

/* Speak, as soon as this node belongs to a cluster; later calls do nothing. */
void node_gossip_begin(struct node *node);

/* The keys of the cluster, whenever they change: understand all, speak with the first. A node that
 * is to have a secret gets it before it begins. */
void node_gossip_set_keys(struct node *node, const struct seal_key *keys, unsigned count);

/* What people call the key that this node speaks with; empty before it has one. */
#define NODE_KEY_MARK_LEN 9u
void node_gossip_key(const struct node *node, char out_mark[NODE_KEY_MARK_LEN]);

void node_gossip_link(struct node *node, uint64_t peer_id, enum swim_link link);
void node_gossip_receive(struct node *node, uint64_t peer_id, struct slice payload);

/* Compare tables, and with them clocks, out of turn: with everybody whom there is a link to, or
 * with one of them. */
void node_gossip_compare(struct node *node);
void node_gossip_exchange(struct node *node, uint64_t peer_id);

/* This node, not a member yet, has met one, and nobody who lives has its name. It ends where
 * somebody does. */
bool node_gossip_may_join(struct node *node);

/* Everybody as seen from here, for members.h; once gossip has begun. A spare holds no
 * configuration: it knows the roles that the leader told it. */
void node_see_members(const struct node *node, struct members_seat out_seats[MEMBERS_SEATS_MAX],
                      struct members_view *out_view);

/* Whenever roles or members change: tell the dispatcher which format everybody understands who
 * applies the log. */
void node_see_format(struct node *node);

/* Before the peers file is written: what is known of each. */
void node_gossip_describe(struct node *node);

/* Once in a while: forget who was gone for long, and remember on disk for how long others are. */
void node_gossip_upkeep(struct node *node, uint64_t now_ns);
/* keyring.c: what this node proves itself with. Read it at the start, and let the links speak
 * with it. On failure a sentence. */
NODISCARD enum status node_open_trust(struct node *node, char *out_why, size_t why_len);

/* Draw what a new cluster needs, or have it signed by the authority that is given, and put it on
 * the disk before the cluster is there. The cluster's id, in the first of these 40 random bytes,
 * begins with the node's. NO_TLS, INVALID and IO with *out_detail. */
NODISCARD enum status node_found_trust(struct node *node, struct slice ca_cert,
                                       struct slice ca_key, uint8_t random[40],
                                       const char **out_detail);

/* True for who has a role in the configuration that this node's log has. */
bool node_is_member(const struct node *node, uint64_t id);

/* True for a member that is to speak with TLS and can't prove yet who it is. */
bool node_lacks_certificate(const struct node *node);

/* Links and gossip speak with what there is now. */
void node_use_trust(struct node *node);

/* generation.c: as link_callbacks' on_generation. */
void node_on_generation(void *ctx, const struct cluster_identity *theirs);

/* Tell the cluster what it has to know of them, if there is anything. */
void node_note_loss(struct node *node, uint64_t now_ns);

/* backup.c: as service_node's snapshot. */
enum status node_snapshot_part(void *ctx, const struct proto_request *request, uint64_t index,
                               struct service_part *out_part);

/* Once nobody has asked for the kept one for a while. */
void node_forget_snapshot(struct node *node, uint64_t now_ns);
/* Put it on the disk before this returns; only while the node is in no cluster, else another write
 * may be under way. False: the disk failed. */
bool node_save_trust_now(struct node *node);

/* Once in a while, and whenever leadership or the node's role changes: renew the certificate, ask
 * the leader for what is new, and, as the leader, go on with a rotation of keys. */
void node_tend_trust(struct node *node);

/* By which clock certificates are judged: that of most members that were heard in this life. False
 * while a node that has just started is alone with one by which its own certificate is not valid,
 * and where there is no majority; until then the time of a certificate does not matter. False, too,
 * for a moment after this node's own clock has jumped. */
bool node_knows_time(const struct node *node);

/* What is written into certificates, and ends invitations: the same, or else this node's own
 * clock. */
uint64_t node_stamp_s(const struct node *node);

/* Until this node's certificate ends; 0: it has, or there is none. */
uint64_t node_certificate_left_s(const struct node *node);

/* Frames of members. */
void node_on_trust_ask(struct node *node, uint64_t peer_id, struct slice payload);
void node_on_trust(struct node *node, uint64_t peer_id, struct slice payload);

/* As the leader, after a change of what is trusted: keep it, use it, and tell all members. */
void node_spread_trust(struct node *node, const struct replica_view *view);

/* discovery_resend.c: send a GOSSIP or a PEERS frame, and remember it where that is dropped. */
void node_tell(struct node *node, uint64_t peer_id, enum frame_type type, bool bulk,
               struct slice payload);

/* Once in a while: make up for those. */
void node_tell_again(struct node *node, uint64_t now_ns);

/* rotation.c: as struct service_node asks for it. */
enum status node_rotate_keys(void *ctx, const char **out_detail, service_later_cb cb, void *call);
enum status node_rotate_authority(void *ctx, const char **out_detail, service_later_cb cb,
                                  void *call);

/* As the leader: a member wants it; take the next step if members are ready for one. */
void node_hear_wish(struct node *node, enum rotation_kind kind);
void node_rotate(struct node *node, const struct replica_view *view);

/* After each change of what is trusted: who waits for it may be answered now. */
void node_note_rotations(struct node *node);

/* Who still waits won't hear how it ends. */
void node_end_rotations(struct node *node);

/* join.c: reads the join token, and says whether the configuration lets this node in; `is_new`
 * if it has never been in a cluster. Writes nothing. On failure a sentence. */
NODISCARD enum status node_check_join(struct node *node, bool is_new, char *out_why,
                                      size_t why_len);

/* With a join token, become a member. On failure a sentence; INVALID: what was configured is of no
 * use. */
NODISCARD enum status node_open_join(struct node *node, char *out_why, size_t why_len);

/* As struct service_node asks for it. */
enum status node_join_token(void *ctx, uint8_t out_hash[INVITE_HASH_LEN], struct buf *out_text,
                            const char **out_detail);

/* While the file with the token is not there: look again. */
void node_await_token(struct node *node);

/* Dial the members that the token names. */
void node_add_token_seeds(struct node *node);

/* With every upkeep: do so too when nobody else has been reached for a while. While others are it
 * would only double their links. */
void node_seek_members(struct node *node);

/* With every upkeep: log once a minute where this node asks in vain to be let into a cluster. */
void node_tell_unanswered(struct node *node, uint64_t now_ns);

/* Callbacks of the links: a newcomer asks, a newcomer is answered. */
void node_on_join(void *ctx, uint64_t number, struct slice payload);
void node_on_joined(void *ctx, const char *address, struct slice payload);

/* Newcomers that wait won't be answered. */
void node_end_guests(struct node *node);

/* status.c: what a node says of itself. */
void node_report_hello(void *ctx, struct fields *out_fields);
void node_report_status(void *ctx, struct fields *out_fields);
void node_report_metrics(void *ctx, struct fields *out_fields);

/* status_members.c: what it says of the others; a list, and what of it the two above show. */
void node_report_members(void *ctx, struct fields *out_fields, uint32_t *out_row_len);
void node_report_members_status(const struct node *node, struct fields *out);
void node_report_members_metrics(const struct node *node, struct fields *out);

/* status_warnings.c: the standing problems of this node, for status and for metrics. */
void node_warnings_status(const struct node *node, struct fields *out);
void node_warnings_metrics(const struct node *node, struct fields *out);

/* At the end of a turn: log what the comparison of states has found. */
void node_log_agreement(struct node *node);

/* "voter", "standby", "spare", "none". */
const char *node_role_name(enum replica_member_role role);

#endif
