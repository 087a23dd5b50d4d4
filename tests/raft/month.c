/* K13: a month of one write a second, entry by entry, on a real data directory with the thresholds
 * that a node has if nobody sets others. What the directory takes is added up all the while.
 *
 *   raft_month ENTRIES DIR    DIR is where the data directory is made: in memory it is fast */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "fsm/base/check.h"
#include "fsm/base/units.h"
#include "fsm/codec/command_codec.h"
#include "tests/raft/disk_node.h"

#define SEGMENT_LEN     (8u * MIB)
#define RESERVE_LEN     (1u * MIB)    /* of every disk_node */
#define SMALL_FILES_LEN (64u * 1024u) /* identity, metadata and the like */
#define IN_FLIGHT       4u            /* as many entries as a leader has under way */
#define LOOK_EVERY      100u          /* entries */
#define KEYS            1000u
#define SETTLE_NS       ms_to_ns(5000u) /* a segment that is being closed is as long as a new one */

static uint64_t entries;
static const char *where;

/* The one file that can't be removed; empty: there is none. */
static char kept[64];

static int remove_unless_kept(int dir, const char *path, int flags)
{
    if (kept[0] != '\0' && strstr(path, kept) != nullptr) {
        errno = EPERM;
        return -1;
    }
    return (int)syscall(SYS_unlinkat, dir, path, flags);
}

int unlinkat(int dir, const char *path, int flags)
{
    return remove_unless_kept(dir, path, flags);
}

int unlink(const char *path)
{
    return remove_unless_kept(AT_FDCWD, path, 0);
}

/* --- what the directory takes ----------------------------------------------------------------- */

struct use {
    uint64_t len;
    uint64_t snapshot_len; /* of the longest one */
    char oldest[64];       /* closed segment */
};

static void use_add(struct use *use, const char *path)
{
    DIR *dir = opendir(path);
    assert_non_null(dir);
    for (struct dirent *entry = readdir(dir); entry != nullptr; entry = readdir(dir)) {
        struct stat info;
        if (fstatat(dirfd(dir), entry->d_name, &info, 0) != 0 || !S_ISREG(info.st_mode)) {
            continue; /* a file may be removed meanwhile */
        }
        uint64_t len = (uint64_t)info.st_blocks * 512;
        use->len += len;
        if (strncmp(entry->d_name, "snapshot-", 9) == 0) {
            use->snapshot_len = max_u64(use->snapshot_len, len);
        }
        bool older = use->oldest[0] == '\0' || strcmp(entry->d_name, use->oldest) < 0;
        if (entry->d_name[0] == '0' && older) {
            (void)snprintf(use->oldest, sizeof(use->oldest), "%.60s", entry->d_name);
        }
    }
    (void)closedir(dir);
}

/* Percent of what it may take. */
static unsigned measure(const char *path, struct use *out_use)
{
    char log[128];
    (void)snprintf(log, sizeof(log), "%s/raft", path);
    *out_use = (struct use){0};
    use_add(out_use, path);
    use_add(out_use, log);
    uint64_t allowed = 4 * SEGMENT_LEN + 2 * out_use->snapshot_len + RESERVE_LEN + SMALL_FILES_LEN;
    return (unsigned)(100 * out_use->len / allowed);
}

/* --- the writes ------------------------------------------------------------------------------- */

struct writer {
    struct disk_node node;
    struct replica_proposal proposals[IN_FLIGHT];
    bool busy[IN_FLIGHT];
    uint64_t origin;
    uint64_t sequence;
};

static void on_written(struct replica_proposal *proposal, enum status status, struct slice)
{
    assert_int_equal(status, STATUS_OK);
    *(bool *)proposal->ctx = false;
}

static void take_one(struct writer *writer, unsigned idx)
{
    char key[32];
    (void)snprintf(key, sizeof(key), "sandbox-%llu",
                   (unsigned long long)(++writer->sequence % KEYS));
    struct key_item item = {.key = slice_text(key)};
    const struct command take = {
        .origin = writer->origin,
        .sequence = writer->sequence,
        .confirmed = writer->sequence > IN_FLIGHT ? writer->sequence - IN_FLIGHT : 0,
        .op = {.kind = OP_KIND_TAKE,
               .ns = slice_text(NAMESPACE_DEFAULT),
               .owner = slice_text("gateway"),
               .ttl_ms = 60000,
               .keys = &item,
               .key_count = 1},
    };
    struct buf bytes;
    buf_init(&bytes, ENTRY_LEN_MAX);
    command_encode(&take, &bytes);
    writer->busy[idx] = true;
    writer->proposals[idx] = (struct replica_proposal){
        .cb = on_written, .ctx = &writer->busy[idx], .deadline_ns = UINT64_MAX};
    assert_int_equal(
        replica_propose(writer->node.replica, buf_slice(&bytes), &writer->proposals[idx]),
        STATUS_OK);
    buf_deinit(&bytes);
}

