/* What a node finds when it starts again, after an orderly end and after kill -9. */
#include "raft/disk/disk.h"

#include <signal.h>
#include <sys/wait.h>
#include <unistd.h>

#include "tests/raft/disk/disk_bed.h"
#include "tests/unit.h"

UNIT_WITH(test_disk__node_stops_and_starts_again, bed_make_dir, bed_remove_dir)
{
    struct disk_bed *node = bed_create(*state);
    bed_start(node);
    assert_int_equal(node->found.last_index, 0);
    bed_write(node, 20, 104);
    assert_true(node->writes_seen > 0);
    raft_index last = raft_last_index(&node->raft);
    bed_stop(node);
    node->applied = 0;
    bed_start(node);
    assert_int_equal(node->found.last_index, last);
    assert_int_equal(node->found.first_index, 1);
    assert_int_equal(node->reports, 0);
    bed_run_until_applied(node, 20);
    assert_int_equal(node->applied, 20);
    bed_stop(node);
    bed_destroy(node);
}

UNIT_WITH(test_disk__snapshots_are_found_again, bed_make_dir, bed_remove_dir)
{
    struct disk_bed *node = bed_create(*state);
    node->snapshot_threshold = 8;
    bed_start(node);
    bed_write(node, 50, 104);
    while (node->raft.trail.snapshot.index <= 30) { /* none begins while another is written */
        (void)uv_run(&node->loop, UV_RUN_ONCE);
    }
    bed_stop(node);
    node->applied = 0;
    bed_start(node);
    assert_true(node->found.snapshot_index > 30);
    bed_run_until_applied(node, 50);
    assert_int_equal(node->applied, 50);
    bed_stop(node);
    bed_destroy(node);
}

/* A child that writes for ever and tells the index of what is committed. */
static void write_for_ever(const char *dir, int tell)
{
    struct disk_bed *node = bed_create(dir);
    node->snapshot_threshold = 300;
    bed_start(node);
    for (;;) {
        for (unsigned idx = 0; idx < 4; idx++) {
            CHECK(bed_propose(node, 104 + 8 * (size_t)(idx % 3)) == 0);
        }
        bed_run_until_applied(node, node->applied + 4);
        uint64_t index = raft_last_applied(&node->raft);
        CHECK(write(tell, &index, sizeof(index)) == (ssize_t)sizeof(index));
    }
}

UNIT_WITH(test_disk__killed_node_has_all_that_it_acknowledged, bed_make_dir, bed_remove_dir)
{
    const char *dir = *state;
    for (unsigned round = 0; round < 12; round++) {
        int tell[2];
        assert_int_equal(pipe(tell), 0);
        pid_t pid = fork();
        assert_true(pid >= 0);
        if (pid == 0) {
            (void)close(tell[0]);
            write_for_ever(dir, tell[1]);
        }
        (void)close(tell[1]);
        uint64_t index = 0;
        uint64_t acknowledged = 0;
        /* Some rounds end in the middle of a start, some late. */
        for (unsigned told = 0; told < round * 37; told++) {
            assert_int_equal(read(tell[0], &index, sizeof(index)), sizeof(index));
            acknowledged = index;
        }
        assert_int_equal(kill(pid, SIGKILL), 0);
        assert_int_equal(waitpid(pid, nullptr, 0), pid);
        while (read(tell[0], &index, sizeof(index)) == (ssize_t)sizeof(index)) {
            acknowledged = index;
        }
        (void)close(tell[0]);
        struct disk *disk = bed_open_disk(dir);
        struct fsck_options options = {0};
        struct disk_state found;
        struct disk_detail detail = {{0}};
        enum status status = disk_verify(disk, &options, &found, &detail);
        if (status != STATUS_OK) {
            print_error("round %u: %s\n", round, detail.text);
        }
        assert_int_equal(status, STATUS_OK);
        assert_true(found.last_index >= acknowledged);
        disk_close(disk, nullptr, nullptr);
    }
}
