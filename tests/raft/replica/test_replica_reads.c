/* Reads: as of which entry the leader answers, that nobody else does, and how a follower waits for
 * that entry. */
#include "tests/raft/replica_world.h"

#include "fsm/base/units.h"
#include "raft/replica/read_index.h"
#include "tests/unit.h"

UNIT(test_replica__reads_share_rounds_and_are_of_a_later_index)
{
    struct world world;
    uint64_t origin = world_begin(&world, 3, 12);
    unsigned leader = (unsigned)world_leader(&world);
    struct world_call call;
    struct command take = world_take(origin, 1, "k", "a", 60000);
    world_call(&world, &take, &call);
    struct replica_stats before;
    replica_stats(world.nodes[leader].replica, &before);
    struct replica_view view;
    replica_view(world.nodes[leader].replica, &view);
    static struct world_read reads[100];
    for (unsigned i = 0; i < 100; i++) {
        assert_int_equal(world_read(&world, leader, &reads[i]), STATUS_OK);
        assert_int_equal(reads[i].completions, 0);
    }
    world_run(&world, 5);
    for (unsigned i = 0; i < 100; i++) {
        assert_int_equal(reads[i].completions, 1);
        assert_int_equal(reads[i].status, STATUS_OK);
        assert_true(reads[i].point.index >= view.commit_index);
        assert_true(reads[i].point.clock_ms >=
                    fsm_clock_ms(replica_fsm(world.nodes[leader].replica)) - 10);
    }
    struct replica_stats after;
    replica_stats(world.nodes[leader].replica, &after);
    assert_int_equal(after.read_rounds - before.read_rounds, 1);
    assert_int_equal(after.entries_appended, before.entries_appended);
    world_deinit(&world);
}

UNIT(test_replica__a_leader_that_was_stopped_does_not_answer_reads)
{
    for (uint64_t seed = 1; seed <= 20; seed++) {
        struct world world;
        uint64_t origin = world_begin(&world, 3, seed);
        struct world_call call;
        struct command take = world_take(origin, 1, "k", "a", 60000);
        world_call(&world, &take, &call);
        unsigned old = (unsigned)world_leader(&world);
        /* The others write without it, then it goes on and is asked before it hears anything; every
         * other time it reaches nobody but the voter that does not lead. */
        world_stop(&world, old, true);
        for (unsigned i = 0; i < 3; i++) {
            world.cut[i][old] = seed % 2 == 0;
        }
        replica_link_silent(world.nodes[(old + 1) % 3].replica, world.nodes[old].node_id,
                            world.clock.now_ns);
        replica_link_silent(world.nodes[(old + 2) % 3].replica, world.nodes[old].node_id,
                            world.clock.now_ns);
        assert_true(world_run_until(&world, world_has_leader, 5000));
        take = world_take(origin, 2, "k", "b", 60000);
        world_call(&world, &take, &call);
        unsigned leader = (unsigned)world_leader(&world);
        uint64_t written = fake_disk_last_index(world.nodes[leader].disk);
        struct world_read read;
        enum status status = world_read(&world, old, &read);
        world.cut[3 - old - leader][old] = false;
        world.cut[old][leader] = seed % 2 == 0;
        world_stop(&world, old, false);
        world_run(&world, 20);
        world.cut[leader][old] = false;
        world.cut[old][leader] = false;
        world_run(&world, 3000);
        if (status == STATUS_OK) {
            assert_int_equal(read.completions, 1);
            assert_true(read.status != STATUS_OK || read.point.index >= written);
        }
        assert_true(world_agrees(&world));
        world_deinit(&world);
    }
}

static void on_requested(struct replica_read *read, enum status status, struct read_point point)
{
    struct world_read *requested = CONTAINER_OF(read, struct world_read, read);
    requested->completions++;
    requested->status = status;
    requested->point = point;
}

/* The request may be older than the round's reads, and its sender may have voted since. */
UNIT(test_replica__a_request_confirms_its_own_reads_and_no_round)
{
    struct world world;
    (void)world_begin(&world, 3, 14);
    unsigned leader = (unsigned)world_leader(&world);
    struct replica *replica = world.nodes[leader].replica;
    const struct world_node *voter = &world.nodes[(leader + 1) % 3];
    uint64_t term = replica_current_term(voter->replica);
    world_stop(&world, (leader + 1) % 3, true);
    world_stop(&world, (leader + 2) % 3, true);
    struct world_read running;
    assert_int_equal(world_read(&world, leader, &running), STATUS_OK);
    world_run(&world, 1);
    struct world_read waiting;
    assert_int_equal(world_read(&world, leader, &waiting), STATUS_OK);

    struct world_read requested = {.read = {.cb = on_requested}};
    assert_int_equal(replica_read_start_for(replica, &requested.read, voter->node_id, term),
                     STATUS_OK);
    assert_int_equal(requested.completions, 0);
    world_run(&world, 20);
    struct replica_view view;
    replica_view(replica, &view);
    assert_int_equal(requested.completions, 1);
    assert_int_equal(requested.status, STATUS_OK);
    assert_int_equal(requested.point.index, view.commit_index);
    assert_true(requested.point.clock_ms >= fsm_clock_ms(replica_fsm(replica)));
    assert_int_equal(running.completions + waiting.completions, 0);

    world_stop(&world, (leader + 1) % 3, false);
    world_stop(&world, (leader + 2) % 3, false);
    world_run(&world, 20);
    assert_int_equal(running.completions + waiting.completions, 2);
    world_deinit(&world);
}

