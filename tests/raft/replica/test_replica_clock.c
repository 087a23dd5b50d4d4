/* The clock of the cluster, which moves while leases live, and how little a cluster does while
 * there is nothing to do. */
#include "tests/raft/replica_world.h"
#include "tests/unit.h"

UNIT(test_replica__stamps_move_while_leases_live_and_stop_after)
{
    struct world world;
    uint64_t origin = world_begin(&world, 3, 9);
    struct world_call call;
    struct command take = world_take(origin, 1, "k", "a", 5000);
    world_call(&world, &take, &call);
    const struct fsm *fsm = replica_fsm(world.nodes[world_leader(&world)].replica);
    uint64_t last_ms = fsm_clock_ms(fsm);
    uint64_t last_ns = world.clock.now_ns;
    uint64_t end_ns = last_ns + 4000 * WORLD_MS;
    while (world.clock.now_ns < end_ns) {
        assert_true(fake_clock_step(&world.clock, UINT64_MAX));
        if (fsm_clock_ms(fsm) != last_ms) {
            assert_true(world.clock.now_ns - last_ns <= 250 * WORLD_MS);
            last_ms = fsm_clock_ms(fsm);
            last_ns = world.clock.now_ns;
        }
        assert_true(world.clock.now_ns - last_ns <= 250 * WORLD_MS);
    }
    world_run(&world, 2000 + TOMBSTONE_RETENTION_MS_DEFAULT); /* nothing is left of the lease */
    last_ms = fsm_clock_ms(fsm);
    world_run(&world, 10000);
    assert_int_equal(fsm_clock_ms(fsm), last_ms);
    world_deinit(&world);
}

UNIT(test_replica__a_due_lease_is_removed_at_once)
{
    struct world world;
    uint64_t origin = world_begin(&world, 3, 10);
    for (unsigned i = 1; i <= 50; i++) {
        struct world_call call;
        struct command take = world_take(origin, i, "k", "a", 200);
        world_call(&world, &take, &call);
        assert_int_equal(call.outcome, OUTCOME_KIND_GRANTED);
        const struct fsm *fsm = replica_fsm(world.nodes[world_leader(&world)].replica);
        struct lease_view lease;
        uint64_t granted_ns = call.done_ns;
        while (fsm_query_owner(fsm, slice_text(NAMESPACE_DEFAULT), slice_text("k"),
                               fsm_clock_ms(fsm), &lease)) {
            assert_true(fake_clock_step(&world.clock, UINT64_MAX));
        }
        /* Never early (P3), and the entry that removes it follows at once (P4). */
        assert_true(world.clock.now_ns >= granted_ns + 190 * WORLD_MS);
        assert_true(world.clock.now_ns <= granted_ns + 215 * WORLD_MS);
    }
    world_deinit(&world);
}

UNIT(test_replica__an_idle_cluster_appends_nothing)
{
    struct world world;
    world_init(&world, 3, 2);
    world_form(&world, 3);
    world_run(&world, 1000);
    uint64_t before = fake_disk_last_index(world.nodes[0].disk);
    world_run(&world, 60000);
    assert_int_equal(fake_disk_last_index(world.nodes[0].disk), before);
    world_deinit(&world);
}

/* Each wake-up of an idle node costs as much as a command does. A follower's are the leader's
 * heartbeats, 20 a second; its own tick falls into the same turns. */
UNIT(test_replica__an_idle_follower_wakes_for_its_leader_alone)
{
    struct world world;
    world_init(&world, 3, 15);
    world_form(&world, 3);
    world_run(&world, 1000);
    uint64_t before[3];
    for (unsigned i = 0; i < 3; i++) {
        before[i] = world.nodes[i].turns;
    }
    world_run(&world, 10000);
    int leader = world_leader(&world);
    for (unsigned i = 0; i < 3; i++) {
        assert_true((int)i == leader || world.nodes[i].turns - before[i] <= 210);
    }
    world_deinit(&world);
}
