/* One replica on a real directory: birth, restart, lock, refusals. */
#include "raft/replica/replica.h"

#include <errno.h>
#include <ftw.h>
#include <glob.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>
#include <uv.h>

#include "fsm/base/check.h"
#include "fsm/codec/command_codec.h"
#include "raft/disk/disk.h"
#include "tests/raft/disk_node.h"
#include "tests/unit.h"

/* How often syncing a directory is to fail from now on. */
static unsigned sync_failures;

int fsync(int fd)
{
    struct stat info;
    if (sync_failures > 0 && fstat(fd, &info) == 0 && S_ISDIR(info.st_mode)) {
        sync_failures--;
        errno = EIO;
        return -1;
    }
    return (int)syscall(SYS_fsync, fd);
}

static enum status node_open(struct disk_node *node, const char *dir)
{
    return disk_node_open_at(node, dir, 0);
}

static const uint8_t RANDOM[40] = {1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17};

static int remove_one(const char *path, const struct stat *, int, struct FTW *)
{
    return remove(path);
}

UNIT_WITH(test_replica_disk__a_cluster_of_one_restarts_where_it_stopped,
          disk_node_make_dir, disk_node_remove_dir)
{
    const char *dir = *state;
    struct disk_node node;
    assert_int_equal(node_open(&node, dir), STATUS_OK);
    struct replica_view view;
    replica_view(node.replica, &view);
    assert_int_equal(view.state, REPLICA_STATE_EMPTY);
    assert_int_equal(replica_init_cluster(node.replica, 123456789, 5, RANDOM), STATUS_OK);
    disk_node_wait_serving(&node);
    for (unsigned i = 0; i < 20; i++) {
        (void)disk_node_open_origin(&node, i + 1);
    }
    replica_view(node.replica, &view);
    uint64_t digest = fsm_digest(replica_fsm(node.replica));
    uint64_t token = fsm_token(replica_fsm(node.replica));
    assert_true(token >= 123456789);
    assert_int_equal(fsm_settings(replica_fsm(node.replica))->voters_wanted, 5);
    uint64_t node_id = view.node_id;
    uint64_t index = fsm_index(replica_fsm(node.replica));
    disk_node_close(&node);

    for (unsigned round = 0; round < 3; round++) {
        assert_int_equal(node_open(&node, dir), STATUS_OK);
        replica_view(node.replica, &view);
        assert_int_equal(view.state, REPLICA_STATE_RUNNING);
        assert_int_equal(view.node_id, node_id);
        assert_int_equal(fsm_digest(replica_fsm(node.replica)), digest);
        disk_node_wait_serving(&node);
        /* The barrier of each start moves the index and nothing else. */
        assert_int_equal(fsm_index(replica_fsm(node.replica)), index + round + 1);
        assert_int_equal(fsm_token(replica_fsm(node.replica)), token);
        assert_int_equal(fsm_settings(replica_fsm(node.replica))->voters_wanted, 5);
        struct fsm_stats stats;
        fsm_stats(replica_fsm(node.replica), &stats);
        assert_int_equal(stats.origins, 20);
        digest = fsm_digest(replica_fsm(node.replica));
        disk_node_close(&node);
    }
}

UNIT_WITH(test_replica_disk__one_process_per_directory, disk_node_make_dir, disk_node_remove_dir)
{
    const char *dir = *state;
    struct disk_node node;
    assert_int_equal(node_open(&node, dir), STATUS_OK);
    pid_t child = fork();
    assert_true(child >= 0);
    if (child == 0) {
        struct disk_node other;
        _exit(node_open(&other, dir) == STATUS_IN_USE ? 0 : 1);
    }
    int status = 0;
    assert_int_equal(waitpid(child, &status, 0), child);
    assert_true(WIFEXITED(status) && WEXITSTATUS(status) == 0);
    disk_node_close(&node);
}

static bool founding(const struct disk_node *node)
{
    struct replica_view view;
    replica_view(node->replica, &view);
    return view.bootstrapping;
}

/* Found a cluster of five voters and end before its birth is in the log, which is then as libraft
 * has made it: its configuration is entry 1. */
