/* The limit of the log, and the rule of one snapshot in memory. */
#include "tests/raft/replica_world.h"

#include <stdio.h>
#include <string.h>

#include "fsm/base/bytes.h"
#include "fsm/snapshot/snapshot_format.h"
#include "raft/replica/replica_internal.h"
#include "tests/unit.h"

#define LOG_LEN_MAX (8 * MIB)
#define BULK_KEYS   24u
#define KEY_LEN     400u

/* No second snapshot fits. */
static const struct replica_memory TIGHT = {.tables_len_max = 1, .log_len_max = LOG_LEN_MAX};

struct scene {
    struct world world;
    uint64_t origin;
    uint64_t sequence;
    unsigned leader;
    unsigned follower;
    unsigned first_key;
    bool omits_meta;
    uint64_t log_len_peaks[3];
};

static struct replica *replica_of(const struct scene *scene, unsigned idx)
{
    return scene->world.nodes[idx].replica;
}

static void scene_init(struct scene *scene, unsigned count, struct replica_memory memory)
{
    *scene = (struct scene){0};
    scene->origin = world_begin(&scene->world, count, 51);
    scene->leader = (unsigned)world_leader(&scene->world);
    scene->follower = (scene->leader + 1) % count;
    for (unsigned idx = 0; idx < count; idx++) {
        replica_set_memory(replica_of(scene, idx), memory);
    }
}

static void slow_down_snapshots(struct scene *scene, unsigned idx, uint64_t ms)
{
    const struct fake_disk_timing timing = {.append_ns_min = WORLD_MS,
                                            .append_ns_max = WORLD_MS,
                                            .snapshot_ns_min = ms * WORLD_MS,
                                            .snapshot_ns_max = ms * WORLD_MS,
                                            .has_pool = true};
    fake_disk_set_timing(scene->world.nodes[idx].disk, &timing);
}

/* Adds up libraft's entries, without the module under test. */
static void note_log_lens(struct scene *scene)
{
    for (unsigned idx = 0; idx < scene->world.count; idx++) {
        struct replica *replica = replica_of(scene, idx);
        uint64_t len = 0;
        for (raft_index index = replica == nullptr ? 0 : raft_last_index(&replica->raft);
             index > 0 && index > replica->raft.trail.offset; index--) {
            len += guard_entry_len(replica->guard, index);
        }
        scene->log_len_peaks[idx] = max_u64(scene->log_len_peaks[idx], len);
    }
}

/* Proposes a command of long keys, whose claims have long metadata, and lets it complete. Returns
 * what the leader said to the proposal. */
static enum status write_keys(struct scene *scene, enum op_kind kind, unsigned key_count)
{
    static char keys[BULK_KEYS][KEY_LEN];
    static const uint8_t meta[META_LEN_MAX];
    struct key_item items[BULK_KEYS];
    for (unsigned i = 0; i < key_count; i++) {
        (void)snprintf(keys[i], KEY_LEN, "%0399u", scene->first_key + i);
        items[i] = (struct key_item){.key = slice_text(keys[i])};
        if (kind == OP_KIND_CLAIM && !scene->omits_meta) {
            items[i].meta = slice_from(meta, sizeof meta);
        }
    }
    struct command command = world_take(scene->origin, scene->sequence + 1, "", "a", 3600000);
    command.op.kind = kind;
    command.op.ttl_ms = kind == OP_KIND_RELEASE ? 0 : command.op.ttl_ms;
    command.op.keys = items;
    command.op.key_count = key_count;
    struct world_call call;
    enum status status = world_propose(&scene->world, scene->leader, &command, &call);
    do {
        world_run(&scene->world, 1);
    } while (status == STATUS_OK && call.completions == 0);
    if (status == STATUS_OK) {
        assert_int_equal(call.status, STATUS_OK);
        assert_int_equal(call.result_status, STATUS_OK);
        scene->sequence++;
    }
    note_log_lens(scene);
    return status;
}

static void write_until_busy(struct scene *scene, enum op_kind kind, unsigned key_count)
{
    enum status status = STATUS_OK;
    for (unsigned i = 0; i < 6000 && status == STATUS_OK; i++) {
        status = write_keys(scene, kind, key_count);
    }
    assert_int_equal(status, STATUS_BUSY);
}

