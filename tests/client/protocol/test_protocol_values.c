/* What the parameters of a request may be: numbers (hazard I6), texts, flags, deadlines, settings;
 * and the words of refusals (T5). */
#include "client/protocol/protocol.h"

#include <stdlib.h>
#include <string.h>

#include "fsm/codec/command.h"
#include "tests/client/protocol/protocol_bed.h"
#include "tests/unit.h"

enum value {
    VALUE_MINUS_ONE,
    VALUE_MIN_I64,
    VALUE_FLOAT_3_0,
    VALUE_FLOAT_3_5,
    VALUE_NAN,
    VALUE_TEXT_3,
    VALUE_TRUE,
    VALUE_NIL,
    VALUE_ARRAY,
    VALUE_MAP,
    VALUE_COUNT,
};

static const char *pack_value(msgpack_packer *packer, enum value value)
{
    switch (value) {
    case VALUE_MINUS_ONE:
        msgpack_pack_int(packer, -1);
        return "-1";
    case VALUE_MIN_I64:
        msgpack_pack_int64(packer, INT64_MIN);
        return "-9223372036854775808";
    case VALUE_FLOAT_3_0:
        msgpack_pack_double(packer, 3.0);
        return "a float";
    case VALUE_FLOAT_3_5:
        msgpack_pack_float(packer, 3.5F);
        return "a float";
    case VALUE_NAN:
        msgpack_pack_double(packer, __builtin_nan(""));
        return "a float";
    case VALUE_TEXT_3:
        bed_pack_str(packer, "3");
        return "\"3\"";
    case VALUE_TRUE:
        msgpack_pack_true(packer);
        return "true";
    case VALUE_NIL:
        msgpack_pack_nil(packer);
        return "nil";
    case VALUE_ARRAY:
        msgpack_pack_array(packer, 0);
        return "an array";
    case VALUE_MAP:
        msgpack_pack_map(packer, 0);
        return "a map";
    case VALUE_COUNT:
        break;
    }
    abort();
}

static const struct {
    const char *method;
    const char *name;
    const char *rule;
    uint64_t max; /* that decoding lets through; the rest is judged by op_validate */
    uint64_t min;
} numbers[] = {
    {"take", "ttl_ms", RULE_TTL_MS, UINT64_MAX, 0},
    {"claim", "grace_ms", RULE_GRACE_MS, UINT64_MAX, 0},
    {"renew", "if_token", "must be a whole number in 0..18446744073709551615", UINT64_MAX, 0},
    {"renew_all", "set_version", "must be a whole number in 0..18446744073709551615", UINT64_MAX,
     0},
    {"list", "limit", PROTO_RULE_LIMIT, 1000, 1},
    {"status", "version", "must be a whole number in 0..4294967295", UINT32_MAX, 0},
    {"cluster_init", "token_floor", "must be a whole number in 0..18446744073709551615", UINT64_MAX,
     0},
    {"cluster_transfer", "node_id", "must be a whole number in 0..18446744073709551615", UINT64_MAX,
     0},
    {"cluster_invite", "uses", RULE_INVITE_USES, UINT64_MAX, 0},
    {"cluster_revoke", "invite_id", "must be a whole number in 0..18446744073709551615", UINT64_MAX,
     0},
};

UNIT_WITH(test_protocol__only_whole_numbers_are_numbers, bed_set_up, bed_tear_down)
{
    struct protocol_bed *bed = *state;
    for (size_t i = 0; i < sizeof numbers / sizeof numbers[0]; i++) {
        for (int value = 0; value < VALUE_COUNT; value++) {
            msgpack_packer packer = bed_begin(bed, numbers[i].method, 1);
            bed_pack_str(&packer, numbers[i].name);
            const char *words = pack_value(&packer, (enum value)value);
            assert_int_equal(bed_decode(bed), STATUS_INVALID);
            assert_string_equal(bed->violation.field, numbers[i].name);
            assert_string_equal(bed->violation.value, words);
            assert_string_equal(bed->violation.rule, numbers[i].rule);
        }
    }
}

