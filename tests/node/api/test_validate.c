/* What is refused before anything is done, in the words of the rule that it breaks. */
#include "node/api/validate.h"
#include "tests/unit.h"

static const struct key_item key = {.key = {(const uint8_t *)"k", 1}};

static void check_refused(const struct proto_request *request, const char *field, const char *rule)
{
    struct violation violation = {0};
    assert_int_equal(request_validate(request, &violation), STATUS_INVALID);
    assert_string_equal(violation.field, field);
    assert_string_equal(violation.rule, rule);
}

static struct proto_request set_one(const char *name, uint64_t value)
{
    unsigned idx = 0;
    assert_true(settings_find(slice_text(name), &idx));
    struct proto_request request = {.method = PROTO_METHOD_CLUSTER_SET,
                                    .op = {.kind = OP_KIND_CONFIGURE, .settings_given = 1u << idx}};
    *settings_at(&request.op.settings, idx) = value;
    return request;
}

/* The state machine takes less, but nodes could not live with it. */
UNIT(test_validate__no_setting_ends_a_cluster)
{
    const struct {
        const char *name;
        const char *rule;
        uint64_t min;
    } rows[] = {
        {"origins_max", "must be 1024..1000000", 1024},
        {"origin_retention_ms",
         "must be a whole number of milliseconds in 60000..86400000 (1m..24h)", 60000},
        {"removal_slice", "must be 100..1000", 100},
        {"leases_max", "must be 1..100000000", 1},
        {"replace_after_ms", "must be a whole number of milliseconds in 1000..86400000 (1s..24h)",
         1000},
    };
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        struct violation violation;
        struct proto_request request = set_one(rows[i].name, rows[i].min);
        assert_int_equal(request_validate(&request, &violation), STATUS_OK);
        request = set_one(rows[i].name, rows[i].min - 1);
        check_refused(&request, rows[i].name, rows[i].rule);
    }
}

UNIT(test_validate__a_wait_ends_by_the_deadline)
{
    static const struct key_item keys[] = {{.key = {(const uint8_t *)"k", 1}},
                                           {.key = {(const uint8_t *)"l", 1}}};
    struct violation violation;
    struct proto_request request = {
        .method = PROTO_METHOD_CLAIM,
        .wait_ms = 5000, /* as long as the deadline that it did not name */
        .op = {.kind = OP_KIND_CLAIM,
               .ns = slice_text("default"),
               .owner = slice_text("o"),
               .ttl_ms = 1000,
               .keys = keys,
               .key_count = 1},
    };
    assert_int_equal(request_validate(&request, &violation), STATUS_OK);
    request.wait_ms = 5001;
    check_refused(&request, "wait_ms", PROTO_RULE_WAIT_MS);
    request.deadline_ns = 1;
    request.wait_ms = 60000;
    assert_int_equal(request_validate(&request, &violation), STATUS_OK);
    request.wait_ms = 60001;
    check_refused(&request, "wait_ms", PROTO_RULE_WAIT_MS);
    request.op.key_count = 2;
    request.wait_ms = 1;
    check_refused(&request, "wait_ms", PROTO_RULE_WAIT_MS);
    request.wait_ms = 0;
    assert_int_equal(request_validate(&request, &violation), STATUS_OK);
}

UNIT(test_validate__watching_goes_on_where_a_node_said)
{
    static const uint8_t resume[41];
    struct violation violation;
    struct proto_request request = {.method = PROTO_METHOD_WATCH};
    assert_int_equal(request_validate(&request, &violation), STATUS_OK); /* of all namespaces */
    request.from = slice_from(resume, 40);
    assert_int_equal(request_validate(&request, &violation), STATUS_OK);
    request.from = slice_from(resume, 41);
    check_refused(&request, "from", PROTO_RULE_FROM);
    request.from = (struct slice){0};
    request.op.ns = slice_text("A");
    check_refused(&request, "namespace", RULE_NAMESPACE);
}

UNIT(test_validate__reads_name_what_is_wrong)
{
    struct violation violation;
    struct proto_request request = {
        .method = PROTO_METHOD_OWNER,
        .op = {.ns = slice_text("default"), .keys = &key, .key_count = 1},
    };
    assert_int_equal(request_validate(&request, &violation), STATUS_OK);
    request.op.key_count = 0;
    check_refused(&request, "keys", "must be 1..10000 keys");
    request.method = PROTO_METHOD_LIST;
    request.prefix = slice_text("a\n");
    check_refused(&request, "prefix", RULE_KEY);
}

UNIT(test_validate__a_cluster_is_founded_for_1_3_or_5)
{
    struct violation violation;
    struct proto_request request = {.method = PROTO_METHOD_CLUSTER_INIT};
    assert_int_equal(request_validate(&request, &violation), STATUS_OK);
    request.voters_wanted = 4;
    check_refused(&request, "voters", RULE_VOTERS);
    request.voters_wanted = 5;
    request.has_token_floor = true;
    request.token_floor = TOKEN_FLOOR_MAX;
    assert_int_equal(request_validate(&request, &violation), STATUS_OK);
    request.token_floor++;
    check_refused(&request, "token_floor", RULE_TOKEN_FLOOR);
}
