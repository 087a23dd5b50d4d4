/* The newest answer sets the lease's deadline; unresolved writes can only make it earlier. */
#include "client/lease/held_lease.h"

#include <string.h>

#include "fsm/base/check.h"
#include "fsm/base/units.h"

/* A holder gives up its lease 1/100 of the TTL early, since clock rates may differ by that much. */
#define EARLY_PARTS  100u
#define RENEWALS_TTL 3u /* renewals per TTL, so that one failure does not lose the lease */

static bool is_held(const struct held_lease *lease);
static uint64_t believed_until(uint64_t sent_ns, uint64_t ttl_ms);
static uint64_t renewal_after(const struct held_lease *lease, uint64_t after_ns);
static void close_open(struct held_lease *lease, uint64_t number, bool answered);
static void overtake(struct held_lease *lease, const struct held_lease_answer *answer);
static void extend(struct held_lease *lease, const struct held_lease_answer *answer);
static void apply_refusal(struct held_lease *lease, const struct held_lease_answer *answer);
static void lose(struct held_lease *lease);
static void fail(struct held_lease *lease);

bool held_lease_is_later(struct position a, struct position b)
{
    return a.index != b.index ? a.index > b.index : a.place > b.place;
}

void held_lease_init(struct held_lease *lease)
{
    *lease = (struct held_lease){.state = HELD_LEASE_STATE_NONE, .reported = HELD_LEASE_STATE_NONE};
}

uint64_t held_lease_ask(struct held_lease *lease, uint64_t sent_ns, uint64_t ttl_ms)
{
    struct held_lease_open asked = {
        .number = ++lease->asked,
        .until_ns = believed_until(sent_ns, ttl_ms),
    };
    if (lease->open_count == HELD_LEASE_OPEN_MAX) {
        /* The two oldest become one that ends when the later one does, at the earlier deadline. */
        struct held_lease_open *first = &lease->open[0];
        first[1].until_ns = min_u64(first[0].until_ns, first[1].until_ns);
        lease->open_count--;
        memmove(first, first + 1, lease->open_count * sizeof *first);
    }
    lease->open[lease->open_count++] = asked;
    return asked.number;
}

void held_lease_answered(struct held_lease *lease, const struct held_lease_answer *answer)
{
    enum outcome_kind kind = answer->outcome->kind;
    if (kind == OUTCOME_KIND_UNKNOWN) {
        held_lease_unknown(lease, answer->number);
        return;
    }
    if (kind == OUTCOME_KIND_UNAVAILABLE) {
        held_lease_not_done(lease, answer->number);
        return;
    }
    bool extends = kind == OUTCOME_KIND_GRANTED || kind == OUTCOME_KIND_RENEWED ||
                   kind == OUTCOME_KIND_REESTABLISHED;
    close_open(lease, answer->number, true);
    /* Within one log a later write has a later position, so the position only orders writes that
     * were in flight together. A later write with a lower position means that the log has started
     * again. */
    bool newest = answer->number > lease->asked_at_last_answer ||
                  held_lease_is_later(answer->position, lease->position);
    if (answer->number <= lease->let_go || !newest) {
        overtake(lease, answer);
        return;
    }
    lease->position = answer->position;
    lease->asked_at_last_answer = lease->asked;
    if (extends) {
        extend(lease, answer);
    } else {
        apply_refusal(lease, answer);
    }
}

void held_lease_unknown(struct held_lease *lease, uint64_t number)
{
    for (unsigned i = 0; i < lease->open_count; i++) {
        if (lease->open[i].number == number) {
            lease->open[i].ended = lease->asked;
        }
    }
    fail(lease);
}

void held_lease_not_done(struct held_lease *lease, uint64_t number)
{
    close_open(lease, number, false);
    fail(lease);
}

void held_lease_overdue(struct held_lease *lease)
{
    fail(lease);
}

void held_lease_let_go(struct held_lease *lease)
{
    lease->state = HELD_LEASE_STATE_NONE;
    lease->reported = HELD_LEASE_STATE_NONE;
    lease->token = 0;
    lease->reported_token = 0;
    lease->lost_token = 0;
    lease->let_go = lease->asked;
}

uint64_t held_lease_until_ns(const struct held_lease *lease)
{
    if (!is_held(lease)) {
        return 0;
    }
    uint64_t until_ns = lease->until_ns;
    for (unsigned i = 0; i < lease->open_count; i++) {
        until_ns = min_u64(until_ns, lease->open[i].until_ns);
    }
    return until_ns;
}

bool held_lease_believes(const struct held_lease *lease, uint64_t now_ns)
{
    return now_ns < held_lease_until_ns(lease);
}

void held_lease_expire(struct held_lease *lease, uint64_t now_ns)
{
    if (is_held(lease) && !held_lease_believes(lease, now_ns)) {
        lose(lease);
    }
}

uint64_t held_lease_renew_ns(const struct held_lease *lease, uint64_t now_ns)
{
    if (lease->state == HELD_LEASE_STATE_NONE || lease->is_final) {
        return UINT64_MAX;
    }
    return now_ns < lease->renew_ns ? lease->renew_ns : renewal_after(lease, now_ns);
}

bool held_lease_has_news(const struct held_lease *lease)
{
    return lease->lost_token != 0 || lease->state != lease->reported ||
           lease->token != lease->reported_token;
}

