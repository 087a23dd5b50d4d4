/* Recomputes everything that is derived from the records (counters, orders, links, marks, digests)
 * and compares it with the stored values. Only the relations between records are checked here;
 * their fields were validated on input. */
#include "fsm/snapshot/invariants.h"

#include "fsm/codec/digest.h"
#include "fsm/fsm_state.h"

/* Counts and digests recomputed from all records, for comparison with the stored ones. */
struct sums {
    uint64_t own;
    uint64_t del;
    uint64_t tombstones;
    uint64_t owners;
    uint64_t departures;
    uint64_t holders_departures;
    uint64_t floors;
    uint64_t idle;
    uint64_t marked;
    uint64_t namespaces_with_leases;
    uint64_t namespace_digest;
    uint64_t tombstone_digest;
    uint64_t owner_digest;
    uint64_t departure_digest;
};

static const char *check_scalars(const struct fsm *fsm);
static bool is_past(const struct fsm *fsm, uint64_t before_ms, uint64_t retention_ms);
static const char *check_namespace(const struct fsm *fsm, struct lease_namespace *ns,
                                   struct sums *sums);
static const char *check_lease(const struct fsm *fsm, const struct lease *lease, struct sums *sums);
static const char *check_lease_structures(const struct lease_namespace *ns, uint64_t *digest);
static const char *check_owner_lists(const struct owner *owner);
static const char *check_token_order(const struct lease_namespace *ns);
static const char *check_tombstone(const struct fsm *fsm, const struct tombstone *tombstone);
static const char *check_owner(const struct fsm *fsm, const struct owner *owner, struct sums *sums);
static const char *check_departures(const struct owner *owner, struct sums *sums);
static const char *check_departure_order(const struct fsm *fsm);
static const char *check_marks(const struct fsm *fsm, uint64_t marked);
static uint64_t count_remaining(const struct mark *mark);
static const char *check_origins(const struct fsm *fsm);
static const char *check_outcomes(const struct fsm *fsm, const struct origin *origin,
                                  uint64_t *digest);
static const char *check_silence(const struct fsm *fsm);
static const char *check_format(const struct fsm *fsm);
static const char *check_sums(const struct fsm *fsm, const struct sums *sums);

const char *invariants_check(const struct fsm *fsm)
{
    const char *broken = nullptr;
    uint64_t digest = 0;
    for (struct tree_node *node = tree_first(&fsm->table.namespaces);
         broken == nullptr && node != nullptr; node = tree_next(node)) {
        broken = check_lease_structures(CONTAINER_OF(node, struct lease_namespace, node), &digest);
    }
    if (broken == nullptr) {
        broken = invariants_check_loaded(fsm);
    }
    return broken == nullptr && digest != fsm->table.lease_digest ? "a digest is wrong" : broken;
}

const char *invariants_check_loaded(const struct fsm *fsm)
{
    const char *broken = check_scalars(fsm);
    struct sums sums = {0};
    if (broken == nullptr && !tree_consistent(&fsm->table.namespaces)) {
        broken = "the tree of namespaces is out of order";
    }
    for (struct tree_node *node = tree_first(&fsm->table.namespaces);
         broken == nullptr && node != nullptr; node = tree_next(node)) {
        broken = check_namespace(fsm, CONTAINER_OF(node, struct lease_namespace, node), &sums);
    }
    if (broken == nullptr) {
        broken = check_departure_order(fsm);
    }
    if (broken == nullptr) {
        broken = check_marks(fsm, sums.marked);
    }
    if (broken == nullptr) {
        broken = check_origins(fsm);
    }
    if (broken == nullptr) {
        broken = check_format(fsm);
    }
    if (broken == nullptr) {
        broken = invariants_check_permits(fsm);
    }
    return broken != nullptr ? broken : check_sums(fsm, &sums);
}

