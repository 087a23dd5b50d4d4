/* Which changes of the policy make a node's earlier check of a caller worthless. */
#include "node/dispatch/revocations.h"
#include "tests/unit.h"

#define APP caller_group_of(slice_text("app"))

static struct policy policy;
static struct revocations revocations;

static int teardown(void **)
{
    policy_deinit(&policy);
    policy = (struct policy){0};
    revocations = (struct revocations){0};
    return 0;
}

static void apply_change(bool remove, struct policy_record record)
{
    struct policy old = {0};
    uint64_t count = 0;
    assert_true(policy.version == 0 || policy_load(&old, buf_slice(&policy.bytes)) == STATUS_OK);
    assert_int_equal(policy_apply(&policy, &(struct policy_change){remove, record}, &count),
                     STATUS_OK);
    assert_int_equal(count, 1);
    revocations_note(&revocations, &old, &policy);
    policy_deinit(&old);
}

static struct policy_record rule_of(const char *principal, enum access_role role,
                                    const char *prefix)
{
    return (struct policy_record){POLICY_KIND_RULE, slice_text(principal), slice_text("*"),
                                  slice_text(prefix), role};
}

static bool last_change_hits(uint16_t group)
{
    assert_false(revocations_since(&revocations, group, policy.version));
    return revocations_since(&revocations, group, policy.version - 1);
}

UNIT_WITH(test_revocations__only_the_principal_that_loses_is_hit, nullptr, teardown)
{
    apply_change(false, rule_of("app", ACCESS_ROLE_TAKE, ""));
    apply_change(false, rule_of("other", ACCESS_ROLE_TAKE, ""));
    apply_change(true, rule_of("other", 0, ""));
    assert_false(revocations_since(&revocations, APP, 0));
    apply_change(false, rule_of("app", ACCESS_ROLE_TAKE, "host1:"));
    assert_true(last_change_hits(APP));
    apply_change(false, rule_of("app", ACCESS_ROLE_LOCK, "host1:"));
    assert_true(last_change_hits(APP));
    assert_false(revocations_since(&revocations, CALLER_GROUP_NO_TOKEN, 0));
}

UNIT_WITH(test_revocations__a_caller_without_a_token_is_hit_where_it_needs_a_rule, nullptr,
          teardown)
{
    apply_change(false, rule_of("app", ACCESS_ROLE_MANAGE, ""));
    apply_change(false, rule_of("app", ACCESS_ROLE_TAKE, ""));
    assert_true(last_change_hits(CALLER_GROUP_NO_TOKEN));
    apply_change(false,
                 (struct policy_record){.kind = POLICY_KIND_MODE, .number = POLICY_MODE_ENFORCE});
    assert_true(last_change_hits(CALLER_GROUP_NO_TOKEN) && !last_change_hits(APP));
    apply_change(true, rule_of("app", 0, ""));
    assert_true(last_change_hits(CALLER_GROUP_NO_TOKEN));
}

UNIT_WITH(test_revocations__what_is_unknown_hits_all_but_the_administrator, nullptr, teardown)
{
    revocations_note(&revocations, &policy, &(struct policy){.version = 5});
    assert_true(revocations_since(&revocations, APP, 4));
    assert_false(revocations_since(&revocations, APP, 5));
    assert_true(revocations_since(&revocations, APP, 6));
    assert_true(revocations_since(&revocations, CALLER_GROUP_COUNT, 5));
    assert_false(revocations_since(&revocations, CALLER_GROUP_NONE, 0));
}
