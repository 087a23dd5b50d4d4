/* The contract, as rules on the table before and after a step. Section numbers are those of
 * docs/protocol.md. The first parts say what each command must answer and change. The last part
 * checks the promises, on which callers rely whatever those parts say. */
#include <string.h>

#include "fsm/fsm_state.h"
#include "fsm/snapshot/invariants.h"
#include "tests/search/leases/world.h"

static bool is_held_by(const struct seen_lease *lease, unsigned owner)
{
    return lease->state != 0 && lease->owner == owner;
}

static bool is_grant(enum outcome_kind kind)
{
    return kind == OUTCOME_KIND_GRANTED || kind == OUTCOME_KIND_REESTABLISHED;
}

static bool is_set_op(enum op_kind op)
{
    return op == OP_KIND_RENEW_ALL || op == OP_KIND_RELEASE_ALL || op == OP_KIND_PURGE;
}

static void require_table(const struct world *world, const struct table *expected, const char *rule)
{
    const struct table *table = &world->table;
    search_require(memcmp(table->leases, expected->leases, sizeof table->leases) == 0 &&
                       memcmp(table->tickets, expected->tickets, sizeof table->tickets) == 0,
                   rule);
}

/* --- 1.6: room */

static uint64_t permits_on(const struct table *table, unsigned key)
{
    uint64_t sum = 0;
    for (unsigned other = 0; other < KEYS; other++) {
        sum += table->leases[other].weights[key];
    }
    return sum;
}

/* Returns the caller's ticket if the request continues it, and otherwise NULL. */
static const struct seen_ticket *continued_ticket(const struct attempt *attempt,
                                                  const struct table *table)
{
    const struct seen_ticket *ticket = &table->tickets[attempt->step->key][attempt->owner];
    uint64_t asked[KEYS] = {0};
    for (unsigned i = 0; i < NEEDS_MAX; i++) {
        asked[attempt->step->needs[i].key] += attempt->step->needs[i].weight;
    }
    return ticket->number != 0 && memcmp(asked, ticket->asked, sizeof asked) == 0 ? ticket
                                                                                  : nullptr;
}

/* Q2 and Q4. Only an acquire leaves room for older tickets. */
static bool fits(const struct attempt *attempt, const struct table *table, struct need need)
{
    const struct step *step = attempt->step;
    uint64_t held = table->leases[step->key].weights[need.key];
    uint64_t total = permits_on(table, need.key) - held + need.weight +
                     (table->leases[need.key].state != 0 ? PERMIT_ALL : 0);
    const struct seen_ticket *own = continued_ticket(attempt, table);
    for (unsigned key = 0; key < KEYS && step->op == OP_KIND_ACQUIRE; key++) {
        for (unsigned owner = 0; owner < OWNERS; owner++) {
            const struct seen_ticket *ticket = &table->tickets[key][owner];
            if ((key != step->key || owner != attempt->owner) && ticket->weights[need.key] != 0 &&
                (own == nullptr || ticket->number < own->number)) {
                total += ticket->weights[need.key];
                need.limit = min_u64(need.limit, ticket->limits[need.key]);
            }
        }
    }
    return held >= need.weight || total <= need.limit;
}

/* Returns the first key at which the request has no room, or KEYS. */
static unsigned blocked_key(const struct attempt *attempt, const struct table *table)
{
    const struct step *step = attempt->step;
    if (step->op == OP_KIND_ACQUIRE && table->leases[step->key].state == 0 &&
        !fits(attempt, table, (struct need){step->key, PERMIT_ALL, PERMIT_ALL})) {
        return step->key;
    }
    for (unsigned i = 0; i < NEEDS_MAX && step->needs[i].weight != 0; i++) {
        if (!fits(attempt, table, step->needs[i])) {
            return step->needs[i].key;
        }
    }
    return KEYS;
}

/* --- 1.3: outcomes */

static enum outcome_kind outcome_if_absent(const struct attempt *attempt, const struct table *table)
{
    const struct step *step = attempt->step;
    if (step->op == OP_KIND_RELEASE) {
        return OUTCOME_KIND_NOT_OWNER;
    }
    if (step->op == OP_KIND_HEARTBEAT || (step->op == OP_KIND_RENEW && !step->reestablish) ||
        (step->destroy && step->guard != GUARD_NONE)) {
        return OUTCOME_KIND_LAPSED;
    }
    if (permits_on(table, step->key) > 0) {
        return step->reestablish ? OUTCOME_KIND_LOST : OUTCOME_KIND_HELD;
    }
    if (blocked_key(attempt, table) != KEYS) {
        return OUTCOME_KIND_FULL;
    }
    return step->reestablish ? OUTCOME_KIND_REESTABLISHED : OUTCOME_KIND_GRANTED;
}

