/* What becomes of a command that was proposed: it is applied everywhere and answered once, or its
 * caller hears whether it may still be. */
#include <stdio.h>

#include "tests/raft/replica_world.h"
#include "tests/unit.h"

UNIT(test_replica__commands_are_applied_everywhere_and_answered_once)
{
    struct world world;
    uint64_t origin = world_begin(&world, 3, 5);
    struct world_call call;
    struct command take = world_take(origin, 1, "k", "a", 60000);
    world_call(&world, &take, &call);
    assert_int_equal(call.status, STATUS_OK);
    assert_int_equal(call.result_status, STATUS_OK);
    assert_int_equal(call.outcome, OUTCOME_KIND_GRANTED);
    uint64_t token = call.token;
    /* The same number again (R1): the same answer, and no second grant. */
    world_call(&world, &take, &call);
    assert_int_equal(call.outcome, OUTCOME_KIND_GRANTED);
    assert_int_equal(call.token, token);
    assert_int_equal(call.completions, 1);
    assert_true(world_agrees(&world));
    world_deinit(&world);
}

UNIT(test_replica__a_turns_commands_share_one_entry)
{
    struct world world;
    uint64_t origin = world_begin(&world, 1, 6);
    struct replica_stats before;
    replica_stats(world.nodes[0].replica, &before);
    static struct world_call calls[200];
    for (unsigned i = 0; i < 200; i++) {
        struct command take = world_take(origin, i + 1, "k", "a", 60000);
        assert_int_equal(world_propose(&world, 0, &take, &calls[i]), STATUS_OK);
        assert_int_equal(calls[i].completions, 0);
    }
    world_run(&world, 20);
    struct replica_stats after;
    replica_stats(world.nodes[0].replica, &after);
    assert_int_equal(after.entries_appended - before.entries_appended, 1);
    assert_int_equal(after.batch_len_max, 200);
    for (unsigned i = 0; i < 200; i++) {
        assert_int_equal(calls[i].completions, 1);
        assert_int_equal(calls[i].status, STATUS_OK);
    }
    world_deinit(&world);
}

/* Each node may ask for the longest answer, that of a renew_all which names its owner's losses. */
UNIT(test_replica__an_entrys_results_have_no_limit)
{
    struct world world;
    uint64_t origin = world_begin(&world, 1, 6);
    static struct world_call calls[150];
    for (unsigned i = 1; i <= DEPARTURES_MAX_MAX; i++) {
        char key[KEY_LEN_MAX + 1];
        (void)snprintf(key, sizeof key, "%0512u", i);
        struct command take = world_take(origin, i, key, "a", TTL_MS_MIN);
        world_call(&world, &take, &calls[0]);
    }
    world_run(&world, 1000);
    struct command renew = world_take(origin, DEPARTURES_MAX_MAX + 1, "", "a", 60000);
    renew.op.kind = OP_KIND_RENEW_ALL;
    renew.op.key_count = 0;
    renew.op.has_set_version = true;
    for (unsigned i = 0; i < 150; i++) {
        assert_int_equal(world_propose(&world, 0, &renew, &calls[i]), STATUS_OK);
    }
    world_run(&world, 20);
    assert_int_equal(calls[149].completions, 1);
    assert_int_equal(calls[149].result_status, STATUS_OK);
    world_deinit(&world);
}

/* W8: it waits for no heartbeat, whatever was said last. These are 50 ms apart, and a follower that
 * had nothing to answer between two of them counts as silent. */
UNIT(test_replica__a_command_after_a_silence_is_sent_at_once)
{
    struct world world;
    uint64_t origin = world_begin(&world, 3, 9);
    for (unsigned i = 0; i < 2000; i++) {
        struct world_call call;
        struct command take = world_take(origin, i + 1, "k", "a", 60000);
        world_run(&world, 20 + i * 37 % 100);
        uint64_t began_ns = world.clock.now_ns;
        world_call(&world, &take, &call);
        assert_int_equal(call.status, STATUS_OK);
        assert_in_range(call.done_ns - began_ns, 1, 10 * WORLD_MS);
    }
    world_deinit(&world);
}

UNIT(test_replica__a_command_longer_than_an_entry_is_refused)
{
    struct world world;
    world_init(&world, 1, 7);
    world_form(&world, 1);
    struct replica_proposal proposal = {0};
    static uint8_t bytes[70000] = {0x91, OP_KIND_CLAIM}; /* an array with the kind */
    struct replica *replica = world.nodes[0].replica;
    assert_int_equal(replica_propose(replica, slice_from(bytes, sizeof bytes), &proposal),
                     STATUS_TOO_LARGE);
    world_deinit(&world);
}

UNIT(test_replica__a_follower_refuses_commands_and_reads)
{
    struct world world;
    world_init(&world, 3, 8);
    world_form(&world, 3);
    unsigned follower = (unsigned)(world_leader(&world) + 1) % 3;
    struct world_call call;
    struct command take = world_take(1, 1, "k", "a", 60000);
    assert_int_equal(world_propose(&world, follower, &take, &call), STATUS_NOT_LEADER);
    struct world_read read;
    assert_int_equal(world_read(&world, follower, &read), STATUS_NOT_LEADER);
    world_run(&world, 100);
    assert_int_equal(call.completions, 0);
    assert_int_equal(read.completions, 0);
    world_deinit(&world);
}

