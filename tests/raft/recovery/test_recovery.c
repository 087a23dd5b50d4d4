/* What is left of a cluster goes on as one: recovery and restore on real directories, and what a
 * real replica makes of them. */
#include "raft/recovery/recovery.h"

#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "fsm/snapshot/snapshot.h"
#include "raft/disk/disk.h"
#include "raft/recovery/offline_disk.h"
#include "raft/wire/message_codec.h"
#include "tests/raft/disk_node.h"
#include "tests/unit.h"

#define FLOOR  1000000u
#define TTL_MS 60000u

static const uint8_t RANDOM[40] = {1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17};
static const struct recovery_options OPTIONS = {.token_floor = 2 * FLOOR,
                                                .random = {9, 8, 7, 6, 5, 4, 3, 2, 1, [24] = 5}};

/* --- a disk that fails ------------------------------------------------------------------------ */

static unsigned steps;     /* calls so far that change what a power cut or a kill leaves */
static unsigned kill_at;   /* the process ends in place of that one; 0: never */
static bool no_room;       /* for anything but libraft's probes */
static bool no_names;      /* snapshots can't be given theirs */
static int exchange_error; /* of two names; 0: it works */

static void step(void)
{
    if (++steps == kill_at) {
        _exit(0);
    }
}

int posix_fallocate(int fd, off_t at, off_t len)
{
    return no_room && len != 4096 && len != 8192 ? ENOSPC
           : fallocate(fd, 0, at, len) == 0      ? 0
                                                 : errno;
}

int rename(const char *from, const char *to)
{
    step();
    errno = EIO;
    return no_names && strstr(from, "tmp-snapshot") != nullptr
               ? -1
               : (int)syscall(SYS_renameat2, AT_FDCWD, from, AT_FDCWD, to, 0);
}

int renameat(int from_fd, const char *from, int to_fd, const char *to)
{
    step();
    return (int)syscall(SYS_renameat2, from_fd, from, to_fd, to, 0);
}

int renameat2(int from_fd, const char *from, int to_fd, const char *to, unsigned flags)
{
    step();
    errno = exchange_error;
    return exchange_error != 0 ? -1 : (int)syscall(SYS_renameat2, from_fd, from, to_fd, to, flags);
}

int fsync(int fd)
{
    step();
    return (int)syscall(SYS_fsync, fd);
}

int mkdirat(int fd, const char *path, mode_t mode)
{
    step();
    return (int)syscall(SYS_mkdirat, fd, path, mode);
}

/* --- a cluster and its loss ------------------------------------------------------------------- */

static void grant(struct disk_node *node, const char *key, bool destroy)
{
    struct key_item item = {.key = slice_text(key)};
    struct command command = {
        .origin = disk_node_open_origin(node, destroy ? 2 : 1),
        .sequence = 1,
        .op = {.kind = OP_KIND_CLAIM,
               .ns = slice_text("default"),
               .owner = slice_text("a"),
               .ttl_ms = TTL_MS,
               .destroy = destroy,
               .keys = &item,
               .key_count = 1},
    };
    (void)disk_node_do(node, &command);
}

/* One node with a lease `own` and a marker `del`, stopped. */
static void play(const char *dir, struct buf *out_snapshot)
{
    struct disk_node node;
    assert_int_equal(disk_node_open_at(&node, dir, 0), STATUS_OK);
    assert_int_equal(replica_init_cluster(node.replica, FLOOR, 3, RANDOM), STATUS_OK);
    disk_node_wait_serving(&node);
    grant(&node, "own", false);
    grant(&node, "del", true);
    if (out_snapshot != nullptr) {
        buf_init(out_snapshot, MESSAGE_SNAPSHOT_LEN_MAX);
        snapshot_encode(replica_fsm(node.replica), out_snapshot);
    }
    disk_node_close(&node);
}

static void on_io_closed(struct raft_io *io)
{
    *(bool *)io->data = true;
}

static void no_failure(void *, enum status status, const char *detail)
{
    fail_msg("%s: %s", status_name(status), detail);
}

#define TERM_IN_VAIN 9u

