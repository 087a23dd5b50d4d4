/* Nodes whose disks stop answering: who leads, who serves, and what waits for the disk. */
#include "tests/node/dispatch/dispatch_bed.h"
#include "tests/unit.h"

static struct replica_view view_of(const struct sim_node *node)
{
    struct replica_view view;
    replica_view(node->replica, &view);
    return view;
}

static struct sim_node *third_voter(struct sim *sim, const struct sim_node *one,
                                    const struct sim_node *other)
{
    return &sim->nodes[0 + 1 + 2 - one->idx - other->idx];
}

static void on_transferred(void *, enum status)
{
}

static void transfer(struct sim_node *from, const struct sim_node *to)
{
    assert_int_equal(replica_transfer(from->replica, to->node_id, on_transferred, nullptr),
                     STATUS_OK);
    sim_turn_soon(from);
}

/* The node grants the key, and a read there shows that. */
static void assert_serves(struct sim_node *node, const char *key)
{
    assert_int_equal(bed_ask(node, PROTO_METHOD_TAKE, key, "a").outcome, OUTCOME_KIND_GRANTED);
    struct bed_call owner = bed_ask(node, PROTO_METHOD_OWNER, key, nullptr);
    assert_int_equal(owner.status, STATUS_OK);
    assert_string_equal(owner.shown[0].owner, "a");
}

UNIT_WITH(test_dispatch__a_stalled_follower_serves_through_each_leader, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *leader = bed_leader(sim);
    struct sim_node *stalled = bed_follower(sim);
    fake_disk_stall(stalled->disk, true);
    for (unsigned i = 0; i < 300; i++) { /* more entries than a leader sends unacknowledged */
        assert_int_equal(bed_ask(stalled, PROTO_METHOD_TAKE, "k", "a").status, STATUS_OK);
    }
    assert_serves(stalled, "before"); /* its read waits for the table, and then for no longer */
    assert_false(view_of(stalled).disk_stalled);
    bed_run(sim, 1500);
    assert_true(view_of(stalled).disk_stalled);
    uint64_t last_index = view_of(stalled).last_index;

    struct sim_node *next = third_voter(sim, leader, stalled);
    transfer(leader, next);
    bed_run(sim, 300);
    assert_ptr_equal(bed_leader(sim), next);
    assert_serves(stalled, "after");
    assert_int_equal(view_of(stalled).last_index, last_index);

    fake_disk_stall(stalled->disk, false);
    bed_run(sim, 1000);
    assert_false(view_of(stalled).table_stale);
    assert_int_equal(view_of(stalled).term, view_of(next).term);
    assert_true(view_of(next).serving);
}

UNIT_WITH(test_dispatch__a_stalled_leader_gives_way_at_once_and_votes_again, bed_set_up,
          bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *stalled = bed_leader(sim);
    fake_disk_stall(stalled->disk, true);
    assert_serves(stalled, "first");
    bed_run(sim, 2350); /* an election timeout would end later */
    struct sim_node *next = bed_leader(sim);
    assert_true(next != nullptr && next != stalled);
    assert_serves(stalled, "second");

    sim_pause(next);
    bed_run(sim, 3000);
    assert_null(bed_leader(sim));
    fake_disk_stall(stalled->disk, false);
    bed_run(sim, 1500);
    assert_non_null(bed_leader(sim));
    sim_resume(next);
}

UNIT_WITH(test_dispatch__voters_serve_soon_after_a_stall_of_all, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    for (unsigned apart_ms = 0; apart_ms <= 300; apart_ms += 60) {
        assert_serves(&sim->nodes[0], "k");
        for (unsigned i = 0; i < 3; i++) {
            fake_disk_stall(sim->nodes[i].disk, true);
        }
        bed_run(sim, 3000);
        assert_non_null(bed_leader(sim)); /* nobody could do better */
        bed_run(sim, 3000);
        assert_null(bed_leader(sim));
        fake_disk_stall(sim->nodes[apart_ms / 60 % 3].disk, false);
        bed_run(sim, apart_ms);
        for (unsigned i = 0; i < 3; i++) {
            fake_disk_stall(sim->nodes[i].disk, false);
        }
        bed_run(sim, 300);
        assert_non_null(bed_leader(sim));
    }
}

