/* Late writes on whole nodes, in orders of events that processes cannot be made to follow.
 *
 * In each test Alice gives a release up, and is then told that she holds the lock. Her release must
 * not end it (P13). Each test has a control, which leaves out the one step that makes it hard. */
#include "fsm/codec/command_codec.h"
#include "node/net/peer_frame.h"
#include "tests/node/dispatch/dispatch_bed.h"
#include "tests/sim/sim_ports.h"
#include "tests/unit.h"

#define TTL_MS     60000u
#define TIMEOUT_MS 5000u

/* The three voters, by their roles when a test begins. */
struct voters {
    struct sim_node *leader;
    struct sim_node *follower;
    struct sim_node *third;
};

struct answer {
    bool has_come;
    enum outcome_kind outcome;
};

static int set_up(void **state)
{
    int result = bed_set_up(state);
    sim_ports_create(*state);
    return result;
}

static struct voters voters_of(struct sim *sim)
{
    struct voters voters = {.leader = bed_leader(sim), .follower = bed_follower(sim)};
    voters.third = &sim->nodes[0 + 1 + 2 - voters.leader->idx - voters.follower->idx];
    return voters;
}

static struct dispatch_stats stats_of(const struct sim_node *node)
{
    struct dispatch_stats stats;
    dispatch_stats(node->dispatch, &stats);
    return stats;
}

/* --- the network and the leader */

/* Holds up what `from` sends to `to`, or lets it pass. */
static void set_cut(const struct sim_node *from, const struct sim_node *to, bool is_cut)
{
    from->sim->network.ways[from->idx][to->idx].cuts = is_cut ? 1 : 0;
    sim_network_changed(from->sim);
}

static void set_unheard(const struct sim_node *node, bool is_unheard)
{
    for (unsigned i = 0; i < node->sim->config.nodes; i++) {
        if (i != node->idx) {
            set_cut(node, &node->sim->nodes[i], is_unheard);
        }
    }
}

/* Runs one event. It must come before `end_ns`. */
static void step(struct sim *sim, uint64_t end_ns)
{
    assert_true(fake_clock_step(&sim->clock, end_ns));
    assert_string_equal(sim->failure, "");
}

static uint64_t timeout_ns(const struct sim *sim)
{
    return sim->clock.now_ns + TIMEOUT_MS * SIM_MS;
}

static void on_transferred(void *, enum status)
{
}

static void begin_transfer(struct sim_node *from, const struct sim_node *to)
{
    assert_int_equal(replica_transfer(from->replica, to->node_id, on_transferred, nullptr),
                     STATUS_OK);
    sim_turn_soon(from);
}

static void transfer(struct sim_node *from, const struct sim_node *to)
{
    begin_transfer(from, to);
    for (uint64_t end_ns = timeout_ns(from->sim); bed_leader(from->sim) != to;) {
        step(from->sim, end_ns);
    }
}

/* --- clients of the Redis port */

static void on_reply(void *ctx, const struct proto_reply *reply)
{
    struct answer *answer = ctx;
    assert_non_null(answer); /* NULL: the test holds this write up */
    assert_int_equal(reply->status, STATUS_OK);
    *answer = (struct answer){.has_come = true, .outcome = reply->outcomes[0].outcome.kind};
}

static void on_unchecked(void *)
{
}

static struct sim_connection *send_write(struct sim_node *node, enum proto_method method,
                                         const char *value, struct answer *answer)
{
    const struct sim_write write = {
        .port = SIM_PORT_REDIS,
        .method = method,
        .key = "lock",
        .owner = value,
        .ttl_ms = method == PROTO_METHOD_RELEASE ? 0 : TTL_MS,
        .timeout_ms = TIMEOUT_MS,
        .on_reply = on_reply,
        .on_unchecked = on_unchecked,
        .ctx = answer,
    };
    return sim_ports_send(node, &write);
}

static enum outcome_kind ask(struct sim_node *node, enum proto_method method, const char *value)
{
    struct answer answer = {0};
    (void)send_write(node, method, value, &answer);
    for (uint64_t end_ns = timeout_ns(node->sim); !answer.has_come;) {
        step(node->sim, end_ns);
    }
    return answer.outcome;
}

static void lock_at(struct sim_node *node)
{
    assert_int_equal(ask(node, PROTO_METHOD_CLAIM, "alice"), OUTCOME_KIND_GRANTED);
    bed_run(node->sim, 100);
}