static enum outcome_kind outcome_if_held(const struct attempt *attempt, const struct table *table)
{
    const struct step *step = attempt->step;
    const struct seen_lease *lease = &table->leases[step->key];
    bool is_self = lease->owner == attempt->owner;
    bool claims = step->op == OP_KIND_CLAIM || step->op == OP_KIND_ACQUIRE;
    if (claims && !is_self) {
        return OUTCOME_KIND_HELD;
    }
    if ((claims || step->op == OP_KIND_TAKE) && lease->state == LEASE_STATE_DEL && !step->destroy) {
        return OUTCOME_KIND_TEARDOWN;
    }
    if (is_self && step->guard != GUARD_NONE && attempt->if_token != lease->token) {
        return OUTCOME_KIND_STALE;
    }
    if (step->op == OP_KIND_RELEASE) {
        return is_self ? OUTCOME_KIND_RELEASED : OUTCOME_KIND_NOT_OWNER;
    }
    if (step->op == OP_KIND_RENEW || step->op == OP_KIND_HEARTBEAT) {
        uint64_t state = step->op == OP_KIND_RENEW ? LEASE_STATE_OWN : LEASE_STATE_DEL;
        return is_self && lease->state == state ? OUTCOME_KIND_RENEWED : OUTCOME_KIND_LOST;
    }
    if (step->identity != 0 && lease->identity != 0 &&
        (uint64_t)step->identity != lease->identity) {
        return OUTCOME_KIND_MISMATCH;
    }
    return blocked_key(attempt, table) != KEYS ? OUTCOME_KIND_FULL : OUTCOME_KIND_GRANTED;
}

/* "Guard", for an absent key. Returns true if the guard has refused the re-establishment. */
static bool check_guard(struct knowledge *known, const struct attempt *attempt)
{
    enum outcome_kind kind = attempt->outcome.kind;
    if (!attempt->remembers_end && attempt->forgotten_token == attempt->if_token) {
        known->history &= ~(uint64_t)HISTORY_RELEASED; /* the release is past the retention */
    }
    bool is_forgotten = !attempt->remembers_end && attempt->forgotten_token > attempt->if_token;
    search_reach(kind == OUTCOME_KIND_LAPSED && (known->history & HISTORY_HAD_AGAIN) &&
                     (known->history & HISTORY_OTHER_OWNER),
                 "a hidden owner");
    search_reach(kind == OUTCOME_KIND_LAPSED &&
                     known->history == (HISTORY_HAD_AGAIN | HISTORY_UNKNOWN) && !is_forgotten,
                 "a hidden gap");
    search_reach(kind == OUTCOME_KIND_REESTABLISHED && known->history == HISTORY_HAD_AGAIN &&
                     !known->has_grant_under_way,
                 "a harmless grant");
    uint64_t reasons = known->history & ~(uint64_t)HISTORY_HAD_AGAIN;
    if (kind == OUTCOME_KIND_LAPSED) {
        search_require(reasons != 0 || is_forgotten || known->has_grant_under_way,
                       "guard: LAPSED has one of its reasons");
        return true;
    }
    /* The leader judges by its table from before a grant that is under way. */
    bool hides_gap = (known->history & HISTORY_UNKNOWN) && !known->has_grant_under_way;
    search_require(!(known->history & HISTORY_RELEASED), "guard: this lease was released");
    search_require(!(known->history & HISTORY_OTHER_OWNER), "guard: another owner had the key");
    search_require(!(known->history & HISTORY_TORN_DOWN), "guard: the caller tore it down");
    search_require(!hides_gap && !is_forgotten, "guard: the history is unknown");
    return false;
}

/* "Grace", for an absent key. Returns true if the adoption was refused. It may be refused for
 * longer than the grace, since forgotten ends of other keys count too. */
