/* Does a reply answer what was asked? The decoder knows the method only; here the request says how
 * much there has to be. Whoever calls counts on it: for each key that was named there is one
 * outcome, and a page goes on behind the last one. */
#include "client/protocol/protocol.h"

static bool outcomes_fit(const struct proto_request *request, const struct proto_reply *reply)
{
    uint32_t kinds = proto_method_spec(request->method)->outcomes;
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
    enum proto_shape shape = proto_method_spec(request->method)->shape;
    if (shape == PROTO_SHAPE_OUTCOMES) {
        return outcomes_fit(request, reply);
    }
    if (shape == PROTO_SHAPE_OWNERS) {
        return owners_fit(request, reply);
    }
    return shape != PROTO_SHAPE_PAGE || page_fits(request, reply);
}
