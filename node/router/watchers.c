/* The history is a ring of log entries, numbered consecutively. A watcher's position is such a
 * number and the index of a change in that entry. A position before the first entry is lost. So
 * trimming the history, restarting it, and resuming from an invalid position all end in LIST_AGAIN.
 *
 * A watcher is in the `busy` list while it may have changes to get, in `idle` when it has seen all,
 * and in neither while its reader's backlog is full. */
#include "node/router/watchers.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"

/* Most changes that one watchers_next() compares with filters: well below a millisecond of work. */
#define LOOK_MAX 16384u

/* A watcher without matching changes is sent an empty message with the current position each time
 * 1/PROGRESS_PER of the change history's capacity has been added, so that it can still resume. */
#define PROGRESS_PER 4u

/* While memory is scarce, a part ends once it has about this many bytes. Each change counts with
 * its names and CHANGE_HEAD_LEN. */
#define SCARCE_PART_LEN 4096u
#define CHANGE_HEAD_LEN 96u

struct history_entry {
    uint64_t index;
    uint32_t count; /* number of changes, at least 1 */
    size_t len;     /* bytes of the whole allocation, including the names */
    /* The log entry's lease changes. The strings that they point to follow the last change. */
    struct change changes[];
};

struct watcher {
    /* Link in the list of watchers that have work to do (watchers.busy), or in watchers.idle. */
    struct list link;
    /* Link in the list of all watchers on the same connection (struct watch_reader). */
    struct list of_reader;
    struct watch_reader *reader;
    void *stream;
    uint64_t at; /* number of the next history entry to examine */
    /* Index of the next change to examine, within the history entry that the watcher has
     * reached. */
    uint32_t place;
    uint64_t from_index; /* changes with a lower log index are not reported */
    /* At least one message, possibly empty, was produced for this watcher. */
    bool sent;
    /* How many changes had ever been added to the history when this watcher got its last
     * message. */
    uint64_t sent_count;
    uint64_t sent_len;
    /* The namespace to watch. It and the other two filters, the key prefix and the owner, point to
     * bytes stored right after this struct. */
    struct slice ns;
    struct slice prefix;
    struct slice owner;
};

struct watchers {
    struct cluster_identity cluster;
    uint64_t since_index; /* the history has every change from this log index on */
    uint64_t last_index;  /* log index of the last applied entry */

    /* Owned: the history of lease changes, one element per log entry with changes. It is a ring,
     * indexed by the element's running number modulo the ring's size. */
    struct history_entry *entries[WATCHERS_HISTORY_MAX];
    /* Running number of the oldest entry in the history of changes; numbers start at 1. */
    uint64_t first;
    uint64_t next;
    uint64_t count_total; /* changes ever added, including those dropped since */
    uint64_t len_total;
    uint64_t history_len_max;
    bool is_scarce;

    struct list busy;
    struct list idle;
    /* Connections with too much unread output, the earliest timeout first. */
    struct list full;
    struct change part[WATCHERS_PART_MAX];
    struct watchers_stats stats;
};

static struct history_entry **entry_slot(struct watchers *watchers, uint64_t number);
static size_t entry_len(const struct changes *changes);
static size_t names_len(const struct change *change);
static bool is_backlogged(const struct watchers *watchers, const struct watch_reader *reader);
static struct history_entry *entry_create(uint64_t index, const struct changes *changes,
                                          size_t len);
static struct slice keep_name(uint8_t **names, struct slice name);
static uint64_t entry_find(struct watchers *watchers, uint64_t index);
static void forget_first(struct watchers *watchers);
static void forget_all(struct watchers *watchers, uint64_t since_index);
static void wake_idle(struct watchers *watchers);
static uint32_t look(struct watchers *watchers, struct watcher *watcher, uint32_t *budget);
static bool is_for(const struct watcher *watcher, const struct change *change);
static bool wants_progress(const struct watchers *watchers, const struct watcher *watcher);
static void notify(struct watchers *watchers, struct watcher *watcher, uint32_t count,
                   struct watch_part *out_part);

struct watchers *watchers_create(void)
{
    struct watchers *watchers = xcalloc(1, sizeof *watchers);
    watchers->first = 1;
    watchers->next = 1;
    watchers->history_len_max = WATCHERS_HISTORY_LEN_MAX;
    list_init(&watchers->busy);
    list_init(&watchers->idle);
    list_init(&watchers->full);
    return watchers;
}

void watchers_destroy(struct watchers *watchers)
{
    if (watchers == nullptr) {
        return;
    }
    CHECK(watchers->stats.watchers == 0 && list_empty(&watchers->full));
    forget_all(watchers, 0);
    free(watchers);
}