/* Writes so many bulk claims, and repeats those that must wait. */
static void claim_in_bulk(struct scene *scene, unsigned count)
{
    uint64_t end_ns = scene->world.clock.now_ns + 60000 * WORLD_MS;
    while (count > 0) {
        count -= write_keys(scene, OP_KIND_CLAIM, BULK_KEYS) == STATUS_OK ? 1 : 0;
        assert_true(scene->world.clock.now_ns < end_ns);
    }
}

UNIT(test_replica__a_full_log_stops_bulk_claims_first_and_short_renewals_never)
{
    struct scene scene;
    scene_init(&scene, 1, TIGHT);
    slow_down_snapshots(&scene, 0, 30000);
    write_until_busy(&scene, OP_KIND_CLAIM, BULK_KEYS);
    assert_int_equal(write_keys(&scene, OP_KIND_TAKE, 1), STATUS_OK);
    write_until_busy(&scene, OP_KIND_CLAIM, 1);
    assert_int_equal(write_keys(&scene, OP_KIND_RENEW, BULK_KEYS), STATUS_OK);
    write_until_busy(&scene, OP_KIND_RENEW, BULK_KEYS);
    assert_int_equal(write_keys(&scene, OP_KIND_TAKE, 1), STATUS_BUSY);
    assert_int_equal(write_keys(&scene, OP_KIND_RENEW, 1), STATUS_OK);
    assert_in_range(scene.log_len_peaks[0], LOG_LEN_MAX / 2, LOG_LEN_MAX / 4 * 3);

    slow_down_snapshots(&scene, 0, 10);
    claim_in_bulk(&scene, 10);
    world_deinit(&scene.world);
}

UNIT(test_replica__a_follower_with_slow_snapshots_keeps_its_limit_and_catches_up)
{
    struct scene scene;
    scene_init(&scene, 3, TIGHT);
    slow_down_snapshots(&scene, scene.follower, 3000);
    claim_in_bulk(&scene, 400);
    assert_in_range(scene.log_len_peaks[scene.follower], LOG_LEN_MAX / 4 * 3,
                    LOG_LEN_MAX + ENTRY_LEN_MAX);
    slow_down_snapshots(&scene, scene.follower, 10);
    world_run(&scene.world, 3000);
    assert_true(world_agrees(&scene.world));
    world_deinit(&scene.world);
}

/* Snapshots that never end must not stop a cluster that has the memory. */
UNIT(test_replica__without_a_limit_a_full_log_only_slows_writes)
{
    struct scene scene;
    scene_init(&scene, 1, (struct replica_memory){0});
    slow_down_snapshots(&scene, 0, 100000);
    write_until_busy(&scene, OP_KIND_CLAIM, BULK_KEYS);
    assert_in_range(scene.log_len_peaks[0], 32 * MIB, 48 * MIB);
    claim_in_bulk(&scene, 400);
    assert_true(scene.log_len_peaks[0] > 48 * MIB);
    world_deinit(&scene.world);
}

UNIT(test_replica__a_backup_and_a_snapshot_take_turns)
{
    struct scene scene;
    scene_init(&scene, 1, TIGHT);
    struct replica *replica = replica_of(&scene, 0);
    slow_down_snapshots(&scene, 0, 5000);
    write_until_busy(&scene, OP_KIND_CLAIM, BULK_KEYS);
    struct table_copy *copy = replica_copy_table(replica);
    assert_int_equal(write_keys(&scene, OP_KIND_TAKE, 1), STATUS_OK);
    uint64_t index = fsm_index(replica_fsm(replica));
    world_run(&scene.world, 4000);
    assert_null(table_copy_bytes(copy).base);
    world_run(&scene.world, 1500);
    assert_non_null(table_copy_bytes(copy).base);
    assert_true(table_copy_point(copy).index >= index);

    write_until_busy(&scene, OP_KIND_CLAIM, BULK_KEYS);
    world_run(&scene.world, 10000);
    assert_null(replica->adapter.snapshot);
    assert_false(table_copy_is_dropped(copy));
    table_copy_set_spare(copy, true);
    world_run(&scene.world, 500);
    assert_non_null(replica->adapter.snapshot);
    assert_true(table_copy_is_dropped(copy));
    table_copy_destroy(copy);
    world_deinit(&scene.world);
}