const char *invariants_check_step(const struct fsm *before, const struct fsm *after)
{
    if (after->index < before->index) {
        return "the index went back";
    }
    if (after->clock_ms < before->clock_ms) {
        return "the cluster clock went back";
    }
    if (after->token < before->token) {
        return "the token counter went back";
    }
    if (after->format < before->format) {
        return "the format went back";
    }
    if (before->bootstrapped && !after->bootstrapped) {
        return "the bootstrap was undone";
    }
    if (after->table.forgotten.until_ms < before->table.forgotten.until_ms ||
        after->table.forgotten.token < before->table.forgotten.token ||
        after->forgotten_before_ms < before->forgotten_before_ms ||
        after->silent_before_ms < before->silent_before_ms ||
        after->owners.forgotten_version < before->owners.forgotten_version) {
        return "something forgotten came back";
    }
    for (const struct tree_node *at = tree_first(&before->table.namespaces); at != nullptr;
         at = tree_next(at)) {
        const struct lease_namespace *old = CONTAINER_OF_CONST(at, struct lease_namespace, node);
        const struct lease_namespace *new = namespace_find(&after->table, tree_key(at));
        struct key_order_walk walk = key_order_all(&old->leases);
        for (const struct lease *was; new != nullptr && (was = key_order_next(&walk)) != nullptr;) {
            const struct lease *lease = lease_find(new, lease_key(was));
            if (lease != nullptr && lease->token < was->token) {
                return "a key's token went back";
            }
        }
    }
    return nullptr;
}

static const char *check_scalars(const struct fsm *fsm)
{
    struct violation violation;
    if (settings_validate(&fsm->settings, &violation) != STATUS_OK) {
        return "the settings break a rule";
    }
    if (fsm->lost_ms > fsm->clock_ms || fsm->table.forgotten.until_ms > fsm->clock_ms) {
        return "something happened after the cluster clock";
    }
    if (!is_past(fsm, fsm->forgotten_before_ms, fsm->settings.tombstone_retention_ms) ||
        !is_past(fsm, fsm->silent_before_ms, fsm->settings.origin_retention_ms)) {
        return "what is forgotten is not what the clock says";
    }
    if (fsm->table.forgotten.token > fsm->token || fsm->owners.forgotten_version > fsm->token) {
        return "a token is larger than the counter";
    }
    if (!list_empty(&fsm->table.loose) || fsm->owners.loose.count > 0) {
        return "something was left untidied";
    }
    if (!fsm->bootstrapped && (fsm->table.namespaces.count > 0 || fsm->origins.origins.count > 0)) {
        return "the table has data before the bootstrap";
    }
    if (!expiry_consistent(&fsm->table.due) || !expiry_consistent(&fsm->table.ages) ||
        !expiry_consistent(&fsm->table.floors) || !expiry_consistent(&fsm->owners.idle)) {
        return "a queue is out of order";
    }
    return nullptr;
}

/* Returns true if the cutoff `before_ms` lies between clock - retention and the clock. It can be
 * later than clock - retention if the retention was once shorter. */
static bool is_past(const struct fsm *fsm, uint64_t before_ms, uint64_t retention_ms)
{
    return before_ms <= fsm->clock_ms && before_ms >= sub_or_zero_u64(fsm->clock_ms, retention_ms);
}

