/* Renewals and news are apart: who waits for its renewal must not hold up the news that another
 * lease is lost. Whatever happens to an entry ends in settle(), which puts it where it belongs. */
#include "client/lease/lease_set.h"

#include <stdlib.h>
#include <string.h>

#include "client/lease/renew_batch.h"
#include "fsm/base/alloc.h"
#include "fsm/base/units.h"

#define RETRY_PARTS 20u  /* of the TTL */
#define EARLY_PARTS 100u /* that part of it is given up, as in held_lease.c */
#define AT_ONCE_NS  1u   /* has always passed */

static bool ends_before(const struct heap_node *a, const struct heap_node *b)
{
    return CONTAINER_OF_CONST(a, struct kept, end)->end_ns <
           CONTAINER_OF_CONST(b, struct kept, end)->end_ns;
}

void lease_set_init(struct lease_set *lease_set)
{
    *lease_set = (struct lease_set){0};
    tree_init(&lease_set->all);
    heap_init(&lease_set->ends, ends_before);
    list_init(&lease_set->news);
    list_init(&lease_set->late);
    renew_groups_init(lease_set);
}

/* --- entries ---------------------------------------------------------------------------------- */

static void forget(struct lease_set *lease_set, struct kept *kept)
{
    CHECK(kept->acquires == 0 && kept->renewal == 0);
    renew_batch_leave(lease_set, kept);
    tree_remove(&lease_set->all, &kept->node);
    heap_remove(&lease_set->ends, &kept->end);
    list_remove(&kept->news);
    list_remove(&kept->late);
    buf_deinit(&kept->id);
    buf_deinit(&kept->meta);
    buf_deinit(&kept->identity);
    free(kept);
}

void lease_set_deinit(struct lease_set *lease_set)
{
    struct tree_node *node;
    while ((node = tree_first(&lease_set->all)) != NULL) {
        forget(lease_set, CONTAINER_OF(node, struct kept, node));
    }
    heap_deinit(&lease_set->ends);
    heap_deinit(&lease_set->turns);
}

/* No namespace and no key has a zero byte. */
static void write_id(struct buf *id, struct slice ns, struct slice key)
{
    buf_append(id, ns.base, ns.len);
    buf_append_u8(id, 0);
    buf_append(id, key.base, key.len);
    buf_append_u8(id, 0);
}

struct kept *lease_set_find(const struct lease_set *lease_set, struct slice ns, struct slice key)
{
    struct buf id;
    buf_init(&id, ns.len + key.len + 2);
    write_id(&id, ns, key);
    struct tree_node *node = tree_find(&lease_set->all, buf_slice(&id));
    buf_deinit(&id);
    return node != NULL ? CONTAINER_OF(node, struct kept, node) : NULL;
}

static struct kept *find_or_create(struct lease_set *lease_set, struct slice ns, struct slice key)
{
    struct kept *kept = lease_set_find(lease_set, ns, key);
    if (kept != NULL) {
        return kept;
    }
    kept = xcalloc(1, sizeof *kept);
    held_lease_init(&kept->lease);
    buf_init(&kept->id, ns.len + key.len + 2);
    buf_init(&kept->meta, SIZE_MAX / 2);
    buf_init(&kept->identity, SIZE_MAX / 2);
    write_id(&kept->id, ns, key);
    kept->ns = slice_from(kept->id.base, ns.len);
    kept->key = slice_from(kept->id.base + ns.len + 1, key.len);
    tree_insert(&lease_set->all, &kept->node, buf_slice(&kept->id));
    heap_node_init(&kept->due);
    heap_node_init(&kept->end);
    list_init(&kept->news);
    list_init(&kept->late);
    kept->end_ns = UINT64_MAX;
    heap_insert(&lease_set->ends, &kept->end);
    return kept;
}

static bool is_held(const struct kept *kept)
{
    return kept->lease.state == HELD_LEASE_STATE_SAFE ||
           kept->lease.state == HELD_LEASE_STATE_JEOPARDY;
}

