/* The newest answer says until when the lease lasts; open writes can only make that earlier. */
#include "client/lease/held_lease.h"

#include <string.h>

#include "fsm/base/check.h"
#include "fsm/base/units.h"

#define EARLY_PARTS  100u /* a hundredth of the TTL is given up: clocks may differ by that much */
#define RENEWALS_TTL 3u   /* two may fail before the lease is in danger */

static bool is_held(const struct held_lease *lease);
static uint64_t believed_until(uint64_t sent_ns, uint64_t ttl_ms);
static uint64_t renewal_after(const struct held_lease *lease, uint64_t after_ns);
static void close_open(struct held_lease *lease, uint64_t number, bool answered);
static void overtake(struct held_lease *lease, const struct held_lease_answer *answer);
static void extend(struct held_lease *lease, const struct held_lease_answer *answer);
static void refuse_lease(struct held_lease *lease, const struct held_lease_answer *answer);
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
    /* In one log what is asked later is done later, so there this only settles the order of writes
     * that were under way together. A lower position of a later one is in a log that began anew. */
    bool newest =
        answer->number > lease->received || held_lease_is_later(answer->position, lease->position);
    if (answer->number <= lease->let_go || !newest) {
        overtake(lease, answer);
        return;
    }
    lease->position = answer->position;
    lease->received = lease->asked;
    if (extends) {
        extend(lease, answer);
    } else {
        refuse_lease(lease, answer);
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

/* The first moment of the schedule behind `after_ns`, which is not before the last one. */
static uint64_t renewal_after(const struct held_lease *lease, uint64_t after_ns)
{
    uint64_t period_ns = ms_to_ns(lease->ttl_ms) / RENEWALS_TTL;
    uint64_t periods = sub_or_zero_u64(after_ns, lease->renew_ns) / period_ns + 1;
    return lease->renew_ns + periods * period_ns;
}

/* An answer ends its own write, and what ended UNKNOWN before that was asked: the node holds back
 * what an owner asks until such a write is settled, so this answer has seen all of it. */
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

/* Something newer was heard. Whoever is granted it by that answer has to hear that it is over. */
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
        lease->reported = HELD_LEASE_STATE_NONE; /* he thinks that he has it again */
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
        lease->renew_ns = sent_ns; /* another schedule begins */
    }
    lease->state = HELD_LEASE_STATE_SAFE;
    if (granted) { /* whoever acquired it knows better than what he was told, or was not */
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

/* A refusal changes nothing. Where it names this very lease that goes on, for as long as the answer
 * says: an earlier write that ended UNKNOWN may have shortened it. */
static void refuse_lease(struct held_lease *lease, const struct held_lease_answer *answer)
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
