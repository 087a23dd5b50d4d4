/* A batch of renewals that is gathered in slices, while the table changes between them. */
#include "client/lease/lease_set.h"

#include <stdio.h>

#include "fsm/base/units.h"
#include "tests/unit.h"

#define TTL_MS     12000u
#define DUE_NS     (4 * NS_PER_S) /* of what was granted at 0 */

static struct lease_set keeping;
static struct lease_set_batch batch;

static int set_up(void **)
{
    static struct lease_set_entry *due[LEASE_SET_BATCH_MAX];
    lease_set_init(&keeping);
    batch = (struct lease_set_batch){.entries = due};
    return 0;
}

static int tear_down(void **)
{
    for (unsigned i = 0; i < batch.count; i++) {
        lease_set_not_renewed(&keeping, batch.entries[i], false, DUE_NS);
    }
    lease_set_deinit(&keeping);
    return 0;
}

/* An acquire from time 0 ends so. */
static void acquire(const char *ns, const char *key, uint64_t ttl_ms, enum outcome_kind kind)
{
    static uint64_t index;
    index++;
    const struct lease_set_request wish = {
        .ns = slice_text(ns), .key = slice_text(key), .ttl_ms = ttl_ms};
    const struct outcome outcome = {.kind = kind,
                                    .token = kind == OUTCOME_KIND_GRANTED ? index : 0};
    struct held_lease_answer answer = {
        .ttl_ms = ttl_ms, .outcome = &outcome, .position = {.index = index}};
    struct lease_set_entry *kept = lease_set_acquire(&keeping, &wish, &answer.number);
    lease_set_acquired(&keeping, kept, &answer, nullptr, DUE_NS);
}

UNIT_WITH(test_lease_set_batch__keeps_to_its_namespace_and_ttl, set_up, tear_down)
{
    acquire("one", "a", TTL_MS, OUTCOME_KIND_GRANTED);
    assert_int_equal(lease_set_due(&keeping, DUE_NS, 1, &batch), 1);
    acquire("one", "a", TTL_MS / 2, OUTCOME_KIND_GRANTED); /* its group ends with that */
    acquire("one", "b", TTL_MS / 2, OUTCOME_KIND_GRANTED);
    acquire("two", "c", TTL_MS, OUTCOME_KIND_GRANTED);
    assert_int_equal(lease_set_due(&keeping, DUE_NS, 9, &batch), 0);
    acquire("one", "d", TTL_MS, OUTCOME_KIND_GRANTED);
    assert_int_equal(lease_set_due(&keeping, DUE_NS, 9, &batch), 1);
    assert_true(slice_equal(batch.entries[1]->key, slice_text("d")));
    assert_int_equal(batch.ttl_ms, TTL_MS);
}

UNIT_WITH(test_lease_set_batch__takes_nothing_that_has_lapsed_meanwhile, set_up, tear_down)
{
    acquire("one", "a", TTL_MS, OUTCOME_KIND_GRANTED);
    assert_int_equal(lease_set_due(&keeping, DUE_NS, 1, &batch), 1);
    acquire("one", "b", TTL_MS, OUTCOME_KIND_GRANTED);
    acquire("one", "b", TTL_MS, OUTCOME_KIND_GRACE);
    assert_int_equal(lease_set_due(&keeping, DUE_NS, 9, &batch), 0);
    assert_false(batch.reestablish);
}

UNIT_WITH(test_lease_set_batch__is_never_more_than_a_call, set_up, tear_down)
{
    for (unsigned i = 0; i <= LEASE_SET_BATCH_MAX; i++) {
        char key[16];
        (void)snprintf(key, sizeof key, "%u", i);
        acquire("one", key, TTL_MS, OUTCOME_KIND_GRANTED);
    }
    assert_int_equal(lease_set_due(&keeping, DUE_NS, LEASE_SET_BATCH_MAX - 1, &batch),
                     LEASE_SET_BATCH_MAX - 1);
    assert_int_equal(lease_set_due(&keeping, DUE_NS, 9, &batch), 1);
}