static const char *check_namespace(const struct fsm *fsm, struct lease_namespace *ns,
                                   struct sums *sums)
{
    if (!tree_consistent(&ns->tombstones) || !tree_consistent(&ns->owners)) {
        return "a tree of a namespace is out of order";
    }
    if (ns->leases.count + ns->tombstones.count + ns->owners.count + ns->semaphores.count == 0 &&
        ns->purged_ms == 0) {
        return "a namespace is kept without need";
    }
    if ((ns->held_len == 0) != (ns->leases.count + ns->semaphores.count == 0)) {
        return "the cost of a namespace is wrong";
    }
    bool queued = expiry_contains(&ns->due_node);
    if (queued != (ns->leases.count > 0) ||
        (queued && fsm->table.due.entries[ns->due_node.idx].at_ms != expiry_first_ms(&ns->due))) {
        return "a namespace stands in the wrong place of the queue";
    }
    if (expiry_contains(&ns->floor_node) != (ns->purged_ms > 0) || ns->purged_ms > fsm->clock_ms) {
        return "a purge is not where it belongs";
    }
    sums->floors += ns->purged_ms > 0;
    sums->namespaces_with_leases += queued;
    sums->namespace_digest += namespace_digest(ns);
    sums->marked += ns->marked;
    uint64_t own = sums->own;
    uint64_t del = sums->del;
    const char *broken = nullptr;
    struct key_order_walk walk = key_order_all(&ns->leases);
    for (const struct lease *lease;
         broken == nullptr && (lease = key_order_next(&walk)) != nullptr;) {
        broken = check_lease(fsm, lease, sums);
    }
    if (broken == nullptr &&
        (sums->own - own != ns->own_count || sums->del - del != ns->del_count)) {
        broken = "the counters of a namespace are wrong";
    }
    for (struct tree_node *node = tree_first(&ns->tombstones); broken == nullptr && node != nullptr;
         node = tree_next(node)) {
        const struct tombstone *tombstone = CONTAINER_OF(node, struct tombstone, node);
        broken = check_tombstone(fsm, tombstone);
        sums->tombstones++;
        sums->tombstone_digest += tombstone_digest(tombstone);
    }
    for (struct tree_node *node = tree_first(&ns->owners); broken == nullptr && node != nullptr;
         node = tree_next(node)) {
        broken = check_owner(fsm, CONTAINER_OF(node, struct owner, node), sums);
    }
    return broken;
}

static const char *check_lease(const struct fsm *fsm, const struct lease *lease, struct sums *sums)
{
    if (lease->token == 0 || lease->token > fsm->token) {
        return "a lease has a token that was not drawn";
    }
    if (lease->state != LEASE_STATE_OWN && lease->state != LEASE_STATE_DEL) {
        return "a lease has no state";
    }
    if (lease->ttl_ms < TTL_MS_MIN || lease->ttl_ms > TTL_MS_MAX ||
        lease_expiry_ms(lease) > fsm_after_ms(fsm->clock_ms, lease->ttl_ms) ||
        lease->since_ms > fsm->clock_ms || lease->written_index > fsm->index) {
        return "a lease has impossible times";
    }
    if (tombstone_find(lease_namespace(lease), lease_key(lease)) != nullptr) {
        return "a key has a lease and a tombstone";
    }
    sums->own += lease->state == LEASE_STATE_OWN;
    sums->del += lease->state == LEASE_STATE_DEL;
    return nullptr;
}

/* Checks the indexes, queue and lists of the namespace's leases, and adds their digests to
 * *digest. */
static const char *check_lease_structures(const struct lease_namespace *ns, uint64_t *digest)
{
    if (!key_order_consistent(&ns->leases)) {
        return "the leases of a namespace are out of order";
    }
    if (!key_index_consistent(&ns->keys) || ns->keys.count != ns->leases.count) {
        return "the index of keys of a namespace is wrong";
    }
    if (!expiry_consistent(&ns->due) || ns->due.count != ns->leases.count) {
        return "the queue of a namespace is out of order";
    }
    struct key_order_walk walk = key_order_all(&ns->leases);
    for (const struct lease *lease; (lease = key_order_next(&walk)) != nullptr;) {
        if (owner_find(ns, owner_name(lease->owner)) != lease->owner ||
            lease_namespace(lease) != ns) {
            return "a lease names an owner that is not in its namespace";
        }
        if (lease_find(ns, lease_key(lease)) != lease) {
            return "a lease is not found by its key";
        }
        if (lease->due_node.idx >= ns->due.count ||
            ns->due.entries[lease->due_node.idx].node != &lease->due_node) {
            return "a lease is not in the queue";
        }
        if (!lease_digest_consistent(lease)) {
            return "the digest of a lease is wrong";
        }
        *digest += lease_digest(lease);
    }
    const char *broken = check_token_order(ns);
    for (struct tree_node *node = tree_first(&ns->owners); broken == nullptr && node != nullptr;
         node = tree_next(node)) {
        broken = check_owner_lists(CONTAINER_OF(node, struct owner, node));
    }
    return broken;
}