bool lease_set_believes(const struct kept *kept, uint64_t now_ns)
{
    return !kept->closed && held_lease_believes(&kept->lease, now_ns);
}

static uint64_t next_renewal_ns(const struct kept *kept)
{
    if (kept->renewal != 0 || kept->closed) {
        return UINT64_MAX;
    }
    if (is_held(kept) && kept->lapsed) {
        return 0;
    }
    uint64_t slot_ns = held_lease_renew_ns(&kept->lease, kept->slot_ns);
    bool retries = kept->retry_ns != 0 && slot_ns != UINT64_MAX; /* else there is nothing to ask */
    return retries ? min_u64(slot_ns, kept->retry_ns) : slot_ns;
}

static void settle(struct lease_set *lease_set, struct kept *kept)
{
    bool busy = kept->acquires > 0 || kept->renewal != 0 || kept->closed || kept->leftover != 0 ||
                kept->mark != KEPT_MARK_NONE;
    if (kept->lease.state == HELD_LEASE_STATE_NONE && !busy) {
        forget(lease_set, kept);
        return;
    }
    /* While it is closed its owner lets it go by itself. */
    uint64_t until_ns = kept->closed ? 0 : held_lease_until_ns(&kept->lease);
    kept->end_ns = until_ns != 0 ? until_ns : UINT64_MAX;
    heap_moved(&lease_set->ends, &kept->end);
    bool news = !kept->closed && held_lease_has_news(&kept->lease);
    if (news && !list_linked(&kept->news)) {
        list_append(&lease_set->news, &kept->news);
    } else if (!news) {
        list_remove(&kept->news);
    }
    if (kept->group != NULL) {
        renew_batch_schedule(lease_set, kept, next_renewal_ns(kept));
    }
}

/* What can't be believed any more is lost, whether its owner could be told of it or not: a listener
 * may take longer than a lease lasts, and a process may be stopped for as long. */
static void expire(struct lease_set *lease_set, uint64_t now_ns)
{
    struct heap_node *next;
    while ((next = heap_min(&lease_set->ends)) != NULL &&
           CONTAINER_OF(next, struct kept, end)->end_ns <= now_ns) {
        struct kept *kept = CONTAINER_OF(next, struct kept, end);
        held_lease_expire(&kept->lease, now_ns);
        kept->lapsed = false;
        settle(lease_set, kept);
    }
}

/* What was told does not count any more: the same state is news again. */
static void tell_again(struct kept *kept)
{
    kept->lease.told = HELD_LEASE_STATE_NONE;
}

/* --- writes ----------------------------------------------------------------------------------- */

static uint64_t ask(struct kept *kept, uint64_t sent_ns, uint64_t ttl_ms)
{
    bool alone = kept->lease.open_count == 0;
    kept->open_ttl_ms = alone ? ttl_ms : min_u64(kept->open_ttl_ms, ttl_ms);
    return held_lease_ask(&kept->lease, sent_ns, ttl_ms);
}

static uint64_t token_in(const struct outcome *outcome)
{
    return max_u64(outcome->token, outcome->holder.token);
}

/* Until it is answered a write counts as if it was done at once, but it may wait at the node for
 * longer than its TTL. One that was done before the lease was extended has no effect any more, and
 * one that is done later lasts for its TTL from then on. */
static void take_answer(struct kept *kept, const struct held_lease_answer *answer)
{
    enum outcome_kind kind = answer->outcome->kind;
    uint64_t ttl_ns = ms_to_ns(kept->open_ttl_ms);
    struct held_lease_answer placed = *answer;
    if (token_in(answer->outcome) != 0 && token_in(answer->outcome) < kept->named) {
        placed.position = (struct position){0}; /* maybe of a log that has ended, at a higher one */
    }
    held_lease_answered(&kept->lease, &placed);
    if (kind != OUTCOME_KIND_GRANTED && kind != OUTCOME_KIND_RENEWED &&
        kind != OUTCOME_KIND_REESTABLISHED) {
        return;
    }
    for (unsigned i = 0; i < kept->lease.open_count; i++) {
        struct held_lease_open *open = &kept->lease.open[i];
        open->until_ns = max_u64(open->until_ns, answer->sent_ns + ttl_ns - ttl_ns / EARLY_PARTS);
    }
}