/* An idle voter learns of the stall only when it has to store a term in which nobody leads. */
UNIT_WITH(test_dispatch__a_candidate_that_cannot_store_its_term_disturbs_nobody, bed_set_up,
          bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *leader = bed_leader(sim);
    struct sim_node *stalled = bed_follower(sim);
    uint64_t term = view_of(leader).term;
    fake_disk_stall(stalled->disk, true);
    transfer(leader, stalled);
    bed_run(sim, 1900);
    assert_int_equal(view_of(stalled).term, term + 1);
    assert_int_equal(view_of(leader).term, term);
    bed_run(sim, 600);
    assert_serves(stalled, "k");
    assert_int_equal(view_of(leader).term, term);
    fake_disk_stall(stalled->disk, false);
}

UNIT_WITH(test_dispatch__a_vote_counts_only_once_it_is_stored, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *leader = bed_leader(sim);
    struct sim_node *stalled = bed_follower(sim);
    struct sim_node *candidate = third_voter(sim, leader, stalled);
    fake_disk_stall(stalled->disk, true);
    fake_disk_stall(leader->disk, true);
    transfer(leader, candidate);
    bed_run(sim, 300);
    assert_int_equal(view_of(stalled).term, view_of(candidate).term);
    assert_false(view_of(candidate).leader);
    fake_disk_stall(stalled->disk, false);
    sim_turn_soon(stalled);
    bed_run(sim, 50);
    assert_int_equal(fake_disk_vote(stalled->disk), candidate->node_id);
    assert_true(view_of(candidate).serving);
    fake_disk_stall(leader->disk, false);
}

static bool is_ready(const struct sim_node *node)
{
    struct dispatch_view view;
    dispatch_view(node->dispatch, &view);
    return view.ready;
}

static void set_standbys(struct sim *sim, uint32_t count)
{
    unsigned idx = 0;
    assert_true(settings_find(slice_text("standbys_wanted"), &idx));
    struct bed_call set = {
        .asked = {.method = PROTO_METHOD_CLUSTER_SET,
                  .op = {.kind = OP_KIND_CONFIGURE, .settings_given = 1u << idx}}};
    *settings_at(&set.asked.op.settings, idx) = count;
    bed_submit(&set, bed_leader(sim), 5000);
    bed_finish(&set);
    assert_int_equal(set.status, STATUS_OK);
}

/* Without a lease the log stands still, so the table has every entry and never becomes stale. */
UNIT_WITH(test_dispatch__a_stalled_follower_of_an_idle_cluster_is_ready, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *stalled = bed_follower(sim);
    fake_disk_stall(stalled->disk, true);
    set_standbys(sim, 1);
    bed_run(sim, 3000);
    assert_true(view_of(stalled).disk_stalled);
    assert_false(view_of(stalled).table_stale);
    assert_true(is_ready(stalled));
    fake_disk_stall(stalled->disk, false);
}

/* It cannot store the leader's term, so it takes itself for a spare while the leader does not. */
UNIT_WITH(test_dispatch__a_spare_that_is_promoted_during_a_pause_is_ready, bed_set_up,
          bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *stalled = &sim->nodes[BED_SPARE];
    set_standbys(sim, 0);
    bed_run(sim, 6000);
    transfer(bed_leader(sim), bed_follower(sim));
    bed_run(sim, 1000);
    fake_disk_stall(stalled->disk, true);
    set_standbys(sim, 1);
    bed_run(sim, 6000);
    assert_true(view_of(stalled).disk_stalled);
    assert_true(is_ready(stalled));
    assert_serves(stalled, "k");

    bed_hold_up(sim, stalled);
    bed_run(sim, 1500);
    assert_false(is_ready(stalled));
    bed_let_go(sim);
    fake_disk_stall(stalled->disk, false);
}