static const char *check_owner_lists(const struct owner *owner)
{
    const struct list *heads[] = {&owner->own,
                                  owner->del == nullptr ? nullptr : &owner->del->leases};
    const uint64_t counts[] = {owner->own_count, owner_del_count(owner)};
    const enum lease_state states[] = {LEASE_STATE_OWN, LEASE_STATE_DEL};
    for (size_t i = 0; i < 2 && heads[i] != nullptr; i++) {
        uint64_t before = 0;
        uint64_t count = 0;
        for (const struct list *link = heads[i]->next; link != heads[i]; link = link->next) {
            const struct lease *lease = CONTAINER_OF_CONST(link, struct lease, owner_link);
            if (lease->owner != owner || lease->state != states[i] || lease->token <= before ||
                ++count > counts[i]) {
                return "an owner's list of leases is wrong";
            }
            before = lease->token;
        }
        if (count != counts[i]) {
            return "an owner's count of leases is wrong";
        }
    }
    return nullptr;
}

static const char *check_token_order(const struct lease_namespace *ns)
{
    uint64_t before = 0;
    uint64_t count = 0;
    for (const struct list *link = ns->by_token.next; link != &ns->by_token; link = link->next) {
        const struct lease *lease = CONTAINER_OF_CONST(link, struct lease, token_link);
        if (lease->token <= before || ++count > ns->leases.count) {
            return "leases are not in the order of their tokens";
        }
        before = lease->token;
    }
    return count == ns->leases.count ? nullptr : "a lease is missing in the order of tokens";
}

static const char *check_tombstone(const struct fsm *fsm, const struct tombstone *tombstone)
{
    if (tombstone->token == 0 || tombstone->token > fsm->token) {
        return "a tombstone has a token that was not drawn";
    }
    if (tombstone->ended_ms > fsm->clock_ms) {
        return "a tombstone's time is in the future";
    }
    switch ((enum end_reason)tombstone->reason) {
    case END_REASON_RELEASED:
    case END_REASON_EXPIRED:
    case END_REASON_SETTLED:
    case END_REASON_PURGED:
    case END_REASON_RESTORED:
        return nullptr;
    case END_REASON_TAKEN:
    case END_REASON_TEARDOWN:
        break;
    }
    return "a tombstone has a reason that ends no lease";
}

static const char *check_owner(const struct fsm *fsm, const struct owner *owner, struct sums *sums)
{
    bool idle = owner->own_count + owner_del_count(owner) == 0;
    if (expiry_contains(&owner->idle_node) != idle ||
        owner_idle_ms(&fsm->owners, owner) > fsm->clock_ms) {
        return "an idle owner is not where it belongs";
    }
    if (idle && owner->departure_count == 0) {
        return "an owner is kept without need";
    }
    if (owner->set_version > fsm->token || owner->forgotten_version > owner->set_version) {
        return "an owner's set version is impossible";
    }
    sums->owners++;
    sums->idle += idle;
    sums->holders_departures += idle ? 0 : owner->departure_count;
    sums->owner_digest += owner_digest(&fsm->owners, owner);
    return check_departures(owner, sums);
}

static const char *check_departures(const struct owner *owner, struct sums *sums)
{
    uint64_t before = owner->forgotten_version;
    uint64_t count = 0;
    for (const struct list *link = owner->departures.next; link != &owner->departures;
         link = link->next) {
        const struct departed *departed = CONTAINER_OF_CONST(link, struct departed, owner_link);
        if (departed->owner != owner || departed->version <= before ||
            departed->token >= departed->version || ++count > owner->departure_count) {
            return "an owner's departures are out of order";
        }
        before = departed->version;
        sums->departure_digest += departed_digest(departed);
    }
    if (count != owner->departure_count || before != owner->set_version) {
        return "an owner's departures do not lead to its set version";
    }
    sums->departures += count;
    return nullptr;
}