static void found_and_end(const char *dir, uint64_t token_floor)
{
    struct disk_node node;
    assert_int_equal(node_open(&node, dir), STATUS_OK);
    assert_false(founding(&node));
    assert_int_equal(replica_init_cluster(node.replica, token_floor, 5, RANDOM), STATUS_OK);
    assert_true(founding(&node));
    disk_node_close(&node);
}

/* Leaves the directory as a crash just after the write of the identity does. */
static void remove_log(const char *dir)
{
    char path[512];
    (void)snprintf(path, sizeof path, "%s/raft", dir);
    assert_int_equal(nftw(path, remove_one, 8, FTW_DEPTH | FTW_PHYS), 0);
    (void)snprintf(path, sizeof path, "%s/watermark", dir);
    struct stat info;
    assert_int_equal(stat(path, &info), 0);
    assert_int_equal(truncate(path, 0), 0);
    assert_int_equal(truncate(path, info.st_size), 0);
    glob_t owners;
    (void)snprintf(path, sizeof path, "%s/owner-*", dir);
    if (glob(path, 0, nullptr, &owners) == 0) {
        assert_int_equal(unlink(owners.gl_pathv[0]), 0);
        globfree(&owners);
    }
}

/* As what was asked for says, not as this process is configured: for three voters. */
static void expect_born(const char *dir, uint64_t token_floor)
{
    struct disk_node node;
    assert_int_equal(node_open(&node, dir), STATUS_OK);
    assert_true(founding(&node));
    disk_node_wait_serving(&node);
    assert_false(founding(&node));
    const struct fsm *fsm = replica_fsm(node.replica);
    assert_true(fsm_bootstrapped(fsm));
    assert_int_equal(fsm_settings(fsm)->voters_wanted, 5);
    assert_int_equal(fsm_token(fsm), token_floor);
    disk_node_close(&node);
    assert_int_equal(node_open(&node, dir), STATUS_OK);
    assert_false(founding(&node));
    disk_node_close(&node);
}

/* A founder that died between writing its identity and libraft's first entry: the next start founds
 * the cluster; a node that joined waits in the same situation. */
UNIT_WITH(test_replica_disk__an_interrupted_birth_is_finished,
          disk_node_make_dir, disk_node_remove_dir)
{
    const char *dir = *state;
    found_and_end(dir, 1000);
    remove_log(dir);
    expect_born(dir, 1000);
}

UNIT_WITH(test_replica_disk__a_birth_that_was_not_proposed_is_proposed,
          disk_node_make_dir, disk_node_remove_dir)
{
    const char *dir = *state;
    found_and_end(dir, 0);
    expect_born(dir, 0);
}

/* Finish a founding at the wall clock that gives the one floor, with the other one kept. */
static void expect_floor(const char *dir, uint64_t now, uint64_t expected)
{
    struct disk_node node;
    assert_int_equal(disk_node_open_at(&node, dir, now), STATUS_OK);
    assert_true(founding(&node));
    disk_node_wait_serving(&node);
    assert_int_equal(fsm_token(replica_fsm(node.replica)), expected);
    disk_node_close(&node);
}

UNIT_WITH(test_replica_disk__a_birth_is_finished_at_the_floor_of_now,
          disk_node_make_dir, disk_node_remove_dir)
{
    const char *dir = *state;
    found_and_end(dir, 1000);
    expect_floor(dir, 5000, 5000);
    remove_log(dir); /* it is founded again, above the tokens that were drawn since */
    expect_floor(dir, 7000, 7000);
    remove_log(dir);
    expect_floor(dir, 0, 1000); /* no clock */
    remove_log(dir);
    expect_floor(dir, 999, 1000); /* a slow one */
}

/* What is asked for by hand is not raised at once. */
UNIT_WITH(test_replica_disk__a_floor_given_by_hand_is_taken_as_it_is,
          disk_node_make_dir, disk_node_remove_dir)
{
    struct disk_node node;
    assert_int_equal(disk_node_open_at(&node, *state, 5000), STATUS_OK);
    assert_int_equal(replica_init_cluster(node.replica, 1000, 1, RANDOM), STATUS_OK);
    disk_node_wait_serving(&node);
    assert_int_equal(fsm_token(replica_fsm(node.replica)), 1000);
    disk_node_close(&node);
}

