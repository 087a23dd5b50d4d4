/* Forgets records that are too old or too many.
 *
 * By age: a tombstone, a purge, an idle owner or an inactive origin counts as forgotten as soon as
 * the clock passes its retention, and permanently: raising the retention brings nothing back.
 * Removal follows in batches and does not affect results. Code that finds such a record treats it
 * as gone, and the high-water marks of struct forgotten include the records that await removal.
 *
 * By count: a record beyond a limit is forgotten only when it is removed, oldest first. That
 * happens at once if a new record exceeded the limit, and in batches if the limit was lowered. */
#include "fsm/fsm_state.h"

/* The state of a scan for records that ended before `before_ms` and are still stored. */
struct waiting {
    const struct fsm *fsm;
    uint64_t before_ms;
    struct forgotten found;
};

static void sweep_leases(struct fsm *fsm);
static void sweep_tickets(struct fsm *fsm);
static void sweep_tombstones(struct fsm *fsm);
static void sweep_owners(struct fsm *fsm);
static void sweep_origins(struct fsm *fsm);
static void sweep_floors(struct fsm *fsm);
static bool silent_for_too_long(const struct fsm *fsm, const struct origin *origin);
static bool anything_waits(const struct fsm *fsm);
static struct forgotten look_at_waiting(const struct fsm *fsm);
static void look_under_mark(const struct mark *mark, struct waiting *waiting);
static void look_at_end(const struct lease *lease, struct waiting *waiting);
static bool on_tombstone(void *ctx, struct expiry_node *node);
static bool on_floor(void *ctx, struct expiry_node *node);
static bool on_namespace(void *ctx, struct expiry_node *node);
static bool on_lease(void *ctx, struct expiry_node *node);
static uint64_t past(uint64_t start_ms, uint64_t period_ms);

void fsm_forget_advance(struct fsm *fsm)
{
    const struct settings *settings = &fsm->settings;
    fsm->forgotten_before_ms = max_u64(
        fsm->forgotten_before_ms, sub_or_zero_u64(fsm->clock_ms, settings->tombstone_retention_ms));
    fsm->silent_before_ms = max_u64(fsm->silent_before_ms,
                                    sub_or_zero_u64(fsm->clock_ms, settings->origin_retention_ms));
}

uint64_t fsm_next_due_ms(const struct fsm *fsm)
{
    const struct settings *settings = &fsm->settings;
    const struct lease *lease = lease_table_first_due(&fsm->table);
    const struct origin *origin = origin_table_longest_silent(&fsm->origins);
    if (fsm->marks.count > 0 || anything_waits(fsm) ||
        fsm_forgotten_end(fsm, expiry_first_ms(&fsm->owners.idle)) ||
        (origin != nullptr && silent_for_too_long(fsm, origin)) ||
        fsm->table.tombstone_count > settings->tombstones_max ||
        fsm->origins.origins.count > settings->origins_max ||
        fsm->owners.departure_count > settings->tombstones_max) {
        return fsm->clock_ms;
    }
    uint64_t retention_ms = settings->tombstone_retention_ms;
    uint64_t next_ms = lease == nullptr ? EXPIRY_NEVER : past(lease_expiry_ms(lease), 0);
    next_ms = min_u64(next_ms, past(expiry_first_ms(&fsm->table.ages), retention_ms));
    next_ms = min_u64(next_ms, past(expiry_first_ms(&fsm->table.floors), retention_ms));
    next_ms = min_u64(next_ms, past(expiry_first_ms(&fsm->owners.idle), retention_ms));
    next_ms = min_u64(next_ms, past(expiry_first_ms(&fsm->tickets.due), 0));
    if (origin != nullptr) {
        next_ms = min_u64(next_ms, past(origin->seen_ms, settings->origin_retention_ms));
    }
    return next_ms;
}

/* Removes each kind of record in a batch whose size is the setting `removal_slice`, so that
 * applying an entry takes bounded time even if many expire together. */
void fsm_sweep(struct fsm *fsm)
{
    sweep_leases(fsm);
    sweep_tickets(fsm);
    sweep_tombstones(fsm);
    sweep_owners(fsm);
    sweep_origins(fsm);
    sweep_floors(fsm);
}

struct forgotten fsm_forgotten(const struct fsm *fsm)
{
    struct forgotten forgotten = fsm->table.forgotten;
    if (!anything_waits(fsm)) {
        return forgotten;
    }
    bool known = fsm->waiting_before_ms == fsm->forgotten_before_ms;
    struct forgotten waiting = known ? fsm->waiting : look_at_waiting(fsm);
    forgotten_add(&forgotten, waiting.until_ms, waiting.token);
    return forgotten;
}

