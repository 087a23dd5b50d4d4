/* Feeds changes into watchers.h, which decides what each watch gets, and delivers the resulting
 * parts. */
#include "node/dispatch/watch_hub.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/fsm.h"

/* How long the history of changes is kept after the last watch has ended. */
#define RETAINED_NS (600u * NS_PER_S)

/* Time budget for delivering changes to watches in one turn of the event loop. The rest waits for
 * the next turn. */
#define TURN_NS (5u * NS_PER_MS)

/* Takeovers come in bursts. After a lease was transferred to another owner, more transfers are
 * expected for this long. */
#define TAKEOVERS_NS (60u * NS_PER_S)

/* What a watcher that stops reading takes beside its connection and call, however short memory is:
 * one message, its block of output, and the least send buffer. */
#define STALLED_WATCH_LEN (18 * KIB)

struct watch_hub {
    struct dispatch_deps deps;
    const struct consistency *consistency;
    const struct change_source *source;
    /* Owned: the watches and the history of changes. NULL before the first watch; freed and NULL
     * again once there has been no watch for RETAINED_NS. */
    struct watchers *watchers;
    uint64_t watched_ns; /* when a watch was last open or requested */
    uint64_t takeovers_until_ns;
    size_t counted_len; /* see count_lasting() */
    /* No entry after this one has changed a lease of the local table; 0 before the first entry. So
     * a history that begins later can begin here. */
    uint64_t changed_index;
};

static bool is_watched(const struct watch_hub *hub);
static enum watch_step next_step(struct watch_hub *hub, struct watch_part *out_part);
static bool has_room_for_watch(struct watch_hub *hub);
static void count_lasting(struct watch_hub *hub);
static void record(struct watch_hub *hub, uint64_t index, const struct changes *changes);
static void begin_history(struct watch_hub *hub);
static enum status may_watch(struct watch_hub *hub);
static void carry(struct watch_hub *hub, enum watch_step step, const struct watch_part *part);

struct watch_hub *watch_hub_create(const struct dispatch_deps *deps,
                                   const struct consistency *consistency)
{
    struct watch_hub *hub = xcalloc(1, sizeof *hub);
    hub->deps = *deps;
    hub->consistency = consistency;
    return hub;
}

void watch_hub_destroy(struct watch_hub *hub)
{
    client_memory_remove(hub->deps.client_memory, CLIENT_USE_LASTING, hub->counted_len);
    watchers_destroy(hub->watchers);
    free(hub);
}

void watch_hub_set_source(struct watch_hub *hub, const struct change_source *source)
{
    CHECK(source->remote || !source->begun);
    hub->source = source;
    if (hub->watchers != nullptr) {
        begin_history(hub);
    }
}

enum status watch_hub_add(struct watch_hub *hub, struct dispatch_watch *watch,
                          const struct proto_request *asked, uint64_t now_ns)
{
    enum status st = may_watch(hub);
    if (st != STATUS_OK) {
        return st;
    }
    hub->watched_ns = max_u64(view_now_ns(hub->deps.view), now_ns);
    if (hub->watchers == nullptr) {
        hub->watchers = watchers_create();
        begin_history(hub);
    }
    if (hub->source->remote && !hub->source->begun) {
        return STATUS_NO_LEADER; /* the leader has not answered yet; the feed now subscribes */
    }
    if (!has_room_for_watch(hub)) {
        return STATUS_OVERLOADED;
    }
    struct watch_position from;
    bool resumes = asked->from.base != nullptr && watch_position_read(asked->from, &from);
    const struct watch wanted = {
        .ns = asked->op.ns,
        .prefix = asked->prefix,
        .owner = asked->op.owner,
        .from = resumes ? &from : nullptr,
        .peer = watch->peer,
        .stream = watch,
    };
    watch_reader_init(&watch->reader);
    return watchers_add(hub->watchers, &watch->reader, &wanted) == nullptr ? STATUS_OVERLOADED
                                                                           : STATUS_OK;
}

void watch_hub_written(struct watch_hub *hub, struct dispatch_watch *watch, size_t len,
                       uint64_t now_ns)
{
    if (hub->watchers != nullptr) {
        watchers_written(hub->watchers, &watch->reader, len, now_ns);
    }
}

void watch_hub_remove(struct watch_hub *hub, struct dispatch_watch *watch)
{
    if (hub->watchers != nullptr) {
        watchers_leave(hub->watchers, &watch->reader);
    }
}

void watch_hub_queued(struct watch_hub *hub, struct dispatch_watch *watch, size_t len)
{
    CHECK(hub->watchers != nullptr);
    watchers_sent(hub->watchers, &watch->reader, len, view_now_ns(hub->deps.view));
}

bool watch_hub_expects_takeovers(const struct watch_hub *hub)
{
    return view_now_ns(hub->deps.view) < hub->takeovers_until_ns && is_watched(hub);
}

bool watch_hub_has_history(const struct watch_hub *hub)
{
    return hub->watchers != nullptr;
}

void watch_hub_applied(struct watch_hub *hub, uint64_t index, const struct changes *changes)
{
    if (changes == nullptr || changes_count(changes) > 0 || hub->changed_index == 0) {
        hub->changed_index = index;
    }
    if (hub->watchers == nullptr || hub->source->remote) {
        return;
    }
    if (changes == nullptr) {
        watchers_begin(hub->watchers, fsm_identity(replica_fsm(hub->deps.replica)), index);
    } else {
        record(hub, index, changes);
    }
}

void watch_hub_received(struct watch_hub *hub, uint64_t index, const struct changes *changes)
{
    CHECK(hub->source->remote);
    if (hub->watchers != nullptr) {
        record(hub, index, changes);
    }
}