/* The last entry says that two other nodes vote, as if they had joined and were lost, and whether
 * this one still does; then it tried in vain to be elected. */
static void set_voters(const char *dir, bool itself)
{
    struct disk *disk = nullptr;
    struct disk_detail detail;
    struct disk_identity identity;
    struct raft_io *io = nullptr;
    struct disk_options options = {.on_failure = no_failure, .retry_ms = 1000};
    uv_loop_t loop;
    assert_int_equal(uv_loop_init(&loop), 0);
    assert_int_equal(disk_open(dir, &disk, &detail), STATUS_OK);
    assert_int_equal(disk_identity_load(disk, &identity, &detail), STATUS_OK);
    assert_int_equal(disk_start(disk, &loop, &options, &io, &detail), STATUS_OK);
    assert_int_equal(io->init(io, identity.node_id, "1"), 0);
    struct raft_configuration configuration;
    raft_configuration_init(&configuration);
    char address[24];
    (void)snprintf(address, sizeof address, "%llu", (unsigned long long)identity.node_id);
    if (itself) {
        assert_int_equal(
            raft_configuration_add(&configuration, identity.node_id, address, RAFT_VOTER), 0);
    }
    assert_int_equal(raft_configuration_add(&configuration, 77, "77", RAFT_VOTER), 0);
    assert_int_equal(raft_configuration_add(&configuration, 78, "78", RAFT_VOTER), 0);
    assert_int_equal(io->recover(io, &configuration), 0);
    raft_configuration_close(&configuration);
    assert_int_equal(io->set_term(io, TERM_IN_VAIN), 0);
    assert_int_equal(io->set_vote(io, 0), 0);
    bool closed = false;
    io->data = &closed;
    io->close(io, on_io_closed);
    while (!closed) {
        (void)uv_run(&loop, UV_RUN_ONCE);
    }
    disk_close(disk, nullptr, nullptr);
    (void)uv_run(&loop, UV_RUN_DEFAULT);
    assert_int_equal(uv_loop_close(&loop), 0);
}

static bool leads_soon(struct disk_node *node)
{
    struct replica_view view = {0};
    uint64_t until_ms = uv_now(&node->loop) + 1500; /* three times as long as an election waits */
    while (!view.serving && uv_now(&node->loop) < until_ms) {
        (void)uv_run(&node->loop, UV_RUN_ONCE);
        replica_view(node->replica, &view);
    }
    return view.serving;
}

static void expect_lease(const struct fsm *fsm, const char *key, bool there, uint64_t ttl_ms)
{
    struct lease_view view;
    assert_int_equal(
        fsm_query_owner(fsm, slice_text("default"), slice_text(key), fsm_clock_ms(fsm), &view),
        there);
    if (there) {
        assert_in_range(view.expiry_ms - fsm_clock_ms(fsm), ttl_ms - 1000, ttl_ms);
    }
}

/* --- recovery --------------------------------------------------------------------------------- */

UNIT_WITH(test_recovery__a_survivor_goes_on_alone_with_its_leases, disk_node_make_dir,
          disk_node_remove_dir)
{
    const char *dir = *state;
    struct recovery_found found;
    struct disk_detail detail = {""};
    play(dir, nullptr);
    set_voters(dir, true);
    struct disk_node node;
    assert_int_equal(disk_node_open_at(&node, dir, 0), STATUS_OK);
    assert_false(leads_soon(&node));
    struct replica_view before;
    replica_view(node.replica, &before);
    disk_node_close(&node);

    assert_int_equal(recovery_look(dir, &found, &detail), STATUS_OK);
    assert_int_equal(found.node_id, before.node_id);
    assert_int_equal(found.voter_count, 3);
    assert_int_equal(found.leases, 2);
    assert_int_equal(found.index, before.last_index);
    assert_true(found.term < TERM_IN_VAIN); /* or the one that tried most would pass for the best */
    assert_int_equal(recovery_recover(dir, &OPTIONS, &found, &detail), STATUS_OK);

    assert_int_equal(disk_node_open_at(&node, dir, 0), STATUS_OK);
    disk_node_wait_serving(&node);
    struct replica_view after;
    replica_view(node.replica, &after);
    assert_memory_equal(after.identity.id, before.identity.id, CLUSTER_ID_LEN);
    assert_int_equal(after.identity.generation, 2);
    assert_true(after.term > TERM_IN_VAIN);
    assert_true(after.identity.generation_random != before.identity.generation_random);
    assert_int_equal(after.node_id, before.node_id);
    const struct fsm *fsm = replica_fsm(node.replica);
    assert_memory_equal(fsm_identity(fsm), &after.identity, sizeof after.identity);
    assert_true(fsm_token(fsm) >= 2 * FLOOR);
    expect_lease(fsm, "own", true, TTL_MS);
    expect_lease(fsm, "del", true, TTL_MS);
    (void)disk_node_open_origin(&node, 9); /* it takes commands */
    disk_node_close(&node);
    char old[256];
    (void)snprintf(old, sizeof old, "%s/before-generation-2/raft", dir);
    assert_int_equal(access(old, F_OK), 0);
}