static const char *check_departure_order(const struct fsm *fsm)
{
    uint64_t before = 0;
    uint64_t count = 0;
    for (const struct list *link = fsm->owners.departures.next; link != &fsm->owners.departures;
         link = link->next) {
        const struct departed *departed = CONTAINER_OF_CONST(link, struct departed, age_link);
        if (departed->version <= before || ++count > fsm->owners.departure_count) {
            return "the departures of all owners are out of order";
        }
        before = departed->version;
    }
    return count == fsm->owners.departure_count ? nullptr : "a departure is missing";
}

static const char *check_marks(const struct fsm *fsm, uint64_t marked)
{
    uint64_t before = 0;
    uint64_t before_ms = 0;
    uint64_t count = 0;
    uint64_t remaining = 0;
    uint64_t digest = 0;
    for (const struct list *link = fsm->marks.all.next; link != &fsm->marks.all;
         link = link->next) {
        const struct mark *mark = CONTAINER_OF_CONST(link, struct mark, link);
        if (mark->upto <= before || mark->upto > fsm->token || mark->set_ms < before_ms ||
            mark->set_ms > fsm->clock_ms) {
            return "the marks are out of order";
        }
        if (mark->remaining == 0 || mark->remaining != count_remaining(mark)) {
            return "a mark counts its leases wrongly";
        }
        before = mark->upto;
        before_ms = mark->set_ms;
        remaining += mark->remaining;
        digest += mark_digest(mark);
        count++;
    }
    if (count != fsm->marks.count || digest != fsm->marks.digest) {
        return "the marks are summed up wrongly";
    }
    return remaining == marked ? nullptr : "the leases under marks are counted wrongly";
}

static uint64_t count_remaining(const struct mark *mark)
{
    uint64_t count = 0;
    for (const struct list *link = mark->ns->by_token.next; link != &mark->ns->by_token;
         link = link->next) {
        const struct lease *lease = CONTAINER_OF_CONST(link, struct lease, token_link);
        if (lease->token > mark->upto) {
            break;
        }
        count += mark_of(lease) == mark;
    }
    return count;
}

static const char *check_origins(const struct fsm *fsm)
{
    const struct origin_table *table = &fsm->origins;
    if (!tree_consistent(&table->origins)) {
        return "the tree of origins is out of order";
    }
    uint64_t digest = 0;
    uint64_t outcome_digest = 0;
    uint64_t outcomes = 0;
    for (struct tree_node *node = tree_first(&table->origins); node != nullptr;
         node = tree_next(node)) {
        const struct origin *origin = CONTAINER_OF(node, struct origin, node);
        if (origin->number == 0 || origin->number > fsm->token || origin->seen_ms > fsm->clock_ms ||
            origin->seen_index > fsm->index) {
            return "an origin's time is in the future";
        }
        const char *broken = check_outcomes(fsm, origin, &outcome_digest);
        if (broken != nullptr) {
            return broken;
        }
        outcomes += origin->count;
        digest += origin_digest(origin);
    }
    if (outcomes != table->outcome_count || digest != table->origin_digest ||
        outcome_digest != table->outcome_digest) {
        return "the origins are summed up wrongly";
    }
    return check_silence(fsm);
}

