/* See promises.h. The figures are those of docs/protocol.md, and not taken from the product. */
#include "tests/sim/keeper/promises.h"

#include "tests/sim/keeper/threads.h"

#define RENEWAL_PARTS 3u  /* a renewal is due after each third of the TTL */
#define EARLY_PARTS   12u /* but the last one may have joined a batch this much early */
#define RETRY_PARTS   20u
#define WARNING_PARTS 4u /* JEOPARDY is reported while this part of the TTL is still left */

#define REQUIRE(is_kept, otherwise) history_require(promises->history, is_kept, key, otherwise)

static const struct lease_set_entry *entry_of(const struct promises *promises, unsigned key)
{
    return lease_set_find(&promises->keeper->lease_set, KEY_NAMESPACE, key_slice(key));
}

static bool holds(const struct promises *promises, unsigned key)
{
    return tenure_keeper_holds(promises->keeper, nullptr, key_name(key));
}

uint64_t promises_token(const struct promises *promises, unsigned key)
{
    const struct lease_set_entry *entry = entry_of(promises, key);
    return entry != nullptr ? entry->lease.token : 0;
}

/* --- releases --------------------------------------------------------------------------------- */

void promises_on_let_go(struct promises *promises, unsigned key)
{
    struct knowledge *known = &promises->keys[key];
    const struct lease_set_entry *entry = entry_of(promises, key);
    known->is_wanted = false;
    known->is_relied_on = false;
    known->is_owed = false;
    known->released_token = max_u64(known->token, entry != nullptr ? entry->token : 0);
}

static void aim_release(const struct promises *promises, struct release_record *record)
{
    record->lets_go = !record->item->has_if_token ||
                      record->item->if_token == promises_token(promises, record->key);
}

void promises_on_release(struct promises *promises, struct release_record *record,
                         const struct tenure_item *item)
{
    *record = (struct release_record){
        .item = item, .key = key_number(slice_text(item->key)), .thread = threads_self()};
    aim_release(promises, record);
    list_init(&record->link);
    list_append(&promises->releases, &record->link);
}

void promises_on_call(struct promises *promises)
{
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &promises->releases)
    {
        struct release_record *record = CONTAINER_OF(link, struct release_record, link);
        record->has_begun |= record->thread == threads_self();
    }
}

void promises_on_released(struct promises *promises, struct release_record *record,
                          const struct tenure_outcome *outcome)
{
    list_remove(&record->link);
    /* STALE tells a caller that has named a token that the key's lease is another. */
    bool is_stale = outcome != nullptr && outcome->kind == TENURE_OUTCOME_STALE;
    unsigned key = record->key;
    REQUIRE(!is_stale || record->item->has_if_token, "a release without a token is STALE");
    if (record->lets_go && !is_stale) {
        REQUIRE(!holds(promises, key), "a lease is held after its release");
        promises_on_let_go(promises, key);
    }
}

/* Returns true if a release that has begun is giving up the key's lease. With `is_overtaken`, a
 * grant has followed it, which it no longer concerns. */
static bool is_releasing(struct promises *promises, unsigned key, bool is_overtaken)
{
    bool is_found = false;
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &promises->releases)
    {
        struct release_record *record = CONTAINER_OF(link, struct release_record, link);
        if (record->key == key && record->has_begun && record->lets_go) {
            is_found = true;
            record->lets_go = !is_overtaken;
        }
    }
    return is_found;
}

/* --- what else the program does and learns ---------------------------------------------------- */

void promises_on_grant(struct promises *promises, unsigned key, uint64_t token, uint64_t ttl_ms)
{
    struct knowledge *known = &promises->keys[key];
    REQUIRE(!known->is_reserved, "a reserved key is granted");
    if (is_releasing(promises, key, true)) {
        promises_on_let_go(promises, key);
    }
    known->is_wanted = true;
    known->is_relied_on = true;
    known->is_owed = false;
    known->is_final = false;
    known->is_regranted = true;
    known->has_lapsed = false;
    known->token = max_u64(known->token, token);
    known->renewal_ms =
        max_u64(known->renewal_ms, promises->history->now_ms + ttl_ms / RENEWAL_PARTS);
}