static bool check_grace(const struct world *world, const struct attempt *attempt)
{
    uint64_t unowned_ms = world->table.clock_ms - world->knowledge.owned_until_ms;
    bool is_refused = attempt->outcome.kind == OUTCOME_KIND_GRACE;
    search_require(is_refused || unowned_ms >= SHORT_MS, "grace: the key was unowned that long");
    search_reach(!is_refused, "an adoption");
    return is_refused;
}

static void check_outcome(struct world *world, const struct attempt *attempt,
                          const struct table *before)
{
    const struct step *step = attempt->step;
    const struct seen_lease *lease = &before->leases[step->key];
    bool is_absent = lease->state == 0;
    if (is_absent && ((step->adopt && check_grace(world, attempt)) ||
                      (step->reestablish && step->guard != GUARD_NONE &&
                       check_guard(&world->knowledge, attempt)))) {
        return;
    }
    enum outcome_kind kind = attempt->outcome.kind;
    search_require(kind == (is_absent ? outcome_if_absent : outcome_if_held)(attempt, before),
                   "1.3, 1.6: the outcome is that of the tables");
    search_require(attempt->outcome.held_before ==
                       (kind == OUTCOME_KIND_GRANTED && is_held_by(lease, attempt->owner)),
                   "held_before is true of the caller's own lease");
}

/* --- 1.3, 1.6: what a command changes */

/* A write over HTTP never shortens the caller's own lease. */
static void expect_extension(const struct attempt *attempt, uint64_t clock_ms,
                             struct seen_lease *lease)
{
    bool is_kept = attempt->never_weakens && is_held_by(lease, attempt->owner);
    lease->expiry_ms = max_u64(clock_ms + attempt->step->ttl_ms, is_kept ? lease->expiry_ms : 0);
}

static void expect_grant(const struct attempt *attempt, const struct table *before,
                         struct seen_lease *lease)
{
    const struct step *step = attempt->step;
    const struct seen_lease *old = &before->leases[step->key];
    bool is_self = is_held_by(old, attempt->owner);
    expect_extension(attempt, before->clock_ms, lease);
    if (step->needs[0].weight != 0 && !(is_self && attempt->never_weakens)) {
        memset(lease->weights, 0, sizeof lease->weights);
    }
    bool has_grown = false;
    for (unsigned i = 0; i < NEEDS_MAX; i++) {
        const struct need *need = &step->needs[i];
        lease->weights[need->key] = max_u64(lease->weights[need->key], need->weight);
        has_grown = has_grown || need->weight > old->weights[need->key];
    }
    bool keeps_token = is_self && !has_grown &&
                       (step->destroy ? old->state == LEASE_STATE_DEL
                                      : attempt->never_weakens && step->op != OP_KIND_TAKE);
    lease->token = attempt->outcome.token;
    search_require(keeps_token ? lease->token == old->token : lease->token > before->last_token,
                   "P5: a grant draws a larger token, unless it may keep the lease's");
    lease->state = step->destroy ? LEASE_STATE_DEL : LEASE_STATE_OWN;
    lease->owner = attempt->owner;
    lease->meta = step->meta != 0 ? (uint64_t)step->meta : old->meta;
    lease->identity = step->identity != 0 ? (uint64_t)step->identity : old->identity;
}

/* A refused wait has a ticket in the queues up to the key that refused it. */
static void expect_ticket(const struct world *world, const struct attempt *attempt,
                          const struct table *before, struct seen_ticket *ticket)
{
    const struct step *step = attempt->step;
    enum outcome_kind kind = attempt->outcome.kind;
    const struct seen_ticket *continued = continued_ticket(attempt, before);
    if (continued == nullptr || step->waits || kind == OUTCOME_KIND_GRANTED) {
        *ticket = (struct seen_ticket){0};
    }
    if (!step->waits || (kind != OUTCOME_KIND_HELD && kind != OUTCOME_KIND_FULL) ||
        is_held_by(&before->leases[step->key], attempt->owner)) {
        return;
    }
    ticket->number = continued != nullptr ? continued->number : world->table.last_token;
    search_require(continued != nullptr || ticket->number > before->last_token,
                   "Q4: a new ticket is the youngest");
    ticket->expiry_ms = before->clock_ms + ticket_ttl_ms(step->ttl_ms);
    ticket->weights[step->key] = PERMIT_ALL;
    ticket->limits[step->key] = PERMIT_ALL;
    unsigned last = kind == OUTCOME_KIND_HELD ? step->key : blocked_key(attempt, before);
    bool stands = last != step->key;
    for (unsigned i = 0; i < NEEDS_MAX && step->needs[i].weight != 0; i++) {
        const struct need *need = &step->needs[i];
        ticket->asked[need->key] = need->weight;
        ticket->weights[need->key] = stands ? need->weight : 0;
        ticket->limits[need->key] = stands ? need->limit : 0;
        stands = stands && need->key != last;
    }
    search_reach(continued != nullptr, "a ticket is continued");
}

