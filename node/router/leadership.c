/* Caches nothing: each query computes the leader from the latest state of the local replica and the
 * latest LEADER frame. */
#include "node/router/leadership.h"

/* This does not stretch like the timeout, because the deadlines of the waiting reads do not. */
#define TABLE_LAG_NS NS_PER_S

/* The leader and term that this node believes in: from the local replica or from the last LEADER
 * frame (a peer's announcement of the leader), whichever has the higher term. */
struct belief {
    uint64_t leader_id;
    uint64_t term;
    bool serving;
};

static struct belief believe(const struct leadership *leadership);
static bool lives_on_heartbeats(const struct leadership *leadership);
static bool frame_is_old(const struct leadership *leadership, uint64_t now_ns);
static void forget_frame(struct leadership *leadership);

void leadership_init(struct leadership *leadership)
{
    *leadership = (struct leadership){.timeout_ns = LEADERSHIP_TIMEOUT_NS};
}

void leadership_set_timeout(struct leadership *leadership, uint64_t timeout_ns)
{
    leadership->timeout_ns = timeout_ns;
}

void leadership_set_replica(struct leadership *leadership, const struct leadership_replica *replica)
{
    if (replica->leader_id == 0 && leadership->replica.leader_id != 0) {
        leadership->reached_term = 0; /* the same leader may be far ahead when it is back */
    }
    if (replica->leader != leadership->replica.leader) {
        leadership->lag = (struct lag){0};
        leadership->reads_at_leader = false;
    }
    leadership->replica = *replica;
}

/* Decides whether a follower's reads go to the leader, and returns true if that has changed. They
 * stay there while the disk is slow, since each change may make watchers list again. But a
 * node that needs a probe to become ready must use its table for that. */
static bool place_reads(struct leadership *leadership, uint64_t now_ns)
{
    const struct leadership_replica *replica = &leadership->replica;
    const struct leadership_progress *progress = &leadership->progress;
    bool follows = replica->has_table && !replica->leader && replica->leader_id != 0 &&
                   !progress->leader_silent;
    lag_update(&leadership->table_lag, follows ? progress->target_index : 0,
               progress->applied_index, TABLE_LAG_NS, now_ns);
    bool needs_probe = leadership->paused || leadership->reached_term != replica->term;
    bool before = leadership->reads_at_leader;
    leadership->reads_at_leader =
        leadership->table_lag.behind || (before && follows && progress->disk_slow && !needs_probe);
    return leadership->reads_at_leader != before;
}

bool leadership_set_progress(struct leadership *leadership,
                             const struct leadership_progress *progress, uint64_t now_ns)
{
    leadership->progress = *progress;
    lag_update(&leadership->lag, progress->target_index, progress->index, leadership->timeout_ns,
               now_ns);
    const struct leadership_replica *replica = &leadership->replica;
    bool reads_moved = place_reads(leadership, now_ns);
    bool has_leader = replica->leader || (replica->leader_id != 0 && !progress->leader_silent);
    if (!replica->has_table || !has_leader || leadership->received_term <= replica->term ||
        !frame_is_old(leadership, now_ns)) {
        return reads_moved;
    }
    forget_frame(leadership);
    return true;
}

void leadership_paused(struct leadership *leadership, uint64_t pause_ns)
{
    if (pause_ns >= leadership->timeout_ns) {
        leadership->paused = true;
        leadership->lag.behind = true; /* a read point that waited in the socket is old, too */
    }
}

void leadership_receive(struct leadership *leadership, const struct leadership_news *news,
                        uint64_t now_ns)
{
    bool of_itself = news->leader_id == news->peer_id;
    if (of_itself && news->term < leadership->received_term && frame_is_old(leadership, now_ns)) {
        forget_frame(leadership);
    }
    if (news->leader_id == 0 || news->term < leadership->received_term) {
        return;
    }
    if (!of_itself && news->term == leadership->received_term && leadership->received_id != 0) {
        return;
    }
    leadership->highest_term = max_u64(leadership->highest_term, news->term);
    leadership->accepted_ns = now_ns;
    leadership->received_term = news->term;
    leadership->received_id = news->leader_id;
    leadership->received_serving = news->serving;
    if (of_itself) {
        leadership->received_ns = now_ns;
    }
}

void leadership_peer_down(struct leadership *leadership, uint64_t peer_id)
{
    if (leadership->received_id == peer_id) {
        leadership->received_id = 0;
        leadership->received_serving = false;
    }
}

void leadership_reached(struct leadership *leadership, uint64_t term, uint64_t now_ns)
{
    leadership->paused = false;
    if (term >= leadership->reached_term) {
        leadership->reached_term = term;
        leadership->reached_ns = now_ns;
    }
    if (term == leadership->received_term) {
        leadership->received_ns = now_ns;
    }
}