/* Rewrite the identity without what was asked for, as builds before this one left it. */
static void forget_founding(const char *dir)
{
    struct disk *disk = nullptr;
    struct disk_detail detail;
    struct disk_identity identity;
    assert_int_equal(disk_open(dir, &disk, &detail), STATUS_OK);
    assert_int_equal(disk_identity_load(disk, &identity, &detail), STATUS_OK);
    identity.bootstrap.voters = 0;
    assert_int_equal(disk_identity_store(disk, &identity, &detail), STATUS_OK);
    disk_close(disk, nullptr, nullptr);
}

UNIT_WITH(test_replica_disk__nothing_is_founded_by_guessing,
          disk_node_make_dir, disk_node_remove_dir)
{
    const char *dir = *state;
    struct disk_node node;
    found_and_end(dir, 1000);
    forget_founding(dir);
    for (unsigned round = 0; round < 2; round++) { /* with libraft's entry, and without */
        assert_int_equal(node_open(&node, dir), STATUS_CORRUPT);
        assert_non_null(strstr(node.why, "began to bootstrap a cluster"));
        assert_null(node.replica);
        remove_log(dir);
    }
}

/* It has voted, or its metadata are damaged: it may not begin anew, and would wait for ever. */
UNIT_WITH(test_replica_disk__a_founder_without_its_log_is_refused,
          disk_node_make_dir, disk_node_remove_dir)
{
    const char *dir = *state;
    struct disk_node node;
    found_and_end(dir, 1000);
    char path[512];
    glob_t segments;
    (void)snprintf(path, sizeof path, "%s/raft/0*", dir);
    assert_int_equal(glob(path, 0, nullptr, &segments), 0);
    for (size_t idx = 0; idx < segments.gl_pathc; idx++) {
        assert_int_equal(unlink(segments.gl_pathv[idx]), 0);
    }
    globfree(&segments);
    (void)snprintf(path, sizeof path, "%s/watermark", dir);
    assert_int_equal(unlink(path), 0);
    (void)snprintf(path, sizeof path, "%s/raft/metadata1", dir);
    FILE *metadata = fopen(path, "r+");
    assert_non_null(metadata);
    assert_int_equal(fseek(metadata, 24, SEEK_SET), 0);
    assert_int_equal(fputc(1, metadata), 1);
    assert_int_equal(fclose(metadata), 0);
    assert_int_equal(node_open(&node, dir), STATUS_CORRUPT);
    assert_non_null(strstr(node.why, "metadata1: offset 16"));
    assert_null(node.replica);
}

UNIT_WITH(test_replica_disk__a_born_cluster_needs_no_founding,
          disk_node_make_dir, disk_node_remove_dir)
{
    const char *dir = *state;
    struct disk_node node;
    found_and_end(dir, 1000);
    expect_born(dir, 1000);
    forget_founding(dir);
    assert_int_equal(node_open(&node, dir), STATUS_OK);
    disk_node_wait_serving(&node);
    assert_int_equal(fsm_settings(replica_fsm(node.replica))->voters_wanted, 5);
    disk_node_close(&node);
}

UNIT_WITH(test_replica_disk__a_joined_node_waits_to_be_admitted,
          disk_node_make_dir, disk_node_remove_dir)
{
    const char *dir = *state;
    struct disk_node node;
    assert_int_equal(node_open(&node, dir), STATUS_OK);
    struct cluster_identity cluster = {.id = {9, 9, 9}, .generation = 1};
    uint64_t founder = 0;
    memcpy(&founder, cluster.id, sizeof founder);
    assert_int_equal(replica_join_cluster(node.replica, &cluster, founder), STATUS_INVALID);
    assert_int_equal(replica_join_cluster(node.replica, &cluster, 77), STATUS_OK);
    assert_int_equal(replica_join_cluster(node.replica, &cluster, 77), STATUS_BUSY);
    disk_node_close(&node);
    assert_int_equal(node_open(&node, dir), STATUS_OK);
    struct replica_view view;
    replica_view(node.replica, &view);
    assert_int_equal(view.state, REPLICA_STATE_RUNNING);
    assert_int_equal(view.node_id, 77);
    assert_int_equal(view.role, ROLE_NONE);
    for (unsigned i = 0; i < 20; i++) {
        (void)uv_run(&node.loop, UV_RUN_ONCE);
    }
    replica_view(node.replica, &view);
    assert_false(view.leader);
    disk_node_close(&node);
}

