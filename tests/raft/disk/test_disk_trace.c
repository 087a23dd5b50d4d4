/* What libraft's tracer tells a disk is known by its place, since the text belongs to all nodes of
 * the process. */
#include "raft/disk/disk_trace.h"

#include <stdio.h>
#include <string.h>
#include <sys/resource.h>

#include "fsm/base/units.h"
#include "raft/disk/disk_internal.h"
#include "tests/raft/disk/disk_bed.h"
#include "tests/raft/one_node.h"
#include "tests/unit.h"

/* Until that node has failed, or for ten seconds. */
static void run_until_failed(struct disk_bed *node)
{
    uint64_t end_ns = uv_hrtime() + ms_to_ns(10000);
    while (node->failures == 0 && uv_hrtime() < end_ns) {
        (void)uv_run(&node->loop, UV_RUN_ONCE);
    }
}

/* Libraft says this there, to the disk of that node. */
static void say(struct disk_bed *node, const char *file, int line, const char *text)
{
    const struct raft_tracer_info info = {
        .version = 1, .diagnostic = {.level = 5, .message = text, .file = file, .line = line}};
    struct raft_tracer *tracer = &node->disk->tracer;
    tracer->emit(tracer, RAFT_TRACER_DIAGNOSTIC, &info);
}

/* snprintf begins by ending the text, which is when this node reads it. */
static void fail_while_another_writes(void *arg)
{
    struct disk_bed *node = arg;
    bed_start(node);
    bed_write(node, 1, 104);
    say(node, "src/uv_finalize.c", 68, "");
    run_until_failed(node);
    CHECK(node->failures == 1);
    CHECK(strstr(node->failure, "closing a segment failed") != nullptr);
}

UNIT_WITH(test_disk__a_failure_is_known_whatever_its_text, bed_make_dir, bed_remove_dir)
{
    struct disk_bed *node = bed_create(*state);
    assert_true(one_node_survives(fail_while_another_writes, node));
    bed_destroy(node);
}

UNIT_WITH(test_disk__no_file_is_removed_by_a_name_in_a_text, bed_make_dir, bed_remove_dir)
{
    struct disk_bed *node = bed_create(*state);
    bed_start(node);
    bed_write(node, 1, 104);
    assert_true(bed_file_exists(node->dir, "raft/open-1"));
    say(node, "src/uv_prepare.c", 215, "retry creating segment open-1"); /* the other one's */
    assert_true(bed_file_exists(node->dir, "raft/open-1"));
    bed_stop(node);
    bed_destroy(node);
}

/* Runs the loop until the truncation that leaves the segment `rest` has ended. */
static void await_cut(struct disk_bed *node, const char *rest)
{
    uint64_t end_ns = uv_hrtime() + ms_to_ns(20000);
    while (!bed_file_exists(node->dir, rest) || node->disk->cutting) {
        CHECK(uv_hrtime() < end_ns);
        (void)uv_run(&node->loop, UV_RUN_ONCE);
    }
}

/* Else libraft writes on, and the next start counts that from the end of what was to go. */
static void cut_what_can_not_be_read(void *arg)
{
    struct disk_bed *node = arg;
    bed_start(node);
    bed_write(node, 12, 104);
    struct raft_io *io = &node->disk->io;
    raft_index last = raft_last_index(&node->raft);
    char rest[64]; /* the first segment has the birth alone */
    (void)snprintf(rest, sizeof rest, "raft/%016llu-%016llu", 2ull, last - 1);
    CHECK(io->truncate(io, last) == 0);
    await_cut(node, rest);
    CHECK(node->failures == 0);
    bed_file_write(node->dir, rest, "log", 3);
    CHECK(io->truncate(io, last - 1) == 0);
    run_until_failed(node);
    CHECK(node->failures == 1 && strstr(node->failure, "truncating the log failed") != nullptr);
}

