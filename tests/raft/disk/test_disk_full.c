/* A disk that fails or fills up, and the reserve that is given back so that releases go on. */
#include "raft/disk/disk.h"

#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <unistd.h>

#include "fsm/base/units.h"
#include "tests/raft/disk/disk_bed.h"
#include "tests/raft/one_node.h"
#include "tests/unit.h"

/* What libraft says of a failed write is still said, and ends the node long before its retry. */
static void write_beyond_a_limit(void *arg)
{
    struct disk_bed *node = arg;
    node->options.retry_ms = 100;
    bed_start(node);
    bed_write(node, 1, 104);
    (void)signal(SIGXFSZ, SIG_IGN);
    const struct rlimit limit = {.rlim_cur = 8192, .rlim_max = RLIM_INFINITY};
    CHECK(setrlimit(RLIMIT_FSIZE, &limit) == 0);
    CHECK(bed_propose(node, 16384) == 0);
    uint64_t begin_ns = uv_hrtime();
    while (node->failures == 0 && uv_hrtime() - begin_ns < ms_to_ns(10000)) {
        (void)uv_run(&node->loop, UV_RUN_ONCE);
    }
    CHECK(node->failures == 1 && strstr(node->failure, "short write (raft/open-1)") != nullptr);
    CHECK(uv_hrtime() - begin_ns < ms_to_ns(1000));
    bed_run_ms(node, 300); /* L6: libraft's own retry never comes */
    CHECK(node->failures == 1);
}

UNIT_WITH(test_disk__failed_write_is_told_and_ends_the_node, bed_make_dir, bed_remove_dir)
{
    struct disk_bed *node = bed_create(*state);
    assert_true(one_node_survives(write_beyond_a_limit, node));
    bed_destroy(node);
}

/* --- the reserve */

/* Waits until the reserve is there and the disk not low, or the other way round: the file changes
 * in the pool, what the disk says of it a little later on the loop. */
static bool reserve_becomes(struct disk_bed *node, bool present)
{
    uint64_t end_ns = uv_hrtime() + ms_to_ns(8000);
    while (uv_hrtime() < end_ns) {
        if (bed_file_exists(node->dir, "reserve") == present && disk_low(node->disk) != present) {
            return true;
        }
        (void)uv_run(&node->loop, UV_RUN_ONCE);
    }
    return false;
}

UNIT_WITH(test_disk__reserve_is_made_when_absent, bed_make_dir, bed_remove_dir)
{
    struct disk_bed *node = bed_create(*state);
    node->options.reserve_len = MIB;
    bed_start(node);
    assert_true(reserve_becomes(node, true));
    char path[128];
    bed_path(node->dir, "reserve", path);
    struct stat info;
    assert_int_equal(stat(path, &info), 0);
    assert_int_equal(info.st_size, MIB);
    assert_true(info.st_blocks * 512 >= (blkcnt_t)MIB); /* really there */
    bed_stop(node);
    assert_true(bed_file_exists(node->dir, "reserve"));
    bed_destroy(node);
}

/* Its log wants the probe at every tick: the reserve is seen to all the same. */
UNIT_WITH(test_disk__reserve_is_made_while_appends_wait_K4, bed_make_dir, bed_remove_dir)
{
    struct disk_bed *node = bed_create(*state);
    node->options.reserve_len = MIB;
    bed_start(node);
    uint64_t now_ns = uv_hrtime();
    for (unsigned tick = 0; tick < 200 && !bed_file_exists(node->dir, "reserve"); tick++) {
        bed_tick_at(node, now_ns + tick * ms_to_ns(BED_TICK_MS), true);
    }
    assert_true(bed_file_exists(node->dir, "reserve"));
    bed_stop(node);
    bed_destroy(node);
}

/* --- a full disk */

/* Bytes of a file next to the node's directory that fills the disk but for `leave`. */
static void fill_but(const char *mount_dir, uint64_t leave)
{
    char command[256];
    (void)snprintf(command, sizeof(command),
                   "fallocate -l $(( $(df --output=avail -B1 '%s' | tail -1) - %llu )) "
                   "'%s/ballast'",
                   mount_dir, (unsigned long long)leave, mount_dir);
    CHECK(system(command) == 0);
}