/* Fills in the leases that the command has written. */
static void expect_key_op(const struct world *world, const struct attempt *attempt,
                          const struct table *before, struct table *expected)
{
    const struct step *step = attempt->step;
    struct seen_lease *lease = &expected->leases[step->key];
    enum outcome_kind kind = attempt->outcome.kind;
    if (is_grant(kind)) {
        expect_grant(attempt, before, lease);
    } else if (kind == OUTCOME_KIND_RENEWED) {
        expect_extension(attempt, before->clock_ms, lease);
    } else if (kind == OUTCOME_KIND_RELEASED) {
        *lease = (struct seen_lease){0};
    }
    if (is_grant(kind) || kind == OUTCOME_KIND_RENEWED) {
        search_require(attempt->outcome.token == lease->token &&
                           attempt->outcome.expiry_ms == lease->expiry_ms,
                       "the outcome names the lease's token and expiry");
    }
    if (step->op == OP_KIND_ACQUIRE) {
        expect_ticket(world, attempt, before, &expected->tickets[step->key][attempt->owner]);
    }
}

static bool is_in_set(const struct attempt *attempt, const struct seen_lease *lease)
{
    return attempt->step->op == OP_KIND_PURGE
               ? lease->state != 0
               : lease->state == LEASE_STATE_OWN && lease->owner == attempt->owner;
}

static void expect_set_op(const struct attempt *attempt, struct table *expected)
{
    uint64_t count = 0;
    for (unsigned key = 0; key < KEYS; key++) {
        struct seen_lease *lease = &expected->leases[key];
        if (!is_in_set(attempt, lease)) {
            continue;
        }
        count++;
        if (attempt->step->op == OP_KIND_RENEW_ALL) {
            expect_extension(attempt, expected->clock_ms, lease);
        } else {
            *lease = (struct seen_lease){0};
        }
    }
    search_require(attempt->count == count, "1.3: a call for all keys counts them");
}

/* --- what the callers know afterwards */

static bool has_written(const struct attempt *attempt, const struct table *before, unsigned key)
{
    if (is_set_op(attempt->step->op)) {
        return is_in_set(attempt, &before->leases[key]);
    }
    enum outcome_kind kind = attempt->outcome.kind;
    return key == attempt->step->key &&
           (is_grant(kind) || kind == OUTCOME_KIND_RENEWED || kind == OUTCOME_KIND_RELEASED);
}

static void note_history(struct world *world, const struct attempt *attempt,
                         const struct table *before)
{
    struct knowledge *known = &world->knowledge;
    const struct step *step = attempt->step;
    const struct seen_lease *lease = &world->table.leases[KEY_K];
    unsigned owner = world->bounds->owner_of[0];
    bool is_written = has_written(attempt, before, KEY_K);
    if (is_written || step->op == OP_KIND_PURGE) {
        known->owned_until_ms = lease->state != 0 ? lease->expiry_ms : before->clock_ms;
    }
    if (permits_on(&world->table, KEY_K) > 0 || (lease->state != 0 && lease->owner != owner)) {
        known->history |= HISTORY_OTHER_OWNER;
    } else if (is_written && lease->state == LEASE_STATE_DEL) {
        known->history |= HISTORY_TORN_DOWN;
    } else if (is_written && lease->state == 0 && step->op != OP_KIND_PURGE) {
        known->history |= HISTORY_RELEASED;
    }
    if (is_written && is_held_by(lease, owner) && !is_held_by(&before->leases[KEY_K], owner)) {
        bool is_unknown = before->leases[KEY_K].state == 0 && !attempt->remembers_end &&
                          world->fsm->table.forgotten.token >= known->granted[0] &&
                          step->guard == GUARD_NONE;
        known->history |= HISTORY_HAD_AGAIN | (is_unknown ? HISTORY_UNKNOWN : 0);
    }
    bool may_grant = step->op == OP_KIND_TAKE || step->op == OP_KIND_CLAIM ||
                     step->op == OP_KIND_ACQUIRE || step->reestablish;
    known->has_grant_under_way =
        world->leader_table != nullptr &&
        (known->has_grant_under_way || (may_grant && attempt->owner == owner));
    if (known->granted[0] == 0) {
        known->history = 0;
    }
}

