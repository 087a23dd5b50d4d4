/* The access policy in the state machine: its changes, limits and quotas, and its snapshots. */
#include "fsm/codec/policy.h"

#include <stdio.h>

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

static struct result change(bool remove, struct policy_record record)
{
    struct buf bytes;
    buf_init(&bytes, POLICY_CHANGE_LEN_MAX);
    policy_change_encode(&(struct policy_change){remove, record}, &bytes);
    struct result result =
        driver_run(driver, &(struct op){.kind = OP_KIND_ACCESS, .access = buf_slice(&bytes)});
    driver->confirmed = driver->sequence;
    buf_deinit(&bytes);
    return result;
}

static struct policy_record rule(const char *principal, const char *ns, uint64_t role)
{
    return (struct policy_record){
        POLICY_KIND_RULE, slice_text(principal), slice_text(ns), {0}, role};
}

static struct policy_record quota(const char *ns, uint64_t leases)
{
    return (struct policy_record){POLICY_KIND_QUOTA, {0}, slice_text(ns), {0}, leases};
}

/* A token whose hash is the number in decimal. It is valid until the next call. */
static struct policy_record token(const char *principal, unsigned number)
{
    static char hash[POLICY_HASH_LEN + 1];
    (void)snprintf(hash, sizeof hash, "%-32u", number);
    return (struct policy_record){
        POLICY_KIND_TOKEN, slice_text(principal), slice_text(hash), {0}, 0};
}

UNIT_WITH(test_policy__only_a_real_change_raises_the_version, setup, teardown)
{
    assert_true(fsm_format(driver->fsm) < POLICY_FORMAT);
    assert_int_equal(change(false, rule("a", "x*", ACCESS_ROLE_TAKE)).set_version, 1);
    assert_int_equal(fsm_format(driver->fsm), POLICY_FORMAT);
    assert_int_equal(change(false, rule("a", "x*", ACCESS_ROLE_TAKE)).count, 0);
    assert_int_equal(change(true, rule("a", "x", 0)).count, 0);
    assert_int_equal(change(false, rule("a", "x*", ACCESS_ROLE_READ)).set_version, 2);
    assert_int_equal(fsm_policy(driver->fsm)->count, 1);
    assert_int_equal(fsm_policy(driver->fsm)->records[0].number, ACCESS_ROLE_READ);
}

UNIT_WITH(test_policy__removing_a_principal_leaves_the_others, setup, teardown)
{
    const char *const names[] = {"ab", "a", "abc"};
    for (unsigned i = 0; i < 3; i++) {
        struct slice name = slice_text(names[i]);
        (void)change(false, rule(names[i], "*", ACCESS_ROLE_LOCK));
        (void)change(false, token(names[i], i));
        (void)change(false, (struct policy_record){POLICY_KIND_UID, name, {0}, {0}, 7});
    }
    (void)change(false, quota("ab", 1));
    struct policy_record principal = {.kind = POLICY_KIND_PRINCIPAL, .principal = slice_text("ab")};
    assert_int_equal(change(true, principal).count, 3);
    const struct policy *policy = fsm_policy(driver->fsm);
    assert_null(policy_find(policy, POLICY_KIND_TOKEN, token("", 0).subject));
    assert_non_null(policy_find(policy, POLICY_KIND_TOKEN, token("", 1).subject));
    fsm_drop_access_tokens(driver->fsm);
    assert_false(policy_has_tokens(policy));
    assert_int_equal(policy->count, 5);
}

UNIT_WITH(test_policy__a_change_beyond_a_limit_changes_nothing, setup, teardown)
{
    char name[16];
    for (unsigned i = 0; i <= POLICY_TOKENS_MAX; i++) {
        assert_int_equal(change(false, token("p0", i)).status,
                         i < POLICY_TOKENS_MAX ? STATUS_OK : STATUS_LIMIT);
    }
    for (unsigned i = 0; i <= POLICY_PRINCIPALS_MAX; i++) {
        (void)snprintf(name, sizeof name, "p%u", i);
        assert_int_equal(change(false, rule(name, "*", ACCESS_ROLE_READ)).status,
                         i < POLICY_PRINCIPALS_MAX ? STATUS_OK : STATUS_LIMIT);
    }
    for (unsigned i = POLICY_PRINCIPALS_MAX; i <= POLICY_RULES_MAX; i++) {
        (void)snprintf(name, sizeof name, "n%u", i);
        assert_int_equal(change(false, rule("p0", name, ACCESS_ROLE_READ)).status,
                         i < POLICY_RULES_MAX ? STATUS_OK : STATUS_LIMIT);
    }
    assert_int_equal(fsm_policy(driver->fsm)->version, POLICY_TOKENS_MAX + POLICY_RULES_MAX);
    assert_int_equal(change(false, rule("p0", "*", ACCESS_ROLE_TAKE)).status, STATUS_OK);
}