/* A shell does that best. */
[[gnu::format(printf, 1, 2)]] static void run(const char *format, ...)
{
    char command[768];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(command, sizeof command, format, args);
    va_end(args);
    assert_int_equal(system(command), 0);
}

/* In a process that ends at that step; false: it got through before. */
static bool interrupt(unsigned at, enum status (*act)(const char *dir), const char *dir)
{
    pid_t child = fork();
    assert_true(child >= 0);
    if (child == 0) {
        steps = 0;
        kill_at = at;
        _exit(act(dir) == STATUS_OK ? 1 : 2);
    }
    int status = 0;
    assert_int_equal(waitpid(child, &status, 0), child);
    assert_true(WIFEXITED(status) && WEXITSTATUS(status) != 2);
    return WEXITSTATUS(status) == 0;
}

static enum status recover(const char *dir)
{
    struct recovery_found found;
    struct disk_detail detail = {""};
    return recovery_recover(dir, &OPTIONS, &found, &detail);
}

/* A directory starts with its identity and the table of the same generation, or it does not. */
static void expect_one_piece(const char *dir)
{
    struct disk_node node;
    enum status status = disk_node_open_at(&node, dir, 0);
    if (status == STATUS_OK) {
        struct replica_view view;
        replica_view(node.replica, &view);
        const struct fsm *fsm = replica_fsm(node.replica);
        assert_true(!fsm_bootstrapped(fsm) || /* the old log: it waits for its majority */
                    memcmp(fsm_identity(fsm), &view.identity, sizeof view.identity) == 0);
        disk_node_close(&node);
    } else {
        assert_int_equal(status, STATUS_CORRUPT);
        assert_non_null(strstr(node.why, "identity: missing"));
    }
}

static void expect_recovered(const char *dir)
{
    struct disk_node node;
    assert_int_equal(disk_node_open_at(&node, dir, 0), STATUS_OK);
    disk_node_wait_serving(&node);
    const struct fsm *fsm = replica_fsm(node.replica);
    assert_int_equal(fsm_identity(fsm)->generation, 2);
    assert_true(fsm_token(fsm) >= 2 * FLOOR);
    expect_lease(fsm, "own", true, TTL_MS);
    expect_lease(fsm, "del", true, TTL_MS);
    disk_node_close(&node);
}

static void on_stored(struct raft_io_snapshot_put *put, int code)
{
    assert_int_equal(code, 0);
    *(bool *)put->data = true;
}

/* Stores a snapshot of the whole log with the first configuration, and keeps the entries. */
static void store_outdated_snapshot(const char *dir, const struct recovery_found *found,
                                    const struct buf *table)
{
    struct offline_disk disk;
    struct disk_detail detail = {""};
    assert_int_equal(offline_disk_open(&disk, dir, &detail), STATUS_OK);
    assert_int_equal(offline_disk_start(&disk, found->node_id), STATUS_OK);
    struct raft_buffer bytes = {.base = table->base, .len = table->len};
    const struct raft_snapshot snapshot = {.index = found->index,
                                           .term = found->term,
                                           .configuration = disk.snapshot.configuration,
                                           .configuration_index = 1,
                                           .bufs = &bytes,
                                           .n_bufs = 1};
    bool stored = false;
    struct raft_io_snapshot_put put = {.data = &stored};
    assert_int_equal(disk.io->snapshot_put(disk.io, 1000, &put, &snapshot, on_stored), 0);
    while (!stored) {
        (void)uv_run(&disk.loop, UV_RUN_ONCE);
    }
    offline_disk_close(&disk);
}