/* One command in each turn of the loop makes an entry of its own. */
static void write_one(struct writer *writer)
{
    unsigned idx = 0;
    while (idx < IN_FLIGHT && writer->busy[idx]) {
        idx++;
    }
    if (idx < IN_FLIGHT) {
        take_one(writer, idx);
    }
    (void)uv_run(&writer->node.loop, idx < IN_FLIGHT ? UV_RUN_NOWAIT : UV_RUN_ONCE);
}

/* Returns the most that the directory took, in percent of what it may. */
static unsigned write_all(struct writer *writer, const char *dir, bool keep)
{
    unsigned worst = 0;
    struct use use;
    uint64_t first = fsm_index(replica_fsm(writer->node.replica));
    uint64_t next = 0;
    for (uint64_t done = 0; done < entries;
         done = fsm_index(replica_fsm(writer->node.replica)) - first) {
        write_one(writer);
        if (done < next) {
            continue;
        }
        next = done + LOOK_EVERY;
        unsigned percent = measure(dir, &use);
        for (uint64_t end_ns = uv_hrtime() + SETTLE_NS; percent > 100 && uv_hrtime() < end_ns;) {
            (void)uv_run(&writer->node.loop, UV_RUN_NOWAIT);
            percent = measure(dir, &use);
        }
        assert_in_range(percent, 1, 100);
        worst = worst > percent ? worst : percent;
        if (keep && kept[0] == '\0' && use.oldest[0] != '\0') {
            memcpy(kept, use.oldest, sizeof(kept));
        }
    }
    return worst;
}

static void play(const char *dir, bool keep)
{
    static const uint8_t random[40] = {1, 2, 3};
    struct writer *writer = calloc(1, sizeof(*writer));
    assert_non_null(writer);
    assert_int_equal(disk_node_open_at(&writer->node, dir, 0), STATUS_OK);
    assert_int_equal(replica_init_cluster(writer->node.replica, 1000, 0, random), STATUS_OK);
    disk_node_wait_serving(&writer->node);
    writer->origin = disk_node_open_origin(&writer->node, 1);
    unsigned worst = write_all(writer, dir, keep);
    for (unsigned idx = 0; idx < IN_FLIGHT;) {
        idx += writer->busy[idx] ? 0 : 1;
        (void)uv_run(&writer->node.loop, UV_RUN_NOWAIT);
    }
    struct use use;
    (void)measure(dir, &use);
    assert_true(use.snapshot_len > 0);
    if (keep) {
        assert_string_equal(use.oldest, kept); /* it stayed, and nothing else that old */
    }
    disk_node_close(&writer->node);
    free(writer);
    kept[0] = '\0';
    print_message("    %llu entries took %u %% of what they may, at most\n",
                  (unsigned long long)entries, worst);
}

static void test_month__log_stays_small_K13(void **state)
{
    play(*state, false);
}

static void test_month__log_stays_small_behind_a_file_that_stays_K13(void **state)
{
    play(*state, true);
}

static int make_dir(void **state)
{
    char *dir = malloc(128);
    assert_non_null(dir);
    (void)snprintf(dir, 128, "%.90s/tenure-month-XXXXXX", where);
    *state = mkdtemp(dir);
    return *state == nullptr ? -1 : 0;
}

int main(int argc, char **argv)
{
    if (argc != 3 || strtoull(argv[1], nullptr, 10) == 0) {
        (void)fprintf(stderr, "usage: raft_month ENTRIES DIR\n");
        return 2;
    }
    entries = strtoull(argv[1], nullptr, 10);
    where = argv[2];
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_month__log_stays_small_K13, make_dir,
                                        disk_node_remove_dir),
        cmocka_unit_test_setup_teardown(test_month__log_stays_small_behind_a_file_that_stays_K13,
                                        make_dir, disk_node_remove_dir),
    };
    return cmocka_run_group_tests(tests, nullptr, nullptr);
}