/* Proposes until one is accepted and applied, for at most so long. */
static bool recovers_within_ms(struct disk_bed *node, uint64_t ms)
{
    uint64_t end_ns = uv_hrtime() + ms_to_ns(ms);
    uint64_t wanted = node->applied + 1;
    bool proposed = false;
    while (node->applied < wanted && uv_hrtime() < end_ns) {
        if (!proposed) {
            int code = bed_propose(node, 104);
            CHECK(code == 0 || code == RAFT_NOSPACE);
            proposed = code == 0;
        }
        (void)uv_run(&node->loop, UV_RUN_ONCE);
    }
    return node->applied >= wanted;
}

/* Proposes a long entry; true when there was no room for it. */
static bool long_one_is_refused(struct disk_bed *node)
{
    int code = bed_propose(node, 65536);
    CHECK(code == 0 || code == RAFT_NOSPACE);
    bed_run_ms(node, code == 0 ? 2 : 50);
    return code == RAFT_NOSPACE;
}

/* On a file system of its own: full, the reserve given back, full again, space, the reserve. */
static void fill_the_disk(void *arg)
{
    struct disk_bed *node = arg;
    node->options.reserve_len = 32 * MIB;
    node->options.retry_ms = 300;
    bed_start(node);
    CHECK(reserve_becomes(node, true));
    char mount_dir[64];
    (void)snprintf(mount_dir, sizeof(mount_dir), "%.*s", (int)(strrchr(node->dir, '/') - node->dir),
                   node->dir);
    fill_but(mount_dir, MIB);
    /* Two segments are prepared; then there is no more room, and the reserve makes some. */
    for (unsigned idx = 0; idx < 3 * 8 * 16 && bed_file_exists(node->dir, "reserve"); idx++) {
        (void)long_one_is_refused(node);
    }
    CHECK(reserve_becomes(node, false));
    CHECK(recovers_within_ms(node, 5000));
    /* It is used up as well. */
    unsigned refused = 0;
    for (unsigned idx = 0; idx < 2000 && refused < 20; idx++) {
        refused += long_one_is_refused(node) ? 1 : 0;
    }
    CHECK(refused == 20 && node->failures == 0);
    bed_run_ms(node, 3000); /* longer than the watchdog waits: a full disk is no hang */
    CHECK(node->failures == 0);
    char ballast[96];
    (void)snprintf(ballast, sizeof(ballast), "%s/ballast", mount_dir);
    CHECK(unlink(ballast) == 0);
    CHECK(recovers_within_ms(node, 5000));
    CHECK(reserve_becomes(node, true));
    CHECK(node->failures == 0);
    bed_stop(node);
}

/* A file system of 240 MB that nobody else sees; false where that is not allowed. */
static bool mount_private(const char *dir)
{
    if (unshare(CLONE_NEWNS) != 0 ||
        mount(nullptr, "/", nullptr, MS_REC | MS_PRIVATE, nullptr) != 0) {
        return false;
    }
    return mount("tmpfs", dir, "tmpfs", 0, "size=240m") == 0;
}

static void try_to_mount(void *arg)
{
    const struct disk_bed *node = arg;
    CHECK(mount_private(node->dir));
}

static void fill_in_private(void *arg)
{
    struct disk_bed *node = arg;
    char mount_dir[64];
    (void)snprintf(mount_dir, sizeof(mount_dir), "%s", node->dir);
    CHECK(mount_private(mount_dir));
    (void)snprintf(node->dir, sizeof(node->dir), "%.40s/node", mount_dir);
    fill_the_disk(node);
}

UNIT_WITH(test_disk__full_disk_and_the_reserve_K4, bed_make_dir, bed_remove_dir)
{
    struct disk_bed *node = bed_create(*state);
    bool possible = one_node_survives(try_to_mount, node);
    if (possible) {
        assert_true(one_node_survives(fill_in_private, node));
    }
    bed_destroy(node);
    if (!possible) {
        skip(); /* only root may mount */
    }
}