UNIT_WITH(test_protocol__numbers_keep_their_value_or_are_refused, bed_set_up, bed_tear_down)
{
    struct protocol_bed *bed = *state;
    static const uint64_t values[] = {0,          1,          1000,       1001,
                                      1ull << 31, 1ull << 32, 1ull << 63, UINT64_MAX};
    for (size_t i = 0; i < sizeof numbers / sizeof numbers[0]; i++) {
        for (size_t j = 0; j < sizeof values / sizeof values[0]; j++) {
            bool token = strcmp(numbers[i].name, "if_token") == 0;
            msgpack_packer packer = bed_begin(bed, numbers[i].method, token ? 2 : 1);
            bed_pack_str(&packer, numbers[i].name);
            msgpack_pack_uint64(&packer, values[j]);
            if (token) {
                bed_pack_str(&packer, "key");
                bed_pack_str(&packer, "k");
            }
            bool fits = values[j] >= numbers[i].min && values[j] <= numbers[i].max;
            assert_int_equal(bed_decode(bed), fits ? STATUS_OK : STATUS_INVALID);
            if (!fits) {
                assert_string_equal(bed->violation.rule, numbers[i].rule);
                continue;
            }
            const struct proto_request *request = &bed->request;
            uint64_t got[] = {request->op.ttl_ms,
                              request->op.grace_ms,
                              token ? request->op.keys[0].if_token : 0,
                              request->op.set_version,
                              request->limit,
                              request->client_version,
                              request->token_floor,
                              request->node_id,
                              request->op.uses,
                              request->invite_id};
            assert_true(got[i] == values[j]);
        }
    }
}

/* T5: a value that never gets into the struct is refused in the words of one that does. */
UNIT_WITH(test_protocol__a_refusal_has_the_words_of_validation, bed_set_up, bed_tear_down)
{
    struct protocol_bed *bed = *state;
    struct violation validated;
    const struct key_item item = {.key = slice_text("k")};
    struct op op = {.kind = OP_KIND_TAKE,
                    .ns = slice_text("default"),
                    .owner = slice_text("o"),
                    .ttl_ms = 9,
                    .keys = &item,
                    .key_count = 1};
    assert_int_equal(op_validate(&op, &validated), STATUS_INVALID);
    msgpack_packer packer = bed_begin(bed, "take", 1);
    bed_pack_str(&packer, "ttl_ms");
    msgpack_pack_double(&packer, 9.0);
    assert_int_equal(bed_decode(bed), STATUS_INVALID);
    assert_string_equal(bed->violation.field, validated.field);
    assert_string_equal(bed->violation.rule, validated.rule);

    static const char *const names[] = {"ns", "owner", "key", "meta", "identity"};
    static const char *const rules[] = {RULE_NAMESPACE, RULE_OWNER, RULE_KEY, RULE_META,
                                        RULE_IDENTITY};
    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        packer = bed_begin(bed, "take", 1);
        bed_pack_str(&packer, names[i]);
        msgpack_pack_int(&packer, 5);
        assert_int_equal(bed_decode(bed), STATUS_INVALID);
        assert_string_equal(bed->violation.rule, rules[i]);
        assert_string_equal(bed->violation.value, "5");
    }
}

UNIT_WITH(test_protocol__texts_come_as_str_or_bin, bed_set_up, bed_tear_down)
{
    struct protocol_bed *bed = *state;
    msgpack_packer packer = bed_begin(bed, "take", 2);
    msgpack_pack_bin_with_body(&packer, "key", 3);
    msgpack_pack_bin_with_body(&packer, "sbx", 3);
    bed_pack_str(&packer, "meta");
    bed_pack_str(&packer, "text");
    assert_int_equal(bed_decode(bed), STATUS_OK);
    assert_true(slice_equal(bed->request.op.keys[0].key, slice_text("sbx")));
    assert_true(slice_equal(bed->request.op.keys[0].meta, slice_text("text")));
}

