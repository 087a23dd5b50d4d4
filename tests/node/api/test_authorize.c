/* Who may ask what, for every method. */
#include "node/api/authorize.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

static bool may(enum caller_kind caller, enum proto_method method, const char *ns)
{
    struct proto_request request = {.method = method,
                                    .op = {.ns = slice_text(ns), .redis = true, .key_count = 1}};
    return authorize(caller, &request) == NULL;
}

static void test_authorize__only_administrators_administer(void **state)
{
    (void)state;
    for (enum proto_method method = PROTO_METHOD_HELLO; method <= PROTO_METHOD_LAST; method++) {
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

static void test_authorize__the_ports_are_confined(void **state)
{
    (void)state;
    assert_true(may(CALLER_REDIS, PROTO_METHOD_CLAIM, "redis:15"));
    assert_true(may(CALLER_REDIS, PROTO_METHOD_LIST, "redis:0"));
    assert_false(may(CALLER_REDIS, PROTO_METHOD_OWNER, "default"));
    assert_false(may(CALLER_REDIS, PROTO_METHOD_RELEASE_ALL, "redis:0"));
    assert_false(may(CALLER_REDIS, PROTO_METHOD_STATUS, "redis:0"));
    assert_true(may(CALLER_HTTP, PROTO_METHOD_LIST, "default"));
    assert_false(may(CALLER_HTTP, PROTO_METHOD_RELEASE, "default"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_authorize__only_administrators_administer),
        cmocka_unit_test(test_authorize__the_ports_are_confined),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