void watchers_begin(struct watchers *watchers, const struct cluster_identity *cluster,
                    uint64_t index)
{
    watchers->cluster = *cluster;
    watchers->last_index = index;
    forget_all(watchers, index + 1);
}

void watchers_backdate(struct watchers *watchers, uint64_t index)
{
    watchers->since_index = min_u64(watchers->since_index, index + 1);
}

void watchers_limit_history(struct watchers *watchers, size_t len_max)
{
    watchers->history_len_max = min_u64(len_max, WATCHERS_HISTORY_LEN_MAX);
}

void watchers_set_scarce(struct watchers *watchers, bool is_scarce)
{
    watchers->is_scarce = is_scarce;
}

void watchers_applied(struct watchers *watchers, uint64_t index, const struct changes *changes)
{
    CHECK(index > watchers->last_index);
    watchers->last_index = index;
    uint32_t count = changes_count(changes);
    if (count == 0) {
        return;
    }
    size_t len = entry_len(changes);
    if (count > WATCHERS_HISTORY_MAX || len > watchers->history_len_max) {
        forget_all(watchers, index + 1);
        return;
    }
    while (watchers->stats.history + count > WATCHERS_HISTORY_MAX ||
           watchers->stats.history_len + len > watchers->history_len_max) {
        forget_first(watchers);
    }
    *entry_slot(watchers, watchers->next) = entry_create(index, changes, len);
    watchers->next++;
    watchers->stats.history += count;
    watchers->stats.history_len += len;
    watchers->count_total += count;
    watchers->len_total += len;
    wake_idle(watchers);
}

void watch_position_write(const struct watch_position *position,
                          uint8_t out_bytes[WATCH_POSITION_LEN])
{
    const uint64_t numbers[] = {position->cluster.generation, position->cluster.generation_random,
                                position->index};
    memcpy(out_bytes, position->cluster.id, CLUSTER_ID_LEN);
    for (unsigned i = 0; i < WATCH_POSITION_LEN - CLUSTER_ID_LEN; i++) {
        out_bytes[CLUSTER_ID_LEN + i] = (uint8_t)(numbers[i / 8] >> (8 * (i % 8)));
    }
}

bool watch_position_read(struct slice bytes, struct watch_position *out_position)
{
    if (bytes.len != WATCH_POSITION_LEN) {
        return false;
    }
    uint64_t numbers[3] = {0};
    for (unsigned i = 0; i < WATCH_POSITION_LEN - CLUSTER_ID_LEN; i++) {
        numbers[i / 8] |= (uint64_t)bytes.base[CLUSTER_ID_LEN + i] << (8 * (i % 8));
    }
    memcpy(out_position->cluster.id, bytes.base, CLUSTER_ID_LEN);
    out_position->cluster.generation = numbers[0];
    out_position->cluster.generation_random = numbers[1];
    out_position->index = numbers[2];
    return true;
}

bool watch_cluster_equal(const struct cluster_identity *a, const struct cluster_identity *b)
{
    return memcmp(a->id, b->id, CLUSTER_ID_LEN) == 0 && a->generation == b->generation &&
           a->generation_random == b->generation_random;
}

void watch_reader_init(struct watch_reader *reader)
{
    *reader = (struct watch_reader){0};
    list_init(&reader->watchers);
    list_init(&reader->full);
}

struct watcher *watchers_add(struct watchers *watchers, struct watch_reader *reader,
                             const struct watch *watch)
{
    if (watchers->stats.watchers >= WATCHERS_MAX && !watch->peer) {
        return nullptr;
    }
    struct watcher *watcher =
        xcalloc(1, sizeof *watcher + watch->ns.len + watch->prefix.len + watch->owner.len);
    uint8_t *names = (uint8_t *)(watcher + 1);
    watcher->ns = keep_name(&names, watch->ns);
    watcher->prefix = keep_name(&names, watch->prefix);
    watcher->owner = keep_name(&names, watch->owner);
    watcher->reader = reader;
    watcher->stream = watch->stream;
    watcher->at = watchers->next;
    watcher->from_index = watchers->last_index + 1;
    if (watch->from != nullptr) {
        bool known = watch->from->index >= watchers->since_index &&
                     watch_cluster_equal(&watch->from->cluster, &watchers->cluster);
        watcher->at = known ? entry_find(watchers, watch->from->index) : 0;
        watcher->from_index = watch->from->index;
    }
    list_init(&watcher->link);
    list_init(&watcher->of_reader);
    list_append(&reader->watchers, &watcher->of_reader);
    list_append(&watchers->busy, &watcher->link);
    watchers->stats.watchers++;
    return watcher;
}

