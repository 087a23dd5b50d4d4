/* Tickets: the order of a queue, wake-ups, the end of a ticket, and what `describe` shows. */
#include <stdio.h>

#include "tests/fsm/permit_verbs.h"
#include "tests/unit.h"

#define LOCK(name)           .owner = (name), .key = "lock"
#define SLOTS(weight, limit) WITH(PERMIT("pool", weight, limit))
#define LONG                 .ttl_ms = 60000

struct names {
    char text[256];
    size_t len;
    unsigned left; /* how many more a page takes */
    uint64_t last_number;
};

/* Removal is as slow as it can be, so that expired tickets stay stored. */
static int set_up(void **state)
{
    struct settings settings = settings_default();
    settings.removal_slice = 1;
    *state = driver_create(&settings);
    return 0;
}

static int tear_down(void **state)
{
    fsm_destroy(driver_round_trip(*state));
    driver_destroy(*state);
    return 0;
}

static void add_name(struct names *names, struct slice name, const char *suffix)
{
    names->len += (size_t)snprintf(names->text + names->len, sizeof names->text - names->len,
                                   "%.*s%s ", (int)name.len, name.base, suffix);
    assert_true(names->len < sizeof names->text);
}

/* Returns the owners of the tickets that the last entry woke, each followed by a space. */
static struct names woken(const struct driver *driver)
{
    struct names names = {0};
    for (uint32_t i = 0; i < fsm_wakeup_count(driver->fsm); i++) {
        if (fsm_wakeup(driver->fsm, i).owner.base != nullptr) {
            add_name(&names, fsm_wakeup(driver->fsm, i).owner, "");
        }
    }
    return names;
}

static void assert_woken(const struct driver *driver, const char *owners)
{
    struct names names = woken(driver);
    assert_string_equal(names.text, owners);
}

UNIT_WITH(test_queue__a_lock_goes_to_the_oldest_ticket, set_up, tear_down)
{
    struct driver *driver = *state;
    assert_kind(WAIT(driver, LOCK("A")), GRANTED);
    assert_false(ACQUIRE(driver, LOCK("try")).queued);
    struct outcome held = WAIT(driver, LOCK("B"));
    assert_kind(held, HELD);
    assert_true(held.queued);
    (void)WAIT(driver, LOCK("C"));
    (void)WAIT(driver, LOCK("B"));
    (void)RELEASE(driver, LOCK("A"));
    assert_woken(driver, "B ");
    assert_false(describe(driver, "lock").has_lease);
    struct outcome full = WAIT(driver, LOCK("C"));
    assert_kind(full, FULL);
    assert_int_equal(full.blocked.waiting, 1);
    assert_woken(driver, ""); /* B was woken already */
    assert_int_equal(ACQUIRE(driver, LOCK("try")).blocked.waiting, 2);
    assert_kind(WAIT(driver, LOCK("B")), GRANTED);
    assert_int_equal(describe(driver, "lock").waiting, 1);
    (void)RELEASE(driver, LOCK("B"));
    assert_woken(driver, "C ");
    assert_kind(CLAIM(driver, LOCK("plain")), GRANTED);
    assert_kind(WAIT(driver, LOCK("C")), HELD);
    driver_pass(driver, DRIVER_TTL_MS + 1);
    assert_woken(driver, "C ");
}

UNIT_WITH(test_queue__readers_wait_behind_a_writer_and_enter_together, set_up, tear_down)
{
    struct driver *driver = *state;
    assert_kind(WAIT(driver, PRIVATE("r1"), WITH(PERMIT("lock", 1, 0))), GRANTED);
    assert_kind(WAIT(driver, LOCK("w")), HELD);
    assert_kind(WAIT(driver, PRIVATE("r2"), WITH(PERMIT("lock", 1, 0))), FULL);
    assert_kind(WAIT(driver, PRIVATE("r3"), WITH(PERMIT("lock", 1, 0))), FULL);
    (void)RELEASE(driver, PRIVATE("r1"));
    assert_woken(driver, "w ");
    assert_int_equal(WITHDRAW(driver, LOCK("w")).count, 1);
    assert_woken(driver, "r2 r3 ");
    assert_int_equal(WITHDRAW(driver, LOCK("w")).count, 0);
    assert_kind(WAIT(driver, PRIVATE("r3"), WITH(PERMIT("lock", 1, 0))), GRANTED);
    assert_kind(WAIT(driver, PRIVATE("r2"), WITH(PERMIT("lock", 1, 0))), GRANTED);
    struct outcome upgrade = WAIT(driver, PRIVATE("r2"), WITH(EXCLUSIVE("lock")));
    assert_kind(upgrade, FULL);
    assert_false(upgrade.queued);
    assert_int_equal(describe(driver, "lock").waiting, 0);
}