static const char *check_outcomes(const struct fsm *fsm, const struct origin *origin,
                                  uint64_t *digest)
{
    if (origin->count > UNCONFIRMED_MAX) {
        return "an origin has too many outcomes";
    }
    uint64_t before = origin->confirmed;
    size_t results_len = 0;
    for (size_t i = 0; i < origin->count; i++) {
        const struct origin_outcome *outcome = origin_outcome_at(origin, i);
        if (outcome->sequence <= before) {
            return "the outcomes of an origin are out of order";
        }
        if (outcome->is_void != (outcome->result_len == 0) || outcome->index > fsm->index) {
            return "an outcome is neither void nor a result";
        }
        struct slice rest = origin_outcome_grants(outcome);
        struct origin_grant grant;
        uint32_t grants = 0;
        while (origin_grant_next(&rest, &grant)) {
            grants++;
        }
        if (rest.len != 0 || grants != outcome->grant_count ||
            (grants > 0) != (outcome->ns_len > 0)) {
            return "the grants of an outcome are malformed";
        }
        before = outcome->sequence;
        results_len += outcome->result_len;
        *digest += origin_outcome_digest(origin, outcome);
    }
    return results_len == origin->results_len ? nullptr
                                              : "the outcomes of an origin are mismeasured";
}

static const char *check_silence(const struct fsm *fsm)
{
    const struct origin *before = nullptr;
    uint64_t count = 0;
    for (const struct list *link = fsm->origins.silence.next; link != &fsm->origins.silence;
         link = link->next) {
        const struct origin *origin = CONTAINER_OF_CONST(link, struct origin, silence);
        if (before != nullptr && (before->seen_index > origin->seen_index ||
                                  (before->seen_index == origin->seen_index &&
                                   before->seen_place >= origin->seen_place) ||
                                  before->seen_ms > origin->seen_ms)) {
            return "the origins are not in the order of their silence";
        }
        if (++count > fsm->origins.origins.count) {
            return "the order of silence has too many origins";
        }
        before = origin;
    }
    return count == fsm->origins.origins.count ? nullptr : "an origin is missing in the silence";
}

/* Checks that everything that the state's format version cannot express still has its initial
 * value. */
static const char *check_format(const struct fsm *fsm)
{
    struct settings settings = fsm->settings;
    struct settings initial = settings_default();
    if (fsm->format < FORMAT_FIRST || fsm->format > FORMAT_VERSION) {
        return "the format of the state is not known";
    }
    if (!invites_consistent(&fsm->invites)) {
        return "the invitations are out of order";
    }
    if (fsm->format < POLICY_FORMAT && fsm->policy.version > 0) {
        return "the access policy is newer than the state's format";
    }
    if (!channels_consistent(&fsm->channels, fsm->clock_ms)) {
        return "a closed channel is impossible";
    }
    bool too_new = fsm->format < 2 && fsm->invites.count > 0;
    for (unsigned i = settings_count(fsm->format); i < SETTINGS_COUNT; i++) {
        too_new = too_new || *settings_at(&settings, i) != *settings_at(&initial, i);
    }
    if (too_new) {
        return "the state holds more than its format";
    }
    if (fsm->format < 3 && invites_have_ephemeral(&fsm->invites)) {
        return "an invitation is newer than the state's format";
    }
    if (fsm->redis_token > (fsm->format < 3 ? 0 : fsm->token)) {
        return "the Redis port's first token is impossible";
    }
    return nullptr;
}

static const char *check_sums(const struct fsm *fsm, const struct sums *sums)
{
    const struct lease_table *table = &fsm->table;
    if (sums->own != table->own_count || sums->del != table->del_count ||
        sums->tombstones != table->tombstone_count || sums->owners != fsm->owners.owner_count ||
        sums->departures != fsm->owners.departure_count ||
        sums->holders_departures != fsm->owners.holders_departure_count) {
        return "a count is wrong";
    }
    if (sums->tombstones != table->ages.count || sums->floors != table->floors.count ||
        sums->idle != fsm->owners.idle.count || sums->namespaces_with_leases != table->due.count) {
        return "a queue has too many elements";
    }
    if (sums->namespace_digest != table->namespace_digest ||
        sums->tombstone_digest != table->tombstone_digest ||
        sums->owner_digest != fsm->owners.owner_digest ||
        sums->departure_digest != fsm->owners.departure_digest) {
        return "a digest is wrong";
    }
    return nullptr;
}
