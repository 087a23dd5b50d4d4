/* Snapshots that are damaged, and a follower behind a slow link. */
#include "tests/raft/replica_world.h"

#include <stdio.h>
#include <string.h>

#include "raft/replica/replica_internal.h"
#include "tests/unit.h"

#define SNAPSHOT_ENTRIES 300u

struct scene {
    struct world world;
    uint64_t origin;
    uint64_t sequence;
    unsigned leader;
    unsigned behind; /* is down, and needs a snapshot */
};

static struct replica_stats stats_of(const struct scene *scene, unsigned idx)
{
    struct replica_stats stats;
    replica_stats(scene->world.nodes[idx].replica, &stats);
    return stats;
}

static const char *problem_of(const struct scene *scene, unsigned idx, enum replica_problem problem)
{
    return replica_problem(scene->world.nodes[idx].replica, problem);
}

/* One entry that takes one of 1,000 long keys. */
static void write_entry(struct scene *scene)
{
    char key[400];
    memset(key, 'x', sizeof key);
    (void)snprintf(&key[sizeof key - 4], 4, "%03u", (unsigned)(scene->sequence++ % 1000));
    struct command take = world_take(scene->origin, scene->sequence, key, "a", 3600000);
    struct world_call call;
    world_call(&scene->world, &take, &call);
    assert_int_equal(call.status, STATUS_OK);
}

/* Ends when the leader's next snapshot is due. */
static void scene_init(struct scene *scene, uint64_t seed)
{
    *scene = (struct scene){0};
    world_init(&scene->world, 3, seed);
    scene->world.snapshot_entries = SNAPSHOT_ENTRIES;
    world_form(&scene->world, 3);
    scene->origin = world_open_origin(&scene->world, 7);
    scene->leader = (unsigned)world_leader(&scene->world);
    scene->behind = (scene->leader + 1) % 3;
    world_crash(&scene->world, scene->behind);
    const struct raft *raft = &scene->world.nodes[scene->leader].replica->raft;
    while (scene->sequence < 1000 ||
           raft->commit_index - raft->trail.snapshot.index < raft->legacy.snapshot_threshold) {
        write_entry(scene);
        assert_true(scene->sequence < 2000);
    }
}

UNIT(test_replica__replaces_its_damaged_snapshot_before_it_sends_one)
{
    struct scene scene;
    scene_init(&scene, 31);
    world_run(&scene.world, 100);
    fake_disk_damage_snapshot(scene.world.nodes[scene.leader].disk, 12345);
    world_boot(&scene.world, scene.behind);
    assert_true(world_agrees(&scene.world));
    assert_int_equal(stats_of(&scene, scene.behind).snapshots_rejected, 0);
    assert_int_equal(stats_of(&scene, scene.leader).snapshots_damaged, 1);
    assert_non_null(problem_of(&scene, scene.leader, REPLICA_PROBLEM_SNAPSHOT_DAMAGED));
    world_crash(&scene.world, scene.leader);
    world_boot(&scene.world, scene.leader);
    assert_true(world_run_until(&scene.world, world_has_leader, 5000));
    write_entry(&scene);
    assert_true(world_agrees(&scene.world));
    world_deinit(&scene.world);
}

/* Nothing is committed behind the snapshot, and nothing can be without that follower. */
UNIT(test_replica__replaces_a_snapshot_without_a_quorum)
{
    struct scene scene;
    scene_init(&scene, 32);
    struct world_node *leader = &scene.world.nodes[scene.leader];
    world_crash(&scene.world, (scene.leader + 2) % 3);
    world_run(&scene.world, 2000);
    assert_int_equal(fake_disk_snapshot_index(leader->disk), leader->replica->raft.commit_index);
    fake_disk_damage_snapshot(leader->disk, 777);
    world_boot(&scene.world, scene.behind);
    assert_true(world_run_until(&scene.world, world_has_leader, 10000));
    assert_true(world_agrees(&scene.world));
    world_deinit(&scene.world);
}

/* As from a leader that does not verify what it sends. */
UNIT(test_replica__keeps_its_log_when_it_is_sent_a_damaged_snapshot)
{
    struct scene scene;
    scene_init(&scene, 33);
    const struct world_node *behind = &scene.world.nodes[scene.behind];
    raft_index last = fake_disk_last_index(behind->disk);
    scene.world.damages_chunks = true;
    world_boot(&scene.world, scene.behind);
    world_run(&scene.world, 3000);
    assert_int_equal(behind->fatals, 0);
    assert_int_equal(fake_disk_last_index(behind->disk), last);
    assert_int_equal(fake_disk_snapshot_index(behind->disk), 0);
    assert_true(stats_of(&scene, scene.behind).snapshots_rejected > 0);
    assert_non_null(problem_of(&scene, scene.behind, REPLICA_PROBLEM_SNAPSHOT_REJECTED));
    scene.world.damages_chunks = false;
    assert_true(world_agrees(&scene.world));
    assert_null(problem_of(&scene, scene.behind, REPLICA_PROBLEM_SNAPSHOT_REJECTED));
    world_deinit(&scene.world);
}

