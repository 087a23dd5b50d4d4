/* What a reply must have for its request: how many outcomes and leases, of which kinds, in which
 * order. */
#include "client/protocol/protocol.h"
#include "tests/unit.h"

#define KIND(name) (1u << OUTCOME_KIND_##name)
#define KINDS_END  (OUTCOME_KIND_FULL + 1)
#define KEYS       2u

static struct proto_request request_of(enum proto_method method)
{
    static struct key_item items[KEYS];
    items[0].key = slice_text("a");
    items[1].key = slice_text("b");
    return (struct proto_request){
        .method = method,
        .op = {.ns = slice_text("default"), .keys = items, .key_count = KEYS},
    };
}

static bool outcomes_fit(enum proto_method method, uint32_t count, enum outcome_kind last)
{
    struct keyed_outcome outcomes[KEYS + 1];
    for (uint32_t i = 0; i < count; i++) {
        outcomes[i] = (struct keyed_outcome){
            .outcome = {.kind = i + 1 < count ? OUTCOME_KIND_UNAVAILABLE : last}};
    }
    const struct proto_request request = request_of(method);
    const struct proto_reply reply = {
        .method = method, .outcomes = outcomes, .outcome_count = count};
    return proto_reply_fits(&request, &reply);
}

UNIT(test_protocol__each_key_has_one_outcome_of_its_method)
{
    static const struct {
        enum proto_method method;
        unsigned kinds;
    } rows[] = {
        {PROTO_METHOD_TAKE,
         KIND(GRANTED) | KIND(HELD) | KIND(TEARDOWN) | KIND(MISMATCH) | KIND(FULL)},
        {PROTO_METHOD_ACQUIRE,
         KIND(GRANTED) | KIND(HELD) | KIND(TEARDOWN) | KIND(MISMATCH) | KIND(FULL)},
        {PROTO_METHOD_CLAIM, KIND(GRANTED) | KIND(HELD) | KIND(TEARDOWN) | KIND(GRACE) |
                                 KIND(LAPSED) | KIND(STALE) | KIND(MISMATCH) | KIND(FULL)},
        {PROTO_METHOD_RENEW, KIND(RENEWED) | KIND(REESTABLISHED) | KIND(LAPSED) | KIND(LOST) |
                                 KIND(STALE) | KIND(FULL)},
        {PROTO_METHOD_HEARTBEAT, KIND(RENEWED) | KIND(LAPSED) | KIND(LOST) | KIND(STALE)},
        {PROTO_METHOD_RELEASE, KIND(RELEASED) | KIND(NOT_OWNER) | KIND(STALE)},
    };
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        unsigned kinds = rows[i].kinds | KIND(UNAVAILABLE) | KIND(UNKNOWN);
        for (int kind = OUTCOME_KIND_GRANTED; kind < KINDS_END; kind++) {
            assert_int_equal(outcomes_fit(rows[i].method, KEYS, (enum outcome_kind)kind),
                             kinds >> kind & 1);
        }
        assert_false(outcomes_fit(rows[i].method, 0, OUTCOME_KIND_UNKNOWN));
        assert_false(outcomes_fit(rows[i].method, KEYS - 1, OUTCOME_KIND_UNKNOWN));
        assert_false(outcomes_fit(rows[i].method, KEYS + 1, OUTCOME_KIND_UNKNOWN));
    }
}

static struct lease_view lease_of(const char *ns, const char *key)
{
    return key == nullptr ? (struct lease_view){0}
                       : (struct lease_view){.ns = slice_text(ns), .key = slice_text(key)};
}

static bool leases_fit(const struct proto_request *request, const struct lease_view *leases,
                       uint32_t count)
{
    const struct proto_reply reply = {
        .method = request->method, .leases = leases, .lease_count = count};
    return proto_reply_fits(request, &reply);
}

UNIT(test_protocol__each_key_has_its_own_lease_or_none)
{
    const struct proto_request request = request_of(PROTO_METHOD_OWNER);
    struct lease_view leases[KEYS + 1] = {lease_of("default", "a"), lease_of(nullptr, nullptr)};
    assert_true(leases_fit(&request, leases, KEYS));
    assert_false(leases_fit(&request, leases, KEYS - 1));
    assert_false(leases_fit(&request, leases, KEYS + 1));
    leases[1] = lease_of("default", "b");
    assert_true(leases_fit(&request, leases, KEYS));
    leases[1] = lease_of("default", "a");
    assert_false(leases_fit(&request, leases, KEYS));
    leases[1] = lease_of("other", "b");
    assert_false(leases_fit(&request, leases, KEYS));
}

/* Or who reads page after page would never be done. */
UNIT(test_protocol__a_page_goes_on_behind_the_last_one)
{
    struct proto_request request = request_of(PROTO_METHOD_LIST);
    struct lease_view leases[] = {lease_of("default", "b"), lease_of("default", "c")};
    assert_true(leases_fit(&request, leases, 0));
    assert_true(leases_fit(&request, leases, 2));
    request.after = slice_text("a");
    request.limit = 2;
    assert_true(leases_fit(&request, leases, 2));
    request.limit = 1;
    assert_false(leases_fit(&request, leases, 2));
    request.limit = 0;
    request.after = slice_text("b");
    assert_false(leases_fit(&request, leases, 2));
    request.after = slice_text("a");
    const struct lease_view wrong[] = {lease_of("default", "b"), lease_of("other", "c"),
                                       lease_of(nullptr, nullptr)};
    for (size_t i = 0; i < sizeof wrong / sizeof wrong[0]; i++) {
        leases[1] = wrong[i];
        assert_false(leases_fit(&request, leases, 2));
    }
}

UNIT(test_protocol__an_error_fits_every_request)
{
    for (int method = PROTO_METHOD_HELLO; method <= PROTO_METHOD_LAST; method++) {
        const struct proto_request request = request_of((enum proto_method)method);
        const struct proto_reply reply = {.method = request.method, .status = STATUS_NO_LEADER};
        assert_true(proto_reply_fits(&request, &reply));
    }
}
