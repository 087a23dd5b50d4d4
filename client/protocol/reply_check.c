/* Does a reply answer what was asked? The decoder knows the method only; here the request says how
 * much there has to be. Whoever calls counts on it: for each key that was named there is one
 * outcome, and a page goes on behind the last one. */
#include "client/protocol/protocol.h"

#define KIND(name) (1u << OUTCOME_KIND_##name)

/* What each method may say of a key (docs/protocol.md, 1.3), beside that it was not done, or that
 * this is not known. */
static uint32_t kinds_of(enum proto_method method)
{
    const uint32_t any = KIND(UNAVAILABLE) | KIND(UNKNOWN);
    if (method == PROTO_METHOD_TAKE) {
        return any | KIND(GRANTED) | KIND(TEARDOWN) | KIND(MISMATCH);
    }
    if (method == PROTO_METHOD_CLAIM) {
        return any | KIND(GRANTED) | KIND(HELD) | KIND(TEARDOWN) | KIND(GRACE) | KIND(LAPSED) |
               KIND(STALE) | KIND(MISMATCH);
    }
    if (method == PROTO_METHOD_RENEW) {
        return any | KIND(RENEWED) | KIND(REESTABLISHED) | KIND(LAPSED) | KIND(LOST) | KIND(STALE);
    }
    if (method == PROTO_METHOD_HEARTBEAT) {
        return any | KIND(RENEWED) | KIND(LAPSED) | KIND(LOST) | KIND(STALE);
    }
    CHECK(method == PROTO_METHOD_RELEASE);
    return any | KIND(RELEASED) | KIND(NOT_OWNER) | KIND(STALE);
}

static bool outcomes_fit(const struct proto_request *request, const struct proto_reply *reply)
{
    uint32_t kinds = kinds_of(request->method);
    bool fits = reply->outcome_count == request->op.key_count;
    for (uint32_t i = 0; fits && i < reply->outcome_count; i++) {
        fits = (kinds >> reply->outcomes[i].outcome.kind & 1) != 0;
    }
    return fits;
}

/* Nobody's lease has no key. */
static bool owners_fit(const struct proto_request *request, const struct proto_reply *reply)
{
    bool fits = reply->lease_count == request->op.key_count;
    for (uint32_t i = 0; fits && i < reply->lease_count; i++) {
        const struct lease_view *lease = &reply->leases[i];
        fits = lease->key.base == NULL || (slice_equal(lease->key, request->op.keys[i].key) &&
                                           slice_equal(lease->ns, request->op.ns));
    }
    return fits;
}

/* Whoever reads page after page comes to an end. */
static bool page_fits(const struct proto_request *request, const struct proto_reply *reply)
{
    struct slice last = request->after;
    bool fits = reply->lease_count <= (request->limit == 0 ? LIST_PAGE_MAX : request->limit);
    for (uint32_t i = 0; fits && i < reply->lease_count; i++) {
        const struct lease_view *lease = &reply->leases[i];
        fits = lease->key.base != NULL && slice_equal(lease->ns, request->op.ns) &&
               (last.base == NULL || slice_compare(lease->key, last) > 0);
        last = lease->key;
    }
    return fits;
}

bool proto_reply_fits(const struct proto_request *request, const struct proto_reply *reply)
{
    CHECK(reply->method == request->method);
    if (reply->status != STATUS_OK) {
        return true;
    }
    if (request->method >= PROTO_METHOD_TAKE && request->method <= PROTO_METHOD_RELEASE) {
        return outcomes_fit(request, reply);
    }
    if (request->method == PROTO_METHOD_OWNER) {
        return owners_fit(request, reply);
    }
    return request->method != PROTO_METHOD_LIST || page_fits(request, reply);
}
