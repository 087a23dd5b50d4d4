/* Streams of changes: filters, what is sent again after a break and when one has to list again, and
 * readers that do not read. */
#include "node/router/watchers.h"

#include <stdio.h>
#include <stdlib.h>

#include "fsm/base/rng.h"
#include "tests/unit.h"

#define T0          (1000 * NS_PER_MS)
#define BEGIN_INDEX 100u

/* The watchers of a node whose state was that after BEGIN_INDEX, and one connection. */
struct bed {
    struct watchers *watchers;
    struct changes *changes;
    struct watch_reader reader;
    uint64_t index;
    uint64_t now_ns;
    struct watch_part part; /* the last one */
};

static const struct cluster_identity cluster = {.id = {7}, .generation = 3, .generation_random = 9};

static struct bed *bed_new(void)
{
    struct bed *bed = calloc(1, sizeof *bed);
    assert_non_null(bed);
    bed->watchers = watchers_create();
    bed->changes = changes_create();
    bed->index = BEGIN_INDEX;
    bed->now_ns = T0;
    watch_reader_init(&bed->reader);
    watchers_begin(bed->watchers, &cluster, bed->index);
    return bed;
}

static void bed_end(struct bed *bed)
{
    watchers_leave(bed->watchers, &bed->reader);
    watchers_destroy(bed->watchers);
    changes_destroy(bed->changes);
    free(bed);
}

static void note(struct bed *bed, const char *ns, const char *key, const char *owner,
                 const char *loser)
{
    struct change change = {
        .kind = loser == nullptr ? CHANGE_KIND_GRANTED : CHANGE_KIND_TRANSFERRED,
        .position = {.index = bed->index + 1, .place = changes_count(bed->changes)},
        .ns = slice_text(ns),
        .key = slice_text(key),
        .owner = slice_text(owner),
        .previous_owner = loser == nullptr ? slice_from(nullptr, 0) : slice_text(loser),
    };
    changes_add(bed->changes, &change);
}

/* The entry with what was noted. */
static void apply(struct bed *bed)
{
    watchers_applied(bed->watchers, ++bed->index, bed->changes);
    changes_clear(bed->changes);
}

static void apply_many(struct bed *bed, uint32_t count, const char *key)
{
    for (uint32_t i = 0; i < count; i++) {
        note(bed, "ns", key, "o", nullptr);
    }
    apply(bed);
}

static struct watcher *watch_from(struct bed *bed, uint64_t index)
{
    struct watch_position from = {.cluster = cluster, .index = index};
    struct watch watch = {.from = &from, .stream = bed};
    struct watcher *watcher = watchers_add(bed->watchers, &bed->reader, &watch);
    assert_non_null(watcher);
    return watcher;
}

static struct watcher *watch_now(struct bed *bed)
{
    struct watch watch = {.stream = bed};
    struct watcher *watcher = watchers_add(bed->watchers, &bed->reader, &watch);
    assert_non_null(watcher);
    return watcher;
}

static enum watch_step step(struct bed *bed)
{
    enum watch_step next;
    do {
        next = watchers_next(bed->watchers, bed->now_ns, &bed->part);
    } while (next == WATCH_STEP_REST);
    return next;
}

static void expect_part(struct bed *bed, uint32_t count, uint64_t resume_index)
{
    assert_int_equal(step(bed), WATCH_STEP_PART);
    assert_ptr_equal(bed->part.stream, bed);
    assert_ptr_equal(bed->part.reader, &bed->reader);
    assert_int_equal(bed->part.change_count, count);
    assert_int_equal(bed->part.position.index, resume_index);
    assert_memory_equal(&bed->part.position.cluster, &cluster, sizeof cluster);
}