UNIT_WITH(test_replica_disk__only_who_has_no_log_follows_a_generation,
          disk_node_make_dir, disk_node_remove_dir)
{
    const char *dir = *state;
    struct disk_node node;
    struct replica_view view;
    struct cluster_identity cluster = {.id = {9, 9, 9}, .generation = 2, .generation_random = 5};
    assert_int_equal(node_open(&node, dir), STATUS_OK);
    assert_int_equal(replica_follow_generation(node.replica, &cluster), STATUS_BUSY);
    assert_int_equal(replica_join_cluster(node.replica, &cluster, 77), STATUS_OK);
    cluster.generation_random = 6;
    assert_int_equal(replica_follow_generation(node.replica, &cluster), STATUS_BUSY);
    cluster.generation = 3;
    cluster.id[0]++;
    assert_int_equal(replica_follow_generation(node.replica, &cluster), STATUS_BUSY);
    cluster.id[0]--;
    assert_int_equal(replica_follow_generation(node.replica, &cluster), STATUS_OK);
    disk_node_close(&node);
    assert_int_equal(node_open(&node, dir), STATUS_OK);
    replica_view(node.replica, &view);
    assert_memory_equal(&view.identity, &cluster, sizeof cluster);
    assert_int_equal(view.node_id, 77);
    disk_node_close(&node);
}

UNIT_WITH(test_replica_disk__who_has_a_log_follows_no_generation,
          disk_node_make_dir, disk_node_remove_dir)
{
    const char *dir = *state;
    struct disk_node node;
    struct replica_view view;
    assert_int_equal(node_open(&node, dir), STATUS_OK);
    assert_int_equal(replica_init_cluster(node.replica, 1000, 0, RANDOM), STATUS_OK);
    disk_node_wait_serving(&node);
    replica_view(node.replica, &view);
    view.identity.generation++;
    assert_int_equal(replica_follow_generation(node.replica, &view.identity), STATUS_BUSY);
    disk_node_close(&node);
}

UNIT_WITH(test_replica_disk__survives_a_kill_in_the_middle,
          disk_node_make_dir, disk_node_remove_dir)
{
    const char *dir = *state;
    struct disk_node node;
    assert_int_equal(node_open(&node, dir), STATUS_OK);
    assert_int_equal(replica_init_cluster(node.replica, 1000, 0, RANDOM), STATUS_OK);
    disk_node_wait_serving(&node);
    disk_node_close(&node);
    uint64_t expected = 0;
    for (unsigned round = 0; round < 5; round++) { /* K9 */
        int pipe_ends[2];
        assert_int_equal(pipe(pipe_ends), 0);
        pid_t child = fork();
        assert_true(child >= 0);
        if (child == 0) {
            CHECK(node_open(&node, dir) == STATUS_OK);
            disk_node_wait_serving(&node);
            for (unsigned i = 0; i < 20 + round; i++) {
                (void)disk_node_open_origin(&node, round * 100 + i + 1);
                CHECK(write(pipe_ends[1], "x", 1) == 1);
            }
            _exit(0); /* like a kill: nothing is closed */
        }
        (void)close(pipe_ends[1]);
        char byte;
        while (read(pipe_ends[0], &byte, 1) == 1) {
            expected++;
        }
        (void)close(pipe_ends[0]);
        int status = 0;
        assert_int_equal(waitpid(child, &status, 0), child);
        assert_true(WIFEXITED(status) && WEXITSTATUS(status) == 0);
        assert_int_equal(node_open(&node, dir), STATUS_OK);
        disk_node_wait_serving(&node);
        struct fsm_stats stats;
        fsm_stats(replica_fsm(node.replica), &stats);
        assert_int_equal(stats.origins, expected);
        disk_node_close(&node);
    }
}

/* No file may grow beyond so many bytes: what a disk without space does, for this process alone. */
static void limit_files(rlim_t len)
{
    struct rlimit limit;
    assert_int_equal(getrlimit(RLIMIT_FSIZE, &limit), 0);
    limit.rlim_cur = len;
    assert_int_equal(setrlimit(RLIMIT_FSIZE, &limit), 0);
}

