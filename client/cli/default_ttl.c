/* Both kinds of renewal make a list of keys with their TTLs, sort it by TTL, and send each run of
 * equal TTLs as one request. */
#include "client/cli/default_ttl.h"

#include <stdlib.h>
#include <string.h>

#include "client/cli/interrupt.h"

#define BATCH_MAX 1000u /* the most keys in one request; fits a message even with long keys */

struct ttl_entry {
    struct tenure_item item;
    uint64_t ttl_ms;
    /* The index of this key's outcome in the single reply that is built from all the requests. */
    size_t idx;
};

struct renewal {
    const struct cli *cli;
    uint64_t end_ns;
    struct tenure_permit_call ask; /* for its permits */
    struct ttl_entry *entries;
    size_t entry_count;
    struct tenure_reply **replies; /* every reply received; entries and outcomes point into them */
    size_t reply_count;
    struct tenure_outcome *outcomes;
    struct tenure_reply merged;
};

static struct renewal *renewal_create(const struct cli *cli);
static const struct tenure_reply *renewal_call(struct renewal *renewal, lease_verb verb,
                                               struct tenure_call call,
                                               struct tenure_failure *out_failure);
static bool read_named_leases(struct renewal *renewal, const struct tenure_call *call,
                              struct tenure_failure *out_failure);
static bool list_own_leases(struct renewal *renewal, struct tenure_failure *out_failure);
static size_t renew_entries(struct renewal *renewal, lease_verb verb, struct tenure_call call,
                            struct tenure_failure *out_failure);
static uint64_t ttl_of(const struct renewal *renewal, const struct tenure_lease *lease);
static int compare_entries(const void *left, const void *right);
static void *resize(void *array, size_t count, size_t size);

struct renewal *renew_by_own_ttls(const struct cli *cli, lease_verb verb,
                                  const struct tenure_permit_call *ask,
                                  struct tenure_failure *out_failure)
{
    const struct tenure_call *call = &ask->call;
    struct renewal *renewal = renewal_create(cli);
    renewal->ask = *ask;
    size_t answered = read_named_leases(renewal, call, out_failure)
                          ? renew_entries(renewal, verb, *call, out_failure)
                          : 0;
    if (answered == 0) {
        renewal_destroy(renewal);
        return nullptr;
    }
    if (answered < renewal->entry_count) {
        complain(tenure_error_name(out_failure->error), out_failure->message);
    }
    return renewal;
}

const struct tenure_reply *renewal_reply(const struct renewal *renewal)
{
    return &renewal->merged;
}

void renewal_destroy(struct renewal *renewal)
{
    if (renewal == nullptr) {
        return;
    }
    for (size_t i = 0; i < renewal->reply_count; i++) {
        tenure_reply_free(renewal->replies[i]);
    }
    free(renewal->replies);
    free(renewal->entries);
    free(renewal->outcomes);
    free(renewal);
}

enum tenure_error renew_all_by_own_ttls(const struct cli *cli, const struct tenure_call *call,
                                        struct tenure_reply **out_reply,
                                        struct tenure_failure *out_failure)
{
    struct renewal *renewal = renewal_create(cli);
    if (!list_own_leases(renewal, out_failure)) {
        renewal_destroy(renewal);
        return out_failure->error;
    }
    struct tenure_call all = *call;
    all.ttl_ms = TTL_MS_DEFAULT;
    all.deadline_ms = deadline_left_ms(renewal->end_ns);
    for (size_t i = 0; i < renewal->entry_count; i++) {
        uint64_t ttl_ms = renewal->entries[i].ttl_ms;
        all.ttl_ms = ttl_ms > all.ttl_ms ? ttl_ms : all.ttl_ms;
    }
    size_t shorter = 0;
    for (size_t i = 0; i < renewal->entry_count; i++) {
        if (renewal->entries[i].ttl_ms < all.ttl_ms) {
            renewal->entries[shorter] = renewal->entries[i];
            renewal->entries[shorter].idx = shorter;
            shorter++;
        }
    }
    renewal->entry_count = shorter;
    const struct tenure_permit_call ask = {.call = all};
    enum tenure_error error =
        call_interruptibly(cli, tenure_renew_all, ask, out_reply, out_failure);
    if (error == TENURE_ERROR_NONE && shorter > 0 &&
        renew_entries(renewal, tenure_renew, (struct tenure_call){0}, out_failure) < shorter) {
        tenure_reply_free(*out_reply);
        *out_reply = nullptr;
        error = out_failure->error = TENURE_ERROR_UNKNOWN;
        (void)snprintf(out_failure->message, sizeof out_failure->message,
                       "all leases were renewed, but some may have kept the longest TTL, %llu ms, "
                       "in place of their own (%s): `tenure list` shows them",
                       (unsigned long long)all.ttl_ms, out_failure->status);
    }
    renewal_destroy(renewal);
    return error;
}

static struct renewal *renewal_create(const struct cli *cli)
{
    struct renewal *renewal = resize(nullptr, 1, sizeof *renewal);
    *renewal = (struct renewal){
        .cli = cli,
        .end_ns = tenure_now_ns() + deadline_of_command_ms(&cli->options) * NS_PER_MS,
    };
    return renewal;
}

/* Makes the call within the remaining time, and keeps the reply until the renewal is destroyed.
 * Returns NULL on failure. */