UNIT(test_replica__drops_a_backup_that_stops_all_claims)
{
    struct scene scene;
    scene_init(&scene, 1, TIGHT);
    struct table_copy *copy = replica_copy_table(replica_of(&scene, 0));
    write_until_busy(&scene, OP_KIND_CLAIM, BULK_KEYS);
    write_until_busy(&scene, OP_KIND_RENEW, BULK_KEYS);
    assert_int_equal(write_keys(&scene, OP_KIND_CLAIM, 1), STATUS_OK);
    world_run(&scene.world, 1000);
    assert_false(table_copy_is_dropped(copy));
    world_run(&scene.world, 2500);
    assert_true(table_copy_is_dropped(copy));
    assert_null(table_copy_bytes(copy).base);
    assert_int_equal(write_keys(&scene, OP_KIND_CLAIM, BULK_KEYS), STATUS_OK);
    table_copy_destroy(copy);
    world_deinit(&scene.world);
}

/* Ends with a follower that is cut off, has a table, and needs a snapshot of several chunks. */
static void scene_init_behind(struct scene *scene)
{
    scene_init(scene, 3, TIGHT);
    claim_in_bulk(scene, 1);
    assert_true(world_agrees(&scene->world));
    world_cut(&scene->world, scene->follower, scene->leader, true);
    for (unsigned i = 0; i < 100; i++) {
        scene->first_key = i % 16 * BULK_KEYS;
        claim_in_bulk(scene, 1);
    }
    world_run(&scene->world, 500);
}

UNIT(test_replica__gives_up_a_slow_follower_that_stops_all_claims)
{
    struct scene scene;
    scene_init_behind(&scene);
    struct replica *leader = replica_of(&scene, scene.leader);
    scene.world.chunk_pause_ms = 3000;
    world_cut(&scene.world, scene.follower, scene.leader, false);
    world_run(&scene.world, 1000);
    write_until_busy(&scene, OP_KIND_CLAIM, BULK_KEYS);
    write_until_busy(&scene, OP_KIND_RENEW, BULK_KEYS);
    assert_null(replica_problem(leader, REPLICA_PROBLEM_FOLLOWER_STRANDED));
    world_run(&scene.world, 3500);
    assert_non_null(replica_problem(leader, REPLICA_PROBLEM_FOLLOWER_STRANDED));
    assert_int_equal(write_keys(&scene, OP_KIND_CLAIM, BULK_KEYS), STATUS_OK);
    scene.world.chunk_pause_ms = 0;
    world_run(&scene.world, 3000);
    assert_true(world_agrees(&scene.world));
    world_deinit(&scene.world);
}

/* Renews a few keys that many times, at about 0.85 MB a second. */
static void renew_steadily(struct scene *scene, unsigned count)
{
    for (unsigned i = 0; i < count; i++) {
        assert_int_equal(write_keys(scene, OP_KIND_RENEW, 4), STATUS_OK);
    }
}

/* The follower makes progress, so each of the leader's snapshots frees some of the log. Renewals,
 * which never wait, add more. */
UNIT(test_replica__gives_up_a_follower_that_is_slower_than_renewals)
{
    const struct replica_memory small = {.log_len_max = 3 * MIB};
    const struct fake_disk_timing slow = {.append_ns_min = 2800 * WORLD_MS,
                                          .append_ns_max = 2800 * WORLD_MS,
                                          .snapshot_ns_min = 10 * WORLD_MS,
                                          .snapshot_ns_max = 10 * WORLD_MS,
                                          .has_pool = true};
    struct scene scene;
    scene_init_behind(&scene);
    struct replica *leader = replica_of(&scene, scene.leader);
    replica_set_memory(leader, small);
    replica_set_memory(replica_of(&scene, scene.follower), small);
    fake_disk_set_timing(scene.world.nodes[scene.follower].disk, &slow);
    world_cut(&scene.world, scene.follower, scene.leader, false);
    renew_steadily(&scene, 16000);
    /* The leader waits some seconds, in which about 2.5 MiB are written. */
    assert_in_range(scene.log_len_peaks[scene.leader], 3 * MIB, 6 * MIB);
    assert_non_null(replica_problem(leader, REPLICA_PROBLEM_FOLLOWER_STRANDED));
    world_deinit(&scene.world);
}