static void propose_open(struct world *world, uint64_t nonce, uint64_t deadline_ns,
                         struct world_call *call)
{
    struct command command = {.op = {.kind = OP_KIND_OPEN_ORIGIN, .node_id = 1, .nonce = nonce}};
    assert_int_equal(world_propose_until(world, 0, &command, deadline_ns, call), STATUS_OK);
}

UNIT(test_replica__what_waits_past_its_deadline_is_not_submitted)
{
    struct world world;
    world_init(&world, 1, 7);
    world_form(&world, 1);
    struct replica *replica = world.nodes[0].replica;
    struct replica_stats before;
    replica_stats(replica, &before);
    struct world_call first;
    struct world_call late;
    struct world_call patient;
    propose_open(&world, 1, UINT64_MAX, &first);
    replica_turn(replica, world.clock.now_ns); /* under way: the others wait for it */
    propose_open(&world, 2, world.clock.now_ns + 1, &late);
    propose_open(&world, 3, world.clock.now_ns + 10000000000ull, &patient);
    assert_int_equal(first.completions + late.completions + patient.completions, 0);
    world_run(&world, 1000);
    assert_int_equal(first.status, STATUS_OK);
    assert_int_equal(late.completions, 1);
    assert_int_equal(late.status, STATUS_DEADLINE);
    assert_int_equal(patient.completions, 1);
    assert_int_equal(patient.status, STATUS_OK);
    struct replica_stats after;
    replica_stats(replica, &after);
    assert_int_equal(after.commands_applied - before.commands_applied, 2);
    world_deinit(&world);
}

UNIT(test_replica__what_waits_can_be_taken_back)
{
    struct world world;
    world_init(&world, 1, 7);
    world_form(&world, 1);
    struct replica *replica = world.nodes[0].replica;
    struct world_call under_way;
    struct world_call waiting;
    propose_open(&world, 1, UINT64_MAX, &under_way);
    replica_turn(replica, world.clock.now_ns);
    propose_open(&world, 2, UINT64_MAX, &waiting);
    assert_true(replica_proposal_cancel(replica, &waiting.proposal));
    assert_false(replica_proposal_cancel(replica, &under_way.proposal));
    world_run(&world, 1000);
    assert_int_equal(waiting.completions, 0);
    assert_int_equal(under_way.completions, 1);
    assert_int_equal(under_way.status, STATUS_OK);
    world_deinit(&world);
}

UNIT(test_replica__lost_leadership_ends_as_unknown_and_once)
{
    struct world world;
    uint64_t origin = world_begin(&world, 3, 11);
    unsigned old = (unsigned)world_leader(&world);
    world_cut(&world, old, (old + 1) % 3, true);
    world_cut(&world, old, (old + 2) % 3, true);
    struct world_call in_flight;
    struct world_call waiting;
    struct command take = world_take(origin, 1, "k", "a", 60000);
    assert_int_equal(world_propose(&world, old, &take, &in_flight), STATUS_OK);
    world_run(&world, 1);
    struct command later = world_take(origin, 2, "l", "a", 60000);
    assert_int_equal(world_propose(&world, old, &later, &waiting), STATUS_OK);
    struct world_read read;
    assert_int_equal(world_read(&world, old, &read), STATUS_OK);
    world_run(&world, 3000);
    assert_int_equal(in_flight.completions, 1);
    assert_int_equal(in_flight.status, STATUS_LEADERSHIP_LOST);
    /* Never submitted: certainly not done. */
    assert_int_equal(waiting.completions, 1);
    assert_int_equal(waiting.status, STATUS_NOT_LEADER);
    assert_int_equal(read.completions, 1);
    assert_true(read.status == STATUS_NOT_LEADER || read.status == STATUS_NO_QUORUM);
    assert_true(world_has_leader(&world));
    assert_true(world_leader(&world) != (int)old);
    world_cut(&world, old, (old + 1) % 3, false);
    world_cut(&world, old, (old + 2) % 3, false);
    world_run(&world, 2000);
    assert_true(world_agrees(&world));
    world_deinit(&world);
}

UNIT(test_replica__closing_ends_everything_that_waits)
{
    struct world world;
    uint64_t origin = world_begin(&world, 3, 21);
    unsigned leader = (unsigned)world_leader(&world);
    struct world_call in_flight;
    struct world_call waiting;
    struct world_read read;
    struct command take = world_take(origin, 1, "k", "a", 60000);
    assert_int_equal(world_propose(&world, leader, &take, &in_flight), STATUS_OK);
    assert_true(fake_clock_step(&world.clock, world.clock.now_ns));
    struct command later = world_take(origin, 2, "l", "a", 60000);
    assert_int_equal(world_propose(&world, leader, &later, &waiting), STATUS_OK);
    assert_int_equal(world_read(&world, leader, &read), STATUS_OK);
    world_close(&world, leader);
    assert_int_equal(in_flight.completions, 1);
    assert_int_equal(in_flight.status, STATUS_LEADERSHIP_LOST);
    assert_int_equal(waiting.completions, 1);
    assert_int_equal(waiting.status, STATUS_CLOSING);
    assert_int_equal(read.completions, 1);
    assert_int_equal(read.status, STATUS_CLOSING);
    assert_true(world_run_until(&world, world_has_leader, 2000));
    world_deinit(&world);
}