UNIT_WITH(test_policy__a_quota_overrides_the_setting, setup, teardown)
{
    struct settings settings = settings_default();
    settings.leases_per_namespace_max = 1;
    struct op configure = driver_configure(&settings);
    assert_int_equal(driver_run(driver, &configure).status, STATUS_OK);
    (void)change(false, quota("default", 2));
    assert_int_equal(TAKE(driver, .owner = "o", .key = "a").kind, OUTCOME_KIND_GRANTED);
    assert_int_equal(TAKE(driver, .owner = "o", .key = "b").kind, OUTCOME_KIND_GRANTED);
    assert_int_equal(TAKE(driver, .owner = "o", .key = "c").limit, LIMIT_KIND_LEASES_PER_NAMESPACE);
    (void)change(false, quota("default", 0));
    assert_int_equal(TAKE(driver, .owner = "o", .key = "c").kind, OUTCOME_KIND_GRANTED);
    (void)change(true, quota("default", 0));
    assert_int_equal(TAKE(driver, .owner = "o", .key = "d").limit, LIMIT_KIND_LEASES_PER_NAMESPACE);
}

/* Checks during apply have let the replicas of other systems diverge, and stopped their expiry. */
UNIT_WITH(test_policy__applying_an_entry_never_looks_at_rules, setup, teardown)
{
    (void)change(false,
                 (struct policy_record){.kind = POLICY_KIND_MODE, .number = POLICY_MODE_ENFORCE});
    assert_int_equal(TAKE(driver, .owner = "o", .key = "a", .ttl_ms = 100).kind,
                     OUTCOME_KIND_GRANTED);
    driver_pass(driver, 101);
    struct fsm_stats stats;
    fsm_stats(driver->fsm, &stats);
    assert_int_equal(stats.leases_own, 0);
}

UNIT_WITH(test_policy__the_digest_covers_it, setup, teardown)
{
    (void)change(false, token("a", 1));
    uint64_t digest = fsm_digest(driver->fsm);
    fsm_drop_access_tokens(driver->fsm);
    assert_int_not_equal(fsm_digest(driver->fsm), digest);
}

/* These bytes are in logs and snapshots, so they must never change. */
UNIT_WITH(test_policy__its_bytes_are_pinned, setup, teardown)
{
    struct policy_record record = rule("a", "x*", ACCESS_ROLE_LOCK);
    record.owner_prefix = slice_text("h");
    struct buf bytes;
    buf_init(&bytes, POLICY_CHANGE_LEN_MAX);
    policy_change_encode(&(struct policy_change){false, record}, &bytes);
#define RECORD                                                                                     \
    "\x95\x04\xc4\x01"                                                                             \
    "a"                                                                                            \
    "\xc4\x02x*\xc4\x01h\x02"
    assert_true(slice_equal(buf_slice(&bytes), slice_text("\x92\xc2" RECORD)));
    (void)change(false, record);
    (void)change(false,
                 (struct policy_record){.kind = POLICY_KIND_MODE, .number = POLICY_MODE_AUDIT});
    assert_true(slice_equal(buf_slice(&fsm_policy(driver->fsm)->bytes),
                            slice_text("\x93\x02\x01\x91" RECORD)));
    buf_deinit(&bytes);
}

UNIT_WITH(test_policy__damaged_bytes_are_refused, setup, teardown)
{
    (void)change(false, rule("a", "x", ACCESS_ROLE_READ));
    (void)change(false, rule("b", "x", ACCESS_ROLE_READ));
    uint8_t bytes[64];
    struct slice whole = buf_slice(&fsm_policy(driver->fsm)->bytes);
    memcpy(bytes, whole.base, whole.len);
    struct policy copy = {0};
    for (size_t len = 0; len < whole.len; len++) {
        assert_int_equal(policy_load(&copy, slice_from(bytes, len)), STATUS_MALFORMED);
    }
    *(uint8_t *)memchr(bytes, 'a', whole.len) = 'c'; /* out of order */
    assert_int_equal(policy_load(&copy, slice_from(bytes, whole.len)), STATUS_MALFORMED);
    assert_int_equal(policy_load(&copy, whole), STATUS_OK);
    assert_int_equal(copy.digest, fsm_policy(driver->fsm)->digest);
    policy_deinit(&copy);
}