void promises_on_reusable(const struct promises *promises, unsigned key)
{
    REQUIRE(holds(promises, key) && !promises->keys[key].is_reserved,
            "a key is reusable, though it is reserved or not held");
}

void promises_on_event(struct promises *promises, const struct tenure_event *event)
{
    static const char *const kinds[] = {"", "SAFE", "JEOPARDY", "LOST"};
    unsigned key = key_number(slice_text(event->verdict.key));
    uint64_t token = event->verdict.token;
    struct knowledge *known = &promises->keys[key];
    NOTE(promises->history, "the program learns: %s is %s%s, token %" PRIu64, key_name(key),
         event->final ? "finally " : "", kinds[event->kind], token);
    bool is_lost = event->kind == TENURE_EVENT_LOST;
    REQUIRE(token != 0, "an event has no token");
    if (is_lost) {
        REQUIRE(!promises->history->is_healthy || token <= known->released_token,
                "a healthy lease is lost");
        known->lost_epoch = event->verdict.epoch;
        known->is_regranted = false;
    } else {
        REQUIRE(known->is_wanted, "a lease is reported as held after the program has let go");
        REQUIRE(!known->is_final && !event->final, "a lease returns after its final loss");
        REQUIRE(!known->is_owed, "a loss that is over is not reported");
        REQUIRE(holds(promises, key), "a lease is reported as held, but is not");
    }
    known->is_relied_on = !is_lost;
    known->is_owed = false;
    known->is_final = event->final;
    known->token = max_u64(known->token, token);
    known->event_kind = event->kind;
    known->event_token = token;
}

void promises_on_drop(struct promises *promises, unsigned key)
{
    const struct knowledge *known = &promises->keys[key];
    NOTE(promises->history, "the program drops %s", key_name(key));
    REQUIRE(!known->was_held && !known->is_regranted, "an obsolete verdict drops a lease");
    promises_on_let_go(promises, key);
}

void promises_on_marker(struct promises *promises, struct marker_record *record,
                        const struct tenure_outcome *granted)
{
    *record = (struct marker_record){.key = key_number(slice_text(granted->key)),
                                     .token = granted->token};
    list_init(&record->link);
    list_append(&promises->markers, &record->link);
}

void promises_on_marker_end(struct marker_record *record)
{
    list_remove(&record->link);
}

/* --- renewals --------------------------------------------------------------------------------- */

static bool is_text(const void *bytes, size_t len, const char *text)
{
    return bytes != nullptr && slice_equal(slice_from(bytes, len), slice_text(text));
}

void promises_on_renewal(struct promises *promises, const struct pipeline_call *call,
                         const struct tenure_item *item)
{
    unsigned key = key_number(slice_text(item->key));
    struct knowledge *known = &promises->keys[key];
    bool is_held = holds(promises, key);
    REQUIRE(known->is_wanted, "a lease is renewed after the program has let go");
    if (call->call.reestablish) {
        bool is_described = is_text(item->meta, item->meta_len, OUR_META) &&
                            is_text(item->identity, item->identity_len, OUR_IDENTITY) &&
                            call->permit_count == 1 && call->permits[0].limit == 0 &&
                            strcmp(call->permits[0].key, OUR_PERMIT) == 0;
        REQUIRE(is_held && !promises->history->never_reestablishes,
                "a lease is re-established against the program's will");
        REQUIRE(is_described == promises->history->is_described,
                "a lease is re-established without its metadata, identity or permit");
    } else {
        REQUIRE(!is_held || !known->has_lapsed, "a lapsed lease is not re-established");
    }
    known->has_lapsed = false;
    known->renewal_ms = 0;
}

