/* swap: the compare-and-set of the Redis port. */
#include "tests/fsm/driver.h"
#include "tests/unit.h"

static struct driver *driver;

static int setup(void **)
{
    driver = driver_create(nullptr);
    return 0;
}

static int teardown(void **)
{
    fsm_destroy(driver_round_trip(driver));
    driver_destroy(driver);
    return 0;
}

/* `seen` is the outcome whose lease is expected, or all zero for none. `value` may be NULL. */
static struct outcome swap(struct outcome seen, const char *value, uint64_t ttl_ms)
{
    struct key_item item = {
        .key = slice_text("k"),
        .has_if_token = seen.token != 0,
        .if_token = seen.token,
        .meta = value != nullptr ? slice_text(value) : (struct slice){0},
    };
    struct op op = {.kind = OP_KIND_SWAP,
                    .redis = true,
                    .ns = slice_text("redis:0"),
                    .owner = slice_text(value != nullptr ? value : "unused"),
                    .ttl_ms = ttl_ms,
                    .if_expiry_ms = seen.expiry_ms,
                    .keys = &item,
                    .key_count = 1};
    struct result result = driver_run(driver, &op);
    assert_int_equal(result.status, STATUS_OK);
    return result.outcomes[0];
}

static const struct outcome absent;

UNIT_WITH(test_fsm_swap__creates_renews_replaces_and_ends, setup, teardown)
{
    struct outcome created = swap(absent, "a", 1000);
    assert_int_equal(created.kind, OUTCOME_KIND_GRANTED);
    assert_int_equal(fsm_format(driver->fsm), 4);
    struct outcome renewed = swap(created, nullptr, 2000);
    assert_int_equal(renewed.kind, OUTCOME_KIND_RENEWED);
    assert_int_equal(renewed.token, created.token);
    assert_int_equal(renewed.expiry_ms, 2000);
    driver_pass(driver, 1997);
    struct outcome replaced = swap(renewed, "b", 0);
    assert_int_equal(replaced.kind, OUTCOME_KIND_GRANTED);
    assert_true(replaced.token > created.token);
    assert_int_equal(replaced.expiry_ms, 2000);
    assert_int_equal(swap(replaced, nullptr, 0).kind, OUTCOME_KIND_RELEASED);
    assert_int_equal(swap(absent, "c", 10).kind, OUTCOME_KIND_GRANTED);
}

UNIT_WITH(test_fsm_swap__any_change_since_the_read_refuses_it, setup, teardown)
{
    struct outcome first = swap(absent, "same", 1000);
    assert_int_equal(swap(absent, "same", 1000).kind, OUTCOME_KIND_LAPSED);
    assert_int_equal(swap(first, nullptr, 0).kind, OUTCOME_KIND_RELEASED);
    struct outcome second = swap(absent, "same", 1000);
    assert_int_equal(second.expiry_ms, first.expiry_ms);
    assert_int_equal(swap(first, nullptr, 0).kind, OUTCOME_KIND_LAPSED);
    struct outcome renewed = swap(second, nullptr, 1001);
    assert_int_equal(swap(second, nullptr, 5000).kind, OUTCOME_KIND_LAPSED);
    driver_pass(driver, 1002);
    assert_int_equal(swap(renewed, nullptr, 5000).kind, OUTCOME_KIND_LAPSED);
}

UNIT_WITH(test_fsm_swap__a_teardown_marker_is_not_replaced, setup, teardown)
{
    struct outcome marker =
        CLAIM(driver, .ns = "redis:0", .key = "k", .owner = "gw", .destroy = true, .redis = true);
    assert_int_equal(swap(marker, "other", 1000).kind, OUTCOME_KIND_TEARDOWN);
    assert_int_equal(swap(swap(marker, nullptr, 5000), nullptr, 0).kind, OUTCOME_KIND_RELEASED);
}

UNIT_WITH(test_fsm_swap__a_full_table_refuses_only_new_keys, setup, teardown)
{
    struct outcome held = swap(absent, "a", 1000);
    (void)CLAIM(driver, .key = "other", .owner = "gw");
    struct settings settings = settings_default();
    settings.leases_max = 1;
    struct op configure = driver_configure(&settings);
    assert_int_equal(driver_run(driver, &configure).status, STATUS_OK);
    held = swap(held, "b", 1000);
    assert_int_equal(held.kind, OUTCOME_KIND_GRANTED);
    assert_int_equal(swap(held, nullptr, 0).kind, OUTCOME_KIND_RELEASED);
    assert_int_equal(swap(absent, "a", 1000).kind, OUTCOME_KIND_UNAVAILABLE);
}