/* During the transfer its lag can only grow, which says nothing about its speed. */
UNIT(test_replica__a_follower_is_not_too_slow_before_it_has_its_snapshot)
{
    struct scene scene;
    scene_init_behind(&scene);
    replica_set_memory(replica_of(&scene, scene.leader),
                       (struct replica_memory){.log_len_max = 3 * MIB});
    slow_down_snapshots(&scene, scene.leader, 2500);
    renew_steadily(&scene, 4000);
    scene.world.chunk_pause_ms = 550;
    world_cut(&scene.world, scene.follower, scene.leader, false);
    renew_steadily(&scene, 12000);
    assert_int_equal(scene.world.nodes[scene.follower].installs, 1);
    world_deinit(&scene.world);
}

UNIT(test_replica__a_full_log_is_not_kept_for_a_follower_that_is_gone)
{
    struct scene scene;
    scene_init_behind(&scene);
    scene.world.chunk_pause_ms = 3000;
    world_cut(&scene.world, scene.follower, scene.leader, false);
    world_run(&scene.world, 1000);
    write_until_busy(&scene, OP_KIND_CLAIM, BULK_KEYS);
    write_until_busy(&scene, OP_KIND_RENEW, BULK_KEYS);
    world_run(&scene.world, 100);
    assert_int_equal(write_keys(&scene, OP_KIND_CLAIM, BULK_KEYS), STATUS_BUSY);
    world_crash(&scene.world, scene.follower);
    world_run(&scene.world, 500);
    assert_int_equal(write_keys(&scene, OP_KIND_CLAIM, BULK_KEYS), STATUS_OK);
    world_deinit(&scene.world);
}

UNIT(test_replica__a_receiver_has_one_table_and_one_snapshot)
{
    struct scene scene;
    scene_init_behind(&scene);
    struct replica *follower = replica_of(&scene, scene.follower);
    struct table_copy *copy = replica_copy_table(follower);
    slow_down_snapshots(&scene, scene.follower, 200);
    world_cut(&scene.world, scene.follower, scene.leader, false);
    for (unsigned ms = 0; !follower->raft.snapshot.installing; ms++) {
        assert_true(ms < 5000);
        world_run(&scene.world, 1);
    }
    assert_true(table_copy_is_dropped(copy));
    assert_null(follower->adapter.prepared.fsm);
    assert_true(world_agrees(&scene.world));
    assert_int_equal(scene.world.nodes[scene.follower].installs, 1);
    table_copy_destroy(copy);
    world_deinit(&scene.world);
}

/* The checksum is right, so only decoding shows the fault, and by then the old table is gone. */
UNIT(test_replica__an_invalid_table_leaves_the_receivers_disk_as_it_was)
{
    struct scene scene;
    scene_init_behind(&scene);
    struct slice snapshot = fake_disk_snapshot(scene.world.nodes[scene.leader].disk);
    uint8_t *bytes = (uint8_t *)(uintptr_t)snapshot.base;
    bytes[SNAPSHOT_HEADER_LEN]++;
    uint32_t crc = crc32c(0, bytes + SNAPSHOT_HEADER_LEN, bytes_load_u64(bytes + 8));
    bytes_store_u32(bytes + SNAPSHOT_CRC_AT, crc32c(crc, bytes, SNAPSHOT_CRC_AT));
    assert_null(snapshot_damage(snapshot));

    const struct world_node *follower = &scene.world.nodes[scene.follower];
    raft_index last = fake_disk_last_index(follower->disk);
    world_cut(&scene.world, scene.follower, scene.leader, false);
    world_run(&scene.world, 2000);
    assert_int_equal(follower->fatal_status, STATUS_CORRUPT);
    world_close(&scene.world, scene.follower);
    assert_int_equal(fake_disk_last_index(follower->disk), last);
    assert_int_equal(fake_disk_snapshot_index(follower->disk), 0);

    claim_in_bulk(&scene, 100); /* the leader replaces its snapshot */
    world_boot(&scene.world, scene.follower);
    assert_true(world_agrees(&scene.world));
    world_deinit(&scene.world);
}