static void write_for(struct scene *scene, uint64_t ms)
{
    uint64_t end_ns = scene->world.clock.now_ns + ms * WORLD_MS;
    while (scene->world.clock.now_ns < end_ns) {
        write_entry(scene);
        world_run(&scene->world, 10);
    }
}

static uint64_t entries_kept(const struct scene *scene)
{
    const struct fake_disk *disk = scene->world.nodes[scene->leader].disk;
    return fake_disk_last_index(disk) - fake_disk_first_index(disk);
}

/* The transfer takes longer than libraft waits for one, and many snapshots are taken meanwhile. */
UNIT(test_replica__a_follower_behind_a_slow_link_catches_up_by_one_snapshot)
{
    struct scene scene;
    scene_init(&scene, 34);
    scene.world.chunk_pause_ms = 5000;
    world_boot(&scene.world, scene.behind);
    write_for(&scene, 60000);
    const struct world_node *nodes = scene.world.nodes;
    assert_true(nodes[scene.behind].applied_index + 10 > nodes[scene.leader].applied_index);
    assert_int_equal(nodes[scene.behind].installs, 1);
    assert_int_equal(stats_of(&scene, scene.leader).snapshots_sent, 1);
    assert_true(entries_kept(&scene) < 3 * SNAPSHOT_ENTRIES);
    world_deinit(&scene.world);
}

UNIT(test_replica__keeps_no_log_for_a_follower_that_is_gone)
{
    struct scene scene;
    scene_init(&scene, 35);
    scene.world.chunk_pause_ms = 5000;
    world_boot(&scene.world, scene.behind);
    write_for(&scene, 15000);
    assert_true(entries_kept(&scene) > 3 * SNAPSHOT_ENTRIES);
    world_crash(&scene.world, scene.behind);
    write_for(&scene, RETENTION_STALL_NS / WORLD_MS + 5000);
    assert_true(entries_kept(&scene) < 3 * SNAPSHOT_ENTRIES);
    world_deinit(&scene.world);
}

/* The bytes are only counted, not written. */
UNIT(test_replica__keeps_no_more_log_than_its_bound)
{
    struct scene scene;
    scene_init(&scene, 36);
    struct fsm_adapter *adapter = &scene.world.nodes[scene.leader].replica->adapter;
    scene.world.chunk_pause_ms = 5000;
    world_boot(&scene.world, scene.behind);
    write_for(&scene, 1000);
    adapter->bytes_applied += RETENTION_LEN_MAX - 2 * 1024 * 1024;
    write_for(&scene, 14000);
    assert_true(entries_kept(&scene) > 3 * SNAPSHOT_ENTRIES);
    assert_null(problem_of(&scene, scene.leader, REPLICA_PROBLEM_FOLLOWER_STRANDED));
    adapter->bytes_applied += 2 * 1024 * 1024;
    write_for(&scene, 5000);
    assert_true(entries_kept(&scene) < 3 * SNAPSHOT_ENTRIES);
    assert_non_null(problem_of(&scene, scene.leader, REPLICA_PROBLEM_FOLLOWER_STRANDED));
    world_deinit(&scene.world);
}

/* Ends with the leader in the midst of a snapshot that takes it about a second. */
static void scene_init_sliced(struct scene *scene, uint64_t seed)
{
    scene_init(scene, seed);
    struct fsm_adapter *adapter = &scene->world.nodes[scene->leader].replica->adapter;
    world_run(&scene->world, 100);
    adapter->copies.slice_len = 1;
    while (adapter->snapshot == nullptr) {
        write_entry(scene);
    }
    assert_null(table_copy_bytes(adapter->snapshot).base);
}

