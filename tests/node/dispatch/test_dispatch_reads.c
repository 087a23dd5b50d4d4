/* Reads: many long ones take turns, and none shows what is over, whatever a leader has slept
 * through. And who may watch. */
#include "node/dispatch/dispatch.h"

#include "raft/wire/message_codec.h"
#include "tests/node/dispatch/dispatch_bed.h"
#include "tests/unit.h"

/* Reads that take 2 ms each: three of them are answered in one turn, then everybody has his. */
UNIT_WITH(test_dispatch__long_reads_do_not_hold_up_the_turn, bed_set_up, bed_tear_down)
{
    enum { READS = 20 };
    struct sim *sim = *state;
    struct sim_node *leader = bed_leader(sim);
    (void)bed_ask(leader, PROTO_METHOD_TAKE, "k", "me");
    struct bed_call reads[READS];
    for (unsigned i = 0; i < READS; i++) {
        reads[i] = (struct bed_call){.asked = {.method = PROTO_METHOD_COUNT,
                                               .op = {.ns = slice_text("default")},
                                               .stale = i % 2 == 0},
                                     .cost_ns = 2 * SIM_MS};
        bed_submit(&reads[i], leader, 1000);
    }
    struct bed_call take = bed_call_of(PROTO_METHOD_TAKE, "l", "me");
    bed_submit(&take, leader, 1000);
    unsigned answered = 0;
    unsigned turns = 0;
    uint64_t end_ns = sim->clock.now_ns + 500 * SIM_MS;
    while (answered < READS && fake_clock_step(&sim->clock, end_ns)) {
        unsigned before = answered;
        answered = 0;
        for (unsigned i = 0; i < READS; i++) {
            answered += reads[i].replies;
        }
        assert_true(answered - before <= 3);
        turns += answered > before ? 1 : 0;
    }
    assert_int_equal(answered, READS);
    assert_true(turns >= 7);
    for (unsigned i = 0; i < READS; i++) {
        assert_int_equal(reads[i].status, STATUS_OK);
        dispatch_delivered(leader->dispatch, &reads[i].dispatch, true, sim->clock.now_ns);
    }
    bed_finish(&take);
    assert_int_equal(take.outcome, OUTCOME_KIND_GRANTED);
}

UNIT_WITH(test_dispatch__f9_a_paused_leader_shows_nothing_old, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *old = bed_leader(sim);
    struct sim_node *follower = bed_follower(sim);
    (void)bed_ask(old, PROTO_METHOD_TAKE, "k", "first");
    sim_pause(old);
    bed_run(sim, 1500);
    assert_int_equal(bed_ask(follower, PROTO_METHOD_TAKE, "k", "second").outcome,
                     OUTCOME_KIND_GRANTED);
    sim_resume(old);
    struct bed_call owner = bed_call_of(PROTO_METHOD_OWNER, "k", nullptr);
    bed_submit(&owner, old, 2000); /* before anything that waited for it is read */
    bed_finish(&owner);
    assert_true(owner.status == STATUS_OK ||
                status_api_error(owner.status) == API_ERROR_UNAVAILABLE);
    if (owner.status == STATUS_OK) {
        assert_string_equal(owner.shown[0].owner, "second");
    }
}

/* Reads at `node`, and returns how many rounds of confirmation the leader ran for that. */
static uint64_t rounds_of_read(struct sim_node *node)
{
    const struct replica *leader = bed_leader(node->sim)->replica;
    struct replica_stats before;
    replica_stats(leader, &before);
    struct bed_call owner = bed_ask(node, PROTO_METHOD_OWNER, "k", nullptr);
    assert_int_equal(owner.status, STATUS_OK);
    assert_string_equal(owner.shown[0].owner, "me");
    struct replica_stats after;
    replica_stats(leader, &after);
    return after.read_rounds - before.read_rounds;
}

UNIT_WITH(test_dispatch__only_a_voters_read_needs_no_round, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    (void)bed_ask(bed_leader(sim), PROTO_METHOD_TAKE, "k", "me");
    assert_int_equal(rounds_of_read(bed_follower(sim)), 0);
    assert_int_equal(rounds_of_read(&sim->nodes[BED_SPARE]), 1);
    assert_int_equal(rounds_of_read(bed_leader(sim)), 1);
}

/* The follower learns of a later term in the turn in which it asks, so its route is still the old
 * one. Its request must not confirm the old leader. */