/* Caches the latest end time and largest token of the records that are past their retention but
 * still stored. The cache stays valid until the retention cutoff moves: removing such a record
 * raises the table's own maxima, and an end that is already past the cutoff is never stored. */
void fsm_forgotten_refresh(struct fsm *fsm)
{
    if (anything_waits(fsm) && fsm->waiting_before_ms != fsm->forgotten_before_ms) {
        fsm->waiting = look_at_waiting(fsm);
        fsm->waiting_before_ms = fsm->forgotten_before_ms;
    }
}

bool fsm_forgotten_after(struct fsm *fsm, uint64_t token)
{
    if (fsm->table.forgotten.token > token) {
        return true;
    }
    fsm_forgotten_refresh(fsm);
    return fsm_forgotten(fsm).token > token;
}

struct origin *fsm_find_live_origin(struct fsm *fsm, uint64_t number)
{
    struct origin *origin = origin_find(&fsm->origins, number);
    if (origin != nullptr && silent_for_too_long(fsm, origin)) {
        origin_forget(&fsm->origins, origin);
        return nullptr;
    }
    return origin;
}

/* Removes a batch of leases that a purge or release_all has ended, oldest operation first, and then
 * a batch of expired leases in the order (expiry, namespace, key). */
static void sweep_leases(struct fsm *fsm)
{
    uint64_t slice = fsm->settings.removal_slice;
    struct lease *lease;
    for (uint64_t i = 0; i < slice && (lease = marks_first_lease(&fsm->marks)) != nullptr; i++) {
        fsm_lease_end_dead(fsm, lease);
    }
    for (uint64_t i = 0; i < slice; i++) {
        lease = lease_table_first_due(&fsm->table);
        if (lease == nullptr || lease_expiry_ms(lease) >= fsm->clock_ms) {
            break;
        }
        fsm_lease_end_dead(fsm, lease);
    }
}

static void sweep_tickets(struct fsm *fsm)
{
    for (uint64_t i = 0; i < fsm->settings.removal_slice && fsm_remove_expired_ticket(fsm); i++) {
    }
}

/* Removes a batch of tombstones (records of ended leases) that are too old or too many, and a batch
 * of departures (an owner's records of lost leases) that are too many. Old departures are removed
 * with their owner, in sweep_owners. */
static void sweep_tombstones(struct fsm *fsm)
{
    const struct settings *settings = &fsm->settings;
    for (uint64_t i = 0; i < settings->removal_slice; i++) {
        struct tombstone *tombstone = lease_table_oldest_tombstone(&fsm->table);
        if (tombstone == nullptr || (!fsm_forgotten_end(fsm, tombstone->ended_ms) &&
                                     fsm->table.tombstone_count <= settings->tombstones_max)) {
            break;
        }
        tombstone_forget(&fsm->table, tombstone);
    }
    for (uint64_t i = 0;
         i < settings->removal_slice && fsm->owners.departure_count > settings->tombstones_max;
         i++) {
        owner_index_forget_departure(&fsm->owners);
    }
}

/* Removes a batch of owners that have had no lease for longer than the retention. Each of their
 * records of lost leases counts towards the batch size. An owner that awaits removal does no harm:
 * renew_all may tell a client to list its leases again later than it could, but never too late. */
static void sweep_owners(struct fsm *fsm)
{
    for (uint64_t removed = 0; removed < fsm->settings.removal_slice; removed++) {
        struct owner *owner = owner_index_first_idle(&fsm->owners);
        if (owner == nullptr || !fsm_forgotten_end(fsm, owner_idle_ms(&fsm->owners, owner))) {
            break;
        }
        removed += owner->departure_count;
        owner_forget(&fsm->owners, &fsm->table, owner);
    }
}

static void sweep_origins(struct fsm *fsm)
{
    const struct settings *settings = &fsm->settings;
    for (uint64_t removed = 0; removed < settings->removal_slice; removed++) {
        struct origin *origin = origin_table_longest_silent(&fsm->origins);
        if (origin == nullptr || (!silent_for_too_long(fsm, origin) &&
                                  fsm->origins.origins.count <= settings->origins_max)) {
            break;
        }
        removed += origin->count;
        origin_forget(&fsm->origins, origin);
    }
}