UNIT_WITH(test_queue__a_waiter_that_has_died_wins_nothing, set_up, tear_down)
{
    struct driver *driver = *state;
    (void)WAIT(driver, LOCK("A"), LONG);
    (void)WAIT(driver, LOCK("dead"));
    (void)WAIT(driver, LOCK("B"), LONG);
    driver->clock_ms += TICKET_TTL_MS_MIN + 1;
    (void)RELEASE(driver, LOCK("A"));
    assert_woken(driver, "B ");
    assert_false(describe(driver, "lock").has_lease);
    assert_kind(WAIT(driver, LOCK("dead")), FULL); /* it is the youngest now */
    assert_kind(WAIT(driver, LOCK("B")), GRANTED);
}

UNIT_WITH(test_queue__dead_waiters_expire_together_and_live_ones_stay, set_up, tear_down)
{
    struct driver *driver = *state;
    (void)WAIT(driver, LOCK("A"));
    const char *dead[] = {"d1", "d2", "d3", "d4", "d5", "d6", "d7", "d8"};
    for (size_t i = 0; i < sizeof dead / sizeof dead[0]; i++) {
        (void)WAIT(driver, LOCK(dead[i]), LONG);
    }
    while (driver->clock_ms < TICKET_TTL_MS_MAX) {
        assert_true(WAIT(driver, LOCK("live")).queued);
        driver->clock_ms += TICKET_TTL_MS_MIN;
    }
    assert_int_equal(WAIT(driver, LOCK("late")).blocked.waiting, 9);
    assert_int_equal(WAIT(driver, LOCK("live")).blocked.waiting, 8);
    driver->clock_ms++;
    assert_kind(WAIT(driver, LOCK("live")), GRANTED);
}

UNIT_WITH(test_queue__asking_again_needs_no_wakeup_and_may_raise_the_limit, set_up, tear_down)
{
    struct driver *driver = *state;
    (void)WAIT(driver, PRIVATE("A"), SLOTS(1, 1));
    (void)WAIT(driver, PRIVATE("B"), SLOTS(1, 1));
    assert_kind(WAIT(driver, PRIVATE("C"), SLOTS(1, 3)), FULL);
    assert_kind(WAIT(driver, PRIVATE("B"), SLOTS(1, 2)), GRANTED);
    assert_woken(driver, "C ");
}

UNIT_WITH(test_queue__other_weights_start_at_the_back, set_up, tear_down)
{
    struct driver *driver = *state;
    (void)WAIT(driver, PRIVATE("A"), SLOTS(2, 2));
    (void)WAIT(driver, PRIVATE("B"), SLOTS(1, 2));
    (void)WAIT(driver, PRIVATE("C"), SLOTS(1, 2));
    assert_int_equal(WAIT(driver, PRIVATE("B"), SLOTS(2, 2)).blocked.waiting, 1);
    assert_int_equal(describe(driver, "pool").waiting, 2);
}

UNIT_WITH(test_queue__a_waiter_does_not_block_the_keys_behind_its_refusal, set_up, tear_down)
{
    struct driver *driver = *state;
    (void)WAIT(driver, PRIVATE("a1"), WITH(PERMIT("alice", 1, 1), PERMIT("all", 1, 2)));
    assert_kind(WAIT(driver, PRIVATE("a2"), WITH(PERMIT("alice", 1, 1), PERMIT("all", 1, 2))),
                FULL);
    assert_kind(WAIT(driver, PRIVATE("b1"), WITH(PERMIT("bob", 1, 1), PERMIT("all", 1, 2))),
                GRANTED);
}

/* If each queue were ordered by when a ticket joined it, each of these two would be the second in
 * the other's first queue. */
UNIT_WITH(test_queue__opposite_orders_of_two_locks_do_not_deadlock, set_up, tear_down)
{
    struct driver *driver = *state;
    const struct ask older = {PRIVATE("older"), .ticket = true,
                              WITH(EXCLUSIVE("x"), EXCLUSIVE("y"))};
    const struct ask younger = {PRIVATE("younger"), .ticket = true,
                                WITH(EXCLUSIVE("y"), EXCLUSIVE("x"))};
    (void)CLAIM(driver, PRIVATE("x"));
    (void)CLAIM(driver, PRIVATE("y"));
    assert_text(driver_ask(driver, OP_KIND_ACQUIRE, &older).blocked.key, "x");
    assert_text(driver_ask(driver, OP_KIND_ACQUIRE, &younger).blocked.key, "y");
    (void)RELEASE(driver, PRIVATE("x"));
    assert_woken(driver, "older ");
    assert_text(driver_ask(driver, OP_KIND_ACQUIRE, &older).blocked.key, "y");
    (void)RELEASE(driver, PRIVATE("y"));
    assert_woken(driver, "older ");
    assert_kind(driver_ask(driver, OP_KIND_ACQUIRE, &younger), FULL);
    assert_kind(driver_ask(driver, OP_KIND_ACQUIRE, &older), GRANTED);
}