/* --- answers ---------------------------------------------------------------------------------- */

static bool is_definite(const struct outcome *outcome)
{
    return outcome->kind != OUTCOME_KIND_UNKNOWN && outcome->kind != OUTCOME_KIND_UNAVAILABLE;
}

/* Within one cluster a larger token has a later place in the log. One with an earlier place comes
 * from a cluster that was made anew, where everything begins again but the tokens. Those of others
 * count as well: a grant may be heard of when somebody has taken the key since. An answer that
 * names none, for nobody has the key, says nothing of that: an older grant has a larger one. */
static void meet(struct kept *kept, const struct held_lease_answer *answer)
{
    const struct outcome *outcome = answer->outcome;
    uint64_t token = token_in(outcome);
    bool granted =
        outcome->kind == OUTCOME_KIND_GRANTED || outcome->kind == OUTCOME_KIND_REESTABLISHED;
    if (granted && token > kept->named && held_lease_is_later(kept->named_at, answer->position)) {
        kept->lease.position = (struct position){0};
    }
    if (token != 0 && token >= kept->named) {
        kept->named = token;
        kept->named_at = answer->position;
    }
}

/* It was not ours any more there: a grant that is not heard of yet may be older. */
static void doubt_grants(struct kept *kept, struct position position)
{
    if (kept->acquires > 0 && held_lease_is_later(position, kept->doubt)) {
        kept->doubt = position;
    }
}

static void note_absent(struct kept *kept, const struct held_lease_answer *answer)
{
    enum outcome_kind kind = answer->outcome->kind;
    if (kind == OUTCOME_KIND_GRACE || kind == OUTCOME_KIND_LAPSED) {
        doubt_grants(kept, answer->position);
    }
}

/* A definite answer to what was asked after it had ended has seen what an acquire did. */
static void note_settled(struct kept *kept, uint64_t number, const struct outcome *outcome)
{
    if (is_definite(outcome) && number > kept->unsettled) {
        kept->unsettled = 0;
    }
}

/* --- acquiring -------------------------------------------------------------------------------- */

/* Who reserved it may be closing it: that is no reason to wait for the same answer. */
enum lease_set_admission lease_set_admission(const struct lease_set *lease_set, struct slice ns,
                                             struct slice key)
{
    const struct kept *kept = lease_set_find(lease_set, ns, key);
    if (kept == NULL) {
        return LEASE_SET_ADMISSION_FREE;
    }
    if (kept->mark == KEPT_MARK_RESERVED || kept->mark == KEPT_MARK_CLAIMED) {
        return LEASE_SET_ADMISSION_RESERVED;
    }
    bool leaves = kept->leftover != 0 && !list_linked(&kept->late);
    return kept->closed || leaves || kept->mark == KEPT_MARK_ASKED ? LEASE_SET_ADMISSION_WAIT
                                                                   : LEASE_SET_ADMISSION_FREE;
}

struct kept *lease_set_acquire(struct lease_set *lease_set, const struct lease_set_wish *wish,
                               uint64_t *out_number)
{
    struct kept *kept = find_or_create(lease_set, wish->ns, wish->key);
    CHECK(!kept->closed && kept->mark == KEPT_MARK_NONE);
    kept->acquires++;
    kept->epoch = ++lease_set->epoch;
    *out_number = ask(kept, wish->sent_ns, wish->ttl_ms);
    settle(lease_set, kept);
    return kept;
}

static void replace(struct buf *bytes, struct slice with)
{
    if (with.base != NULL) {
        buf_clear(bytes);
        buf_append(bytes, with.base, with.len);
    }
}

