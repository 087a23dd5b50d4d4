/* A leader that hands over: once, to somebody who is there. */
#include "tests/raft/replica_world.h"
#include "tests/unit.h"

UNIT(test_replica__hands_leadership_over)
{
    struct world world;
    world_init(&world, 3, 17);
    world_form(&world, 3);
    unsigned old = (unsigned)world_leader(&world);
    struct world_done done = {0};
    assert_int_equal(replica_transfer(world.nodes[old].replica, 0, world_on_done, &done),
                     STATUS_OK);
    assert_int_equal(done.count, 0);
    assert_int_equal(replica_transfer(world.nodes[old].replica, 0, world_on_done, &done),
                     STATUS_BUSY);
    world_run(&world, 200);
    assert_int_equal(done.count, 1);
    assert_int_equal(done.status, STATUS_OK);
    assert_true(world_leader(&world) >= 0 && world_leader(&world) != (int)old);
    world_deinit(&world);
}

/* Under load nobody has the very last entry, and libraft would then take the last voter that it
 * knows, also a dead one. */
UNIT(test_replica__hands_leadership_to_somebody_who_is_there)
{
    struct world world;
    uint64_t origin = world_begin(&world, 3, 17);
    unsigned old = (unsigned)world_leader(&world);
    struct replica_member members[REPLICA_MEMBERS_MAX];
    unsigned count = replica_members(world.nodes[old].replica, members);
    const struct replica_member *last = &members[count - 1];
    last -= last->id == world.nodes[old].node_id ? 1 : 0;
    for (unsigned i = 0; i < world.count; i++) {
        if (world.nodes[i].node_id == last->id) {
            world_crash(&world, i);
        }
    }
    world_run(&world, 10);
    struct world_call call;
    struct command take = world_take(origin, 1, "k", "a", 60000);
    assert_int_equal(world_propose(&world, old, &take, &call), STATUS_OK);
    assert_true(fake_clock_step(&world.clock, world.clock.now_ns)); /* on its way */
    struct world_done done = {0};
    assert_int_equal(replica_transfer(world.nodes[old].replica, 0, world_on_done, &done),
                     STATUS_OK);
    world_run(&world, 200);
    assert_int_equal(done.count, 1);
    assert_int_equal(done.status, STATUS_OK);
    world_deinit(&world);
}