UNIT_WITH(test_replica_disk__a_start_that_fails_leaves_nothing_open,
          disk_node_make_dir, disk_node_remove_dir)
{
    const char *dir = *state;
    (void)signal(SIGXFSZ, SIG_IGN);
    struct disk_node node;
    assert_int_equal(node_open(&node, dir), STATUS_OK);
    assert_int_equal(replica_init_cluster(node.replica, 1000, 0, RANDOM), STATUS_OK);
    disk_node_wait_serving(&node);
    disk_node_close(&node);
    limit_files(4000); /* libraft tries what the file system can do, with a file of a block */
    for (unsigned round = 0; round < 2; round++) {
        assert_int_not_equal(node_open(&node, dir), STATUS_OK);
        assert_non_null(node.replica); /* it got that far */
        assert_true(node.why[0] != '\0');
        assert_int_equal(node.fatals, 0);
    }
    limit_files(RLIM_INFINITY);
    assert_int_equal(node_open(&node, dir), STATUS_OK);
    disk_node_wait_serving(&node);
    disk_node_close(&node);
}

/* The identity is there, the log is not: the process ends, and its next one finishes the birth. */
UNIT_WITH(test_replica_disk__a_birth_that_fails_stops_the_node,
          disk_node_make_dir, disk_node_remove_dir)
{
    const char *dir = *state;
    (void)signal(SIGXFSZ, SIG_IGN);
    struct disk_node node;
    assert_int_equal(node_open(&node, dir), STATUS_OK);
    limit_files(4000);
    assert_int_not_equal(replica_init_cluster(node.replica, 1000, 0, RANDOM), STATUS_OK);
    limit_files(RLIM_INFINITY);
    assert_int_equal(node.fatals, 1);
    struct replica_view view;
    replica_view(node.replica, &view);
    assert_int_equal(view.state, REPLICA_STATE_FAILED);
    assert_int_equal(replica_init_cluster(node.replica, 1000, 0, RANDOM), STATUS_BUSY);
    node.fatals = 0;
    disk_node_close(&node);
    assert_int_equal(node_open(&node, dir), STATUS_OK);
    disk_node_wait_serving(&node);
    disk_node_close(&node);
}

static void expect_stopped(struct disk_node *node)
{
    assert_int_equal(sync_failures, 0);
    assert_int_equal(node->fatals, 1);
    struct replica_view view;
    replica_view(node->replica, &view);
    assert_int_equal(view.state, REPLICA_STATE_FAILED);
    assert_int_equal(replica_init_cluster(node->replica, 1000, 0, RANDOM), STATUS_BUSY);
    node->fatals = 0;
    disk_node_close(node);
}

/* The identity is there, and perhaps not after a power cut: nobody may be asked for another one. */
UNIT_WITH(test_replica_disk__an_identity_that_may_be_lost_stops_the_node,
          disk_node_make_dir, disk_node_remove_dir)
{
    const char *dir = *state;
    struct disk_node node;
    assert_int_equal(node_open(&node, dir), STATUS_OK);
    sync_failures = 1;
    assert_int_equal(replica_init_cluster(node.replica, 1000, 0, RANDOM), STATUS_UNKNOWN);
    expect_stopped(&node);
    assert_int_equal(node_open(&node, dir), STATUS_OK);
    disk_node_wait_serving(&node);
    disk_node_close(&node);
}

UNIT_WITH(test_replica_disk__joining_with_an_identity_that_may_be_lost_too,
          disk_node_make_dir, disk_node_remove_dir)
{
    const char *dir = *state;
    struct disk_node node;
    assert_int_equal(node_open(&node, dir), STATUS_OK);
    struct cluster_identity cluster = {.id = {9, 9, 9}, .generation = 1};
    sync_failures = 1;
    assert_int_equal(replica_join_cluster(node.replica, &cluster, 77), STATUS_UNKNOWN);
    expect_stopped(&node);
    assert_int_equal(node_open(&node, dir), STATUS_OK);
    struct replica_view view;
    replica_view(node.replica, &view);
    assert_int_equal(view.node_id, 77);
    disk_node_close(&node);
}