/* Each renewed lease is copied with its metadata, and no turn gets to the snapshot meanwhile. */
UNIT(test_replica__renewals_that_copy_much_advance_a_snapshot)
{
    struct scene scene;
    scene_init(&scene, 1, (struct replica_memory){0});
    const unsigned batches = 100;
    for (unsigned i = 0; i < batches; i++) {
        scene.first_key = i * BULK_KEYS;
        claim_in_bulk(&scene, 1);
    }
    struct replica *replica = replica_of(&scene, 0);
    struct buf expected;
    buf_init(&expected, SIZE_MAX);
    snapshot_encode(replica_fsm(replica), &expected);
    struct table_copy *copy = replica_copy_table(replica);
    assert_int_equal(table_copies_backup_state(&replica->adapter.copies), BACKUP_STATE_NEEDED);
    replica->adapter.copies.sliced_ns = UINT64_MAX / 2;
    for (unsigned i = 0; i < batches; i++) {
        scene.first_key = (batches - 1 - i) * BULK_KEYS;
        assert_int_equal(write_keys(&scene, OP_KIND_RENEW, BULK_KEYS), STATUS_OK);
    }
    /* One turn encodes about 2 of the 3.5 MB. */
    replica->adapter.copies.slice_len = MIB / 2;
    replica->adapter.copies.sliced_ns = 0;
    table_copies_turn(&replica->adapter.copies, scene.world.clock.now_ns);
    assert_true(slice_equal(table_copy_bytes(copy), buf_slice(&expected)));
    table_copy_destroy(copy);
    buf_deinit(&expected);
    world_deinit(&scene.world);
}

/* Returns true if a renew_all of about 1,500 leases completes a snapshot that no turn gets to. */
static bool renew_all_completes_snapshot(unsigned tombstone_count)
{
    struct scene scene;
    scene_init(&scene, 1, (struct replica_memory){0});
    scene.omits_meta = true;
    for (; scene.first_key < tombstone_count + 1500; scene.first_key += BULK_KEYS) {
        assert_int_equal(write_keys(&scene, OP_KIND_CLAIM, BULK_KEYS), STATUS_OK);
        if (scene.first_key < tombstone_count) {
            assert_int_equal(write_keys(&scene, OP_KIND_RELEASE, BULK_KEYS), STATUS_OK);
        }
    }
    struct replica *replica = replica_of(&scene, 0);
    struct buf expected;
    buf_init(&expected, SIZE_MAX);
    snapshot_encode(replica_fsm(replica), &expected);
    struct table_copy *copy = replica_copy_table(replica);
    replica->adapter.copies.sliced_ns = UINT64_MAX / 2;
    assert_int_equal(table_copies_backup_state(&replica->adapter.copies), BACKUP_STATE_NEEDED);
    assert_null(table_copy_bytes(copy).base);

    assert_int_equal(write_keys(&scene, OP_KIND_RENEW_ALL, 0), STATUS_OK);
    bool is_complete = table_copy_bytes(copy).base != nullptr;
    table_copies_complete(&replica->adapter.copies);
    assert_true(slice_equal(table_copy_bytes(copy), buf_slice(&expected)));
    table_copy_destroy(copy);
    buf_deinit(&expected);
    world_deinit(&scene.world);
    return is_complete;
}

UNIT(test_replica__a_renew_all_of_most_records_completes_a_snapshot)
{
    assert_true(renew_all_completes_snapshot(0));
}

/* Encoding all those tombstones at once would stop the node for far longer than the renewal. */
UNIT(test_replica__a_renew_all_beside_many_tombstones_leaves_a_snapshot_to_its_slices)
{
    assert_false(renew_all_completes_snapshot(6000));
}