static void end_acquire(struct lease_set *lease_set, struct kept *kept)
{
    CHECK(kept->acquires > 0);
    kept->acquires--;
    if (kept->acquires == 0) {
        /* Nothing that was granted from here is newer than the newest answer. */
        bool elsewhere = held_lease_is_later(kept->regranted, kept->lease.position);
        kept->retry_ns = elsewhere && is_held(kept) ? AT_ONCE_NS : kept->retry_ns;
        kept->regranted = (struct position){0};
        kept->doubt = (struct position){0};
    }
    kept->epoch = ++lease_set->epoch;
    if (kept->lease.state == HELD_LEASE_STATE_LOST) {
        tell_again(kept); /* the verdict of before is of no use */
    }
    settle(lease_set, kept);
}

static void take_grant(struct lease_set *lease_set, struct kept *kept,
                       const struct held_lease_answer *answer,
                       const struct lease_set_attached *attached)
{
    kept->granted = answer->outcome->token;
    kept->slot_ns = answer->sent_ns;
    bool doubted = is_held(kept) && held_lease_is_later(kept->doubt, answer->position);
    kept->retry_ns = doubted ? answer->sent_ns : 0;
    kept->lapsed = false;
    kept->leftover = 0; /* it was replaced by that */
    list_remove(&kept->late);
    if (attached != NULL) {
        replace(&kept->meta, attached->meta);
        replace(&kept->identity, attached->identity);
    }
    renew_batch_join(lease_set, kept, answer->ttl_ms);
}

void lease_set_acquired(struct lease_set *lease_set, struct kept *kept,
                        const struct held_lease_answer *answer,
                        const struct lease_set_attached *attached, uint64_t now_ns)
{
    const struct outcome *outcome = answer->outcome;
    if (!is_definite(outcome)) {
        bool unknown = outcome->kind == OUTCOME_KIND_UNKNOWN;
        lease_set_not_acquired(lease_set, kept, answer->number, unknown, now_ns);
        return;
    }
    expire(lease_set, now_ns);
    note_absent(kept, answer);
    meet(kept, answer);
    if (outcome->kind == OUTCOME_KIND_GRACE && is_held(kept)) {
        /* Nobody has it: the table has lost it, which its next renewal will find as well. */
        held_lease_not_done(&kept->lease, answer->number);
        kept->lapsed = true;
    } else {
        take_answer(kept, answer);
    }
    if (outcome->kind == OUTCOME_KIND_GRANTED && outcome->token > kept->granted) {
        take_grant(lease_set, kept, answer, attached);
    }
    note_settled(kept, answer->number, outcome);
    kept->token = kept->lease.token;
    end_acquire(lease_set, kept);
}

/* That somebody could not acquire it again says nothing of the lease that there is. Where it may
 * have been done the lease may end earlier than at its next renewal, or be a marker by now. */
void lease_set_not_acquired(struct lease_set *lease_set, struct kept *kept, uint64_t number,
                            bool unknown, uint64_t now_ns)
{
    expire(lease_set, now_ns);
    enum held_lease_state before = kept->lease.state;
    if (unknown) {
        held_lease_unknown(&kept->lease, number);
        kept->unsettled = kept->lease.asked;
        kept->retry_ns = is_held(kept) ? AT_ONCE_NS : kept->retry_ns;
    } else {
        held_lease_not_done(&kept->lease, number);
        kept->lease.state = before;
    }
    end_acquire(lease_set, kept);
}

/* --- releasing -------------------------------------------------------------------------------- */

bool lease_set_busy(const struct lease_set *lease_set, struct slice ns, struct slice key)
{
    const struct kept *kept = lease_set_find(lease_set, ns, key);
    return kept != NULL && (kept->acquires > 0 || kept->restoring || kept->closed);
}

struct kept *lease_set_release(struct lease_set *lease_set, struct slice ns, struct slice key)
{
    struct kept *kept = find_or_create(lease_set, ns, key);
    CHECK(!kept->closed && kept->acquires == 0);
    kept->closed = true;
    settle(lease_set, kept);
    return kept;
}

void lease_set_released(struct lease_set *lease_set, struct kept *kept, bool refused)
{
    kept->closed = false;
    if (!refused) {
        held_lease_let_go(&kept->lease);
        kept->unsettled = 0; /* whatever there was of ours went with it */
        kept->leftover = list_linked(&kept->late) ? 0 : kept->leftover;
        list_remove(&kept->late);
    }
    settle(lease_set, kept);
}

