/* A semaphore that became empty is freed only at the end of the log entry, since its waiters have
 * to be woken first. */
#include "fsm/tables/semaphores.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/codec/digest.h"
#include "fsm/tables/owner_index.h"

static size_t permit_set_len(uint32_t count);

void semaphores_init(struct semaphores *semaphores)
{
    *semaphores = (struct semaphores){0};
    list_init(&semaphores->changed);
}

void semaphores_free_all(struct semaphores *semaphores, struct lease_table *table,
                         struct lease_namespace *ns)
{
    while (ns->semaphores.root != nullptr) {
        struct semaphore *semaphore = CONTAINER_OF(ns->semaphores.root, struct semaphore, node);
        for (struct tally_node *node; (node = tally_after(&semaphore->holders, 0)) != nullptr;) {
            permit_set_destroy(semaphores, lease_permits(held_permit_of(node)->lease));
        }
        CHECK(semaphore->queue.tree.count == 0);
        semaphore_free_if_empty(semaphores, table, semaphore);
    }
}

struct semaphore *semaphore_find(const struct lease_namespace *ns, struct slice key)
{
    struct tree_node *node = tree_find(&ns->semaphores, key);
    return node == nullptr ? nullptr : CONTAINER_OF(node, struct semaphore, node);
}

struct semaphore *semaphore_get(struct semaphores *semaphores, struct lease_namespace *ns,
                                struct slice key)
{
    struct semaphore *semaphore = semaphore_find(ns, key);
    if (semaphore != nullptr) {
        return semaphore;
    }
    semaphore = xcalloc(1, sizeof *semaphore + key.len);
    memcpy(semaphore->key, key.base, key.len);
    semaphore->key_len = key.len;
    semaphore->ns = ns;
    list_init(&semaphore->changed_link);
    tree_insert(&ns->semaphores, &semaphore->node, semaphore_key(semaphore));
    semaphores->memory_len += sizeof *semaphore + key.len;
    ns->held_len += record_cost_of_bytes(sizeof *semaphore + key.len);
    return semaphore;
}

void semaphore_note_change(struct semaphores *semaphores, struct semaphore *semaphore)
{
    if (!list_linked(&semaphore->changed_link)) {
        list_append(&semaphores->changed, &semaphore->changed_link);
    }
}

void semaphore_free_if_empty(struct semaphores *semaphores, struct lease_table *table,
                             struct semaphore *semaphore)
{
    if (semaphore->holders.tree.count > 0 || semaphore->queue.tree.count > 0) {
        return;
    }
    list_remove(&semaphore->changed_link);
    tree_remove(&semaphore->ns->semaphores, &semaphore->node);
    namespace_loosen(table, semaphore->ns);
    semaphores->memory_len -= sizeof *semaphore + semaphore->key_len;
    semaphore->ns->held_len -= record_cost_of_bytes(sizeof *semaphore + semaphore->key_len);
    free(semaphore);
}

struct tally_sum permit_share(const struct permit *permit, uint64_t expiry_ms)
{
    return (struct tally_sum){
        .count = 1,
        .weight = permit->exclusive ? PERMIT_ALL : permit->weight,
        .limit = permit->limit == 0 ? PERMIT_ALL : permit->limit,
        .expiry_ms = expiry_ms,
    };
}

uint64_t permit_digest(uint64_t seed, const struct permit *permit)
{
    uint64_t numbers[] = {permit->weight, permit->limit, permit->exclusive};
    return digest_numbers(digest_slice(seed, permit->key), numbers,
                          sizeof numbers / sizeof numbers[0]);
}

void permits_replace(struct semaphores *semaphores, struct lease_table *table, struct lease *lease,
                     const struct permit_grant *grants, uint32_t count)
{
    CHECK(count >= 1 && count <= PERMITS_MAX);
    struct permit_set *set = xmalloc(permit_set_len(count));
    set->count = count;
    for (uint32_t i = 0; i < count; i++) {
        set->permits[i] = (struct held_permit){
            .node.number = grants[i].number,
            .node.own = permit_share(&grants[i].permit, lease_expiry_ms(lease)),
            .semaphore = semaphore_get(semaphores, lease_namespace(lease), grants[i].permit.key),
            .lease = lease,
            .since_ms = grants[i].since_ms,
        };
        semaphores->permit_keys_len += grants[i].permit.key.len;
    }
    struct permit_set *old = lease_permits(lease);
    lease_set_permits(table, lease, set);
    if (old != nullptr) {
        permit_set_destroy(semaphores, old);
    }
    for (uint32_t i = 0; i < count; i++) {
        tally_insert(&set->permits[i].semaphore->holders, &set->permits[i].node);
    }
    semaphores->permit_count += count;
    semaphores->memory_len += permit_set_len(count);
    lease_namespace(lease)->held_len += record_cost_of_bytes(permit_set_len(count));
}

void permit_set_destroy(struct semaphores *semaphores, struct permit_set *set)
{
    for (uint32_t i = 0; i < set->count; i++) {
        struct semaphore *semaphore = set->permits[i].semaphore;
        tally_remove(&semaphore->holders, &set->permits[i].node);
        semaphore->permit_ended = true;
        semaphore_note_change(semaphores, semaphore);
        semaphores->permit_keys_len -= semaphore->key_len;
    }
    semaphores->permit_count -= set->count;
    semaphores->memory_len -= permit_set_len(set->count);
    set->permits[0].semaphore->ns->held_len -= record_cost_of_bytes(permit_set_len(set->count));
    free(set);
}

void permit_set_extend(struct permit_set *set, uint64_t expiry_ms)
{
    for (uint32_t i = 0; i < set->count; i++) {
        tally_set_expiry(&set->permits[i].node, expiry_ms);
    }
}

uint64_t permit_set_digest(uint64_t seed, const struct permit_set *set)
{
    uint64_t digest = seed;
    for (uint32_t i = 0; i < set->count; i++) {
        const struct held_permit *held = &set->permits[i];
        struct permit permit = held_permit_request(held);
        uint64_t numbers[] = {held->node.number, held->since_ms};
        digest = digest_numbers(permit_digest(digest, &permit), numbers,
                                sizeof numbers / sizeof numbers[0]);
    }
    return digest;
}

const struct held_permit *permit_set_find(const struct permit_set *set, struct slice key)
{
    for (uint32_t i = 0; set != nullptr && i < set->count; i++) {
        if (slice_equal(semaphore_key(set->permits[i].semaphore), key)) {
            return &set->permits[i];
        }
    }
    return nullptr;
}

struct permit held_permit_request(const struct held_permit *held)
{
    const struct tally_sum *share = &held->node.own;
    bool exclusive = share->weight == PERMIT_ALL;
    return (struct permit){
        .key = semaphore_key(held->semaphore),
        .weight = exclusive ? 1 : share->weight,
        .limit = share->limit == PERMIT_ALL ? 0 : share->limit,
        .exclusive = exclusive,
    };
}

static size_t permit_set_len(uint32_t count)
{
    return sizeof(struct permit_set) + count * sizeof(struct held_permit);
}