/* Releases up to 0.10.0 can have stored such a snapshot. */
UNIT_WITH(test_recovery__the_log_overrules_the_outdated_voters_of_a_snapshot, disk_node_make_dir,
          disk_node_remove_dir)
{
    const char *dir = *state;
    struct recovery_found found;
    struct disk_detail detail = {""};
    struct buf table;
    play(dir, &table);
    set_voters(dir, true);
    assert_int_equal(recovery_look(dir, &found, &detail), STATUS_OK);
    store_outdated_snapshot(dir, &found, &table);
    buf_deinit(&table);

    assert_int_equal(recovery_look(dir, &found, &detail), STATUS_OK);
    assert_int_equal(found.voter_count, 3);
    struct disk_node node;
    assert_int_equal(disk_node_open_at(&node, dir, 0), STATUS_OK);
    struct replica_member members[REPLICA_MEMBERS_MAX];
    assert_int_equal(replica_members(node.replica, members), 3);
    struct replica_view view;
    replica_view(node.replica, &view);
    assert_false(view.changing);
    disk_node_close(&node);
}

UNIT_WITH(test_recovery__one_that_was_interrupted_anywhere_is_repeated, disk_node_make_dir,
          disk_node_remove_dir)
{
    char source[128];
    char copy[128];
    char other[128];
    (void)snprintf(source, sizeof source, "%s/source", (const char *)*state);
    (void)snprintf(copy, sizeof copy, "%s/copy", (const char *)*state);
    (void)snprintf(other, sizeof other, "%s/other", (const char *)*state);
    play(source, nullptr);
    set_voters(source, true);
    unsigned at = 1;
    run("cp -a %s %s", source, copy);
    for (; interrupt(at, recover, copy); at++) {
        run("cp -a %s %s", copy, other);
        expect_one_piece(other);
        enum status status = recover(copy);
        assert_true(status == STATUS_OK || status == STATUS_INVALID); /* it was done already */
        expect_recovered(copy);
        run("rm -r %s %s", copy, other);
        run("cp -a %s %s", source, copy);
    }
    assert_true(at > 10);
}

UNIT_WITH(test_recovery__likewise_where_names_can_not_be_exchanged, disk_node_make_dir,
          disk_node_remove_dir)
{
    exchange_error = EINVAL;
    test_recovery__one_that_was_interrupted_anywhere_is_repeated(state);
    exchange_error = 0;
}

/* Whoever puts old files back by hand gets no second table under the new name, nor the new table
 * under the old one. */
UNIT_WITH(test_recovery__tables_and_names_are_not_mixed, disk_node_make_dir, disk_node_remove_dir)
{
    const char *dir = *state;
    struct disk_node node;
    play(dir, nullptr);
    assert_int_equal(recover(dir), STATUS_OK);
    run("cp %s/identity %s/new && cp %s/before-generation-2/identity %s", dir, dir, dir, dir);
    assert_int_equal(disk_node_open_at(&node, dir, 0), STATUS_CORRUPT);
    assert_non_null(strstr(node.why, "(generation 2) and the identity file (generation 1)"));
    run("mv %s/new %s/identity", dir, dir);
    run("mv %s/raft %s/new && mv %s/before-generation-2/raft %s", dir, dir, dir, dir);
    assert_int_equal(disk_node_open_at(&node, dir, 0), STATUS_CORRUPT);
    assert_non_null(strstr(node.why, "(generation 1) and the identity file (generation 2)"));
    run("rm -r %s/raft && mv %s/new %s/raft", dir, dir, dir);
    expect_recovered(dir);
}