void lease_set_late_ended(struct lease_set *lease_set, struct kept *kept)
{
    kept->leftover = 0;
    settle(lease_set, kept);
}

/* --- reserving -------------------------------------------------------------------------------- */

struct kept *lease_set_ask_idle(struct lease_set *lease_set, struct slice ns, struct slice key)
{
    struct kept *kept = find_or_create(lease_set, ns, key);
    if (kept->acquires > 0 || kept->mark != KEPT_MARK_NONE) {
        return NULL;
    }
    kept->mark = KEPT_MARK_ASKED;
    settle(lease_set, kept);
    return kept;
}

void lease_set_reserve(struct lease_set *lease_set, struct kept *kept)
{
    CHECK(kept->mark == KEPT_MARK_ASKED && kept->acquires == 0);
    kept->mark = KEPT_MARK_RESERVED;
    settle(lease_set, kept);
}

void lease_set_unreserve(struct lease_set *lease_set, struct kept *kept)
{
    CHECK(kept->mark != KEPT_MARK_NONE);
    kept->mark = KEPT_MARK_NONE;
    settle(lease_set, kept);
}

void lease_set_claimed(struct lease_set *lease_set, struct kept *kept,
                       const struct held_lease_answer *answer, uint64_t now_ns)
{
    CHECK(kept->closed && kept->mark == KEPT_MARK_RESERVED);
    enum outcome_kind kind = answer->outcome->kind;
    if (kind == OUTCOME_KIND_GRANTED) {
        kept->mark = KEPT_MARK_CLAIMED;
    } else if (kind != OUTCOME_KIND_UNAVAILABLE) {
        /* Drawn this late it counts whatever was heard meanwhile: a refusal gives nothing back. */
        struct held_lease_answer numbered = *answer;
        numbered.number = ask(kept, answer->sent_ns, answer->ttl_ms);
        kept->acquires++;
        lease_set_acquired(lease_set, kept, &numbered, NULL, now_ns);
    }
    lease_set_released(lease_set, kept, kind != OUTCOME_KIND_GRANTED);
}

bool lease_set_is_claimed(const struct lease_set *lease_set, struct slice ns, struct slice key)
{
    const struct kept *kept = lease_set_find(lease_set, ns, key);
    return kept != NULL && kept->mark == KEPT_MARK_CLAIMED;
}

/* --- renewing --------------------------------------------------------------------------------- */

static void begin_renewal(struct lease_set *lease_set, struct kept *kept, uint64_t now_ns)
{
    kept->slot_ns = max_u64(kept->due_ns, now_ns);
    kept->restoring = kept->lapsed;
    kept->lapsed = false;
    kept->retry_ns = 0;
    kept->renewal = ask(kept, now_ns, kept->group->ttl_ms);
    settle(lease_set, kept);
}

unsigned lease_set_due(struct lease_set *lease_set, uint64_t now_ns, unsigned more_max,
                       struct lease_set_batch *batch)
{
    expire(lease_set, now_ns);
    const struct kept_group *group = renew_batch_of_batch(lease_set, batch, now_ns);
    unsigned more = 0;
    while (group != NULL && more < more_max && renew_batch_pick(group, now_ns, batch)) {
        begin_renewal(lease_set, batch->kept[batch->count - 1], now_ns);
        more++;
    }
    return more;
}

/* Is that our own lease under a token that an acquire of ours may have drawn? */
static bool is_ours_anew(const struct kept *kept, const struct outcome *outcome)
{
    if (outcome->kind == OUTCOME_KIND_RENEWED) { /* heard of in time, and extended too late */
        return !is_held(kept) && kept->lease.token != 0 && outcome->token > kept->lease.token;
    }
    return outcome->kind == OUTCOME_KIND_STALE && outcome->holder.state == LEASE_STATE_OWN &&
           outcome->holder.token > kept->lease.token &&
           (kept->acquires > 0 || kept->unsettled != 0);
}