static void note_answer(struct world *world, const struct attempt *attempt)
{
    struct knowledge *known = &world->knowledge;
    const struct step *step = attempt->step;
    const struct outcome *outcome = &attempt->outcome;
    if (step->key == KEY_K && is_grant(outcome->kind)) {
        known->granted[step->caller] = outcome->token;
        known->history = step->caller == 0 ? 0 : known->history;
    }
    if (step->destroy) {
        bool is_named =
            outcome->kind == OUTCOME_KIND_MISMATCH && outcome->holder.state == LEASE_STATE_OWN;
        known->named[step->caller] = is_named ? outcome->holder.token : 0;
    }
    if (attempt->is_remote && outcome->queued) {
        known->ticket = world->table.tickets[KEY_K][attempt->owner];
    }
}

static void note_command(struct world *world, const struct attempt *attempt,
                         const struct table *before)
{
    struct knowledge *known = &world->knowledge;
    const struct step *step = attempt->step;
    note_history(world, attempt, before);
    for (unsigned key = 0; key < KEYS; key++) {
        if (!has_written(attempt, before, key)) {
            continue;
        }
        known->is_revocable[key] = step->kind == STEP_UNANSWERED && !attempt->is_remote &&
                                   attempt->outcome.kind == OUTCOME_KIND_GRANTED &&
                                   !is_held_by(&before->leases[key], attempt->owner);
        for (unsigned caller = 0; caller < CALLERS && step->op == OP_KIND_TAKE; caller++) {
            if (world->bounds->owner_of[caller] != attempt->owner) { /* the exception of P3 */
                known->beliefs[caller][key] = (struct seen_lease){0};
            }
        }
        if (step->kind == STEP_CALL && step->ttl_ms != 0) {
            known->beliefs[step->caller][key] = world->table.leases[key];
            known->beliefs[step->caller][key].expiry_ms = before->clock_ms + step->ttl_ms;
        }
    }
    if (step->kind == STEP_CALL) {
        note_answer(world, attempt);
    }
    if (step->caller == 0 && step->op == OP_KIND_ACQUIRE && is_grant(attempt->outcome.kind)) {
        known->ticket = (struct seen_ticket){0}; /* a wait that shared it has got the key */
    }
}

/* A caller does not rely on a lease that its owner's call may change. But it relies on its teardown
 * marker, whatever the owner's other callers do: section 3, "Teardown". */
void rules_note_sent(struct world *world, const struct step *step)
{
    const unsigned *owner_of = world->bounds->owner_of;
    for (unsigned caller = 0; caller < CALLERS; caller++) {
        for (unsigned key = 0; key < KEYS; key++) {
            struct seen_lease *belief = &world->knowledge.beliefs[caller][key];
            bool is_exposed =
                belief->state == LEASE_STATE_OWN
                    ? is_set_op(step->op) || key == step->key
                    : !is_set_op(step->op) && key == step->key && caller == step->caller;
            if (step->op == OP_KIND_PURGE ||
                (is_exposed && owner_of[caller] == owner_of[step->caller])) {
                *belief = (struct seen_lease){0};
            }
        }
    }
    if (step->caller == 0) {
        world->knowledge.ticket = (struct seen_ticket){0};
    }
}

/* --- the checks of each step */

void rules_check_command(struct world *world, const struct attempt *attempt,
                         const struct table *before)
{
    const struct step *step = attempt->step;
    search_reach(true, status_name(attempt->status));
    search_require(attempt->is_closed == (attempt->status == STATUS_CHANNEL_CLOSED),
                   "3.1: a write is refused if its channel is closed, and only then");
    if (attempt->status != STATUS_OK) {
        search_require(attempt->is_closed ||
                           (attempt->status == STATUS_OVERTAKEN && attempt->is_late),
                       "only a late write is overtaken");
        require_table(world, before, "a refused write changes nothing");
        return;
    }
    struct table expected = *before;
    if (is_set_op(step->op)) {
        expect_set_op(attempt, &expected);
    } else if (step->op == OP_KIND_WITHDRAW) {
        expected.tickets[step->key][attempt->owner] = (struct seen_ticket){0};
    } else {
        search_reach(true, outcome_kind_name(attempt->outcome.kind));
        check_outcome(world, attempt, before);
        expect_key_op(world, attempt, before, &expected);
    }
    require_table(world, &expected, "1.3, 1.6: a command changes what its outcome says");
    note_command(world, attempt, before);
}