/* Entries are kept behind a snapshot for those who are slow. */
UNIT_WITH(test_recovery__a_log_with_a_snapshot, disk_node_make_dir, disk_node_remove_dir)
{
    const char *dir = *state;
    struct disk_node node;
    const struct replica_config config = {.dir = dir, .snapshot_entries = 8};
    assert_int_equal(disk_node_open_with(&node, &config), STATUS_OK);
    assert_int_equal(replica_init_cluster(node.replica, FLOOR, 3, RANDOM), STATUS_OK);
    disk_node_wait_serving(&node);
    grant(&node, "own", false);
    grant(&node, "del", true);
    for (unsigned i = 0; i < 60; i++) {
        (void)disk_node_open_origin(&node, i + 10);
    }
    struct replica_stats stats;
    replica_stats(node.replica, &stats);
    assert_true(stats.snapshots_taken > 0);
    disk_node_close(&node);
    assert_int_equal(recover(dir), STATUS_OK);
    expect_recovered(dir);
}

UNIT_WITH(test_recovery__refuses_a_snapshot_that_is_later_than_its_name, disk_node_make_dir,
          disk_node_remove_dir)
{
    const char *dir = *state;
    struct recovery_found found;
    struct disk_detail detail = {""};
    play(dir, nullptr);
    assert_int_equal(recovery_recover(dir, &OPTIONS, &found, &detail), STATUS_OK);
    char path[512];
    glob_t files;
    (void)snprintf(path, sizeof path, "%s/raft/snapshot-*", dir);
    assert_int_equal(glob(path, 0, nullptr, &files), 0);
    for (size_t i = 0; i < files.gl_pathc; i++) { /* snapshot-TERM-INDEX-TIME, and its .meta */
        const char *name = files.gl_pathv[i];
        const char *index = strchr(strchr(strrchr(name, '/'), '-') + 1, '-') + 1;
        char *rest = nullptr;
        unsigned long long earlier = strtoull(index, &rest, 10) - 1;
        (void)snprintf(path, sizeof path, "%.*s%llu%s", (int)(index - name), name, earlier, rest);
        assert_int_equal(rename(name, path), 0);
    }
    globfree(&files);
    struct recovery_options again = OPTIONS;
    again.token_floor *= 2;
    assert_int_equal(recovery_recover(dir, &again, &found, &detail), STATUS_CORRUPT);
    assert_non_null(strstr(detail.text, "later than its file name"));
}

static void on_changed(void *ctx, enum status status)
{
    assert_int_equal(status, STATUS_OK);
    *(bool *)ctx = true;
}

/* They take an index each, and the table knows nothing of them. */
UNIT_WITH(test_recovery__a_log_that_ends_with_changes_of_members, disk_node_make_dir,
          disk_node_remove_dir)
{
    const char *dir = *state;
    struct disk_node node;
    play(dir, nullptr);
    assert_int_equal(disk_node_open_at(&node, dir, 0), STATUS_OK);
    disk_node_wait_serving(&node);
    for (unsigned i = 0; i < 3; i++) {
        bool changed = false;
        enum status status = STATUS_BUSY;
        while (status == STATUS_BUSY || !changed) {
            if (status == STATUS_BUSY) {
                status = replica_admit(node.replica, 77 + i, on_changed, &changed);
            }
            (void)uv_run(&node.loop, UV_RUN_ONCE);
        }
        assert_int_equal(status, STATUS_OK);
    }
    disk_node_close(&node);
    assert_int_equal(recover(dir), STATUS_OK);
    expect_recovered(dir);
}

static void expect_as_it_was(const char *dir)
{
    struct recovery_found found;
    struct disk_detail detail = {""};
    assert_int_equal(recovery_look(dir, &found, &detail), STATUS_OK);
    assert_int_equal(found.cluster.generation, 1);
    assert_int_equal(found.leases, 2);
}

/* M6: its table is old, and as the newer generation it would end that of the others. */
UNIT_WITH(test_recovery__a_removed_node_is_not_recovered, disk_node_make_dir, disk_node_remove_dir)
{
    const char *dir = *state;
    struct recovery_found found;
    struct disk_detail detail = {""};
    play(dir, nullptr);
    set_voters(dir, false);
    assert_int_equal(recovery_recover(dir, &OPTIONS, &found, &detail), STATUS_DENIED);
    assert_non_null(strstr(detail.text, "was removed from its cluster"));
    assert_int_equal(recovery_look(dir, &found, &detail), STATUS_OK);
    assert_int_equal(found.cluster.generation, 1);
    assert_false(found.member);
}

