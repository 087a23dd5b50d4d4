/* Disks that are full, fail, or can't be read at the start: what callers are told, and that the
 * others go on. */
#include "tests/raft/replica_world.h"
#include "tests/unit.h"

UNIT(test_replica__full_disks_are_not_done_and_the_clock_stands_still)
{
    struct world world;
    uint64_t origin = world_begin(&world, 1, 16);
    struct world_call call;
    struct command take = world_take(origin, 1, "k", "a", 2000);
    world_call(&world, &take, &call);
    fake_disk_set_capacity(world.nodes[0].disk, 1000);
    uint64_t index = fsm_index(replica_fsm(world.nodes[0].replica));
    world_run(&world, 30000); /* P12 */
    /* libraft would never prepare another segment if no entry asked for one. */
    uint64_t tried = fsm_index(replica_fsm(world.nodes[0].replica)) - index;
    assert_in_range(tried, 20, 31);
    take = world_take(origin, 2, "l", "a", 2000);
    assert_int_equal(world_propose(&world, 0, &take, &call), STATUS_OK);
    world_run(&world, 100);
    assert_int_equal(call.completions, 1);
    assert_int_equal(call.status, STATUS_DISK_FULL);
    assert_true(world.nodes[0].view.disk_full);
    fake_disk_set_capacity(world.nodes[0].disk, 20000);
    take = world_take(origin, 3, "l", "a", 2000);
    world_call(&world, &take, &call);
    assert_int_equal(call.status, STATUS_OK);
    world_run(&world, 100);
    assert_false(world.nodes[0].view.disk_full);
    const struct fsm *fsm = replica_fsm(world.nodes[0].replica);
    struct lease_view lease;
    assert_true(fsm_query_owner(fsm, slice_text(NAMESPACE_DEFAULT), slice_text("k"),
                                fsm_clock_ms(fsm), &lease));
    world_deinit(&world);
}

UNIT(test_replica__who_leads_no_more_calls_no_disk_full)
{
    struct world world;
    uint64_t origin = world_begin(&world, 3, 16);
    unsigned old = (unsigned)world_leader(&world);
    for (unsigned i = 0; i < 3; i++) {
        fake_disk_set_capacity(world.nodes[i].disk, 1000);
    }
    world_run(&world, 500); /* until followers have told theirs */
    struct command take = world_take(origin, 1, "k", "a", 2000);
    struct world_call call;
    assert_int_equal(world_propose(&world, old, &take, &call), STATUS_OK);
    world_run(&world, 100);
    assert_int_equal(call.status, STATUS_DISK_FULL);
    struct replica_view view;
    replica_view(world.nodes[old].replica, &view);
    assert_true(view.disk_full);
    for (unsigned i = 0; i < 3; i++) {
        fake_disk_set_capacity(world.nodes[i].disk, 20000);
    }
    for (unsigned i = 0; i < 3; i++) {
        if (i != old) {
            world_cut(&world, old, i, true);
        }
    }
    world_run(&world, 3000);
    replica_view(world.nodes[old].replica, &view);
    assert_false(view.leader);
    assert_false(view.disk_full);
    world_deinit(&world);
}

UNIT(test_replica__a_failed_disk_stops_the_node_and_nobody_else)
{
    struct world world;
    uint64_t origin = world_begin(&world, 3, 20);
    unsigned old = (unsigned)world_leader(&world);
    fake_disk_fail_next(world.nodes[old].disk, FAKE_DISK_CALL_APPEND, RAFT_IOERR);
    struct world_call call;
    struct command take = world_take(origin, 1, "k", "a", 60000);
    assert_int_equal(world_propose(&world, old, &take, &call), STATUS_OK);
    world_run(&world, 5);
    assert_int_equal(world.nodes[old].fatals, 1);
    assert_int_equal(world.nodes[old].view.state, REPLICA_STATE_FAILED);
    assert_int_equal(call.completions, 1);
    assert_int_equal(call.status, STATUS_LEADERSHIP_LOST);
    assert_int_equal(world_propose(&world, old, &take, &call), STATUS_NOT_LEADER);
    world_run(&world, 4000);
    assert_true(world_leader(&world) >= 0 && world_leader(&world) != (int)old);
    world_deinit(&world);
}

UNIT(test_replica__a_start_that_fails_can_be_closed)
{
    struct world world;
    uint64_t origin = world_begin(&world, 1, 19);
    world_close(&world, 0);
    fake_disk_fail_next(world.nodes[0].disk, FAKE_DISK_CALL_LOAD, RAFT_IOERR);
    assert_int_equal(world_try_boot(&world, 0), STATUS_IO);
    struct replica_view view;
    replica_view(world.nodes[0].replica, &view);
    assert_int_equal(view.state, REPLICA_STATE_FAILED);
    assert_null(replica_fsm(world.nodes[0].replica));
    assert_int_equal(world.nodes[0].fatals, 0); /* the caller was told */
    world_close(&world, 0);
    world_boot(&world, 0);
    struct command take = world_take(origin, 1, "k", "a", 2000);
    struct world_call call;
    world_call(&world, &take, &call);
    assert_int_equal(call.status, STATUS_OK);
    world_deinit(&world);
}