UNIT(test_watchers__changes_come_in_order_to_whom_they_concern)
{
    static const struct {
        const char *ns;
        const char *prefix;
        const char *owner;
        const char *keys; /* what it is given */
    } cases[] = {
        {nullptr, nullptr, nullptr, "a1 a2 b1 a1 "}, {"one", nullptr, nullptr, "a1 a2 b1 "},
        {"one", "a", nullptr, "a1 a2 "},       {"two", "b", nullptr, ""},
        {nullptr, "a1", nullptr, "a1 a1 "},       {nullptr, nullptr, "me", "a2 b1 a1 "},
        {"one", nullptr, "you", "a1 a2 "},     {nullptr, nullptr, "m", ""},
    };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct bed *bed = bed_new();
        struct watch watch = {.stream = bed};
        watch.ns = cases[i].ns == nullptr ? watch.ns : slice_text(cases[i].ns);
        watch.prefix = cases[i].prefix == nullptr ? watch.prefix : slice_text(cases[i].prefix);
        watch.owner = cases[i].owner == nullptr ? watch.owner : slice_text(cases[i].owner);
        assert_non_null(watchers_add(bed->watchers, &bed->reader, &watch));
        expect_part(bed, 0, BEGIN_INDEX + 1);
        note(bed, "one", "a1", "you", nullptr);
        note(bed, "one", "a2", "you", "me"); /* the loser is told */
        apply(bed);
        apply(bed); /* nothing changed */
        note(bed, "one", "b1", "me", nullptr);
        apply(bed);
        note(bed, "two", "a1", "me", nullptr);
        apply(bed);
        char keys[32] = "";
        while (step(bed) == WATCH_STEP_PART) {
            for (uint32_t j = 0; j < bed->part.change_count; j++) {
                struct slice key = bed->part.changes[j].key;
                (void)strncat(keys, (const char *)key.base, key.len);
                (void)strncat(keys, " ", 2);
            }
        }
        assert_string_equal(keys, cases[i].keys);
        bed_end(bed);
    }
}

UNIT(test_watchers__resuming_sends_that_entry_whole)
{
    struct bed *bed = bed_new();
    struct watcher *watcher = watch_now(bed);
    expect_part(bed, 0, 101);
    apply_many(bed, 1, "a");
    apply_many(bed, WATCHERS_PART_MAX + 10, "b");
    apply_many(bed, 2, "c");
    expect_part(bed, WATCHERS_PART_MAX, 102); /* the connection breaks in the middle of 102 */
    watchers_remove(bed->watchers, watcher);
    watcher = watch_from(bed, 102);
    expect_part(bed, WATCHERS_PART_MAX, 102);
    assert_int_equal(bed->part.changes[0].position.index, 102);
    assert_int_equal(bed->part.changes[0].position.place, 0);
    expect_part(bed, 12, 104);
    assert_int_equal(step(bed), WATCH_STEP_NONE);
    /* All of it was seen: nothing comes twice. */
    watchers_remove(bed->watchers, watcher);
    watcher = watch_from(bed, 104);
    expect_part(bed, 0, 104);
    watchers_remove(bed->watchers, watcher);
    watcher = watch_from(bed, 103);
    expect_part(bed, 2, 104);
    bed_end(bed);
}

UNIT(test_watchers__a_node_that_lags_sends_nothing_older)
{
    struct bed *bed = bed_new();
    (void)watch_from(bed, 103);
    expect_part(bed, 0, 103);
    apply_many(bed, 1, "a");
    apply_many(bed, 1, "b");
    assert_int_equal(step(bed), WATCH_STEP_NONE);
    apply_many(bed, 1, "c");
    expect_part(bed, 1, 104);
    bed_end(bed);
}

UNIT(test_watchers__another_cluster_or_generation_lists_again)
{
    struct bed *bed = bed_new();
    apply_many(bed, 1, "a");
    struct watch_position from = {.cluster = cluster, .index = 101};
    struct watch watch = {.from = &from, .stream = bed};
    for (unsigned i = 0; i < 4; i++) {
        from.cluster = cluster;
        from.cluster.id[CLUSTER_ID_LEN - 1] = i == 1 ? 1 : 0;
        from.cluster.generation += i == 2 ? 1 : 0;
        from.cluster.generation_random += i == 3 ? 1 : 0;
        assert_non_null(watchers_add(bed->watchers, &bed->reader, &watch));
        assert_int_equal(step(bed), i == 0 ? WATCH_STEP_PART : WATCH_STEP_LIST_AGAIN);
        assert_ptr_equal(bed->part.stream, bed);
    }
    struct watchers_stats stats;
    watchers_stats(bed->watchers, &stats);
    assert_int_equal(stats.lists_again, 3);
    assert_int_equal(stats.watchers, 1);
    bed_end(bed);
}

UNIT(test_watchers__a_snapshot_sends_everybody_to_list_again)
{
    struct bed *bed = bed_new();
    (void)watch_now(bed);
    expect_part(bed, 0, 101);
    watchers_begin(bed->watchers, &cluster, 500);
    assert_int_equal(step(bed), WATCH_STEP_LIST_AGAIN);
    (void)watch_from(bed, 500); /* somebody may have seen half of it */
    assert_int_equal(step(bed), WATCH_STEP_LIST_AGAIN);
    (void)watch_from(bed, 501); /* after a list at 500, also if nothing ever happens again */
    expect_part(bed, 0, 501);
    bed_end(bed);
}