struct route leadership_route(const struct leadership *leadership)
{
    const struct leadership_replica *replica = &leadership->replica;
    struct belief belief = believe(leadership);
    struct route route = {
        .term = belief.term,
        .has_table = replica->running && replica->has_table && !replica->table_stale &&
                     !leadership->reads_at_leader,
        .table_loading = replica->table_loading,
        .node_id = replica->node_id,
    };
    if (belief.leader_id == 0 || !replica->running) {
        return route;
    }
    if (belief.leader_id == replica->node_id) {
        route.kind = belief.serving ? ROUTE_KIND_SELF : ROUTE_KIND_NONE;
        return route;
    }
    /* Route to a peer even if it does not serve yet: it refuses requests itself, and sends a LEADER
     * frame once it serves. */
    route.kind = ROUTE_KIND_PEER;
    route.peer_id = belief.leader_id;
    return route;
}

uint64_t leadership_leader(const struct leadership *leadership, uint64_t *out_term,
                           bool *out_serving)
{
    struct belief belief = believe(leadership);
    *out_term = belief.term;
    *out_serving = belief.serving;
    return belief.leader_id;
}

uint64_t leadership_live_leader(const struct leadership *leadership, uint64_t now_ns)
{
    uint64_t leader_id = believe(leadership).leader_id;
    bool received =
        leadership->received_ns != 0 && now_ns - leadership->received_ns <= leadership->timeout_ns;
    bool live = leadership->replica.has_table ? !leadership->progress.leader_silent : received;
    live = live || lives_on_heartbeats(leadership);
    return live || leader_id == leadership->replica.node_id ? leader_id : 0;
}

bool leadership_commit_stalled(const struct leadership *leadership)
{
    return leadership->replica.serving &&
           (leadership->lag.behind || leadership->progress.append_refused);
}

bool leadership_ready(const struct leadership *leadership, uint64_t now_ns,
                      uint64_t *out_checked_ns)
{
    struct belief belief = believe(leadership);
    if (leadership_live_leader(leadership, now_ns) == 0 || !leadership->replica.running) {
        return false;
    }
    if (belief.leader_id == leadership->replica.node_id) {
        *out_checked_ns = now_ns;
        return belief.serving && !leadership->paused && !leadership_commit_stalled(leadership);
    }
    if (lives_on_heartbeats(leadership)) {
        *out_checked_ns = now_ns;
        return true;
    }
    if (leadership->replica.has_table) {
        *out_checked_ns = leadership->reached_ns;
        return leadership->reached_term == belief.term && !leadership->paused &&
               !leadership->lag.behind;
    }
    *out_checked_ns = leadership->received_ns;
    return true;
}

uint64_t leadership_ready_until_ns(const struct leadership *leadership, uint64_t now_ns)
{
    uint64_t until_ns = leadership->received_ns + leadership->timeout_ns + 1;
    bool counts =
        !leadership->replica.has_table && leadership->received_ns != 0 && until_ns > now_ns;
    return counts ? until_ns : UINT64_MAX;
}

bool leadership_wants_probe(const struct leadership *leadership)
{
    struct route route = leadership_route(leadership);
    bool unconfirmed = route.kind == ROUTE_KIND_PEER && leadership->reached_term != route.term;
    return route.kind != ROUTE_KIND_NONE && route.has_table && (unconfirmed || leadership->paused);
}

static struct belief believe(const struct leadership *leadership)
{
    const struct leadership_replica *replica = &leadership->replica;
    /* Within one term, a node with a log trusts its own replica: once that has lost its leader, an
     * earlier frame from the leader is out of date. */
    bool received_more = leadership->received_term > replica->term || !replica->has_table;
    if (received_more && leadership->received_id != replica->node_id) {
        return (struct belief){
            .leader_id = leadership->received_id,
            .term = leadership->received_term,
            .serving = leadership->received_serving,
        };
    }
    if (replica->leader) {
        return (struct belief){
            .leader_id = replica->node_id,
            .term = replica->term,
            .serving = replica->serving,
        };
    }
    return (struct belief){
        .leader_id = replica->leader_id == replica->node_id ? 0 : replica->leader_id,
        .term = replica->term,
        .serving = leadership->received_serving && leadership->received_term == replica->term &&
                   leadership->received_id == replica->leader_id,
    };
}

/* Returns true if the table is stale and a leader's heartbeats arrive. The node's role does not
 * matter: a spare that is promoted during a stall cannot learn of that, and gets no more frames. */
static bool lives_on_heartbeats(const struct leadership *leadership)
{
    return leadership->replica.table_stale && !leadership->progress.leader_silent;
}

static bool frame_is_old(const struct leadership *leadership, uint64_t now_ns)
{
    return now_ns - leadership->accepted_ns > leadership->timeout_ns;
}

static void forget_frame(struct leadership *leadership)
{
    leadership->received_term = 0;
    leadership->received_id = 0;
    leadership->received_serving = false;
    leadership->reached_term = 0;
}
