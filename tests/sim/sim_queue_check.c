/* The check keeps its own list of the jobs that have a lease, which it updates from the changes,
 * and computes all sums from that. Tickets cause no changes, so it reads those from the state
 * machine after each entry. */
#include "tests/sim/sim_queue_check.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "tests/sim/sim_faults.h"
#include "tests/sim/sim_queues.h"

#define HOLDERS_MAX 256u
#define PLACES_MAX  512u
#define CALM_NS     (500 * SIM_MS) /* until what went wrong before is dealt with */
#define PROMPT_NS   (300 * SIM_MS) /* less than the shortest time between a ticket's renewals */

/* A ticket in the queue of one key. */
struct place {
    const struct sim_job *job;
    uint64_t number;
    unsigned need; /* which of the job's keys it is */
};

struct places {
    struct place items[PLACES_MAX];
    unsigned count;
};

/* What a job wants of one key. */
struct need {
    struct slice key;
    uint64_t weight;
    uint64_t limit;
};

struct sim_queue_check {
    struct sim *sim;
    const struct fsm *fsm; /* borrowed while an entry is checked, like `key` */
    struct slice key;
    const struct sim_job *holders[HOLDERS_MAX];
    unsigned holder_count;
    struct places before; /* as of the previous entry */
    struct places after;
    uint64_t fitting;       /* the number of the oldest ticket while it fits; otherwise 0 */
    uint64_t fitting_ns;    /* since when */
    uint64_t fitting_index; /* since which entry */
};

static bool on_lease(void *ctx, const struct lease_view *view);
static bool on_queue(void *ctx, struct slice key, const struct key_view *view);
static bool on_share(void *ctx, const struct share_view *view);
static bool check_used(void *ctx, struct slice key, const struct key_view *view);
static void follow(struct sim_queue_check *check, const struct change *change);
static void check_grant(const struct sim_queue_check *check, const struct sim_job *job);
static void check_progress(struct sim_queue_check *check);
static bool is_overdue(const struct sim *sim, uint64_t since_ns);
static uint64_t used_of(const struct sim_queue_check *check, struct slice key);
static const struct place *find_place(const struct places *places, const struct sim_job *job,
                                      unsigned need);

/* Need 0 is the job's own key, and the others are its permits. */
static struct need need_of(const struct sim_job *job, unsigned idx)
{
    const struct permit *permit = idx == 0 ? nullptr : &job->permits[idx - 1];
    return (struct need){
        .key = slice_text(job->names[idx]),
        .weight = permit == nullptr || permit->exclusive ? PERMIT_ALL : permit->weight,
        .limit = permit == nullptr || permit->limit == 0 ? PERMIT_ALL : permit->limit,
    };
}

void sim_queue_check_create(struct sim *sim)
{
    sim->queue_check = xcalloc(1, sizeof *sim->queue_check);
    sim->queue_check->sim = sim;
}

void sim_queue_check_destroy(struct sim *sim)
{
    free(sim->queue_check);
}

void sim_queue_check_applied(struct sim *sim, const struct fsm *fsm, const struct changes *changes)
{
    if (!sim->config.queues || sim->forked) {
        return;
    }
    struct sim_queue_check *check = sim->queue_check;
    const struct fsm_filter all = {.ns = slice_text(SIM_QUEUES_NS)};
    check->fsm = fsm;
    check->after.count = 0;
    fsm_query_queues(fsm, &all, fsm_clock_ms(fsm), on_queue, check);
    if (changes == nullptr) {
        check->holder_count = 0;
        fsm_query_list(fsm, &all, fsm_clock_ms(fsm), on_lease, check);
    }
    for (uint32_t i = 0; changes != nullptr && i < changes_count(changes); i++) {
        struct change change = changes_get(changes, i);
        if (slice_equal(change.ns, all.ns)) {
            follow(check, &change);
        }
    }
    fsm_query_queues(fsm, &all, fsm_clock_ms(fsm), check_used, check);
    check_progress(check);
    check->before.count = check->after.count;
    memcpy(check->before.items, check->after.items, check->after.count * sizeof(struct place));
}

static bool on_lease(void *ctx, const struct lease_view *view)
{
    struct sim_queue_check *check = ctx;
    CHECK(check->holder_count < HOLDERS_MAX);
    check->holders[check->holder_count++] = sim_queues_job(check->sim, view->owner);
    return true;
}

static bool on_queue(void *ctx, struct slice key, const struct key_view *)
{
    struct sim_queue_check *check = ctx;
    const struct share_filter filter = {.ns = slice_text(SIM_QUEUES_NS), .key = key};
    check->key = key;
    fsm_query_shares(check->fsm, &filter, fsm_clock_ms(check->fsm), on_share, check);
    return true;
}

static bool on_share(void *ctx, const struct share_view *view)
{
    struct sim_queue_check *check = ctx;
    const struct sim_job *job = sim_queues_job(check->sim, view->owner);
    for (unsigned need = 0; view->waiting && need <= job->permit_count; need++) {
        if (slice_equal(need_of(job, need).key, check->key)) {
            CHECK(check->after.count < PLACES_MAX);
            check->after.items[check->after.count++] = (struct place){job, view->number, need};
        }
    }
    return true;
}