bool held_lease_news(struct held_lease *lease, uint64_t now_ns, enum held_lease_state *out_state)
{
    held_lease_expire(lease, now_ns);
    if (!held_lease_has_news(lease)) {
        return false;
    }
    bool lost = lease->lost_token != 0;
    lease->reported = lost ? HELD_LEASE_STATE_LOST : lease->state;
    lease->reported_token = lost ? lease->lost_token : lease->token;
    lease->lost_token = 0;
    *out_state = lease->reported;
    return true;
}

static bool is_held(const struct held_lease *lease)
{
    return lease->state == HELD_LEASE_STATE_SAFE || lease->state == HELD_LEASE_STATE_JEOPARDY;
}

static uint64_t believed_until(uint64_t sent_ns, uint64_t ttl_ms)
{
    uint64_t ttl_ns = ms_to_ns(ttl_ms);
    return sent_ns + ttl_ns - ttl_ns / EARLY_PARTS;
}

/* Returns the first time on the renewal schedule after both `after_ns` and lease->renew_ns. */
static uint64_t renewal_after(const struct held_lease *lease, uint64_t after_ns)
{
    uint64_t period_ns = ms_to_ns(lease->ttl_ms) / RENEWALS_TTL;
    uint64_t periods = sub_or_zero_u64(after_ns, lease->renew_ns) / period_ns + 1;
    return lease->renew_ns + periods * period_ns;
}

/* Removes the request `number` from the list of writes whose effect on the lease is not known yet.
 * If it was `answered`, also removes the writes that had ended UNKNOWN before it was sent: the node
 * holds back an owner's requests until the effect of such a write is decided, so this answer
 * reflects them. */
static void close_open(struct held_lease *lease, uint64_t number, bool answered)
{
    unsigned retained = 0;
    for (unsigned i = 0; i < lease->open_count; i++) {
        const struct held_lease_open *open = &lease->open[i];
        bool over =
            open->number == number || (answered && open->ended != 0 && open->ended < number);
        if (!over) {
            lease->open[retained++] = *open;
        }
    }
    lease->open_count = retained;
}

/* Handles an answer that is older than one already applied. If it is a grant, its caller now
 * believes that it holds the lease, so a loss must be reported to it. */
static void overtake(struct held_lease *lease, const struct held_lease_answer *answer)
{
    if (answer->outcome->kind != OUTCOME_KIND_GRANTED || answer->number <= lease->let_go) {
        return;
    }
    if (lease->state == HELD_LEASE_STATE_NONE) {
        lease->state = HELD_LEASE_STATE_LOST;
        lease->is_final = true;
        lease->token = answer->outcome->token;
    } else if (is_held(lease) && lease->reported == HELD_LEASE_STATE_LOST) {
        /* The caller believes that it holds the lease again. */
        lease->reported = HELD_LEASE_STATE_NONE;
    }
}

static void extend(struct held_lease *lease, const struct held_lease_answer *answer)
{
    bool granted = answer->outcome->kind == OUTCOME_KIND_GRANTED;
    bool same = answer->outcome->kind == OUTCOME_KIND_RENEWED &&
                answer->outcome->token == lease->token && !lease->is_final;
    if (!granted && lease->state == HELD_LEASE_STATE_LOST && !same) {
        lease->is_final = true;
        return;
    }
    uint64_t sent_ns = answer->sent_ns + ms_to_ns(answer->waited_ms);
    if (granted || lease->state == HELD_LEASE_STATE_NONE || lease->ttl_ms != answer->ttl_ms) {
        lease->renew_ns = sent_ns; /* restart the renewal schedule */
    }
    lease->state = HELD_LEASE_STATE_SAFE;
    if (granted) { /* a new grant supersedes all earlier reports, delivered or not */
        lease->lost_token = 0;
        lease->reported = HELD_LEASE_STATE_NONE;
    }
    lease->is_final = false;
    lease->token = answer->outcome->token;
    lease->ttl_ms = answer->ttl_ms;
    lease->until_ns = believed_until(sent_ns, answer->ttl_ms);
    if (lease->renew_ns <= sent_ns) {
        lease->renew_ns = renewal_after(lease, sent_ns);
    }
}

/* Applies a refusal. If it names this very lease as the holder, the lease continues, but no longer
 * than the answer says: an earlier write that ended UNKNOWN may have shortened it. Otherwise the
 * lease is permanently lost. */
static void apply_refusal(struct held_lease *lease, const struct held_lease_answer *answer)
{
    const struct holder *holder = &answer->outcome->holder;
    bool own = holder->owner.base != NULL && slice_equal(holder->owner, answer->owner);
    if (own && holder->token == lease->token) {
        uint64_t sent_ns = answer->sent_ns + ms_to_ns(answer->waited_ms);
        lease->until_ns = min_u64(lease->until_ns, believed_until(sent_ns, holder->ms_left));
        return;
    }
    if (lease->state != HELD_LEASE_STATE_NONE) {
        lose(lease);
        lease->is_final = true;
    }
}

static void lose(struct held_lease *lease)
{
    if (is_held(lease) && lease->reported != HELD_LEASE_STATE_LOST) {
        lease->lost_token = lease->token;
    }
    lease->state = HELD_LEASE_STATE_LOST;
}

static void fail(struct held_lease *lease)
{
    if (lease->state == HELD_LEASE_STATE_SAFE) {
        lease->state = HELD_LEASE_STATE_JEOPARDY;
    }
}
