/* The log and its snapshots: when they are taken, what a node finds again, and how one that is
 * behind gets what it lacks. */
#include "tests/raft/replica_world.h"

#include <stdio.h>
#include <string.h>

#include "fsm/codec/command_codec.h"
#include "raft/wire/message_codec.h"
#include "tests/unit.h"

UNIT(test_replica__restarts_from_disk_with_the_same_digest)
{
    struct world world;
    world_init(&world, 3, 14);
    world.snapshot_entries = 100;
    world_form(&world, 3);
    uint64_t origin = world_open_origin(&world, 7);
    for (unsigned i = 1; i <= 250; i++) {
        char key[16];
        (void)snprintf(key, sizeof key, "k%u", i);
        struct world_call call;
        struct command take = world_take(origin, i, key, "a", 3600000);
        world_call(&world, &take, &call);
        assert_int_equal(call.outcome, OUTCOME_KIND_GRANTED);
    }
    world_run(&world, 100);
    assert_true(fake_disk_snapshot_index(world.nodes[0].disk) > 0);
    assert_true(world_agrees(&world));
    uint64_t token = fsm_token(replica_fsm(world.nodes[0].replica));
    for (unsigned i = 0; i < 3; i++) {
        world_crash(&world, i);
    }
    world_run(&world, 10000);
    for (unsigned i = 0; i < 3; i++) {
        world_boot(&world, i);
    }
    assert_true(world_run_until(&world, world_has_leader, 5000));
    world_run(&world, 1000);
    assert_true(world_agrees(&world));
    struct fsm_stats stats;
    fsm_stats(replica_fsm(world.nodes[0].replica), &stats);
    assert_int_equal(stats.leases_own, 250);
    assert_true(fsm_token(replica_fsm(world.nodes[0].replica)) >= token);
    world_deinit(&world);
}

/* Takes of 200 bytes and more, one entry each. */
static void lengthen_log(struct world *world, uint64_t origin, unsigned first, unsigned count)
{
    for (unsigned i = first; i < first + count; i++) {
        char key[200];
        memset(key, 'x', sizeof key);
        (void)snprintf(&key[sizeof key - 11], 11, "%010u", i);
        struct world_call call;
        struct command take = world_take(origin, i, key, "a", 3600000);
        world_call(world, &take, &call);
        assert_int_equal(call.outcome, OUTCOME_KIND_GRANTED);
    }
}

/* The loop stands still while the table is encoded: not each second because of a busy log. */
UNIT(test_replica__snapshots_for_length_are_seconds_apart)
{
    struct world world;
    world_init(&world, 1, 16);
    world.snapshot_bytes = 20000;
    world_form(&world, 1);
    uint64_t origin = world_open_origin(&world, 7);
    struct replica_stats stats;
    lengthen_log(&world, origin, 1, 150); /* more than the limit */
    replica_stats(world.nodes[0].replica, &stats);
    assert_int_equal(stats.snapshots_taken, 1);
    lengthen_log(&world, origin, 151, 250); /* more than three times */
    replica_stats(world.nodes[0].replica, &stats);
    assert_int_equal(stats.snapshots_taken, 2);
    world_run(&world, 10000);
    lengthen_log(&world, origin, 401, 110);
    replica_stats(world.nodes[0].replica, &stats);
    assert_int_equal(stats.snapshots_taken, 3);
    world_deinit(&world);
}

UNIT(test_replica__a_far_behind_follower_gets_a_snapshot_in_chunks)
{
    struct world world; /* S1 */
    world_init(&world, 3, 15);
    world.snapshot_entries = 100;
    world_form(&world, 3);
    uint64_t origin = world_open_origin(&world, 7);
    unsigned behind = (unsigned)(world_leader(&world) + 1) % 3;
    world_crash(&world, behind);
    uint64_t bulk_before = 0;
    for (unsigned i = 0; i < 3; i++) {
        bulk_before += world.nodes[i].bulk_out;
    }
    static struct world_call calls[10];
    for (unsigned i = 0; i < 900; i++) {
        char key[300];
        memset(key, 'x', sizeof key);
        (void)snprintf(key + 280, 20, "%u", i);
        struct command take = world_take(origin, i + 1, key, "a", 3600000);
        world_call(&world, &take, &calls[0]);
        assert_int_equal(calls[0].outcome, OUTCOME_KIND_GRANTED);
    }
    world_boot(&world, behind);
    world_run(&world, 8000);
    assert_true(world_agrees(&world));
    assert_true(world.nodes[behind].installs >= 1);
    uint64_t bulk = 0;
    for (unsigned i = 0; i < 3; i++) {
        bulk += world.nodes[i].bulk_out;
    }
    assert_true(bulk - bulk_before >= 5);
    world_deinit(&world);
}

/* One entry of about 32 KiB: nothing fits beside it. */
static void write_long(struct world *world, uint64_t origin, uint64_t sequence)
{
    enum { KEYS = 64 };
    static char names[KEYS][512];
    static struct key_item keys[KEYS];
    for (unsigned i = 0; i < KEYS; i++) {
        memset(names[i], 'x', 480);
        (void)snprintf(names[i] + 480, sizeof names[i] - 480, "%u", i);
        keys[i] = (struct key_item){.key = slice_text(names[i])};
    }
    struct command claim = world_take(origin, sequence, "", "a", 3600000);
    claim.op.kind = OP_KIND_CLAIM;
    claim.op.keys = keys;
    claim.op.key_count = KEYS;
    struct world_call call;
    world_call(world, &claim, &call);
    assert_int_equal(call.status, STATUS_OK);
    assert_int_equal(call.result_status, STATUS_OK);
}

