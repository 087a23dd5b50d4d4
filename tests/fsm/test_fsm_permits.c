/* Permits: limits, exclusion, and what ends, moves or keeps them. */
#include "tests/fsm/permit_verbs.h"
#include "tests/unit.h"

#define SLOT(limit) WITH(PERMIT("pool", 1, limit))
#define READING     WITH(PERMIT("lock", 1, 0))

/* Removal is as slow as it can be, so that ended leases stay stored. */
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

UNIT_WITH(test_permits__are_granted_all_or_none, set_up, tear_down)
{
    struct driver *driver = *state;
    assert_kind(CLAIM(driver, PRIVATE("a"), WITH(PERMIT("user", 1, 3), PERMIT("all", 2, 3))),
                GRANTED);
    assert_int_equal(fsm_format(driver->fsm), 4);
    struct outcome full =
        TAKE(driver, PRIVATE("b"), WITH(PERMIT("user", 1, 3), PERMIT("all", 2, 3)));
    assert_kind(full, FULL);
    assert_text(full.blocked.key, "all");
    assert_int_equal(full.blocked.used, 2);
    assert_int_equal(full.blocked.limit, 3);
    assert_int_equal(describe(driver, "user").used, 1);
    assert_false(describe(driver, "b").has_lease);
    assert_kind(RENEW(driver, PRIVATE("b"), .reestablish = true, WITH(PERMIT("all", 2, 3))), FULL);
    assert_kind(RENEW(driver, PRIVATE("b"), .reestablish = true, WITH(PERMIT("all", 1, 3))),
                REESTABLISHED);
    assert_int_equal(describe(driver, "all").used, 3);
}

UNIT_WITH(test_permits__exclude_a_lease_on_their_key, set_up, tear_down)
{
    struct driver *driver = *state;
    (void)CLAIM(driver, PRIVATE("first"), READING);
    (void)CLAIM(driver, PRIVATE("second"), READING);
    uint64_t last_token = CLAIM(driver, PRIVATE("first")).token; /* its permit stays the oldest */
    struct outcome held = TAKE(driver, .owner = "w", .key = "lock");
    assert_kind(held, HELD);
    assert_text(held.holder.owner, "first");
    assert_kind(CLAIM(driver, .owner = "w", .key = "lock", .destroy = true), HELD);
    assert_kind(RENEW(driver, .owner = "w", .key = "lock", .reestablish = true), LOST);
    assert_kind(CLAIM(driver, PRIVATE("x"), WITH(EXCLUSIVE("lock"))), FULL);
    (void)RELEASE(driver, PRIVATE("first"));
    assert_int_equal(fsm_wakeup_count(driver->fsm), 0);
    (void)RELEASE(driver, PRIVATE("second"));
    assert_int_equal(fsm_wakeup_count(driver->fsm), 1);
    assert_text(fsm_wakeup(driver->fsm, 0).key, "lock");
    assert_null(fsm_wakeup(driver->fsm, 0).owner.base);
    assert_true(TAKE(driver, .owner = "w", .key = "lock").token > last_token);
    assert_int_equal(CLAIM(driver, PRIVATE("first"), READING).blocked.used, PERMIT_ALL);
}

UNIT_WITH(test_permits__follow_a_takeover_and_a_teardown, set_up, tear_down)
{
    struct driver *driver = *state;
    (void)CLAIM(driver, .owner = "A", .key = "box", SLOT(1));
    assert_kind(TAKE(driver, .owner = "B", .key = "box", SLOT(1)), GRANTED);
    assert_kind(TAKE(driver, .owner = "C", .key = "box", .meta = slice_text("m")), GRANTED);
    assert_kind(CLAIM(driver, .owner = "C", .key = "box", .destroy = true), GRANTED);
    assert_int_equal(RELEASE_ALL(driver, .owner = "C").count, 0);
    assert_kind(CLAIM(driver, PRIVATE("next"), SLOT(1)), FULL);
    (void)RELEASE(driver, .owner = "C", .key = "box");
    assert_kind(CLAIM(driver, PRIVATE("next"), SLOT(1)), GRANTED);
}

