/* One ring of samples, and one ring for each kind of change. A visit merges the rings of changes by
 * the number that each change got on arrival. */
#include "node/api/dashboard/history.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/base/units.h"
#include "node/api/dashboard/dashboard_json.h"

#define KIND_COUNT (CHANGE_KIND_RESTORED + 1u)

struct stored_change {
    uint64_t number;
    uint64_t at_ms;
    struct change change; /* its slices point into `names` */
    uint8_t names[NAMESPACE_LEN_MAX + 2 * KEY_LEN_MAX + 2 * OWNER_LEN_MAX];
};

/* A count is that of all items ever stored. Item n of a ring is at the index n % its size. */
struct history {
    struct history_source source;
    uint64_t created_ns;
    uint64_t sample_due_ns;
    uint64_t sample_count;
    uint64_t change_count;
    uint64_t kind_counts[KIND_COUNT];
    struct history_sample samples[HISTORY_SAMPLES_MAX];
    struct stored_change changes[KIND_COUNT][HISTORY_CHANGES_MAX];
};

static uint64_t age_ms(const struct history *history, uint64_t now_ns);
static void copy_names(struct stored_change *stored);
static const struct stored_change *next_change(const struct history *history,
                                               uint64_t cursors[KIND_COUNT]);

struct history *history_create(const struct history_source *source, uint64_t now_ns)
{
    struct history *history = xcalloc(1, sizeof *history);
    history->source = *source;
    history->created_ns = now_ns;
    return history;
}

void history_destroy(struct history *history)
{
    free(history);
}

void history_turn(struct history *history, uint64_t now_ns)
{
    if (now_ns >= history->sample_due_ns) {
        history->sample_due_ns = now_ns + ms_to_ns(HISTORY_PERIOD_MS);
        history_read(history, now_ns,
                     &history->samples[history->sample_count++ % HISTORY_SAMPLES_MAX]);
    }
}

void history_add_changes(struct history *history, const struct changes *changes, uint64_t now_ns)
{
    uint64_t at_ms = age_ms(history, now_ns);
    for (uint32_t i = 0; i < changes_count(changes); i++) {
        struct change change = changes_get(changes, i);
        CHECK(change.kind < KIND_COUNT);
        if (dashboard_is_internal(change.ns)) {
            continue;
        }
        uint64_t idx = history->kind_counts[change.kind]++ % HISTORY_CHANGES_MAX;
        struct stored_change *stored = &history->changes[change.kind][idx];
        stored->number = history->change_count++;
        stored->at_ms = at_ms;
        stored->change = change;
        copy_names(stored);
    }
}

void history_read(const struct history *history, uint64_t now_ns, struct history_sample *out_sample)
{
    const uint64_t *counts = history->kind_counts;
    *out_sample = (struct history_sample){0};
    history->source.read(history->source.ctx, out_sample);
    out_sample->at_ms = age_ms(history, now_ns);
    out_sample->grants = counts[CHANGE_KIND_GRANTED] + counts[CHANGE_KIND_TRANSFERRED] +
                         counts[CHANGE_KIND_REGRANTED] + counts[CHANGE_KIND_REESTABLISHED];
    out_sample->releases = counts[CHANGE_KIND_RELEASED];
}

void history_visit(const struct history *history, uint64_t now_ns,
                   const struct history_visitor *visitor)
{
    uint64_t now_ms = age_ms(history, now_ns);
    uint64_t since_ms = sub_or_zero_u64(now_ms, HISTORY_SPAN_MS);
    for (uint64_t n = sub_or_zero_u64(history->sample_count, HISTORY_SAMPLES_MAX);
         n < history->sample_count; n++) {
        const struct history_sample *sample = &history->samples[n % HISTORY_SAMPLES_MAX];
        if (sample->at_ms >= since_ms) {
            visitor->on_sample(visitor->ctx, sample);
        }
    }
    uint64_t cursors[KIND_COUNT];
    for (unsigned kind = 0; kind < KIND_COUNT; kind++) {
        cursors[kind] = sub_or_zero_u64(history->kind_counts[kind], HISTORY_CHANGES_MAX);
    }
    for (const struct stored_change *stored; (stored = next_change(history, cursors)) != nullptr;) {
        if (stored->at_ms >= since_ms) {
            visitor->on_change(visitor->ctx, &stored->change,
                               sub_or_zero_u64(now_ms, stored->at_ms));
        }
    }
}

static uint64_t age_ms(const struct history *history, uint64_t now_ns)
{
    return ns_to_ms_floor(sub_or_zero_u64(now_ns, history->created_ns));
}

/* Copies the bytes of the change's names into `stored`, and points the change at the copies. */
static void copy_names(struct stored_change *stored)
{
    struct change *change = &stored->change;
    struct slice *names[] = {&change->ns, &change->key, &change->owner, &change->previous_owner,
                             &change->permit_key};
    size_t len = 0;
    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        struct slice *name = names[i];
        CHECK(name->len <= sizeof stored->names - len);
        if (name->base != nullptr) {
            name->base = memcpy(stored->names + len, name->base, name->len);
            len += name->len;
        }
    }
}

/* Returns the oldest change at any ring's cursor and advances that cursor, or NULL at the end. */
static const struct stored_change *next_change(const struct history *history,
                                               uint64_t cursors[KIND_COUNT])
{
    const struct stored_change *oldest = nullptr;
    for (unsigned kind = 0; kind < KIND_COUNT; kind++) {
        const struct stored_change *stored =
            &history->changes[kind][cursors[kind] % HISTORY_CHANGES_MAX];
        if (cursors[kind] < history->kind_counts[kind] &&
            (oldest == nullptr || stored->number < oldest->number)) {
            oldest = stored;
        }
    }
    if (oldest != nullptr) {
        cursors[oldest->change.kind]++;
    }
    return oldest;
}