UNIT_WITH(test_queue__small_weights_do_not_starve_a_large_one, set_up, tear_down)
{
    struct driver *driver = *state;
    (void)WAIT(driver, PRIVATE("small-1"), SLOTS(1, 4));
    assert_kind(WAIT(driver, PRIVATE("large"), SLOTS(4, 4)), FULL);
    assert_kind(WAIT(driver, PRIVATE("small-2"), SLOTS(1, 4)), FULL);
    (void)RELEASE(driver, PRIVATE("small-1"));
    assert_woken(driver, "large ");
    assert_kind(WAIT(driver, PRIVATE("large"), SLOTS(4, 4)), GRANTED);
}

UNIT_WITH(test_queue__large_limits_do_not_starve_a_small_one, set_up, tear_down)
{
    struct driver *driver = *state;
    (void)WAIT(driver, PRIVATE("A"), SLOTS(1, 10));
    assert_kind(WAIT(driver, PRIVATE("modest"), SLOTS(1, 1)), FULL);
    struct outcome full = WAIT(driver, PRIVATE("B"), SLOTS(1, 10));
    assert_kind(full, FULL);
    assert_int_equal(full.blocked.limit, 1);
}

UNIT_WITH(test_queue__an_entry_wakes_a_batch_and_its_grants_wake_the_rest, set_up, tear_down)
{
    struct driver *driver = *state;
    driver->unchecked = true;
    (void)CLAIM(driver, PRIVATE("pool"));
    for (unsigned i = 0; i < WAKEUPS_PER_KEY_MAX + 2; i++) {
        char name[16];
        (void)snprintf(name, sizeof name, "r%u", i);
        assert_true(WAIT(driver, PRIVATE(name), SLOTS(1, 0)).queued);
    }
    (void)RELEASE(driver, PRIVATE("pool"));
    assert_int_equal(fsm_wakeup_count(driver->fsm), 256);
    assert_kind(WAIT(driver, PRIVATE("r0"), SLOTS(1, 0)), GRANTED);
    assert_woken(driver, "r256 r257 ");
}

UNIT_WITH(test_queue__a_settled_grant_does_not_give_the_place_back, set_up, tear_down)
{
    struct driver *driver = *state;
    (void)WAIT(driver, LOCK("A"));
    (void)WAIT(driver, LOCK("B"));
    (void)WAIT(driver, LOCK("C"));
    assert_int_equal(PURGE(driver, .ns = NAMESPACE_DEFAULT).count, 1);
    assert_woken(driver, "B ");
    assert_kind(WAIT(driver, LOCK("B")), GRANTED);
    assert_true(driver_settle(driver, driver->sequence).settled_ended);
    assert_woken(driver, "C ");
    assert_kind(WAIT(driver, LOCK("B")), FULL);
}

UNIT_WITH(test_queue__tickets_are_limited_in_number, set_up, tear_down)
{
    struct driver *driver = *state;
    struct settings settings = *fsm_settings(driver->fsm);
    settings.tickets_per_key_max = 1;
    settings.tickets_max = 2;
    struct op configure = driver_configure(&settings);
    (void)driver_run(driver, &configure);
    driver_fill(driver, &(struct ask){.owner = "A", .key = "k", LONG}, 3);
    assert_true(WAIT(driver, .owner = "B", .key = "k00000").queued);
    assert_int_equal(WAIT(driver, .owner = "C", .key = "k00000").limit, LIMIT_KIND_TICKETS_PER_KEY);
    assert_true(WAIT(driver, .owner = "B", .key = "k00001").queued);
    struct outcome outcome = WAIT(driver, .owner = "B", .key = "k00002");
    assert_kind(outcome, UNAVAILABLE);
    assert_int_equal(outcome.limit, LIMIT_KIND_TICKETS);
    assert_false(outcome.queued);
    assert_true(WAIT(driver, .owner = "B", .key = "k00000").queued);
    driver->clock_ms += TICKET_TTL_MS_MIN + 1;
    assert_true(WAIT(driver, .owner = "B", .key = "k00002").queued);
}