static bool check_used(void *ctx, struct slice key, const struct key_view *view)
{
    const struct sim_queue_check *check = ctx;
    if (view->used != used_of(check, key)) {
        sim_fail(check->sim, "Q3: %.*s has used %llu, and its leases have %llu", (int)key.len,
                 (const char *)key.base, (unsigned long long)view->used,
                 (unsigned long long)used_of(check, key));
    }
    return true;
}

/* Updates the list of holders by one change. No job takes a lease over, and a job that is granted
 * its own lease again asks for nothing new. */
static void follow(struct sim_queue_check *check, const struct change *change)
{
    struct sim *sim = check->sim;
    const struct sim_job *job = sim_queues_job(sim, change->owner);
    if (change->kind == CHANGE_KIND_GRANTED) {
        check_grant(check, job);
        (void)on_lease(check, &(struct lease_view){.owner = change->owner});
    }
    if (change->kind == CHANGE_KIND_GRANTED || change->kind == CHANGE_KIND_REGRANTED) {
        return;
    }
    if (sim_faults_clocks_good(sim) && sim->clock.now_ns < job->believes_until_ns) {
        sim_fail(sim, "P3: the lease of %s is %s while its holder counts on it", job->owner,
                 change_kind_name(change->kind));
    }
    for (unsigned i = 0; i < check->holder_count; i++) {
        if (check->holders[i] == job) {
            check->holders[i] = check->holders[--check->holder_count];
        }
    }
}

/* A ticket counts as being in the way if it stood in the queue both before and after the entry. */
static void check_grant(const struct sim_queue_check *check, const struct sim_job *job)
{
    if (job->asking_ns == 0 && !job->in_doubt) {
        sim_fail(check->sim, "Q6: %s is granted, and does not ask", job->owner);
    }
    const struct place *own = find_place(&check->before, job, 0);
    for (unsigned idx = 0; idx <= job->permit_count; idx++) {
        struct need need = need_of(job, idx);
        uint64_t used = used_of(check, need.key);
        if (used + need.weight > need.limit) {
            sim_fail(check->sim, "%s: %s is granted %s, which has used %llu",
                     used >= PERMIT_ALL || need.weight == PERMIT_ALL ? "Q1" : "Q2", job->owner,
                     job->names[idx], (unsigned long long)used);
        }
        for (unsigned i = 0; job->fair && i < check->after.count; i++) {
            const struct place *place = &check->after.items[i];
            const struct place *before = find_place(&check->before, place->job, place->need);
            struct need theirs = need_of(place->job, place->need);
            if (before != nullptr && before->number == place->number && place->job != job &&
                (own == nullptr || place->number < own->number) &&
                slice_equal(theirs.key, need.key)) {
                used += theirs.weight;
                need.limit = min_u64(need.limit, theirs.limit);
            }
        }
        if (used + need.weight > need.limit) {
            sim_fail(check->sim, "Q4: %s is granted %s ahead of an older ticket", job->owner,
                     job->names[idx]);
        }
    }
}

static void check_progress(struct sim_queue_check *check)
{
    struct sim *sim = check->sim;
    const struct place *oldest = nullptr;
    for (unsigned i = 0; i < check->after.count; i++) {
        const struct place *place = &check->after.items[i];
        oldest = oldest == nullptr || place->number < oldest->number ? place : oldest;
        if (is_overdue(sim, place->job->left_ns)) {
            sim_fail(sim, "Q5: %s has left, and its ticket stays", place->job->owner);
        }
    }
    bool fits = oldest != nullptr;
    for (unsigned idx = 0; fits && idx <= oldest->job->permit_count; idx++) {
        struct need need = need_of(oldest->job, idx);
        fits = used_of(check, need.key) + need.weight <= need.limit;
    }
    if (!fits || check->fitting != oldest->number) {
        check->fitting = fits ? oldest->number : 0;
        check->fitting_ns = sim->clock.now_ns;
        check->fitting_index = fsm_index(check->fsm);
        return;
    }
    const struct sim_job *job = oldest->job;
    if (is_overdue(sim, job->asking_ns) && is_overdue(sim, check->fitting_ns) &&
        (!sim_reads_own_table(job->node) ||
         fsm_index(replica_fsm(job->node->replica)) >= check->fitting_index)) {
        sim_fail(sim, "Q5: %s has the oldest ticket, which fits, and is not granted", job->owner);
    }
}

/* True if something that began at `since_ns`, while nothing was wrong, should be over by now. */
static bool is_overdue(const struct sim *sim, uint64_t since_ns)
{
    return since_ns > sim->disturbed_ns + CALM_NS && sim->clock.now_ns > since_ns + PROMPT_NS;
}

static uint64_t used_of(const struct sim_queue_check *check, struct slice key)
{
    uint64_t used = 0;
    for (unsigned i = 0; i < check->holder_count; i++) {
        for (unsigned idx = 0; idx <= check->holders[i]->permit_count; idx++) {
            struct need need = need_of(check->holders[i], idx);
            used += slice_equal(need.key, key) ? need.weight : 0;
        }
    }
    return used;
}

static const struct place *find_place(const struct places *places, const struct sim_job *job,
                                      unsigned need)
{
    for (unsigned i = 0; i < places->count; i++) {
        if (places->items[i].job == job && places->items[i].need == need) {
            return &places->items[i];
        }
    }
    return nullptr;
}
