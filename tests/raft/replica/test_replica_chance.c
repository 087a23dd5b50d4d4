/* Chance: random bytes from a peer, and clusters in which nodes die, stop and lose messages. */
#include "tests/raft/replica_world.h"
#include "tests/unit.h"

UNIT(test_replica__hostile_bytes_are_refused_and_counted)
{
    struct world world;
    world_init(&world, 1, 19);
    world_form(&world, 1);
    struct replica_stats stats;
    uint8_t bytes[64];
    for (unsigned i = 0; i < 1000; i++) {
        for (unsigned j = 0; j < sizeof bytes; j++) {
            bytes[j] = (uint8_t)rng_next(&world.rng);
        }
        replica_receive(world.nodes[0].replica, 99, slice_from(bytes, i % 64), world.clock.now_ns);
    }
    replica_stats(world.nodes[0].replica, &stats);
    assert_int_equal(stats.messages_refused, 1000);
    assert_true(world.nodes[0].view.serving);
    world_deinit(&world);
}

/* A crash, a restart, a stop, a cut or their end, by chance; mostly nothing. */
static void misfortune(struct world *world)
{
    unsigned victim = (unsigned)rng_below(&world->rng, world->count);
    uint64_t dice = rng_below(&world->rng, 100);
    if (dice < 3 && world->nodes[victim].replica != nullptr && !world->nodes[victim].stopped) {
        world_crash(world, victim);
    } else if (dice < 10) {
        for (unsigned i = 0; i < world->count; i++) {
            if (world->nodes[i].replica == nullptr) {
                world_boot(world, i);
                break;
            }
        }
    } else if (dice < 11 && world->nodes[victim].replica != nullptr) {
        world_stop(world, victim, !world->nodes[victim].stopped);
    } else if (dice < 13) {
        world_cut(world, victim, (victim + 1) % world->count, true);
    } else if (dice < 20) {
        for (unsigned i = 0; i < world->count; i++) {
            world_stop(world, i, false);
            if (world->cut[i][(i + 1) % world->count]) {
                world_cut(world, i, (i + 1) % world->count, false);
            }
        }
    }
}

static void heal(struct world *world)
{
    world->loss_per_mille = 0;
    for (unsigned i = 0; i < world->count; i++) {
        world_stop(world, i, false);
        for (unsigned j = 0; j < i; j++) {
            world_cut(world, i, j, false);
        }
        if (world->nodes[i].replica == nullptr) {
            world_boot(world, i);
        }
    }
}

/* Two take the key from each other, so that each number has a token of its own. */
static const char *owner_of(unsigned call)
{
    return call % 2 == 0 ? "a" : "b";
}

/* What was answered is remembered: the same number again has the same answer. */
static void assert_remembered(struct world *world, uint64_t origin, const struct world_call *calls,
                              unsigned count)
{
    for (unsigned i = 0; i < count; i += 37) {
        if (calls[i].status != STATUS_OK) {
            continue;
        }
        struct command command = world_take(origin, i + 1, "k", owner_of(i), 60000);
        command.confirmed = 0;
        struct world_call again;
        world_call(world, &command, &again);
        assert_int_equal(again.result_status, calls[i].result_status);
        assert_int_equal(again.token, calls[i].token);
    }
}

/* Everything at once, from seeds: what was answered OK is there at the end, digests agree. */
UNIT(test_replica__survives_crashes_cuts_and_losses)
{
    for (uint64_t seed = 1; seed <= 40; seed++) {
        struct world world;
        world_init(&world, 5, seed);
        world.voters_wanted = seed % 2 == 0 ? 3 : 5;
        world.snapshot_entries = 60;
        world.snapshot_slice_len = seed % 3; /* at once, or over many turns */
        world_form(&world, seed % 2 == 0 ? 3 : 5);
        uint64_t origin = world_open_origin(&world, 7);
        world.loss_per_mille = 5;
        world.double_per_mille = 5;
        world.reorder_per_mille = 10;
        static struct world_call calls[2000];
        unsigned count = 0;
        for (unsigned step = 0; step < 300; step++) {
            misfortune(&world);
            int leader = world_leader(&world);
            for (unsigned i = 0; leader >= 0 && i < 3 && count < 900; i++) {
                struct command command = world_take(origin, count + 1, "k", owner_of(count), 60000);
                command.confirmed = 0;
                if (world_propose(&world, (unsigned)leader, &command, &calls[count]) == STATUS_OK) {
                    count++;
                }
            }
            world_run(&world, 10 + rng_below(&world.rng, 60));
        }
        heal(&world);
        assert_true(world_run_until(&world, world_has_leader, 5000));
        world_run(&world, 3000);
        assert_true(world_agrees(&world));
        for (unsigned i = 0; i < count; i++) {
            assert_int_equal(calls[i].completions, 1);
        }
        assert_remembered(&world, origin, calls, count);
        for (unsigned i = 0; i < world.count; i++) {
            assert_int_equal(world.nodes[i].fatals, 0);
        }
        world_deinit(&world);
    }
}
