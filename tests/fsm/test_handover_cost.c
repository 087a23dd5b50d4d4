/* The work of one handover, with few and with many waiters and holders. This program has its own
 * copy of the state machine, compiled so that every call of a function is counted. That count is
 * the same on a busy machine as on an idle one. */
#include <inttypes.h>
#include <stdio.h>

#include "tests/fsm/permit_verbs.h"
#include "tests/unit.h"

#define HANDOVERS 100u

static uint64_t calls;

/* The compiler calls these two by their names. */
/* NOLINTBEGIN(*-reserved-identifier,cert-dcl*,readability-identifier-naming) */
void __cyg_profile_func_enter(void *function, void *site);
void __cyg_profile_func_exit(void *function, void *site);

[[gnu::no_instrument_function]] void __cyg_profile_func_enter(void *, void *)
{
    calls++;
}

[[gnu::no_instrument_function]] void __cyg_profile_func_exit(void *, void *)
{
}
/* NOLINTEND(*-reserved-identifier,cert-dcl*,readability-identifier-naming) */

/* Caller number `idx` acquires or releases. Without `slots` it wants one lock. Otherwise it wants
 * one of that many slots, and first a permit on a key that always has room. */
static struct outcome ask(struct driver *driver, enum op_kind kind, unsigned idx, unsigned slots)
{
    char name[16];
    (void)snprintf(name, sizeof name, "c%05u", idx);
    const struct permit permits[] = {PERMIT("tenant", 1, 1000000), PERMIT("pool", 1, slots)};
    struct ask asked = {.owner = name, .key = slots > 0 ? name : "lock"};
    asked.ticket = kind == OP_KIND_ACQUIRE;
    asked.permits = permits;
    asked.permit_count = asked.ticket && slots > 0 ? 2 : 0;
    driver->confirmed = driver->sequence;
    return driver_ask(driver, kind, &asked);
}

/* Returns the calls of one handover: a release, the woken waiter's grant, and a new waiter. */
static uint64_t cost(unsigned slots, unsigned waiters)
{
    struct driver *driver = driver_create(nullptr);
    driver->unchecked = true;
    unsigned holders = slots > 0 ? slots : 1;
    for (unsigned i = 0; i < holders + waiters; i++) {
        assert_int_equal(ask(driver, OP_KIND_ACQUIRE, i, slots).queued, i >= holders);
    }
    calls = 0;
    for (unsigned i = 0; i < HANDOVERS; i++) {
        assert_kind(ask(driver, OP_KIND_RELEASE, i, slots), RELEASED);
        assert_int_equal(fsm_wakeup_count(driver->fsm), 1);
        assert_kind(ask(driver, OP_KIND_ACQUIRE, holders + i, slots), GRANTED);
        assert_true(ask(driver, OP_KIND_ACQUIRE, holders + waiters + i, slots).queued);
    }
    uint64_t each = calls / HANDOVERS;
    print_message("%u holders, %u waiters: %" PRIu64 " calls\n", holders, waiters, each);
    assert_true(each > 1000);
    driver_destroy(driver);
    return each;
}

UNIT(test_handover__of_a_lock_costs_the_same_with_many_waiters)
{
    uint64_t few = cost(0, 100);
    assert_true(cost(0, 1000) <= few * 13 / 10);
    assert_true(cost(0, 10000) <= few * 16 / 10);
}

UNIT(test_handover__of_a_slot_costs_the_same_with_many_waiters_or_holders)
{
    uint64_t few = cost(100, 100);
    assert_true(cost(100, 1000) <= few * 13 / 10);
    assert_true(cost(1000, 100) <= few * 13 / 10);
}