UNIT_WITH(test_protocol__flags_and_states_are_words_of_their_own, bed_set_up, bed_tear_down)
{
    struct protocol_bed *bed = *state;
    static const char *const flags[] = {"destroy", "adopt", "reestablish"};
    for (size_t i = 0; i < sizeof flags / sizeof flags[0]; i++) {
        msgpack_packer packer = bed_begin(bed, "claim", 1);
        bed_pack_str(&packer, flags[i]);
        msgpack_pack_int(&packer, 1);
        assert_int_equal(bed_decode(bed), STATUS_INVALID);
        assert_string_equal(bed->violation.rule, "must be true or false");
    }
    static const char *const states[] = {"own", "del", "OWN", "", "any"};
    for (size_t i = 0; i < sizeof states / sizeof states[0]; i++) {
        msgpack_packer packer = bed_begin(bed, "list", 1);
        bed_pack_str(&packer, "state");
        bed_pack_str(&packer, states[i]);
        assert_int_equal(bed_decode(bed), i < 2 ? STATUS_OK : STATUS_INVALID);
    }
}

UNIT_WITH(test_protocol__a_deadline_is_at_most_a_minute_ahead, bed_set_up, bed_tear_down)
{
    struct protocol_bed *bed = *state;
    const uint64_t last_ns = BED_NOW_NS + ms_to_ns(DEADLINE_MS_MAX);
    const struct {
        uint64_t deadline_ns;
        enum status status;
    } rows[] = {
        {0, STATUS_INVALID},           {1, STATUS_OK}, /* has passed: the caller says so */
        {BED_NOW_NS, STATUS_OK},       {last_ns, STATUS_OK},
        {last_ns + 1, STATUS_INVALID}, {UINT64_MAX, STATUS_INVALID},
    };
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        msgpack_packer packer = bed_begin(bed, "status", 1);
        bed_pack_str(&packer, "deadline_ns");
        msgpack_pack_uint64(&packer, rows[i].deadline_ns);
        assert_int_equal(bed_decode(bed), rows[i].status);
    }
}

UNIT_WITH(test_protocol__settings_arrive_as_they_were_named, bed_set_up, bed_tear_down)
{
    struct protocol_bed *bed = *state;
    const struct {
        const char *name;
        int second; /* value of the second pair; < 0: nil */
        const char *field;
        const char *rule;
    } rows[] = {
        {"voters_wanted", 3, nullptr, nullptr},
        {"leases_max", 3, "leases_max", "must be named once"},
        {"colour", 3, "settings", "must be a map of names of settings to whole numbers"},
        {"voters_wanted", -1, "voters_wanted", "must be a whole number in 0..18446744073709551615"},
    };
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        msgpack_packer packer = bed_begin(bed, "cluster_set", 1);
        bed_pack_str(&packer, "settings");
        msgpack_pack_map(&packer, 2);
        bed_pack_str(&packer, "leases_max");
        msgpack_pack_int(&packer, 7);
        bed_pack_str(&packer, rows[i].name);
        if (rows[i].second < 0) {
            msgpack_pack_nil(&packer);
        } else {
            msgpack_pack_int(&packer, rows[i].second);
        }
        assert_int_equal(bed_decode(bed), rows[i].rule == nullptr ? STATUS_OK : STATUS_INVALID);
        if (rows[i].rule != nullptr) {
            assert_string_equal(bed->violation.field, rows[i].field);
            assert_string_equal(bed->violation.rule, rows[i].rule);
            continue;
        }
        assert_int_equal(bed->request.op.kind, OP_KIND_CONFIGURE);
        assert_int_equal(bed->request.op.settings_given, 1u << 0 | 1u << 8);
        assert_int_equal(bed->request.op.settings.leases_max, 7);
        assert_int_equal(bed->request.op.settings.voters_wanted, 3);
        assert_null(bed->request.op.ns.base);
    }
}

UNIT_WITH(test_protocol__what_is_left_out_has_its_default, bed_set_up, bed_tear_down)
{
    struct protocol_bed *bed = *state;
    (void)bed_begin(bed, "take", 0);
    assert_int_equal(bed_decode(bed), STATUS_OK);
    assert_true(slice_equal(bed->request.op.ns, slice_text("default")));
    assert_null(bed->request.op.owner.base);
    assert_int_equal(bed->request.op.ttl_ms, 0);
    assert_int_equal(bed->request.op.key_count, 0);
    assert_int_equal(bed->request.deadline_ns, 0);
}