static const struct tenure_reply *renewal_call(struct renewal *renewal, lease_verb verb,
                                               struct tenure_call call,
                                               struct tenure_failure *out_failure)
{
    struct tenure_reply *reply = nullptr;
    if (renewal->reply_count > 0 && tenure_now_ns() >= renewal->end_ns) {
        *out_failure = (struct tenure_failure){.error = TENURE_ERROR_UNAVAILABLE,
                                               .status = "DEADLINE",
                                               .message = "the deadline passed"};
        return nullptr;
    }
    call.deadline_ms = deadline_left_ms(renewal->end_ns);
    renewal->ask.call = call;
    if (call_interruptibly(renewal->cli, verb, renewal->ask, &reply, out_failure) !=
        TENURE_ERROR_NONE) {
        return nullptr;
    }
    renewal->replies =
        resize(renewal->replies, renewal->reply_count + 1, sizeof(struct tenure_reply *));
    renewal->replies[renewal->reply_count++] = reply;
    return reply;
}

static bool read_named_leases(struct renewal *renewal, const struct tenure_call *call,
                              struct tenure_failure *out_failure)
{
    struct tenure_item *keys = resize(nullptr, call->item_count, sizeof *keys);
    for (size_t i = 0; i < call->item_count; i++) {
        keys[i] = (struct tenure_item){.key = call->items[i].key};
    }
    const struct tenure_call read = {.items = keys, .item_count = call->item_count};
    const struct tenure_reply *reply = renewal_call(renewal, tenure_owner, read, out_failure);
    free(keys);
    if (reply == nullptr) {
        return false;
    }
    renewal->entry_count = call->item_count;
    renewal->entries = resize(nullptr, call->item_count, sizeof *renewal->entries);
    for (size_t i = 0; i < call->item_count; i++) {
        renewal->entries[i] = (struct ttl_entry){
            .item = call->items[i], .ttl_ms = ttl_of(renewal, &reply->leases[i]), .idx = i};
    }
    return true;
}

/* Lists the owner's leases into `entries`, and returns false on failure. Each entry names its
 * token, so that its renewal cannot shorten a later grant of the key. */
static bool list_own_leases(struct renewal *renewal, struct tenure_failure *out_failure)
{
    struct tenure_call list = {.owner = tenure_client_owner(renewal->cli->client),
                               .state = TENURE_STATE_OWN};
    for (bool more = true; more;) {
        const struct tenure_reply *page = renewal_call(renewal, tenure_list, list, out_failure);
        if (page == nullptr) {
            return false;
        }
        renewal->entries = resize(renewal->entries, renewal->entry_count + page->lease_count,
                                  sizeof *renewal->entries);
        for (size_t i = 0; i < page->lease_count; i++) {
            const struct tenure_lease *lease = &page->leases[i];
            renewal->entries[renewal->entry_count++] = (struct ttl_entry){
                .item = {.key = lease->key, .has_if_token = true, .if_token = lease->token},
                .ttl_ms = ttl_of(renewal, lease)};
            list.after = lease->key;
        }
        more = page->more && page->lease_count > 0;
    }
    return true;
}

/* Renews the leases in `renewal->entries`, in batches of equal TTL and the shortest TTL first.
 * Stops at the first call that fails. Returns how many leases got an outcome from the node. */
static size_t renew_entries(struct renewal *renewal, lease_verb verb, struct tenure_call call,
                            struct tenure_failure *out_failure)
{
    const struct ttl_entry *entries = renewal->entries;
    size_t count = renewal->entry_count;
    struct tenure_item *items = resize(nullptr, BATCH_MAX, sizeof *items);
    renewal->outcomes = resize(nullptr, count, sizeof *renewal->outcomes);
    qsort(renewal->entries, count, sizeof *entries, compare_entries);
    call.items = items;
    size_t done = 0;
    while (done < count) {
        call.ttl_ms = entries[done].ttl_ms;
        call.item_count = 0;
        for (size_t i = done; i < count && i - done < BATCH_MAX && entries[i].ttl_ms == call.ttl_ms;
             i++) {
            items[call.item_count++] = entries[i].item;
        }
        const struct tenure_reply *reply = renewal_call(renewal, verb, call, out_failure);
        if (reply == nullptr) {
            break;
        }
        for (size_t i = 0; i < call.item_count; i++) {
            renewal->outcomes[entries[done++].idx] = reply->outcomes[i];
        }
        renewal->merged = *reply;
    }
    for (size_t i = done; i < count; i++) {
        bool unknown = i - done < call.item_count && out_failure->error == TENURE_ERROR_UNKNOWN;
        renewal->outcomes[entries[i].idx] = (struct tenure_outcome){
            .key = entries[i].item.key,
            .kind = unknown ? TENURE_OUTCOME_UNKNOWN : TENURE_OUTCOME_UNAVAILABLE};
    }
    renewal->merged.outcomes = renewal->outcomes;
    renewal->merged.outcome_count = count;
    free(items);
    return done;
}

static uint64_t ttl_of(const struct renewal *renewal, const struct tenure_lease *lease)
{
    bool own = lease->owner != nullptr &&
               strcmp(lease->owner, tenure_client_owner(renewal->cli->client)) == 0;
    return own && lease->ttl_ms > TTL_MS_DEFAULT ? lease->ttl_ms : TTL_MS_DEFAULT;
}

static int compare_entries(const void *left, const void *right)
{
    const struct ttl_entry *a = left;
    const struct ttl_entry *b = right;
    if (a->ttl_ms != b->ttl_ms) {
        return a->ttl_ms < b->ttl_ms ? -1 : 1;
    }
    return (a->idx > b->idx) - (a->idx < b->idx);
}

/* Like reallocarray(), but exits the program if there is no memory. */
static void *resize(void *array, size_t count, size_t size)
{
    void *resized = reallocarray(array, count > 0 ? count : 1, size);
    if (resized == nullptr) {
        complain("out of memory", nullptr);
        exit(EXIT_CODE_INTERNAL);
    }
    return resized;
}