UNIT_WITH(test_permits__are_replaced_by_a_grant_that_names_others, set_up, tear_down)
{
    struct driver *driver = *state;
    (void)CLAIM(driver, PRIVATE("a"), WITH(PERMIT("pool", 2, 3), PERMIT("old", 1, 0)));
    assert_kind(CLAIM(driver, PRIVATE("a"), WITH(PERMIT("pool", 3, 3))), GRANTED);
    assert_int_equal(describe(driver, "old").used, 0);
    (void)CLAIM(driver, PRIVATE("b"), SLOT(0));
    assert_kind(CLAIM(driver, PRIVATE("a"), WITH(PERMIT("pool", 4, 4))), FULL);
    assert_kind(CLAIM(driver, PRIVATE("a"), SLOT(1)), GRANTED); /* less needs no room */
    assert_int_equal(describe(driver, "pool").used, 2);
}

/* A counter beside the holders drifts when one of the ways to end a lease forgets it. */
UNIT_WITH(test_permits__end_with_their_lease_however_it_ends, set_up, tear_down)
{
    struct driver *driver = *state;
    for (unsigned way = 0; way < 6; way++) {
        /* These are removed first, so the holder is still stored when the next one asks. */
        driver_fill(driver, &(struct ask){.owner = "A", .key = "a"}, 4);
        assert_kind(CLAIM(driver, .owner = "A", .key = "box", SLOT(1)), GRANTED);
        uint64_t granted_in = driver->sequence;
        assert_kind(CLAIM(driver, PRIVATE("next"), SLOT(1)), FULL);
        if (way == 0) {
            (void)RELEASE(driver, .owner = "A", .key = "box");
        } else if (way == 1) {
            driver->clock_ms += DRIVER_TTL_MS + 1;
        } else if (way == 2) {
            (void)RELEASE_ALL(driver, .owner = "A");
        } else if (way == 3) {
            (void)PURGE(driver, .ns = NAMESPACE_DEFAULT);
        } else if (way == 4) {
            assert_true(driver_settle(driver, granted_in).settled_ended); /* an interrupted call */
        } else {
            (void)RENEW_ALL(driver, .owner = "A", .ttl_ms = 10);
            driver->clock_ms += 11;
        }
        assert_int_equal(describe(driver, "pool").used, 0);
        assert_kind(CLAIM(driver, PRIVATE("next"), SLOT(1)), GRANTED);
        (void)RELEASE(driver, PRIVATE("next"));
    }
}

UNIT_WITH(test_permits__callers_may_disagree_on_the_limit, set_up, tear_down)
{
    struct driver *driver = *state;
    assert_kind(CLAIM(driver, PRIVATE("new-1"), SLOT(3)), GRANTED);
    assert_kind(CLAIM(driver, PRIVATE("old-1"), SLOT(2)), GRANTED);
    assert_kind(CLAIM(driver, PRIVATE("old-2"), SLOT(2)), FULL);
    assert_kind(CLAIM(driver, PRIVATE("new-2"), SLOT(3)), GRANTED);
    assert_kind(CLAIM(driver, PRIVATE("new-3"), SLOT(3)), FULL);
    assert_kind(RENEW(driver, PRIVATE("old-1")), RENEWED);
    assert_int_equal(describe(driver, "pool").used, 3);
}

UNIT_WITH(test_permits__a_reader_neither_shortens_nor_renews_another, set_up, tear_down)
{
    struct driver *driver = *state;
    (void)CLAIM(driver, PRIVATE("long"), .ttl_ms = 5000, READING);
    (void)CLAIM(driver, PRIVATE("short"), .ttl_ms = 100, READING);
    (void)RENEW(driver, PRIVATE("long"), .ttl_ms = 6000);
    driver->clock_ms += 101;
    assert_int_equal(describe(driver, "lock").holders, 1);
    driver->clock_ms = 6000;
    assert_text(CLAIM(driver, .owner = "w", .key = "lock").holder.owner, "long");
    driver->clock_ms++;
    assert_kind(CLAIM(driver, .owner = "w", .key = "lock"), GRANTED);
}

UNIT_WITH(test_permits__a_writer_cannot_reestablish_across_a_reader, set_up, tear_down)
{
    struct driver *driver = *state;
    struct ask again = {.owner = "w", .key = "lock", .reestablish = true, .guarded = true};
    again.if_token = CLAIM(driver, .owner = "w", .key = "lock").token;
    driver_pass(driver, DRIVER_TTL_MS + 1);
    driver_pass(driver, 1);
    (void)CLAIM(driver, PRIVATE("reader"), READING);
    (void)RELEASE(driver, PRIVATE("reader"));
    assert_kind(driver_ask(driver, OP_KIND_RENEW, &again), LAPSED);
    driver_pass(driver, TOMBSTONE_RETENTION_MS_DEFAULT); /* only the writer's end is forgotten */
    assert_kind(driver_ask(driver, OP_KIND_RENEW, &again), LAPSED);
}

