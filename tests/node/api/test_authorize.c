/* Who may ask what, for every method. */
#include "node/api/authorize.h"
#include "tests/unit.h"

static bool may(enum caller_kind caller, enum proto_method method, const char *ns)
{
    struct proto_request request = {.method = method,
                                    .op = {.ns = slice_text(ns), .redis = true, .key_count = 1}};
    return authorize(caller, &request) == nullptr;
}

UNIT(test_authorize__only_administrators_administer)
{
    for (enum proto_method method = PROTO_METHOD_HELLO; method <= PROTO_METHOD_LAST; method++) {
        if (proto_method_spec(method)->callers == CALLER_REDIS) {
            assert_false(may(CALLER_ADMIN, method, "redis:0"));
            continue;
        }
        bool common = !proto_method_admin(method);
        assert_true(may(CALLER_ADMIN, method, "default"));
        assert_int_equal(may(CALLER_LOCAL, method, "default"),
                         common || method == PROTO_METHOD_PURGE);
        assert_int_equal(may(CALLER_EPHEMERAL_ADMIN, method, "default"),
                         common || method == PROTO_METHOD_CLUSTER_LEAVE);
        assert_true(common || !may(CALLER_REDIS, method, "redis:0"));
        assert_true(common || !may(CALLER_HTTP, method, "default"));
    }
}

UNIT(test_authorize__the_ports_are_confined)
{
    assert_true(may(CALLER_REDIS, PROTO_METHOD_CLAIM, "redis:15"));
    assert_true(may(CALLER_REDIS, PROTO_METHOD_LIST, "redis:0"));
    assert_false(may(CALLER_REDIS, PROTO_METHOD_OWNER, "default"));
    assert_false(may(CALLER_REDIS, PROTO_METHOD_RELEASE_ALL, "redis:0"));
    assert_false(may(CALLER_REDIS, PROTO_METHOD_STATUS, "redis:0"));
    assert_true(may(CALLER_HTTP, PROTO_METHOD_LIST, "default"));
    assert_false(may(CALLER_HTTP, PROTO_METHOD_RELEASE, "default"));
}

/* Other systems have left single calls unguarded. Here a method cannot do without a role, and one
 * that names a namespace needs a rule. */
UNIT(test_authorize__every_method_has_a_role)
{
    for (enum proto_method method = PROTO_METHOD_HELLO; method <= PROTO_METHOD_LAST; method++) {
        const struct proto_method_spec *spec = proto_method_spec(method);
        assert_in_range(spec->role, ACCESS_ROLE_READ, ACCESS_ROLE_ANYONE);
        if (spec->role == ACCESS_ROLE_ADMIN) {
            assert_int_equal(spec->callers & ~(uint32_t)CALLER_EPHEMERAL_ADMIN, CALLER_ADMIN);
        } else {
            assert_int_equal(proto_method_takes(method, PROTO_PARAM_NS),
                             spec->role != ACCESS_ROLE_ANYONE);
        }
    }
}

UNIT(test_authorize__an_unmapped_user_matches_no_binding)
{
    const struct policy_record records[] = {
        {.kind = POLICY_KIND_MODE, .number = POLICY_MODE_ENFORCE},
        {.kind = POLICY_KIND_GID, .principal = slice_text("p"), .number = 65534},
        {POLICY_KIND_RULE, slice_text("p"), slice_text("*"), {0}, ACCESS_ROLE_READ},
    };
    struct policy policy = {0};
    for (size_t i = 0; i < sizeof records / sizeof records[0]; i++) {
        uint64_t count = 0;
        assert_int_equal(policy_apply(&policy, &(struct policy_change){false, records[i]}, &count),
                         STATUS_OK);
    }
    const struct need need = {.role = ACCESS_ROLE_READ, .ns = slice_text("a")};
    struct caller caller = {.kind = CALLER_LOCAL, .uid = 1, .gid = 65534};
    assert_int_equal(authorize_rules(&policy, &caller, &need).kind, RULING_KIND_ALLOWED);
    caller.uid = UINT32_MAX;
    assert_int_equal(authorize_rules(&policy, &caller, &need).kind, RULING_KIND_LACKS_ROLE);
    policy_deinit(&policy);
}