UNIT(test_watchers__65536_changes_are_remembered_and_not_one_more)
{
    struct bed *bed = bed_new();
    for (uint32_t i = 0; i < WATCHERS_HISTORY_MAX / 2; i++) {
        apply_many(bed, 2, "k");
    }
    (void)watch_from(bed, 101);
    expect_part(bed, WATCHERS_PART_MAX, 101 + WATCHERS_PART_MAX / 2);
    watchers_leave(bed->watchers, &bed->reader);
    apply_many(bed, 1, "k"); /* the oldest entry is forgotten whole */
    (void)watch_from(bed, 101);
    assert_int_equal(step(bed), WATCH_STEP_LIST_AGAIN);
    (void)watch_from(bed, 102);
    assert_int_equal(step(bed), WATCH_STEP_PART);
    struct watchers_stats stats;
    watchers_stats(bed->watchers, &stats);
    assert_int_equal(stats.history, WATCHERS_HISTORY_MAX - 1);
    bed_end(bed);
}

UNIT(test_watchers__long_names_fill_the_history_earlier)
{
    char key[KEY_LEN_MAX + 1];
    memset(key, 'k', KEY_LEN_MAX);
    key[KEY_LEN_MAX] = 0;
    struct bed *bed = bed_new();
    struct watchers_stats stats;
    for (uint32_t i = 0; i < WATCHERS_HISTORY_MAX / 256; i++) {
        apply_many(bed, 256, key);
        watchers_stats(bed->watchers, &stats);
        assert_true(stats.history_len <= WATCHERS_HISTORY_LEN_MAX);
    }
    assert_in_range(stats.history, WATCHERS_HISTORY_MAX / 2, WATCHERS_HISTORY_MAX - 1);
    bed_end(bed);
}

UNIT(test_watchers__an_entry_beyond_the_history_is_not_passed_over)
{
    struct bed *bed = bed_new();
    (void)watch_now(bed);
    expect_part(bed, 0, 101);
    apply_many(bed, WATCHERS_HISTORY_MAX + 1, "k");
    assert_int_equal(step(bed), WATCH_STEP_LIST_AGAIN);
    (void)watch_from(bed, 102);
    expect_part(bed, 0, 102);
    apply_many(bed, WATCHERS_HISTORY_MAX, "k");
    expect_part(bed, WATCHERS_PART_MAX, 102);
    bed_end(bed);
}

UNIT(test_watchers__who_sees_nothing_is_told_how_far_the_log_is)
{
    struct bed *bed = bed_new();
    struct watch watch = {.ns = slice_text("quiet"), .stream = bed};
    assert_non_null(watchers_add(bed->watchers, &bed->reader, &watch));
    expect_part(bed, 0, 101);
    for (uint32_t i = 1; i < WATCHERS_HISTORY_MAX / 4; i++) {
        apply_many(bed, 1, "k");
        assert_int_equal(step(bed), WATCH_STEP_NONE);
    }
    apply_many(bed, 1, "k");
    expect_part(bed, 0, bed->index + 1);
    assert_int_equal(step(bed), WATCH_STEP_NONE);
    bed_end(bed);
}

UNIT(test_watchers__more_than_1_mib_unread_waits_for_the_reader)
{
    struct bed *bed = bed_new();
    (void)watch_now(bed);
    expect_part(bed, 0, 101);
    watchers_sent(bed->watchers, &bed->reader, WATCHERS_BACKLOG_LEN_MAX, bed->now_ns);
    apply_many(bed, 1, "a");
    expect_part(bed, 1, 102);
    watchers_sent(bed->watchers, &bed->reader, 1, bed->now_ns);
    apply_many(bed, 1, "b");
    assert_int_equal(step(bed), WATCH_STEP_NONE);
    assert_int_equal(watchers_next_timer_ns(bed->watchers), T0 + WATCHERS_TIMEOUT_NS);
    watchers_written(bed->watchers, &bed->reader, 1, bed->now_ns);
    expect_part(bed, 1, 103);
    assert_int_equal(watchers_next_timer_ns(bed->watchers), UINT64_MAX);
    bed_end(bed);
}

UNIT(test_watchers__whoever_takes_nothing_for_1_s_is_slow)
{
    struct bed *bed = bed_new();
    (void)watch_now(bed);
    expect_part(bed, 0, 101);
    watchers_sent(bed->watchers, &bed->reader, 2 * WATCHERS_BACKLOG_LEN_MAX, bed->now_ns);
    bed->now_ns += WATCHERS_TIMEOUT_NS - 1;
    assert_int_equal(step(bed), WATCH_STEP_NONE);
    watchers_written(bed->watchers, &bed->reader, 1, bed->now_ns); /* it reads, but little */
    bed->now_ns += WATCHERS_TIMEOUT_NS - 1;
    assert_int_equal(step(bed), WATCH_STEP_NONE);
    bed->now_ns += 1;
    assert_int_equal(step(bed), WATCH_STEP_SLOW);
    assert_ptr_equal(bed->part.reader, &bed->reader);
    apply_many(bed, 1, "a");
    assert_int_equal(step(bed), WATCH_STEP_NONE); /* told once, and given nothing */
    struct watchers_stats stats;
    watchers_stats(bed->watchers, &stats);
    assert_int_equal(stats.slow, 1);
    bed_end(bed);
}