/* Returns how many of 20 reads in a row at the leader need more than 2 ms of virtual time. */
static unsigned count_slow_reads(struct world *world, unsigned leader)
{
    unsigned slow = 0;
    for (unsigned i = 0; i < 20; i++) {
        struct world_read read;
        assert_int_equal(world_read(world, leader, &read), STATUS_OK);
        world_run(world, 2);
        if (read.completions == 0) {
            slow++;
            world_run(world, ns_to_ms_floor(READ_INDEX_WIDEN_NS));
        }
        assert_int_equal(read.completions, 1);
        assert_int_equal(read.status, STATUS_OK);
    }
    return slow;
}

UNIT(test_replica__a_stopped_voter_delays_one_read)
{
    struct world world;
    (void)world_begin(&world, 3, 15);
    unsigned leader = (unsigned)world_leader(&world);
    assert_int_equal(count_slow_reads(&world, leader), 0);
    for (unsigned other = 1; other <= 2; other++) {
        world_stop(&world, (leader + other) % 3, true);
        /* The second voter to stop is the one that the leader has come to ask. */
        assert_in_range(count_slow_reads(&world, leader), other - 1, 1);
        world_stop(&world, (leader + other) % 3, false);
    }
    world_deinit(&world);
}

UNIT(test_replica__a_follower_waits_for_the_leaders_point)
{
    struct world world;
    uint64_t origin = world_begin(&world, 3, 13);
    /* Between two ticks: right after a heartbeat libraft may keep an entry for the next one. */
    world_run(&world, 70 - ns_to_ms_floor(world.clock.now_ns) % 50);
    unsigned leader = (unsigned)world_leader(&world);
    unsigned follower = (leader + 1) % 3;
    struct world_call call;
    struct command take = world_take(origin, 1, "k", "a", 60000);
    assert_int_equal(world_propose(&world, leader, &take, &call), STATUS_OK);
    while (call.completions == 0) {
        assert_true(fake_clock_step(&world.clock, UINT64_MAX));
    }
    struct replica_view view;
    replica_view(world.nodes[leader].replica, &view);
    struct world_read read;
    (void)world_read(&world, follower, &read);
    read.read.point.index = view.commit_index;
    assert_int_equal(replica_read_wait(world.nodes[follower].replica, &read.read), STATUS_OK);
    struct world_read cancelled;
    (void)world_read(&world, follower, &cancelled);
    cancelled.read.point.index = view.commit_index + 1000;
    assert_int_equal(replica_read_wait(world.nodes[follower].replica, &cancelled.read), STATUS_OK);
    replica_read_cancel(world.nodes[follower].replica, &cancelled.read);
    /* Followers learn of a commit at once, not with the next tick. */
    world_run(&world, 5);
    assert_int_equal(read.completions, 1);
    assert_int_equal(read.status, STATUS_OK);
    struct lease_view lease;
    assert_true(fsm_query_owner(replica_fsm(world.nodes[follower].replica),
                                slice_text(NAMESPACE_DEFAULT), slice_text("k"), 0, &lease));
    assert_int_equal(cancelled.completions, 0);
    world_deinit(&world);
}

UNIT(test_replica__a_failed_node_has_a_cluster)
{
    struct world world;
    uint64_t origin = world_begin(&world, 3, 17);
    unsigned leader = (unsigned)world_leader(&world);
    fake_disk_fail_next(world.nodes[leader].disk, FAKE_DISK_CALL_APPEND, RAFT_IOERR);
    struct world_call call;
    struct command take = world_take(origin, 1, "k", "a", 60000);
    assert_int_equal(world_propose(&world, leader, &take, &call), STATUS_OK);
    world_run(&world, 5);
    assert_int_equal(world.nodes[leader].view.state, REPLICA_STATE_FAILED);
    struct world_read read = {0};
    assert_int_equal(replica_read_wait(world.nodes[leader].replica, &read.read), STATUS_CLOSING);
    world_deinit(&world);
}