/* Forgets purges that are older than the longest allowed grace period. Their time goes into the
 * table's latest forgotten end, from which a key with no recorded end counts as unowned, in case
 * longer grace periods are allowed later. */
static void sweep_floors(struct fsm *fsm)
{
    for (uint64_t i = 0; i < fsm->settings.removal_slice; i++) {
        struct expiry_node *node = expiry_first(&fsm->table.floors);
        uint64_t first_ms = expiry_first_ms(&fsm->table.floors);
        if (node == nullptr || !fsm_forgotten_end(fsm, first_ms)) {
            break;
        }
        forgotten_add(&fsm->table.forgotten, first_ms, 0);
        namespace_set_purged(&fsm->table, CONTAINER_OF(node, struct lease_namespace, floor_node),
                             0);
    }
}

static bool silent_for_too_long(const struct fsm *fsm, const struct origin *origin)
{
    return origin->seen_ms < fsm->silent_before_ms;
}

/* Returns true if something past the retention awaits removal: the record of an ended lease
 * (tombstone) or of a purge, or a lease that ended that long ago. */
static bool anything_waits(const struct fsm *fsm)
{
    const struct mark *mark = marks_first(&fsm->marks);
    return fsm_forgotten_end(fsm, expiry_first_ms(&fsm->table.ages)) ||
           fsm_forgotten_end(fsm, expiry_first_ms(&fsm->table.floors)) ||
           fsm_forgotten_end(fsm, expiry_first_ms(&fsm->table.due)) ||
           (mark != nullptr && fsm_forgotten_end(fsm, mark->set_ms));
}

static struct forgotten look_at_waiting(const struct fsm *fsm)
{
    struct waiting waiting = {.fsm = fsm, .before_ms = fsm->forgotten_before_ms};
    expiry_visit_due(&fsm->table.ages, waiting.before_ms, on_tombstone, &waiting);
    expiry_visit_due(&fsm->table.floors, waiting.before_ms, on_floor, &waiting);
    expiry_visit_due(&fsm->table.due, waiting.before_ms, on_namespace, &waiting);
    const struct list *link = fsm->marks.all.next;
    for (; link != &fsm->marks.all; link = link->next) {
        const struct mark *mark = CONTAINER_OF_CONST(link, struct mark, link);
        if (!fsm_forgotten_end(fsm, mark->set_ms)) {
            break; /* every later mark is within the retention too */
        }
        look_under_mark(mark, &waiting);
    }
    return waiting.found;
}

static void look_under_mark(const struct mark *mark, struct waiting *waiting)
{
    const struct list *head = &mark->ns->by_token;
    for (const struct list *link = head->next; link != head; link = link->next) {
        const struct lease *lease = CONTAINER_OF_CONST(link, struct lease, token_link);
        if (lease->token > mark->upto) {
            break;
        }
        if (mark_of(lease) == mark) {
            look_at_end(lease, waiting);
        }
    }
}

static void look_at_end(const struct lease *lease, struct waiting *waiting)
{
    struct tombstone_end end = fsm_dead_end(lease);
    CHECK(end.ended_ms < waiting->before_ms);
    if (!fsm_lease_traceless(waiting->fsm, lease)) {
        forgotten_add(&waiting->found, end.ended_ms, end.token);
    }
}

static bool on_tombstone(void *ctx, struct expiry_node *node)
{
    struct waiting *waiting = ctx;
    const struct tombstone *tombstone = tombstone_of_age_node(node);
    forgotten_add(&waiting->found, tombstone->ended_ms, tombstone->token);
    return true;
}

static bool on_floor(void *ctx, struct expiry_node *node)
{
    struct waiting *waiting = ctx;
    forgotten_add(&waiting->found,
                  CONTAINER_OF(node, struct lease_namespace, floor_node)->purged_ms, 0);
    return true;
}

static bool on_namespace(void *ctx, struct expiry_node *node)
{
    const struct waiting *waiting = ctx;
    const struct lease_namespace *ns = CONTAINER_OF(node, struct lease_namespace, due_node);
    expiry_visit_due(&ns->due, waiting->before_ms, on_lease, ctx);
    return true;
}

static bool on_lease(void *ctx, struct expiry_node *node)
{
    look_at_end(lease_of_due_node(node), ctx);
    return true;
}

/* Returns the first millisecond after the end of a period. */
static uint64_t past(uint64_t start_ms, uint64_t period_ms)
{
    return fsm_after_ms(fsm_after_ms(start_ms, period_ms), 1);
}