static struct sim_connection *release_at(struct sim_node *node)
{
    struct sim_connection *release = send_write(node, PROTO_METHOD_RELEASE, "alice", nullptr);
    bed_run(node->sim, 10);
    return release;
}

static void give_up_and_extend_at(struct sim_connection *release, struct sim_node *node)
{
    sim_ports_hang_up(release, false);
    assert_int_equal(ask(node, PROTO_METHOD_RENEW, "alice"), OUTCOME_KIND_RENEWED);
}

/* Lets the release arrive, and shows that it did. Bob must then find the lock held. */
static void expect_release_refused(const struct sim_node *node)
{
    struct sim *sim = node->sim;
    uint64_t received = stats_of(bed_leader(sim)).forwards_received;
    set_unheard(node, false);
    bed_run(sim, TIMEOUT_MS + 1000);
    assert_true(stats_of(bed_leader(sim)).forwards_received > received);
    assert_int_equal(ask(bed_leader(sim), PROTO_METHOD_CLAIM, "bob"), OUTCOME_KIND_HELD);
}

/* --- a candidate's term has not begun */

static void release_before_an_election(struct sim *sim, bool campaigns)
{
    struct voters voters = voters_of(sim);
    uint64_t term = voters.leader->view.term;
    lock_at(voters.follower);
    set_unheard(voters.follower, true);
    if (campaigns) {
        begin_transfer(voters.leader, voters.follower);
        bed_run(sim, 10);
        assert_int_equal(voters.follower->view.term, term + 1);
    }
    give_up_and_extend_at(release_at(voters.follower), voters.leader);
    assert_int_equal(voters.leader->view.term, term);
    transfer(voters.leader, voters.third);
    assert_int_equal(voters.third->view.term, term + 1);
    expect_release_refused(voters.follower);
}

UNIT_WITH(test_dispatch__a_late_release_at_an_unheard_candidate, set_up, bed_tear_down)
{
    release_before_an_election(*state, true);
}

UNIT_WITH(test_dispatch__a_late_release_at_an_unheard_follower, set_up, bed_tear_down)
{
    release_before_an_election(*state, false);
}

/* --- a deposed leader has no part in its successor's term */

static void receive_notice(struct sim_node *node, const struct sim_node *leader)
{
    const struct frame_leader notice = {
        .term = leader->view.term, .leader_id = leader->node_id, .serving = true};
    struct buf payload = {.len_max = 64};
    frame_leader_encode(&notice, &payload);
    dispatch_receive(node->dispatch, leader->node_id, FRAME_TYPE_LEADER, buf_slice(&payload),
                     sim_local_ns(node));
    buf_deinit(&payload);
}

/* A paused leader wakes up with a forward, whose sender has stopped since. */
static void release_at_a_deposed_leader(struct sim *sim, bool reads_notice_first)
{
    struct sim_node *deposed = bed_leader(sim);
    struct sim_node *spare = &sim->nodes[BED_SPARE];
    lock_at(spare);
    sim_pause(deposed);
    struct sim_connection *claim = send_write(spare, PROTO_METHOD_CLAIM, "carol", nullptr);
    bed_run(sim, 10);
    sim_pause(spare);
    sim_ports_hang_up(claim, false);
    bed_run(sim, 1200);
    struct sim_node *successor = bed_leader(sim);
    assert_non_null(successor);
    sim_resume(deposed);
    if (reads_notice_first) { /* a process reads its links in any order */
        receive_notice(deposed, successor);
    }
    bed_run(sim, 200);
    set_unheard(deposed, true);
    give_up_and_extend_at(release_at(deposed), successor);
    expect_release_refused(deposed);
}

UNIT_WITH(test_dispatch__a_late_release_after_a_notice_and_a_forward, set_up, bed_tear_down)
{
    release_at_a_deposed_leader(*state, true);
}

UNIT_WITH(test_dispatch__a_late_release_after_a_forward_and_a_notice, set_up, bed_tear_down)
{
    release_at_a_deposed_leader(*state, false);
}

/* --- an election is no rival */

/* The node sleeps through an election. It sends its release to the next leader in the turn in which
 * it learns of it, and so with the previous term's count. That is refused, and the next attempt is
 * held up. */