UNIT(test_replica__entries_leave_in_messages_that_links_carry)
{
    struct world world; /* S1 */
    uint64_t origin = world_begin(&world, 3, 15);
    unsigned behind = (unsigned)(world_leader(&world) + 1) % 3;
    world_crash(&world, behind);
    for (unsigned i = 0; i < 64; i++) {
        write_long(&world, origin, i + 1);
    }
    world.message_len_max = 0;
    world_boot(&world, behind);
    assert_true(world_agrees(&world));
    assert_int_equal(world.nodes[behind].installs, 0); /* all by entries */
    assert_true(world.message_len_max > 128 * 1024);   /* several share one */
    assert_true(world.message_len_max < 256 * 1024 + 2048);
    world_deinit(&world);
}

/* Three entries that only move the clock, the second one in a format of the next release, committed
 * by whoever leads: as it would come to `idx` now. */
static void receive_newer_entry(struct world *world, unsigned idx)
{
    struct world_node *node = &world->nodes[idx];
    const struct world_node *leader = &world->nodes[world_leader(world)];
    struct replica_view view;
    replica_view(node->replica, &view);
    struct raft_entry entries[3];
    struct buf bytes[3];
    for (unsigned i = 0; i < 3; i++) {
        buf_init(&bytes[i], ENTRY_LEN_MAX);
        const struct entry_body body = {.format = FORMAT_FIRST};
        entry_encode(fsm_clock_ms(replica_fsm(node->replica)), &body, &bytes[i]);
        entries[i] = (struct raft_entry){
            .term = view.term,
            .type = RAFT_COMMAND,
            .buf = {.base = bytes[i].base, .len = bytes[i].len},
        };
    }
    bytes[1].base[8] = FORMAT_VERSION + 1; /* where it is in every format */
    const struct message message = {
        .kind = MESSAGE_KIND_APPEND_ENTRIES,
        .raft = {.type = RAFT_APPEND_ENTRIES,
                 .append_entries = {.term = view.term,
                                    .prev_log_index = view.last_index,
                                    .prev_log_term =
                                        fake_disk_entry(node->disk, view.last_index, nullptr),
                                    .leader_commit = view.last_index + 3,
                                    .entries = entries,
                                    .n_entries = 3}},
    };
    struct buf frame;
    buf_init(&frame, REPLICA_MESSAGE_LEN_MAX);
    message_encode(&message, &frame);
    replica_receive(node->replica, leader->node_id, buf_slice(&frame), world->clock.now_ns);
    replica_turn(node->replica, world->clock.now_ns);
    buf_deinit(&frame);
    for (unsigned i = 0; i < 3; i++) {
        buf_deinit(&bytes[i]);
    }
}

/* A table that lacks one entry differs from all others for ever. */
UNIT(test_replica__an_entry_of_a_newer_format_stops_a_node_U2)
{
    struct world world;
    uint64_t origin = world_begin(&world, 3, 22);
    unsigned old = (unsigned)(world_leader(&world) + 1) % 3;
    const struct world_node *node = &world.nodes[old];
    world_run(&world, 1000); /* until all know what is committed */
    for (unsigned i = 0; i < 3; i++) {
        if (i != old) {
            world_cut(&world, old, i, true);
        }
    }
    world_run(&world, 10);
    uint64_t index = fake_disk_last_index(node->disk);
    assert_int_equal(node->applied_index, index);
    receive_newer_entry(&world, old);
    world_run(&world, 10);
    assert_int_equal(node->fatals, 1);
    world_run(&world, 3000);
    assert_int_equal(fake_disk_last_index(node->disk), index + 3);
    assert_int_equal(node->applied_index, index + 1); /* neither it nor what follows */
    assert_int_equal(node->fatals, 1);
    assert_int_equal(node->fatal_status, STATUS_INCOMPATIBLE);
    assert_int_equal(node->view.state, REPLICA_STATE_FAILED);
    struct world_call call;
    struct command take = world_take(origin, 1, "k", "a", 60000);
    world_call(&world, &take, &call); /* by the others */
    assert_int_equal(call.status, STATUS_OK);
    world_deinit(&world);
}

/* What was sent while there was no link counts as lost, whenever it is there again. */
UNIT(test_replica__who_was_cut_off_gets_what_it_lacks_at_the_next_tick)
{
    struct world world;
    uint64_t origin = world_begin(&world, 3, 31);
    for (unsigned round = 1; round <= 10; round++) {
        unsigned leader = (unsigned)world_leader(&world);
        unsigned behind = (leader + 1) % 3;
        world_cut(&world, leader, behind, true);
        world_run(&world, 10);
        struct world_call call;
        struct command take = world_take(origin, round, "k", "a", 100);
        world_call(&world, &take, &call);
        assert_int_equal(call.outcome, OUTCOME_KIND_GRANTED);
        world_run(&world, 2000 + 250ull * round);
        world_cut(&world, leader, behind, false);
        uint64_t index = fsm_index(replica_fsm(world.nodes[leader].replica));
        world_run(&world, 60); /* a tick is 50 */
        assert_true(fsm_index(replica_fsm(world.nodes[behind].replica)) >= index);
    }
    world_deinit(&world);
}