UNIT_WITH(test_recovery__a_disk_that_fails_changes_nothing, disk_node_make_dir,
          disk_node_remove_dir)
{
    const char *dir = *state;
    play(dir, nullptr);
    no_room = true;
    assert_int_equal(recover(dir), STATUS_DISK_FULL);
    no_room = false;
    expect_as_it_was(dir);
    no_names = true;
    assert_int_equal(recover(dir), STATUS_IO);
    no_names = false;
    expect_as_it_was(dir);
    exchange_error = EIO;
    for (unsigned i = 0; i < 3; i++) {
        assert_int_equal(recover(dir), STATUS_IO);
        expect_as_it_was(dir);
    }
    exchange_error = 0;
    assert_int_equal(recover(dir), STATUS_OK);
    expect_recovered(dir);
}

UNIT_WITH(test_recovery__refuses_what_would_repeat_a_token, disk_node_make_dir,
          disk_node_remove_dir)
{
    const char *dir = *state;
    struct recovery_found found;
    struct disk_detail detail = {""};
    play(dir, nullptr);
    assert_int_equal(recovery_look(dir, &found, &detail), STATUS_OK);
    const struct recovery_options low = {.token_floor = found.token};
    assert_int_equal(recovery_recover(dir, &low, &found, &detail), STATUS_INVALID);
    assert_non_null(strstr(detail.text, "token floor"));
    const struct recovery_options high = {.token_floor = UINT64_MAX};
    assert_int_equal(recovery_recover(dir, &high, &found, &detail), STATUS_INVALID);
    assert_non_null(strstr(detail.text, "token_floor"));
    assert_int_equal(recovery_look(dir, &found, &detail), STATUS_OK);
    assert_int_equal(found.cluster.generation, 1);
}

UNIT_WITH(test_recovery__refuses_where_nothing_is_left, disk_node_make_dir, disk_node_remove_dir)
{
    const char *dir = *state;
    char missing[256];
    struct recovery_found found;
    struct disk_detail detail = {""};
    (void)snprintf(missing, sizeof missing, "%s/missing", dir);
    assert_int_equal(recovery_look(missing, &found, &detail), STATUS_UNINITIALISED);
    assert_int_equal(access(missing, F_OK), -1);
    assert_int_equal(recovery_look(dir, &found, &detail), STATUS_UNINITIALISED);
    struct disk_node node; /* joined, and got nothing yet */
    struct cluster_identity cluster = {.id = {9, 9, 9}, .generation = 1};
    assert_int_equal(disk_node_open_at(&node, dir, 0), STATUS_OK);
    assert_int_equal(replica_join_cluster(node.replica, &cluster, 77), STATUS_OK);
    assert_int_equal(recovery_look(dir, &found, &detail), STATUS_IN_USE);
    disk_node_close(&node);
    assert_int_equal(recovery_recover(dir, &OPTIONS, &found, &detail), STATUS_UNINITIALISED);
    assert_non_null(strstr(detail.text, "no copy of the leases"));
    assert_non_null(strstr(detail.text, "on a voter or a standby"));
}

/* --- restore ---------------------------------------------------------------------------------- */

static void expect_restored(const char *dir, struct cluster_identity *out_cluster)
{
    struct disk_node node;
    assert_int_equal(disk_node_open_at(&node, dir, 0), STATUS_OK);
    disk_node_wait_serving(&node);
    const struct fsm *fsm = replica_fsm(node.replica);
    *out_cluster = *fsm_identity(fsm);
    assert_true(fsm_token(fsm) >= 2 * FLOOR);
    expect_lease(fsm, "own", true, TTL_MS);
    expect_lease(fsm, "del", true, TTL_MS);
    disk_node_close(&node);
}