/* The same where its directory can't be read. */
static void cut_without_descriptors(void *arg)
{
    struct disk_bed *node = arg;
    bed_start(node);
    bed_write(node, 12, 104);
    struct raft_io *io = &node->disk->io;
    raft_index last = raft_last_index(&node->raft);
    CHECK(io->truncate(io, last) == 0);
    char rest[64];
    (void)snprintf(rest, sizeof rest, "raft/%016llu-%016llu", 2ull, last - 1);
    await_cut(node, rest);
    const struct rlimit none = {.rlim_cur = 3, .rlim_max = 3};
    CHECK(setrlimit(RLIMIT_NOFILE, &none) == 0);
    CHECK(io->truncate(io, last - 1) == 0);
    run_until_failed(node);
    CHECK(node->failures == 1 && strstr(node->failure, "truncating the log failed") != nullptr);
}

UNIT_WITH(test_disk__a_log_that_is_not_cut_ends_the_node, bed_make_dir, bed_remove_dir)
{
    struct disk_bed *node = bed_create(*state);
    assert_true(one_node_survives(cut_what_can_not_be_read, node));
    bed_destroy(node);
}

UNIT_WITH(test_disk__a_cut_without_descriptors_ends_the_node, bed_make_dir, bed_remove_dir)
{
    struct disk_bed *node = bed_create(*state);
    assert_true(one_node_survives(cut_without_descriptors, node));
    bed_destroy(node);
}

/* --- the places are where this libraft has them */

/* Each behind what matters in its file, or as far down as a sound disk gets. */
static const struct {
    const char *text;
    const char *file;
    int line;
} landmarks[] = {
    {"put snapshot at ", "uv_snapshot.c", 718}, /* the test has it last */
    {"enqueue ", "uv_append.c", 622},
    {"finalize open-", "uv_finalize.c", 39},
    {"uv finalize after work ", "uv_finalize.c", 78},
    {"completed creation ", "uv_prepare.c", 259},
    {"truncate ", "uv_segment.c", 1089},
    {"set truncate work", "uv_truncate.c", 144},
};

#define LANDMARKS (sizeof landmarks / sizeof landmarks[0])

struct listener {
    struct raft_tracer tracer;
    struct raft_tracer *disk;
    atomic_uint seen; /* a bit for each */
};

static void on_trace(struct raft_tracer *tracer, int type, const void *info)
{
    struct listener *listener = tracer->impl;
    const struct raft_tracer_info *said = info;
    for (unsigned i = 0; type == RAFT_TRACER_DIAGNOSTIC && i < LANDMARKS; i++) {
        int behind = said->diagnostic.line - landmarks[i].line; /* 1 where clang has built it */
        if (strstr(said->diagnostic.file, landmarks[i].file) != nullptr &&
            strncmp(said->diagnostic.message, landmarks[i].text, strlen(landmarks[i].text)) == 0 &&
            (behind == 0 || behind == 1)) {
            atomic_fetch_or(&listener->seen, 1u << i);
        }
    }
    listener->disk->emit(listener->disk, type, info);
}

static void run_until_seen(struct disk_bed *node, const struct listener *listener, unsigned wanted)
{
    uint64_t end_ns = uv_hrtime() + ms_to_ns(10000);
    while (listener->seen != wanted && uv_hrtime() < end_ns) {
        (void)uv_run(&node->loop, UV_RUN_ONCE);
    }
    assert_int_equal(listener->seen, wanted);
}

UNIT_WITH(test_disk__libraft_is_the_one_whose_places_are_known, bed_make_dir, bed_remove_dir)
{
    struct disk_bed *node = bed_create(*state);
    bed_start(node);
    struct raft_io *io = &node->disk->io;
    struct listener listener = {.disk = &node->disk->tracer};
    listener.tracer = (struct raft_tracer){.impl = &listener, .version = 2, .emit = on_trace};
    raft_uv_set_tracer(io, &listener.tracer);
    bed_write(node, 12, 104);
    assert_int_equal(io->truncate(io, raft_last_index(&node->raft)), 0);
    unsigned all = (1u << LANDMARKS) - 1;
    run_until_seen(node, &listener, all & ~1u);
    raft_set_snapshot_threshold(&node->raft, 1);
    assert_int_equal(bed_propose(node, 104), 0);
    run_until_seen(node, &listener, all);
    bed_stop(node);
    bed_destroy(node);
}