void rules_check_settle(struct world *world, const struct table *before)
{
    struct knowledge *known = &world->knowledge;
    struct table expected = *before;
    for (unsigned key = 0; key < KEYS; key++) {
        if (known->is_revocable[key] && before->leases[key].state != 0) {
            expected.leases[key] = (struct seen_lease){0};
            known->owned_until_ms = key == KEY_K ? before->clock_ms : known->owned_until_ms;
            search_reach(true, "a settle ends a lease");
        }
        known->is_revocable[key] = false;
    }
    require_table(world, &expected, "1.4: a settle ends the new, unwritten lease of a socket");
}

void rules_check_idle(const struct world *world, const struct table *before)
{
    struct table expected = *before;
    for (unsigned key = 0; key < KEYS; key++) {
        if (expected.leases[key].expiry_ms < world->table.clock_ms) {
            expected.leases[key] = (struct seen_lease){0};
        }
        for (unsigned owner = 0; owner < OWNERS; owner++) {
            if (expected.tickets[key][owner].expiry_ms < world->table.clock_ms) {
                expected.tickets[key][owner] = (struct seen_ticket){0};
            }
        }
    }
    require_table(world, &expected, "P3, P4, P7: without a new command, only what is due ends");
}

/* --- the promises */

static void check_belief(const struct world *world, const struct seen_lease *belief, unsigned key)
{
    const struct seen_lease *lease = &world->table.leases[key];
    search_require(lease->state == belief->state && lease->owner == belief->owner &&
                       lease->expiry_ms >= belief->expiry_ms,
                   "P1 to P3, P13: a holder has its lease");
    if (world->bounds->port == PORT_NETWORK) {
        return; /* a renewal may go ahead of a late grant */
    }
    bool is_same = lease->token == belief->token && lease->meta == belief->meta;
    for (unsigned on = 0; on < KEYS; on++) {
        is_same = is_same && lease->weights[on] >= belief->weights[on];
    }
    search_require(is_same, "P13: a holder keeps its token, metadata and permits");
}

static void check_key(struct world *world, unsigned key)
{
    const struct table *table = &world->table;
    unsigned holders = table->leases[key].state != 0 ? 1 : 0;
    for (unsigned other = 0; other < KEYS; other++) {
        holders += table->leases[other].weights[key] != 0 ? 1 : 0;
    }
    search_require(holders <= 1 ||
                       (table->leases[key].state == 0 && permits_on(table, key) < PERMIT_ALL),
                   "Q1: a lease or an exclusive permit is alone on its key");
    search_reach(holders > 1, "two permits on a key");
    unsigned teardowns = 0;
    for (unsigned caller = 0; caller < CALLERS; caller++) {
        struct seen_lease *belief = &world->knowledge.beliefs[caller][key];
        if (belief->expiry_ms < table->clock_ms) {
            *belief = (struct seen_lease){0};
        } else {
            check_belief(world, belief, key);
            teardowns += belief->state == LEASE_STATE_DEL ? 1 : 0;
        }
    }
    search_require(teardowns <= 1, "section 3: one teardown runs at a time");
}

void rules_check_state(struct world *world)
{
    const char *broken = invariants_check(world->fsm);
    search_require(broken == nullptr, broken);
    for (unsigned key = 0; key < KEYS; key++) {
        check_key(world, key);
    }
    struct seen_ticket *belief = &world->knowledge.ticket;
    const struct seen_ticket *ticket = &world->table.tickets[KEY_K][world->bounds->owner_of[0]];
    if (belief->expiry_ms < world->table.clock_ms) {
        *belief = (struct seen_ticket){0};
    } else {
        search_require(ticket->number == belief->number && ticket->expiry_ms >= belief->expiry_ms,
                       "P13: a waiter keeps its place");
    }
}