UNIT(test_watchers__the_history_does_not_wait_for_a_reader)
{
    struct bed *bed = bed_new();
    (void)watch_now(bed);
    expect_part(bed, 0, 101);
    watchers_sent(bed->watchers, &bed->reader, WATCHERS_BACKLOG_LEN_MAX + 1, bed->now_ns);
    apply_many(bed, 1, "a");
    apply_many(bed, WATCHERS_HISTORY_MAX, "b");
    assert_int_equal(step(bed), WATCH_STEP_NONE);
    watchers_written(bed->watchers, &bed->reader, WATCHERS_BACKLOG_LEN_MAX + 1, bed->now_ns);
    assert_int_equal(step(bed), WATCH_STEP_LIST_AGAIN);
    bed_end(bed);
}

UNIT(test_watchers__1024_may_watch_and_leave_together)
{
    struct bed *bed = bed_new();
    for (uint32_t i = 0; i < WATCHERS_MAX; i++) {
        (void)watch_now(bed);
    }
    struct watch watch = {.stream = bed};
    assert_null(watchers_add(bed->watchers, &bed->reader, &watch));
    watch.peer = true;
    struct watcher *peer = watchers_add(bed->watchers, &bed->reader, &watch);
    assert_non_null(peer);
    watchers_remove(bed->watchers, peer);
    for (uint32_t i = 0; i < WATCHERS_MAX; i++) {
        expect_part(bed, 0, 101);
    }
    apply_many(bed, 100, "k");
    for (uint32_t i = 0; i < WATCHERS_MAX; i++) {
        expect_part(bed, 100, 102);
    }
    watchers_leave(bed->watchers, &bed->reader);
    assert_int_equal(step(bed), WATCH_STEP_NONE);
    (void)watch_now(bed);
    bed_end(bed);
}

UNIT(test_watchers__a_long_look_rests)
{
    struct bed *bed = bed_new();
    apply_many(bed, WATCHERS_HISTORY_MAX, "k");
    struct watch_position from = {.cluster = cluster, .index = 101};
    struct watch watch = {.ns = slice_text("quiet"), .from = &from, .stream = bed};
    assert_non_null(watchers_add(bed->watchers, &bed->reader, &watch));
    unsigned rests = 0;
    while (watchers_next(bed->watchers, bed->now_ns, &bed->part) == WATCH_STEP_REST) {
        rests++;
    }
    assert_in_range(rests, 1, 16);
    assert_int_equal(bed->part.position.index, 102);
    bed_end(bed);
}

/* Connections break at any time, with parts on their way; whoever resumes from where its last part
 * said misses nothing and sees no change before an earlier one for the first time. */
UNIT(test_watchers__nothing_is_missed_however_often_it_breaks)
{
    for (uint64_t seed = 1; seed <= 200; seed++) {
        struct rng rng;
        rng_init(&rng, seed);
        struct bed *bed = bed_new();
        uint64_t resume = BEGIN_INDEX + 1;
        uint64_t due = 0;  /* the number of the change that is to come next */
        uint64_t made = 0; /* changes carry their numbers as keys */
        (void)watch_from(bed, resume);
        for (unsigned i = 0; i < 300 || due < made; i++) {
            for (uint64_t n = i < 300 ? rng_below(&rng, 4) * rng_below(&rng, 200) : 0; n > 0; n--) {
                char key[24];
                (void)snprintf(key, sizeof key, "%llu", (unsigned long long)made++);
                note(bed, "ns", key, "o", nullptr);
            }
            apply(bed);
            if (rng_chance(&rng, 300)) {
                watchers_leave(bed->watchers, &bed->reader);
                (void)watch_from(bed, resume);
            }
            if (step(bed) != WATCH_STEP_PART || rng_chance(&rng, 200)) {
                /* Nothing came, or it was lost on its way. */
                watchers_leave(bed->watchers, &bed->reader);
                (void)watch_from(bed, resume);
                continue;
            }
            for (uint32_t j = 0; j < bed->part.change_count; j++) {
                uint64_t number =
                    strtoull((const char *)bed->part.changes[j].key.base, nullptr, 10);
                assert_true(number <= due);
                due += number == due ? 1 : 0;
            }
            resume = bed->part.position.index;
        }
        bed_end(bed);
    }
}