static void require_jeopardy(const struct promises *promises, unsigned key)
{
    REQUIRE(!holds(promises, key) || entry_of(promises, key)->lease.state != HELD_LEASE_STATE_SAFE,
            "a lease is safe, though its renewal has failed or is overdue");
}

void promises_on_overdue(const struct promises *promises, const struct tenure_call *call)
{
    for (size_t i = 0; i < call->item_count; i++) {
        require_jeopardy(promises, key_number(slice_text(call->items[i].key)));
    }
}

void promises_on_renewed(struct promises *promises, const struct write *write)
{
    unsigned key = key_number(slice_text(write->ask.key));
    struct knowledge *known = &promises->keys[key];
    enum outcome_kind kind = write->answer.outcome.kind;
    uint64_t ttl_ms = write->ask.ttl_ms;
    known->retry_ms = promises->history->now_ms + ttl_ms / RETRY_PARTS;
    /* Our own acquire may have drawn the newer token. Until that is known, a repeat is futile. */
    const struct lease_set_entry *entry = entry_of(promises, key);
    if (kind == OUTCOME_KIND_STALE && entry != nullptr && entry->acquires > 0 &&
        write->answer.outcome.holder.token > entry->token) {
        known->renewal_ms = max_u64(known->renewal_ms, known->retry_ms);
    }
    if (kind == OUTCOME_KIND_UNKNOWN || kind == OUTCOME_KIND_UNAVAILABLE) {
        require_jeopardy(promises, key);
        known->renewal_ms = max_u64(known->renewal_ms, known->retry_ms);
    } else if (kind == OUTCOME_KIND_LAPSED && known->was_held && !write->ask.reestablish &&
               !promises->history->never_reestablishes) {
        REQUIRE(holds(promises, key), "a lapsed lease is not re-established");
        known->has_lapsed = true;
        known->renewal_ms = 0;
    } else {
        uint64_t next_ms = write->sent_ms + ttl_ms / RENEWAL_PARTS + ttl_ms / EARLY_PARTS;
        known->renewal_ms = max_u64(known->renewal_ms, next_ms);
    }
}

/* --- checks ----------------------------------------------------------------------------------- */

/* The holder's clock may be 1 % slower than the cluster's. */
static void require_covered(const struct promises *promises, unsigned key, uint64_t token,
                            uint64_t until_ns)
{
    if (until_ns != 0 && !service_has_revoked(promises->service, key, token)) {
        uint64_t now_ns = history_now_ns(promises->history);
        uint64_t end_ms = 0;
        REQUIRE(service_grants(promises->service, key, &end_ms) && until_ns <= ms_to_ns(end_ms),
                "the keeper believes longer than the table grants");
        REQUIRE(until_ns > now_ns, "a lease is held after its deadline");
        REQUIRE(100 * (until_ns - now_ns) <= 99 * (ms_to_ns(end_ms) - now_ns),
                "the keeper leaves no margin of 1 %");
    }
}