/* The token of a lease that is ours by that answer, and that nobody here believes in, for it came
 * behind the deadline or behind a drop; 0: there is none. */
static uint64_t leftover_of(const struct kept *kept, const struct outcome *outcome, bool ours)
{
    bool left = !is_held(kept) && (ours || outcome->kind == OUTCOME_KIND_REESTABLISHED);
    return left ? token_in(outcome) : 0;
}

void lease_set_renewed(struct lease_set *lease_set, struct kept *kept,
                       const struct held_lease_answer *answer, uint64_t now_ns)
{
    CHECK(answer->number == kept->renewal);
    const struct outcome *outcome = answer->outcome;
    if (!is_definite(outcome)) {
        lease_set_not_renewed(lease_set, kept, outcome->kind == OUTCOME_KIND_UNKNOWN, now_ns);
        return;
    }
    expire(lease_set, now_ns);
    note_absent(kept, answer);
    bool ours = is_ours_anew(kept, outcome);
    if (ours && kept->acquires > 0 && (!is_held(kept) || kept->unsettled == 0)) {
        lease_set_not_renewed(lease_set, kept, false,
                              now_ns); /* the acquire will tell whose it is */
        return;
    }
    bool anew = is_held(kept) && ours;
    bool was_final = kept->lease.is_final;
    /* LAPSED to one that was to be established again: somebody had it since. */
    kept->lapsed = outcome->kind == OUTCOME_KIND_LAPSED && is_held(kept) && !kept->restoring;
    kept->renewal = 0;
    kept->restoring = false;
    if (kept->lapsed || anew) {
        held_lease_not_done(&kept->lease, answer->number);
        kept->token = anew ? outcome->holder.token : kept->token;
        kept->retry_ns = anew ? AT_ONCE_NS : kept->retry_ns;
    } else {
        meet(kept, answer);
        take_answer(kept, answer);
        kept->token = kept->lease.token;
    }
    note_settled(kept, answer->number, outcome);
    if (kept->lease.is_final && !was_final) {
        tell_again(kept); /* also where it was told lost before */
    }
    uint64_t leftover = leftover_of(kept, outcome, ours);
    if (leftover != 0) {
        kept->leftover = leftover;
        list_remove(&kept->late);
        list_append(&lease_set->late, &kept->late);
    }
    settle(lease_set, kept);
}

void lease_set_not_renewed(struct lease_set *lease_set, struct kept *kept, bool unknown,
                           uint64_t now_ns)
{
    uint64_t number = kept->renewal;
    uint64_t pause_ns = ms_to_ns(kept->group->ttl_ms) / RETRY_PARTS;
    if (unknown && kept->restoring) {
        kept->unsettled = kept->lease.asked;
    }
    kept->renewal = 0;
    kept->restoring = false;
    kept->retry_ns = now_ns + min_u64(pause_ns, LEASE_SET_RETRY_NS_MAX);
    if (unknown) {
        held_lease_unknown(&kept->lease, number);
    } else {
        held_lease_not_done(&kept->lease, number);
    }
    settle(lease_set, kept);
}

static void doubt(struct lease_set *lease_set, struct kept *kept, struct position position,
                  uint64_t now_ns)
{
    doubt_grants(kept, position);
    if (is_held(kept)) {
        kept->retry_ns = now_ns;
        settle(lease_set, kept);
    }
}

void lease_set_doubt(struct lease_set *lease_set, struct slice ns, struct slice key,
                     struct position position, uint64_t now_ns)
{
    struct kept *kept = lease_set_find(lease_set, ns, key);
    /* What is under way may be answered from a log that began anew, at a lower index. */
    bool open = kept != NULL && (kept->acquires > 0 || kept->renewal != 0);
    if (open || (kept != NULL && held_lease_is_later(position, kept->lease.position))) {
        doubt(lease_set, kept, position, now_ns);
    }
}

/* Its answer is numbered as if it was asked for now: it counts whatever is heard of after it from
 * before. */
