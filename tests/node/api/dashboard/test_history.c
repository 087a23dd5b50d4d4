/* What the dashboard's history keeps, for how long, and in which order. */
#include "node/api/dashboard/history.h"

#include <string.h>

#include "fsm/base/units.h"
#include "tests/unit.h"

#define START_NS (7 * NS_PER_S)

struct seen {
    unsigned sample_count;
    uint64_t first_calls;
    uint64_t last_calls;
    unsigned change_count;
    struct change changes[2 * HISTORY_CHANGES_MAX];
    uint64_t ago_ms;
};

static uint64_t at(uint64_t ms)
{
    return START_NS + ms_to_ns(ms);
}

static void on_read(void *ctx, struct history_sample *out_sample)
{
    out_sample->calls = ++*(uint64_t *)ctx;
}

static void on_sample(void *ctx, const struct history_sample *sample)
{
    struct seen *seen = ctx;
    seen->first_calls = seen->sample_count++ == 0 ? sample->calls : seen->first_calls;
    seen->last_calls = sample->calls;
}

static void on_change(void *ctx, const struct change *change, uint64_t ago_ms)
{
    struct seen *seen = ctx;
    assert_true(seen->change_count < 2 * HISTORY_CHANGES_MAX);
    seen->changes[seen->change_count++] = *change;
    seen->ago_ms = ago_ms;
}

static struct seen visit(const struct history *history, uint64_t ms)
{
    struct seen seen = {0};
    history_visit(history, at(ms), &(struct history_visitor){on_sample, on_change, &seen});
    return seen;
}

static void add(struct history *history, struct change change, uint64_t ms)
{
    struct changes *changes = changes_create();
    changes_add(changes, &change);
    history_add_changes(history, changes, at(ms));
    changes_destroy(changes);
}

static struct change change_of(enum change_kind kind, uint64_t token)
{
    struct slice name = slice_text("name");
    return (struct change){.kind = kind, .ns = name, .key = name, .owner = name, .token = token};
}

UNIT(test_history__reads_once_in_a_period_and_keeps_the_span)
{
    uint64_t reads = 0;
    struct history *history = history_create(&(struct history_source){on_read, &reads}, at(0));
    history_turn(history, at(0));
    history_turn(history, at(HISTORY_PERIOD_MS - 1));
    assert_int_equal(reads, 1);
    uint64_t end_ms = 2 * (uint64_t)HISTORY_SPAN_MS;
    for (uint64_t ms = HISTORY_PERIOD_MS; ms <= end_ms; ms += 100) {
        history_turn(history, at(ms));
    }
    assert_int_equal(reads, end_ms / HISTORY_PERIOD_MS + 1);
    struct seen seen = visit(history, end_ms);
    assert_int_equal(seen.sample_count, HISTORY_SAMPLES_MAX);
    assert_int_equal(seen.first_calls, reads - HISTORY_SAMPLES_MAX + 1);
    assert_int_equal(seen.last_calls, reads);
    assert_int_equal(visit(history, end_ms + 1).sample_count, HISTORY_SAMPLES_MAX - 1);
    history_destroy(history);
}

UNIT(test_history__a_flood_evicts_only_its_own_kind_and_is_counted)
{
    uint64_t reads = 0;
    struct history *history = history_create(&(struct history_source){on_read, &reads}, at(0));
    add(history, change_of(CHANGE_KIND_TRANSFERRED, 1), 0);
    for (uint64_t token = 2; token <= 1000; token++) {
        add(history, change_of(token == 990 ? CHANGE_KIND_RELEASED : CHANGE_KIND_GRANTED, token),
            0);
    }
    struct seen seen = visit(history, 0);
    assert_int_equal(seen.change_count, HISTORY_CHANGES_MAX + 2);
    assert_int_equal(seen.changes[0].token, 1);
    for (unsigned i = 1; i < seen.change_count; i++) {
        assert_int_equal(seen.changes[i].token, 1000 - HISTORY_CHANGES_MAX - 1 + i);
    }
    struct history_sample sample;
    history_read(history, at(5), &sample);
    assert_int_equal(sample.grants, 999);
    assert_int_equal(sample.releases, 1);
    assert_int_equal(sample.at_ms, 5);
    history_destroy(history);
}

UNIT(test_history__keeps_the_longest_names_for_the_span)
{
    uint8_t bytes[KEY_LEN_MAX + 3];
    for (size_t i = 0; i < sizeof bytes; i++) {
        bytes[i] = (uint8_t)('a' + i % 26);
    }
    const struct change change = {.kind = CHANGE_KIND_TRANSFERRED,
                                  .ns = slice_from(bytes, NAMESPACE_LEN_MAX),
                                  .key = slice_from(bytes + 1, KEY_LEN_MAX),
                                  .owner = slice_from(bytes + 2, OWNER_LEN_MAX),
                                  .previous_owner = slice_from(bytes + 3, OWNER_LEN_MAX)};
    struct history *history = history_create(&(struct history_source){on_read, nullptr}, at(0));
    add(history, change, 10);
    struct seen seen = visit(history, 10 + HISTORY_SPAN_MS);
    assert_int_equal(seen.change_count, 1);
    assert_int_equal(seen.ago_ms, HISTORY_SPAN_MS);
    assert_true(slice_equal(seen.changes[0].ns, change.ns));
    assert_true(slice_equal(seen.changes[0].key, change.key));
    assert_true(slice_equal(seen.changes[0].owner, change.owner));
    assert_true(slice_equal(seen.changes[0].previous_owner, change.previous_owner));
    assert_int_equal(visit(history, 11 + HISTORY_SPAN_MS).change_count, 0);
    history_destroy(history);
}