UNIT_WITH(test_queue__a_ticket_alone_keeps_the_clock_running, set_up, tear_down)
{
    struct driver *driver = *state;
    struct settings settings = settings_default();
    settings.tombstone_retention_ms = 1;
    struct op configure = driver_configure(&settings);
    (void)driver_run(driver, &configure);
    (void)WAIT(driver, LOCK("A"));
    (void)WAIT(driver, LOCK("B"));
    (void)RELEASE(driver, LOCK("A"));
    driver_pass(driver, 10);
    assert_true(fsm_timed(driver->fsm));
    assert_int_equal(fsm_next_due_ms(driver->fsm), TICKET_TTL_MS_MIN + 1);
    fsm_destroy(driver_round_trip(driver));
    driver_pass(driver, TICKET_TTL_MS_MIN);
    assert_false(fsm_timed(driver->fsm));
    struct fsm_stats stats;
    fsm_stats(driver->fsm, &stats);
    assert_int_equal(stats.tickets + stats.namespaces, 0);
}

UNIT_WITH(test_queue__recovery_and_restore_drop_the_tickets, set_up, tear_down)
{
    struct driver *driver = *state;
    (void)CLAIM(driver, PRIVATE("box"), SLOTS(1, 2));
    (void)CLAIM(driver, PRIVATE("marker"), .destroy = true, SLOTS(1, 2));
    const struct op ops[] = {{.kind = OP_KIND_RECOVER, .identity = driver_identity(1, 2)},
                             {.kind = OP_KIND_RESTORE, .identity = driver_identity(2, 1)}};
    for (unsigned i = 0; i < 2; i++) {
        assert_true(WAIT(driver, PRIVATE("B"), SLOTS(1, 2)).queued);
        driver->clock_ms += 500;
        assert_int_equal(driver_run(driver, &ops[i]).status, STATUS_OK);
        assert_int_equal(describe(driver, "pool").waiting, 0);
        assert_int_equal(describe(driver, "pool").used, 2);
    }
}

static bool on_share(void *ctx, const struct share_view *view)
{
    struct names *names = ctx;
    add_name(names, view->owner, view->waiting ? "?" : "");
    names->last_number = view->number;
    return --names->left > 0;
}

static bool on_queue(void *ctx, struct slice key, const struct key_view *view)
{
    add_name(ctx, key, view->waiting > 0 ? "?" : "");
    return true;
}

UNIT_WITH(test_queue__reads_show_the_live_holders_and_waiters_in_pages, set_up, tear_down)
{
    struct driver *driver = *state;
    struct slice ns = slice_text(NAMESPACE_DEFAULT);
    (void)WAIT(driver, PRIVATE("gone"), .ttl_ms = 10,
               WITH(PERMIT("pool", 1, 3), PERMIT("pair", 1, 0)));
    driver->clock_ms = 5;
    (void)WAIT(driver, PRIVATE("A"), WITH(PERMIT("pool", 2, 3), PERMIT("part", 1, 0)));
    (void)WAIT(driver, PRIVATE("B"), SLOTS(2, 2));
    (void)CLAIM(driver, PRIVATE("C"), SLOTS(1, 0));
    assert_false(fsm_query_describe_shows_due(driver->fsm, ns, slice_text("pool"), 10));
    driver->clock_ms = 11;
    assert_true(fsm_query_describe_shows_due(driver->fsm, ns, slice_text("pool"), 11));
    struct key_view view = describe(driver, "pool");
    assert_true(view.used == 3 && view.holders == 2 && view.waiting == 1);
    assert_true(view.limit == 2 && view.since_ms == 5);
    assert_text(describe(driver, "A").permits[1].key, "part");

    struct names names = {.left = 2};
    struct share_filter filter = {.ns = ns, .key = slice_text("pool")};
    fsm_query_shares(driver->fsm, &filter, 11, on_share, &names);
    assert_string_equal(names.text, "A B? ");
    filter.after = names.last_number;
    names = (struct names){.left = 2};
    fsm_query_shares(driver->fsm, &filter, 11, on_share, &names);
    assert_string_equal(names.text, "C ");

    names = (struct names){0};
    fsm_query_queues(driver->fsm, &(struct fsm_filter){.ns = ns}, 11, on_queue, &names);
    assert_string_equal(names.text, "B? part pool? ");
    names = (struct names){0};
    struct fsm_filter rest = {.ns = ns, .prefix = slice_text("p"), .after = slice_text("part")};
    fsm_query_queues(driver->fsm, &rest, 11, on_queue, &names);
    assert_string_equal(names.text, "pool? ");
}