void lease_set_taken(struct lease_set *lease_set, const struct lease_set_loss *loss,
                     uint64_t now_ns)
{
    struct kept *kept = lease_set_find(lease_set, loss->ns, loss->key);
    bool drawing = kept != NULL && (kept->acquires > 0 || kept->restoring || kept->unsettled != 0);
    if (kept == NULL || drawing || !is_held(kept) || loss->token <= kept->token) {
        lease_set_doubt(lease_set, loss->ns, loss->key, loss->position, now_ns);
        return;
    }
    const struct outcome outcome = {
        .kind = OUTCOME_KIND_LOST,
        .holder = {.owner = loss->owner, .state = LEASE_STATE_OWN, .token = loss->token},
    };
    const struct held_lease_answer answer = {
        .number = ask(kept, now_ns, kept->group->ttl_ms),
        .sent_ns = now_ns,
        .ttl_ms = kept->group->ttl_ms,
        .outcome = &outcome,
        .position = loss->position,
        .owner = (struct slice){0},
    };
    meet(kept, &answer);
    take_answer(kept, &answer);
    tell_again(kept); /* it may have been told lost before, but not for good */
    kept->lapsed = false;
    kept->retry_ns = 0;
    settle(lease_set, kept);
}

void lease_set_doubt_all(struct lease_set *lease_set, uint64_t now_ns)
{
    const struct position anywhere = {.index = UINT64_MAX};
    for (struct tree_node *node = tree_first(&lease_set->all); node != NULL;
         node = tree_next(node)) {
        doubt(lease_set, CONTAINER_OF(node, struct kept, node), anywhere, now_ns);
    }
}

void lease_set_regranted(struct lease_set *lease_set, struct slice ns, struct slice key,
                         struct position position, uint64_t now_ns)
{
    struct kept *kept = lease_set_find(lease_set, ns, key);
    if (kept == NULL || !held_lease_is_later(position, kept->lease.position)) {
        return;
    }
    if (kept->acquires == 0) {
        doubt(lease_set, kept, position, now_ns);
    } else if (held_lease_is_later(position, kept->regranted)) {
        kept->regranted = position; /* when they have ended it shows whose that was */
    }
}

/* --- telling ---------------------------------------------------------------------------------- */

bool lease_set_news(struct lease_set *lease_set, uint64_t now_ns, struct lease_set_event *out_event)
{
    expire(lease_set, now_ns);
    struct list *next = list_first(&lease_set->news);
    if (next == NULL) {
        return false;
    }
    struct kept *kept = CONTAINER_OF(next, struct kept, news);
    enum held_lease_state state;
    CHECK(held_lease_news(&kept->lease, now_ns, &state));
    bool succeeded = kept->lease.is_final && kept->named > kept->lease.token;
    *out_event = (struct lease_set_event){
        .kept = kept,
        .state = state,
        .token = kept->lease.told_token,
        .present_token = succeeded ? kept->named : 0,
        .epoch = kept->epoch,
        .is_final = kept->lease.is_final,
    };
    settle(lease_set, kept);
    return true;
}

uint64_t lease_set_news_ns(const struct lease_set *lease_set)
{
    const struct heap_node *next = heap_min(&lease_set->ends);
    if (!list_empty(&lease_set->news)) {
        return 0;
    }
    return next != NULL ? CONTAINER_OF_CONST(next, struct kept, end)->end_ns : UINT64_MAX;
}

struct kept *lease_set_drop(struct lease_set *lease_set, struct slice ns, struct slice key,
                            uint64_t epoch)
{
    struct kept *kept = lease_set_find(lease_set, ns, key);
    if (kept == NULL || kept->epoch != epoch || kept->acquires > 0 || kept->closed ||
        is_held(kept)) {
        return NULL;
    }
    kept->closed = true;
    held_lease_let_go(&kept->lease); /* whatever is answered from now on */
    settle(lease_set, kept);
    return kept;
}

void lease_set_dropped(struct lease_set *lease_set, struct kept *kept)
{
    kept->closed = false;
    settle(lease_set, kept);
}