UNIT_WITH(test_permits__forbid_reestablishing_a_lease_that_left_no_tombstone, set_up, tear_down)
{
    struct driver *driver = *state;
    struct ask again = {.owner = "w", .key = "lock", .reestablish = true, .guarded = true};
    again.if_token = CLAIM(driver, .owner = "w", .key = "lock").token;
    driver_pass(driver, DRIVER_TTL_MS + 1);
    driver_pass(driver, TOMBSTONE_RETENTION_MS_DEFAULT + 1);
    (void)CLAIM(driver, PRIVATE("reader"), READING);
    (void)RELEASE(driver, PRIVATE("reader"));
    assert_kind(driver_ask(driver, OP_KIND_RENEW, &again), LAPSED);
}

UNIT_WITH(test_permits__of_a_key_are_limited_in_number, set_up, tear_down)
{
    struct driver *driver = *state;
    struct settings settings = *fsm_settings(driver->fsm);
    struct op configure = driver_configure(&settings);
    (void)driver_run(driver, &configure);
    assert_int_equal(fsm_format(driver->fsm), 2);
    settings.permits_per_key_max = 1;
    configure = driver_configure(&settings);
    (void)driver_run(driver, &configure);
    assert_int_equal(fsm_format(driver->fsm), 4);
    (void)CLAIM(driver, PRIVATE("a"), READING);
    struct outcome outcome = CLAIM(driver, PRIVATE("b"), READING);
    assert_kind(outcome, UNAVAILABLE);
    assert_string_equal(limit_kind_name(outcome.limit), "permits_per_key");
    assert_kind(CLAIM(driver, PRIVATE("a"), WITH(PERMIT("lock", 2, 0))), GRANTED);
}

UNIT_WITH(test_permits__that_break_a_rule_are_invalid, set_up, tear_down)
{
    const struct permit nine[PERMITS_MAX + 1] = {0};
    const struct {
        enum op_kind kind;
        struct ask ask;
        const char *field;
        const char *rule;
    } rows[] = {
        {OP_KIND_ACQUIRE, {WITH(PERMIT("p", 3, 2))}, "weight", RULE_WEIGHT_FITS},
        {OP_KIND_TAKE, {WITH(PERMIT("p", 0, 2))}, "weight", RULE_WEIGHT},
        {OP_KIND_TAKE, {WITH(PERMIT("p", 1ull << 32, 0))}, "weight", RULE_WEIGHT},
        {OP_KIND_TAKE, {WITH(PERMIT("p", 1, 1ull << 32))}, "limit", RULE_LIMIT},
        {OP_KIND_TAKE, {WITH({slice_text("p"), 2, 0, true})}, "weight", RULE_EXCLUSIVE},
        {OP_KIND_TAKE, {WITH({slice_text("p"), 1, 1, true})}, "limit", RULE_EXCLUSIVE},
        {OP_KIND_TAKE, {WITH(PERMIT("", 1, 0))}, "key", RULE_KEY},
        {OP_KIND_TAKE, {WITH(PERMIT("k", 1, 0))}, "key", RULE_PERMIT_OWN_KEY},
        {OP_KIND_TAKE, {WITH(PERMIT("p", 1, 0), EXCLUSIVE("p"))}, "key", RULE_PERMIT_TWICE},
        {OP_KIND_TAKE, {.permits = nine, .permit_count = 9}, "permits", RULE_PERMITS},
        {OP_KIND_RENEW, {READING}, "permits", RULE_PERMITS_WHERE},
        {OP_KIND_WITHDRAW, {READING}, "permits", RULE_PERMITS_WHERE},
        {OP_KIND_CLAIM, {.ns = "redis:0", READING}, "namespace", RULE_NOT_REDIS},
        {OP_KIND_ACQUIRE, {.ns = "redis:15"}, "namespace", RULE_NOT_REDIS},
        {OP_KIND_ACQUIRE, {.destroy = true}, "destroy", RULE_NOT_HERE},
        {OP_KIND_CLAIM, {.ticket = true}, "ticket", RULE_NOT_HERE},
    };
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        struct ask ask = rows[i].ask;
        ask.owner = ask.key = "k";
        struct key_item item;
        struct op op = driver_op(rows[i].kind, &ask, &item);
        struct violation violation;
        assert_int_equal(op_validate(&op, &violation), STATUS_INVALID);
        assert_string_equal(violation.field, rows[i].field);
        assert_string_equal(violation.rule, rows[i].rule);
    }
}