UNIT_WITH(test_recovery__a_snapshot_becomes_a_new_cluster_each_time, disk_node_make_dir,
          disk_node_remove_dir)
{
    char source[256];
    char copies[2][256];
    struct cluster_identity clusters[2];
    struct buf snapshot;
    struct recovery_found found;
    struct disk_detail detail = {""};
    (void)snprintf(source, sizeof source, "%s/source", (const char *)*state);
    play(source, &snapshot);
    for (unsigned i = 0; i < 2; i++) {
        (void)snprintf(copies[i], sizeof copies[i], "%s/copy-%u", (const char *)*state, i);
        struct recovery_options options = OPTIONS;
        options.random[0] = (uint8_t)i;
        assert_int_equal(
            recovery_restore(copies[i], buf_slice(&snapshot), &options, &found, &detail),
            STATUS_OK);
        assert_int_equal(found.leases, 2);
        expect_restored(copies[i], &clusters[i]);
        assert_int_equal(
            recovery_restore(copies[i], buf_slice(&snapshot), &options, &found, &detail),
            STATUS_BUSY);
    }
    assert_memory_not_equal(clusters[0].id, clusters[1].id, CLUSTER_ID_LEN);
    buf_deinit(&snapshot);
}

static struct buf restored; /* what `restore` restores */

static enum status restore(const char *dir)
{
    struct recovery_found found;
    struct disk_detail detail = {""};
    return recovery_restore(dir, buf_slice(&restored), &OPTIONS, &found, &detail);
}

UNIT_WITH(test_recovery__a_restore_that_was_interrupted_anywhere_is_repeated, disk_node_make_dir,
          disk_node_remove_dir)
{
    char source[128];
    char copy[128];
    (void)snprintf(source, sizeof source, "%s/source", (const char *)*state);
    (void)snprintf(copy, sizeof copy, "%s/copy", (const char *)*state);
    play(source, &restored);
    unsigned at = 1;
    for (; interrupt(at, restore, copy); at++) {
        struct cluster_identity cluster;
        enum status status = restore(copy);
        assert_true(status == STATUS_OK || status == STATUS_BUSY); /* it was done already */
        expect_restored(copy, &cluster);
        run("rm -r %s", copy);
    }
    assert_true(at > 5);
    buf_deinit(&restored);
}

/* Somebody removed the identity: what is there may be the only copy. */
UNIT_WITH(test_recovery__restore_removes_no_log_that_was_used, disk_node_make_dir,
          disk_node_remove_dir)
{
    const char *dir = *state;
    play(dir, &restored);
    run("rm %s/identity", dir);
    assert_int_equal(restore(dir), STATUS_CORRUPT);
    run("test -e %s/raft/metadata1", dir);
    run("rm -r %s/raft", dir);
    assert_int_equal(restore(dir), STATUS_CORRUPT); /* the watermark tells that there was one */
    run("rm %s/watermark", dir);
    struct cluster_identity cluster;
    assert_int_equal(restore(dir), STATUS_OK);
    expect_restored(dir, &cluster);
    run("rm %s/identity", dir); /* of a restored node that has run */
    assert_int_equal(restore(dir), STATUS_CORRUPT);
    buf_deinit(&restored);
}

UNIT_WITH(test_recovery__refuses_the_snapshot_of_nothing, disk_node_make_dir, disk_node_remove_dir)
{
    struct fsm *fsm = fsm_create();
    buf_init(&restored, MESSAGE_SNAPSHOT_LEN_MAX);
    snapshot_encode(fsm, &restored);
    fsm_destroy(fsm);
    assert_int_equal(restore(*state), STATUS_UNINITIALISED);
    buf_deinit(&restored);
}

UNIT_WITH(test_recovery__refuses_a_damaged_snapshot, disk_node_make_dir, disk_node_remove_dir)
{
    char copy[256];
    struct buf snapshot;
    struct recovery_found found;
    struct disk_detail detail = {""};
    (void)snprintf(copy, sizeof copy, "%s/copy", (const char *)*state);
    play(*state, &snapshot);
    snapshot.base[snapshot.len / 2] ^= 1;
    assert_int_equal(recovery_restore(copy, buf_slice(&snapshot), &OPTIONS, &found, &detail),
                     STATUS_CORRUPT);
    assert_int_equal(access(copy, F_OK), -1);
    buf_deinit(&snapshot);
}