UNIT(test_replica__commits_while_it_encodes_a_snapshot)
{
    struct scene scene;
    scene_init_sliced(&scene, 37);
    const struct world_node *leader = &scene.world.nodes[scene.leader];
    raft_index before = fake_disk_snapshot_index(leader->disk);
    raft_index index = leader->replica->raft.commit_index;
    for (unsigned i = 0; i < 20; i++) {
        write_entry(&scene);
    }
    assert_int_equal(fake_disk_snapshot_index(leader->disk), before);
    world_run(&scene.world, 1500);
    assert_in_range(fake_disk_snapshot_index(leader->disk), before + 1, index);
    world_crash(&scene.world, scene.leader);
    world_boot(&scene.world, scene.leader);
    world_boot(&scene.world, scene.behind);
    assert_true(world_run_until(&scene.world, world_has_leader, 5000));
    assert_true(world_agrees(&scene.world));
    world_deinit(&scene.world);
}

UNIT(test_replica__a_close_drops_its_own_snapshot_and_completes_a_backup)
{
    struct scene scene;
    scene_init_sliced(&scene, 38);
    const struct world_node *leader = &scene.world.nodes[scene.leader];
    raft_index before = fake_disk_snapshot_index(leader->disk);
    struct buf expected;
    buf_init(&expected, SIZE_MAX);
    snapshot_encode(replica_fsm(leader->replica), &expected);
    struct table_copy *copy = replica_copy_table(leader->replica);
    write_entry(&scene);
    assert_null(table_copy_bytes(copy).base);
    world_close(&scene.world, scene.leader);
    assert_true(slice_equal(table_copy_bytes(copy), buf_slice(&expected)));
    assert_int_equal(fake_disk_snapshot_index(leader->disk), before);
    table_copy_destroy(copy);
    buf_deinit(&expected);
    world_deinit(&scene.world);
}

UNIT(test_replica__a_backup_keeps_the_table_that_an_installation_replaces)
{
    struct scene scene;
    scene_init(&scene, 39);
    world_boot(&scene.world, scene.behind);
    assert_true(world_agrees(&scene.world));
    world_run(&scene.world, 100); /* the leader stops keeping its log for it */
    world_cut(&scene.world, scene.behind, scene.leader, true);
    for (unsigned i = 0; i < 4 * SNAPSHOT_ENTRIES; i++) {
        write_entry(&scene);
    }
    struct replica *behind = scene.world.nodes[scene.behind].replica;
    struct buf expected;
    buf_init(&expected, SIZE_MAX);
    snapshot_encode(replica_fsm(behind), &expected);
    uint64_t installed = stats_of(&scene, scene.behind).snapshots_installed;
    behind->adapter.copies.slice_len = 1;
    struct table_copy *copy = replica_copy_table(behind);
    behind->adapter.copies.sliced_ns = UINT64_MAX / 2; /* no turn gets to it */
    world_cut(&scene.world, scene.behind, scene.leader, false);
    assert_true(world_agrees(&scene.world));
    assert_int_equal(stats_of(&scene, scene.behind).snapshots_installed, installed + 1);
    assert_true(slice_equal(table_copy_bytes(copy), buf_slice(&expected)));
    table_copy_destroy(copy);
    buf_deinit(&expected);
    world_deinit(&scene.world);
}

/* A later one may get the memory of the one before. */
UNIT(test_replica__each_backup_begins_with_small_slices)
{
    struct scene scene;
    scene_init(&scene, 40);
    world_run(&scene.world, 100);
    struct replica *leader = scene.world.nodes[scene.leader].replica;
    leader->adapter.copies.slice_len = 1000;
    for (unsigned i = 0; i < 3; i++) {
        struct table_copy *copy = replica_copy_table(leader);
        world_run(&scene.world, 20);
        assert_null(table_copy_bytes(copy).base);
        world_run(&scene.world, 5000);
        assert_non_null(table_copy_bytes(copy).base);
        table_copy_destroy(copy);
    }
    world_deinit(&scene.world);
}

/* Entries between two snapshots of so many bytes, which are only counted. */
static unsigned snapshot_interval(uint64_t entries, uint64_t bytes, size_t snapshot_len)
{
    struct world world;
    world_init(&world, 1, 41);
    world.snapshot_entries = entries;
    world.snapshot_bytes = bytes;
    world_form(&world, 1);
    struct replica *replica = world.nodes[0].replica;
    replica->adapter.snapshot_len = snapshot_len;
    world_run(&world, 100);
    unsigned interval = replica->raft.legacy.snapshot_threshold;
    world_deinit(&world);
    return interval;
}

UNIT(test_replica__a_large_table_stretches_only_the_default_interval)
{
    const size_t large = 100 * MIB;
    assert_int_equal(snapshot_interval(0, 0, large), 4 * snapshot_interval(0, 0, 0));
    assert_int_equal(snapshot_interval(8192, 0, large), snapshot_interval(8192, 0, 0));
    assert_int_equal(snapshot_interval(0, MIB, large), snapshot_interval(0, MIB, 0));
}