bool watch_hub_turn(struct watch_hub *hub)
{
    if (hub->watchers == nullptr) {
        return false;
    }
    bool unfinished = false;
    uint64_t end_ns = view_clock_ns(hub->deps.view) + TURN_NS;
    struct watch_part part;
    enum watch_step step;
    while ((step = next_step(hub, &part)) != WATCH_STEP_NONE) {
        carry(hub, step, &part);
        if (view_clock_ns(hub->deps.view) >= end_ns) {
            unfinished = true;
            break;
        }
    }
    if (is_watched(hub)) {
        hub->watched_ns = view_now_ns(hub->deps.view);
    } else if (view_now_ns(hub->deps.view) - hub->watched_ns >= RETAINED_NS) {
        watchers_destroy(hub->watchers);
        hub->watchers = nullptr;
    }
    count_lasting(hub);
    return unfinished;
}

uint64_t watch_hub_next_timer_ns(const struct watch_hub *hub)
{
    return hub->watchers == nullptr ? UINT64_MAX : watchers_next_timer_ns(hub->watchers);
}

void watch_hub_stats(const struct watch_hub *hub, struct watchers_stats *out_stats)
{
    *out_stats = (struct watchers_stats){0};
    if (hub->watchers != nullptr) {
        watchers_stats(hub->watchers, out_stats);
    }
}

static bool is_watched(const struct watch_hub *hub)
{
    struct watchers_stats stats;
    watch_hub_stats(hub, &stats);
    return stats.watchers > 0;
}

static enum watch_step next_step(struct watch_hub *hub, struct watch_part *out_part)
{
    watchers_set_scarce(hub->watchers,
                        !client_memory_has_room(hub->deps.client_memory, CLIENT_USE_OUTPUT));
    return watchers_next(hub->watchers, view_now_ns(hub->deps.view), out_part);
}

/* A node that has lent its budget has no other room for watchers that stall. */
static bool has_room_for_watch(struct watch_hub *hub)
{
    const struct client_memory *memory = hub->deps.client_memory;
    struct watchers_stats stats;
    watch_hub_stats(hub, &stats);
    count_lasting(hub);
    return memory->loan_len_max == 0 ||
           client_memory_admits_connection(memory, stats.watchers * STALLED_WATCH_LEN);
}

/* Counts the history in client_memory, and the part of a loan that is kept for the watchers. */
static void count_lasting(struct watch_hub *hub)
{
    struct client_memory *memory = hub->deps.client_memory;
    struct watchers_stats stats;
    watch_hub_stats(hub, &stats);
    size_t kept_len = min_u64(stats.watchers * STALLED_WATCH_LEN, client_memory_loan_len(memory));
    client_memory_recount(memory, CLIENT_USE_LASTING, &hub->counted_len,
                          stats.history_len + kept_len);
}

static void record(struct watch_hub *hub, uint64_t index, const struct changes *changes)
{
    watchers_limit_history(hub->watchers, hub->deps.client_memory->len_max / 4);
    watchers_applied(hub->watchers, index, changes);
    for (uint32_t i = 0; i < changes_count(changes); i++) {
        if (changes_get(changes, i).kind == CHANGE_KIND_TRANSFERRED) {
            hub->takeovers_until_ns = view_now_ns(hub->deps.view) + TAKEOVERS_NS;
            return;
        }
    }
}

/* Restarts the history of changes at the current position of the local lease table, or of the
 * leader's stream if that has begun. */
static void begin_history(struct watch_hub *hub)
{
    const struct change_source *source = hub->source;
    const struct fsm *fsm = replica_fsm(hub->deps.replica);
    if (!source->remote) {
        watchers_begin(hub->watchers, fsm_identity(fsm), fsm_index(fsm));
        if (hub->changed_index != 0) {
            watchers_backdate(hub->watchers, hub->changed_index);
        }
    } else if (source->begun) {
        watchers_begin(hub->watchers, &source->next.cluster, source->done_index);
    }
}

static enum status may_watch(struct watch_hub *hub)
{
    view_sync(hub->deps.view);
    if (view_replica(hub->deps.view)->state == REPLICA_STATE_EMPTY) {
        return STATUS_UNINITIALISED;
    }
    const struct fsm *fsm = replica_fsm(hub->deps.replica);
    if (view_replica(hub->deps.view)->state != REPLICA_STATE_RUNNING || fsm == nullptr) {
        return STATUS_CLOSING;
    }
    if (!consistency_is_ok(hub->consistency)) {
        return STATUS_QUARANTINED;
    }
    /* A restarted voter has a log, but has a table only once a leader has told it how much of that
     * log is committed. */
    const struct route *route = view_route(hub->deps.view);
    return route->has_table && route->table_loading ? STATUS_NO_LEADER : STATUS_OK;
}

static void carry(struct watch_hub *hub, enum watch_step step, const struct watch_part *part)
{
    struct dispatch_watch *watch = CONTAINER_OF(part->reader, struct dispatch_watch, reader);
    switch (step) {
    case WATCH_STEP_PART:
        watchers_sent(hub->watchers, part->reader, watch->on_changes(watch, part),
                      view_now_ns(hub->deps.view));
        return;
    case WATCH_STEP_LIST_AGAIN:
    case WATCH_STEP_SLOW:
        watchers_leave(hub->watchers, part->reader);
        watch->on_end(watch, step == WATCH_STEP_SLOW);
        return;
    case WATCH_STEP_NONE:
    case WATCH_STEP_REST:
        return;
    }
}
