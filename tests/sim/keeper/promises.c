/* See promises.h. */
#include "tests/sim/keeper/promises.h"

#include <unistd.h>

void promises_require(const struct promises *promises, bool is_kept, unsigned key,
                      const char *otherwise)
{
    if (!is_kept) {
        NOTE(promises->history, "BROKEN for %s: %s", key_name(key), otherwise);
        _exit(1);
    }
}

void promises_on_grant(struct promises *promises, unsigned key, uint64_t token)
{
    struct knowledge *known = &promises->keys[key];
    known->is_wanted = true;
    known->is_relied_on = true;
    known->token = max_u64(known->token, token);
}

void promises_on_let_go(struct promises *promises, unsigned key)
{
    struct knowledge *known = &promises->keys[key];
    const struct lease_set_entry *entry =
        lease_set_find(promises->lease_set, KEY_NAMESPACE, key_slice(key));
    known->is_wanted = false;
    known->is_relied_on = false;
    known->released_token = max_u64(known->token, entry != NULL ? entry->token : 0);
}

void promises_on_event(struct promises *promises, const struct lease_set_event *event)
{
    unsigned key = key_number(event->entry->key);
    struct knowledge *known = &promises->keys[key];
    bool is_lost = event->state == HELD_LEASE_STATE_LOST;
    bool may_be_lost = !promises->history->is_healthy || event->token <= known->released_token;
    promises_require(promises, !is_lost || may_be_lost, key, "a healthy lease is lost");
    promises_require(promises, is_lost || known->is_wanted, key,
                     "a lease is reported as held after the program has let go");
    promises_require(promises,
                     is_lost || (event->state != HELD_LEASE_STATE_NONE && !event->is_final), key,
                     "an event is none of SAFE, JEOPARDY and LOST");
    known->is_relied_on = !is_lost;
    known->token = max_u64(known->token, event->token);
}

void promises_on_renewal(const struct promises *promises, unsigned key)
{
    promises_require(promises, promises->keys[key].is_wanted, key,
                     "a lease is renewed after the program has let go");
}

void promises_check(const struct promises *promises)
{
    uint64_t now_ns = history_now_ns(promises->history);
    for (unsigned key = 0; key < promises->history->key_count; key++) {
        const struct lease_set_entry *entry =
            lease_set_find(promises->lease_set, KEY_NAMESPACE, key_slice(key));
        if (entry == NULL || !lease_set_believes(entry, now_ns)) {
            bool is_pending = entry != NULL &&
                              (entry->closed || lease_set_news_ns(promises->lease_set) <= now_ns);
            promises_require(promises, !promises->keys[key].is_relied_on || is_pending, key,
                             "a loss is not reported");
        } else if (!service_has_revoked(promises->service, key, entry->lease.token)) {
            uint64_t end_ms = 0;
            bool is_covered = service_grants(promises->service, key, &end_ms) &&
                              held_lease_until_ns(&entry->lease) <= ms_to_ns(end_ms);
            promises_require(promises, is_covered, key,
                             "the keeper believes longer than the table grants");
        }
    }
}

void promises_check_at_rest(const struct promises *promises)
{
    for (unsigned key = 0; key < promises->history->key_count; key++) {
        uint64_t end_ms = 0;
        bool is_granted = service_grants(promises->service, key, &end_ms);
        promises_require(promises, is_granted == promises->keys[key].is_relied_on, key,
                         is_granted ? "the key is not free, though nobody works under it"
                                    : "the program relies on a lease that the table lacks");
    }
}
