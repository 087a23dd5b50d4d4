/* How a cluster is born and grows: how many voters are wanted, who stands by, and that no death on
 * the way leaves it with two voters. */
#include "tests/raft/replica_world.h"
#include "tests/unit.h"

UNIT(test_replica__a_cluster_of_one_is_born_and_serves)
{
    struct world world;
    world_init(&world, 1, 1);
    world_boot(&world, 0);
    assert_int_equal(world.nodes[0].view.state, REPLICA_STATE_EMPTY);
    assert_int_equal(world.nodes[0].view.node_id, 0);
    world_init_cluster(&world, 0);
    assert_true(world_run_until(&world, world_has_leader, 100));
    const struct fsm *fsm = replica_fsm(world.nodes[0].replica);
    assert_true(fsm_bootstrapped(fsm));
    assert_memory_equal(fsm_identity(fsm)->id, world.nodes[0].identity.id, CLUSTER_ID_LEN);
    assert_true(fsm_token(fsm) >= 1000000);
    uint8_t random[40] = {1};
    assert_int_equal(replica_init_cluster(world.nodes[0].replica, 1, 0, random), STATUS_BUSY);
    world_deinit(&world);
}

/* What was asked for at the birth holds on every node, whatever each of them is configured for. */
UNIT(test_replica__the_table_says_how_many_voters_are_wanted)
{
    struct world world;
    world_init(&world, 4, 11);
    world.voters_wanted = 1;
    world.voters_born = 3;
    world_form(&world, 3);
    world.voters_wanted = 5; /* of those who start from now on */
    world_crash(&world, 0);
    assert_true(world_run_until(&world, world_has_leader, 5000));
    world_boot(&world, 0);
    world_run(&world, 3000);
    for (unsigned i = 0; i < 3; i++) {
        const struct fsm *fsm = replica_fsm(world.nodes[i].replica);
        assert_int_equal(fsm_settings(fsm)->voters_wanted, 3);
    }
    assert_int_equal(world_voters(&world, (unsigned)world_leader(&world)), 3);
    world_deinit(&world);
}

UNIT(test_replica__a_birth_that_breaks_a_rule_is_refused)
{
    struct world world;
    world_init(&world, 1, 12);
    world_boot(&world, 0);
    struct replica *replica = world.nodes[0].replica;
    uint8_t random[40] = {1};
    static const uint64_t wrong[] = {2, 4, 6, 7, UINT64_MAX, ((uint64_t)1 << 32) + 3};
    for (size_t i = 0; i < sizeof wrong / sizeof wrong[0]; i++) {
        assert_int_equal(replica_init_cluster(replica, 1, wrong[i], random), STATUS_INVALID);
    }
    assert_int_equal(replica_init_cluster(replica, TOKEN_FLOOR_MAX + 1, 1, random), STATUS_INVALID);
    struct replica_view view;
    replica_view(replica, &view);
    assert_int_equal(view.state, REPLICA_STATE_EMPTY);
    world.voters_born = 5;
    world_init_cluster(&world, 0);
    assert_true(world_run_until(&world, world_has_leader, 100));
    assert_int_equal(fsm_settings(replica_fsm(replica))->voters_wanted, 5);
    world_deinit(&world);
}

UNIT(test_replica__one_voter_becomes_three_two_stand_by_and_others_are_spares)
{
    struct world world;
    world_init(&world, 6, 3);
    world_form(&world, 3);
    world_run(&world, 2000);
    struct replica_member members[REPLICA_MEMBERS_MAX];
    int leader = world_leader(&world);
    assert_true(leader >= 0);
    unsigned count = replica_members(world.nodes[leader].replica, members);
    assert_int_equal(count, 6);
    unsigned roles[ROLE_VOTER + 1] = {0};
    for (unsigned i = 0; i < count; i++) {
        roles[members[i].role]++;
        assert_true(members[i].link_up);
    }
    assert_int_equal(roles[ROLE_VOTER], 3);
    assert_int_equal(roles[ROLE_STANDBY], 2);
    assert_int_equal(roles[ROLE_SPARE], 1);
    world_deinit(&world);
}

UNIT(test_replica__two_nodes_stay_one_voter_and_a_standby)
{
    struct world world;
    world_init(&world, 2, 4);
    world_form(&world, 1);
    world_run(&world, 5000);
    assert_int_equal(world_voters(&world, 0), 1);
    struct replica_member members[REPLICA_MEMBERS_MAX];
    assert_int_equal(replica_members(world.nodes[0].replica, members), 2);
    assert_int_equal(members[1].role, ROLE_STANDBY);
    assert_int_equal(world.nodes[1].view.role, ROLE_STANDBY);
    world_deinit(&world);
}

/* A candidate dies somewhere between two promotions. Whatever was under way, once it is back
 * there is a leader again, three vote, and never did the cluster stay at two voters. */
UNIT(test_replica__growth_survives_the_death_of_a_candidate)
{
    for (uint64_t seed = 100; seed < 125; seed++) {
        struct world world;
        world_init(&world, 3, seed);
        world_boot(&world, 0);
        world_init_cluster(&world, 0);
        assert_true(world_run_until(&world, world_has_leader, 1000));
        for (unsigned i = 1; i < 3; i++) {
            world_boot(&world, i);
            world_join(&world, i);
        }
        world_run(&world, 20);
        assert_int_equal(world_admit(&world, 1), STATUS_OK);
        assert_int_equal(world_admit(&world, 2), STATUS_OK);
        fake_clock_advance(&world.clock, rng_below(&world.rng, 30 * WORLD_MS));
        unsigned victim = 1 + (unsigned)(seed & 1);
        world_crash(&world, victim);
        world_run(&world, 4000);
        int leader = world_leader(&world);
        assert_true(leader < 0 || world_voters(&world, (unsigned)leader) != 2);
        world_boot(&world, victim);
        world_run(&world, 6000);
        leader = world_leader(&world);
        assert_true(leader >= 0);
        assert_int_equal(world_voters(&world, (unsigned)leader), 3);
        assert_true(world_agrees(&world));
        world_deinit(&world);
    }
}

UNIT(test_replica__a_late_admission_does_not_add_a_removed_node_again)
{
    struct world world;
    world_init(&world, 2, 18);
    world_form(&world, 1);
    struct replica_member members[REPLICA_MEMBERS_MAX];
    assert_int_equal(replica_members(world.nodes[0].replica, members), 2);
    struct world_done done = {0};
    assert_int_equal(
        replica_assign(world.nodes[0].replica, members[1].id, ROLE_NONE, world_on_done, &done),
        STATUS_OK);
    world_run(&world, 1000);
    assert_true(done.count == 1 && done.status == STATUS_OK);
    assert_int_equal(world_admit(&world, 1), STATUS_OK);
    assert_int_equal(replica_members(world.nodes[0].replica, members), 1);
    world_deinit(&world);
}

UNIT(test_replica__admits_a_member_twice_but_adds_it_once)
{
    struct world world;
    world_init(&world, 2, 18);
    world_form(&world, 1);
    assert_int_equal(world_admit(&world, 1), STATUS_OK);
    struct replica_member members[REPLICA_MEMBERS_MAX];
    assert_int_equal(replica_members(world.nodes[0].replica, members), 2);
    struct world_done done = {0};
    assert_int_equal(replica_admit(world.nodes[0].replica, 0, world_on_done, &done),
                     STATUS_INVALID);
    assert_int_equal(replica_admit(world.nodes[1].replica, 5, world_on_done, &done),
                     STATUS_NOT_LEADER);
    assert_int_equal(done.count, 0);
    world_deinit(&world);
}