static void check_key(struct promises *promises, unsigned key, bool all_sleep)
{
    struct knowledge *known = &promises->keys[key];
    uint64_t now_ms = promises->history->now_ms;
    const struct lease_set_entry *entry = entry_of(promises, key);
    uint64_t until_ns = tenure_keeper_until_ns(promises->keeper, nullptr, key_name(key));
    bool notifier_sleeps = threads_sleep(THREAD_KIND_NOTIFIER);
    known->was_held = until_ns != 0;
    if (!known->was_held) {
        bool is_leaving = (entry != nullptr && entry->closed) || is_releasing(promises, key, false);
        known->is_owed |= known->is_relied_on && !is_leaving;
        known->has_lapsed = false;
        REQUIRE(!known->is_relied_on || is_leaving || !notifier_sleeps, "a loss is not reported");
        return;
    }
    uint64_t end_ms = 0;
    REQUIRE(known->is_wanted, "a lease is held after the program has let go");
    require_covered(promises, key, entry->lease.token, until_ns);
    REQUIRE(!notifier_sleeps || !known->is_owed, "a loss that is over is not reported");
    REQUIRE(!notifier_sleeps || ((unsigned)known->event_kind == entry->lease.state &&
                                 known->event_token == entry->lease.token),
            "a new state or token is not reported");
    uint64_t ttl_ns = ms_to_ns(min_u64(entry->lease.ttl_ms, entry->open_ttl_ms));
    REQUIRE(!notifier_sleeps || known->event_kind == TENURE_EVENT_JEOPARDY ||
                until_ns >= ms_to_ns(now_ms) + ttl_ns / WARNING_PARTS,
            "a lease nears its deadline without a warning");
    REQUIRE(!threads_sleep(THREAD_KIND_RENEWER) || now_ms < known->renewal_ms,
            "the renewer sleeps through a renewal");
    uint64_t half_ns = held_lease_extended_ns(&entry->lease) + ms_to_ns(entry->lease.ttl_ms) / 2;
    REQUIRE(!threads_sleep(THREAD_KIND_RENEWER) || now_ms < known->retry_ms ||
                ms_to_ns(now_ms) <= half_ns,
            "the renewer sleeps, though half of the lease is used up");
    REQUIRE(!all_sleep || now_ms < known->retry_ms ||
                service_grants(promises->service, key, &end_ms),
            "the keeper ignores that its lease has ended");
}

void promises_check(struct promises *promises)
{
    bool all_sleep = threads_sleep(THREAD_KIND_RENEWER) && threads_sleep(THREAD_KIND_WATCHER) &&
                     threads_sleep(THREAD_KIND_CALLER);
    /* A teardown or a release pauses before it repeats a request. */
    bool may_pause = promises->history->bypasses_keeper;
    for (unsigned key = 0; key < promises->history->key_count; key++) {
        check_key(promises, key, all_sleep);
        may_pause |= promises->keys[key].is_reserved;
    }
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &promises->releases)
    {
        struct release_record *record = CONTAINER_OF(link, struct release_record, link);
        if (!record->has_begun) {
            aim_release(promises, record);
        }
        may_pause |= threads_pause(record->thread);
    }
    history_require(promises->history, !all_sleep || may_pause || !threads_await_change(), 0,
                    "a call waits for another that has ended");
}

void promises_check_marker(struct promises *promises, struct marker_record *record,
                           struct tenure_teardown *teardown)
{
    unsigned key = record->key;
    record->until_ns = tenure_teardown_until_ns(teardown);
    require_covered(promises, key, record->token, record->until_ns);
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &promises->markers)
    {
        const struct marker_record *other = CONTAINER_OF(link, struct marker_record, link);
        if (other == record || other->key != key) {
            continue;
        }
        uint64_t older_token = min_u64(record->token, other->token);
        REQUIRE(other->token != record->token, "two teardowns share a marker");
        REQUIRE(min_u64(record->until_ns, other->until_ns) <= history_now_ns(promises->history) ||
                    service_has_revoked(promises->service, key, older_token),
                "two teardowns work at once");
    }
}

void promises_check_at_rest(const struct promises *promises)
{
    for (unsigned key = 0; key < promises->history->key_count; key++) {
        uint64_t end_ms = 0;
        bool is_granted = service_grants(promises->service, key, &end_ms);
        REQUIRE(is_granted == promises->keys[key].is_relied_on,
                is_granted ? "the key is not free, though nobody works under it"
                           : "the program relies on a lease that the table lacks");
    }
}

void promises_check_released(const struct promises *promises)
{
    for (unsigned key = 0; key < promises->history->key_count; key++) {
        uint64_t end_ms = 0;
        REQUIRE(entry_of(promises, key) == nullptr &&
                    !service_grants(promises->service, key, &end_ms),
                "a lease stays after its release");
    }
}