void watchers_remove(struct watchers *watchers, struct watcher *watcher)
{
    list_remove(&watcher->link);
    list_remove(&watcher->of_reader);
    free(watcher);
    watchers->stats.watchers--;
}

void watchers_leave(struct watchers *watchers, struct watch_reader *reader)
{
    struct list *link;
    while ((link = list_first(&reader->watchers)) != nullptr) {
        watchers_remove(watchers, CONTAINER_OF(link, struct watcher, of_reader));
    }
    list_remove(&reader->full);
}

void watchers_sent(struct watchers *watchers, struct watch_reader *reader, size_t len,
                   uint64_t now_ns)
{
    reader->unread_len += len;
    if (is_backlogged(watchers, reader) && !list_linked(&reader->full)) {
        reader->full_ns = now_ns;
        list_append(&watchers->full, &reader->full);
    }
}

void watchers_written(struct watchers *watchers, struct watch_reader *reader, size_t len,
                      uint64_t now_ns)
{
    CHECK(len <= reader->unread_len);
    reader->unread_len -= len;
    if (!list_linked(&reader->full)) {
        return;
    }
    list_remove(&reader->full);
    if (is_backlogged(watchers, reader)) {
        reader->full_ns = now_ns;
        list_append(&watchers->full, &reader->full);
        return;
    }
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &reader->watchers)
    {
        struct watcher *watcher = CONTAINER_OF(link, struct watcher, of_reader);
        if (!list_linked(&watcher->link)) {
            list_append(&watchers->busy, &watcher->link);
        }
    }
}

enum watch_step watchers_next(struct watchers *watchers, uint64_t now_ns,
                              struct watch_part *out_part)
{
    if (watchers_next_timer_ns(watchers) <= now_ns) {
        struct list *link = list_pop(&watchers->full);
        struct watch_reader *reader = CONTAINER_OF(link, struct watch_reader, full);
        reader->slow = true;
        watchers->stats.slow++;
        *out_part = (struct watch_part){.reader = reader};
        return WATCH_STEP_SLOW;
    }
    uint32_t budget = LOOK_MAX;
    struct list *link;
    while ((link = list_first(&watchers->busy)) != nullptr) {
        struct watcher *watcher = CONTAINER_OF(link, struct watcher, link);
        list_remove(link);
        if (watcher->reader->slow || list_linked(&watcher->reader->full)) {
            continue; /* watchers_written brings it back */
        }
        *out_part = (struct watch_part){.reader = watcher->reader, .stream = watcher->stream};
        if (watcher->at < watchers->first) {
            watchers_remove(watchers, watcher);
            watchers->stats.lists_again++;
            return WATCH_STEP_LIST_AGAIN;
        }
        uint32_t count = look(watchers, watcher, &budget);
        bool seen_all = watcher->at == watchers->next;
        list_append(seen_all ? &watchers->idle : &watchers->busy, link);
        if (count > 0 || (seen_all && wants_progress(watchers, watcher))) {
            notify(watchers, watcher, count, out_part);
            return WATCH_STEP_PART;
        }
        if (budget == 0) {
            return WATCH_STEP_REST;
        }
    }
    return WATCH_STEP_NONE;
}

uint64_t watchers_next_timer_ns(const struct watchers *watchers)
{
    const struct list *link = list_first(&watchers->full);
    return link == nullptr
               ? UINT64_MAX
               : CONTAINER_OF_CONST(link, struct watch_reader, full)->full_ns + WATCHERS_TIMEOUT_NS;
}

void watchers_stats(const struct watchers *watchers, struct watchers_stats *out_stats)
{
    *out_stats = watchers->stats;
}

static struct history_entry **entry_slot(struct watchers *watchers, uint64_t number)
{
    return &watchers->entries[number % WATCHERS_HISTORY_MAX];
}

static size_t entry_len(const struct changes *changes)
{
    size_t len = sizeof(struct history_entry);
    for (uint32_t i = 0; i < changes_count(changes); i++) {
        struct change change = changes_get(changes, i);
        len += sizeof change + names_len(&change);
    }
    return len;
}

static size_t names_len(const struct change *change)
{
    return change->ns.len + change->key.len + change->owner.len + change->previous_owner.len +
           change->permit_key.len;
}

static bool is_backlogged(const struct watchers *watchers, const struct watch_reader *reader)
{
    return reader->unread_len > (watchers->is_scarce ? 0 : WATCHERS_BACKLOG_LEN_MAX);
}