static void change_leader_under(struct sim_node *node, struct sim_node *from, struct sim_node *to)
{
    set_cut(node, to, false);
    bed_run(node->sim, 10);
    sim_pause(node);
    transfer(from, to);
    sim_resume(node);
    uint64_t refused = stats_of(to).forwards_refused;
    for (uint64_t end_ns = timeout_ns(to->sim); stats_of(to).forwards_refused == refused;) {
        step(to->sim, end_ns);
    }
    set_cut(node, to, true);
    bed_run(node->sim, 10);
}

static void release_through_elections(struct sim *sim, bool changes_twice)
{
    struct voters voters = voters_of(sim);
    lock_at(voters.follower);
    set_cut(voters.follower, voters.leader, true);
    struct sim_connection *release = release_at(voters.follower);
    change_leader_under(voters.follower, voters.leader, voters.third);
    if (changes_twice) {
        change_leader_under(voters.follower, voters.third, voters.leader);
    }
    give_up_and_extend_at(release, bed_leader(sim));
    expect_release_refused(voters.follower);
}

UNIT_WITH(test_dispatch__a_late_release_after_two_elections, set_up, bed_tear_down)
{
    release_through_elections(*state, true);
}

UNIT_WITH(test_dispatch__a_late_release_after_one_election, set_up, bed_tear_down)
{
    release_through_elections(*state, false);
}

/* --- a handshake may take any time */

/* Gives the leader the release that `node` sent as the command after its first. */
static void receive_release(struct sim_node *leader, const struct sim_node *node, uint64_t origin)
{
    const struct command command = {
        .origin = origin,
        .sequence = 2,
        .op = {.kind = OP_KIND_RELEASE,
               .ns = slice_text("default"),
               .owner = slice_text("alice"),
               .keys = &(struct key_item){.key = slice_text("lock")},
               .key_count = 1},
    };
    struct buf bytes = {.len_max = 256};
    struct buf payload = {.len_max = 512};
    command_encode(&command, &bytes);
    const struct frame_forward frame = {
        .number = 1,
        .term = leader->view.term,
        .left_ms = TIMEOUT_MS,
        .command = buf_slice(&bytes),
    };
    frame_forward_encode(&frame, &payload);
    dispatch_receive(leader->dispatch, node->node_id, FRAME_TYPE_FORWARD, buf_slice(&payload),
                     sim_local_ns(leader));
    sim_turn_soon(leader);
    buf_deinit(&payload);
    buf_deinit(&bytes);
}

/* A node answers the leader's dial, forwards a release behind that answer, and dies. A new id
 * links. The simulator's handshakes take no time, so the test delivers the two frames itself. */
static void release_behind_a_handshake(struct sim *sim, uint64_t handshake_ms)
{
    struct sim_node *leader = bed_leader(sim);
    struct sim_node *dead = &sim->nodes[BED_SPARE];
    /* Origins and tokens come from one counter. */
    uint64_t origin = bed_ask(dead, PROTO_METHOD_CLAIM, "lock", "alice").token - 1;
    sim_pause(dead);
    sim_network_reset(sim, leader->idx, dead->idx);
    bed_run(sim, 10);
    dispatch_peer_up(leader->dispatch, node_id_ephemeral(1), sim_local_ns(leader));
    sim_turn_soon(leader);
    bed_run(sim, handshake_ms);
    assert_int_equal(bed_ask(leader, PROTO_METHOD_RENEW, "lock", "alice").outcome,
                     OUTCOME_KIND_RENEWED);
    uint64_t refused = stats_of(leader).forwards_refused;
    dispatch_peer_up(leader->dispatch, dead->node_id, sim_local_ns(leader));
    receive_release(leader, dead, origin);
    bed_run(sim, 100);
    assert_int_equal(bed_ask(leader, PROTO_METHOD_CLAIM, "lock", "bob").outcome, OUTCOME_KIND_HELD);
    assert_int_equal(stats_of(leader).forwards_refused, refused + 1);
}

UNIT_WITH(test_dispatch__a_late_release_behind_a_long_handshake, set_up, bed_tear_down)
{
    release_behind_a_handshake(*state, 4000);
}

UNIT_WITH(test_dispatch__a_late_release_behind_a_short_handshake, set_up, bed_tear_down)
{
    release_behind_a_handshake(*state, 1000);
}