UNIT_WITH(test_dispatch__a_request_has_the_term_of_this_moment, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *leader = bed_leader(sim);
    struct sim_node *follower = bed_follower(sim);
    struct sim_node *third = &sim->nodes[3 - leader->idx - follower->idx];
    bed_run(sim, 2000);
    sim_pause(third);
    const struct message heartbeat = {
        .kind = MESSAGE_KIND_APPEND_ENTRIES,
        .raft = {.type = RAFT_APPEND_ENTRIES, .append_entries = {.term = leader->view.term + 1}},
    };
    struct buf bytes;
    buf_init(&bytes, 256);
    message_encode(&heartbeat, &bytes);
    dispatch_receive(follower->dispatch, third->node_id, FRAME_TYPE_REPLICA, buf_slice(&bytes),
                     sim_local_ns(follower));
    buf_deinit(&bytes);
    struct replica_stats before;
    replica_stats(leader->replica, &before);
    struct bed_call owner = bed_call_of(PROTO_METHOD_OWNER, "k", nullptr);
    bed_submit(&owner, follower, 5000);
    bed_run(sim, 2);
    struct replica_stats after;
    replica_stats(leader->replica, &after);
    assert_int_equal(after.reads - before.reads, 1);
    assert_int_equal(after.read_rounds - before.read_rounds, 1);
    sim_resume(third);
    bed_finish(&owner);
}

/* While no disk writes nothing ends. A read waits for what is due, and then shows it all the same:
 * as it was by the table's clock, not by the leader's, by which it would be over. */
UNIT_WITH(test_dispatch__what_can_not_end_is_shown_as_it_was, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *leader = bed_leader(sim);
    struct bed_call take = bed_call_of(PROTO_METHOD_TAKE, "k", "first");
    take.asked.op.ttl_ms = 100;
    bed_submit(&take, leader, 2000);
    bed_finish(&take);
    assert_int_equal(take.outcome, OUTCOME_KIND_GRANTED);
    for (unsigned i = 0; i < 3; i++) {
        fake_disk_stall(sim->nodes[i].disk, true);
    }
    bed_run(sim, 300);
    struct bed_call owner = bed_ask(leader, PROTO_METHOD_OWNER, "k", nullptr);
    assert_int_equal(owner.status, STATUS_OK);
    assert_string_equal(owner.shown[0].owner, "first");
    assert_true(owner.clock_ms <= owner.expiry_ms);
    for (unsigned i = 0; i < 3; i++) {
        fake_disk_stall(sim->nodes[i].disk, false);
    }
}

static enum status try_to_watch(struct sim_node *node)
{
    const struct proto_request asked = {.method = PROTO_METHOD_WATCH};
    struct dispatch_watch watch = {0};
    enum status st = dispatch_watch(node->dispatch, &watch, &asked, node->sim->clock.now_ns);
    if (st == STATUS_OK) {
        dispatch_unwatch(node->dispatch, &watch);
    }
    return st;
}

/* To a client the one is an outage, while the other waits for a person. */
UNIT_WITH(test_dispatch__a_voter_without_a_leader_is_not_without_a_cluster,
          bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *voter = bed_follower(sim);
    bed_hold_up(sim, voter);
    sim_kill(voter);
    sim_start(voter);
    bed_run(sim, 100);
    assert_int_equal(try_to_watch(voter), STATUS_NO_LEADER);
    bed_let_go(sim);
    bed_run(sim, 2000);
    assert_int_equal(try_to_watch(voter), STATUS_OK);
}

UNIT_WITH(test_dispatch__a_read_after_a_restart_follows_the_last_process_s_writes, bed_set_up,
          bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *node = &sim->nodes[BED_SPARE];
    assert_int_equal(bed_ask(node, PROTO_METHOD_CLAIM, "k", "a").outcome, OUTCOME_KIND_GRANTED);
    for (unsigned i = 0; i < BED_SPARE; i++) {
        fake_disk_stall(sim->nodes[i].disk, true);
    }
    struct bed_call release = bed_call_of(PROTO_METHOD_RELEASE, "k", "a");
    bed_submit(&release, node, 5000);
    bed_run(sim, 5);
    sim_kill(node);
    sim_start(node);
    struct bed_call read = bed_call_of(PROTO_METHOD_OWNER, "k", nullptr);
    bed_submit(&read, node, 5000);
    bed_run(sim, 400);
    for (unsigned i = 0; i < BED_SPARE; i++) {
        fake_disk_stall(sim->nodes[i].disk, false);
    }
    bed_finish(&read);
    assert_int_equal(read.status, STATUS_OK);
    bed_run(sim, 1000);
    struct bed_call later = bed_ask(node, PROTO_METHOD_OWNER, "k", nullptr);
    assert_string_equal(read.shown[0].owner, later.shown[0].owner);
}