static struct history_entry *entry_create(uint64_t index, const struct changes *changes, size_t len)
{
    struct history_entry *entry = xmalloc(len);
    entry->index = index;
    entry->count = changes_count(changes);
    entry->len = len;
    uint8_t *names = (uint8_t *)(entry->changes + entry->count);
    for (uint32_t i = 0; i < entry->count; i++) {
        struct change change = changes_get(changes, i);
        change.ns = keep_name(&names, change.ns);
        change.key = keep_name(&names, change.key);
        change.owner = keep_name(&names, change.owner);
        change.previous_owner = keep_name(&names, change.previous_owner);
        change.permit_key = keep_name(&names, change.permit_key);
        entry->changes[i] = change;
    }
    CHECK(names == (uint8_t *)entry + len);
    return entry;
}

/* Copies `name` to *names, advances that pointer, and returns the copy. An absent name stays
 * absent. */
static struct slice keep_name(uint8_t **names, struct slice name)
{
    if (name.base == nullptr) {
        return name;
    }
    uint8_t *base = *names;
    memcpy(base, name.base, name.len);
    *names += name.len;
    return slice_from(base, name.len);
}

/* Returns the number of the first history entry whose log index is at least `index`. */
static uint64_t entry_find(struct watchers *watchers, uint64_t index)
{
    uint64_t low = watchers->first;
    uint64_t high = watchers->next;
    while (low < high) {
        uint64_t middle = low + (high - low) / 2;
        if ((*entry_slot(watchers, middle))->index < index) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

static void forget_first(struct watchers *watchers)
{
    CHECK(watchers->first < watchers->next);
    struct history_entry **slot = entry_slot(watchers, watchers->first++);
    watchers->since_index = (*slot)->index + 1;
    watchers->stats.history -= (*slot)->count;
    watchers->stats.history_len -= (*slot)->len;
    free(*slot);
    *slot = nullptr;
}

/* Empties the history of changes. Also skips one running number, so that even a watcher that had
 * seen everything finds a gap, and its client is told to list the leases again. */
static void forget_all(struct watchers *watchers, uint64_t since_index)
{
    while (watchers->first < watchers->next) {
        forget_first(watchers);
    }
    watchers->next++;
    watchers->first++;
    watchers->since_index = since_index;
    wake_idle(watchers);
}

static void wake_idle(struct watchers *watchers)
{
    struct list *link;
    while ((link = list_pop(&watchers->idle)) != nullptr) {
        list_append(&watchers->busy, link);
    }
}

/* Advances the watcher through the history and copies the changes that match its filter into
 * watchers->part. Examines at most *budget changes, and subtracts them. Returns the number
 * copied. */
static uint32_t look(struct watchers *watchers, struct watcher *watcher, uint32_t *budget)
{
    uint32_t count = 0;
    size_t len = 0;
    size_t len_max = watchers->is_scarce ? SCARCE_PART_LEN : SIZE_MAX;
    while (*budget > 0 && watcher->at < watchers->next && count < WATCHERS_PART_MAX &&
           len < len_max) {
        const struct history_entry *entry = *entry_slot(watchers, watcher->at);
        const struct change *change = &entry->changes[watcher->place];
        if (entry->index >= watcher->from_index && is_for(watcher, change)) {
            watchers->part[count++] = *change;
            len += CHANGE_HEAD_LEN + names_len(change);
        }
        watcher->place++;
        if (watcher->place == entry->count) {
            watcher->place = 0;
            watcher->at++;
        }
        *budget -= 1;
    }
    return count;
}

static bool is_for(const struct watcher *watcher, const struct change *change)
{
    return (watcher->ns.base == nullptr || slice_equal(change->ns, watcher->ns)) &&
           slice_starts_with(change->key, watcher->prefix) &&
           (watcher->owner.base == nullptr || slice_equal(change->owner, watcher->owner) ||
            slice_equal(change->previous_owner, watcher->owner));
}

static bool wants_progress(const struct watchers *watchers, const struct watcher *watcher)
{
    return !watcher->sent ||
           watchers->count_total - watcher->sent_count >= WATCHERS_HISTORY_MAX / PROGRESS_PER ||
           watchers->len_total - watcher->sent_len >= watchers->history_len_max / PROGRESS_PER;
}

static void notify(struct watchers *watchers, struct watcher *watcher, uint32_t count,
                   struct watch_part *out_part)
{
    uint64_t index = watcher->at == watchers->next ? watchers->last_index + 1
                                                   : (*entry_slot(watchers, watcher->at))->index;
    out_part->position.cluster = watchers->cluster;
    out_part->position.index = max_u64(index, watcher->from_index);
    out_part->changes = watchers->part;
    out_part->change_count = count;
    watcher->sent = true;
    watcher->sent_count = watchers->count_total;
    watcher->sent_len = watchers->len_total;
    watchers->stats.changes += count;
}
