/* Checks that a decoded reply matches its request, which the decoder cannot do because it knows
 * only the method. Callers rely on the result: each key has one outcome, and a page continues after
 * the previous one. */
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

/* Returns true if the reply has one entry for each requested key: that key's lease, or an entry
 * without a key if there is no lease. */
static bool owners_fit(const struct proto_request *request, const struct proto_reply *reply)
{
    bool fits = reply->lease_count == request->op.key_count;
    for (uint32_t i = 0; fits && i < reply->lease_count; i++) {
        const struct lease_view *lease = &reply->leases[i];
        fits = lease->key.base == nullptr || (slice_equal(lease->key, request->op.keys[i].key) &&
                                              slice_equal(lease->ns, request->op.ns));
    }
    return fits;
}

/* Returns true if the page is within its limit and its keys ascend from `after`, which guarantees
 * that a caller reading page after page terminates. */
static bool page_fits(const struct proto_request *request, const struct proto_reply *reply)
{
    struct slice last = request->after;
    bool fits = reply->lease_count <= (request->limit == 0 ? LIST_PAGE_MAX : request->limit);
    for (uint32_t i = 0; fits && i < reply->lease_count; i++) {
        const struct lease_view *lease = &reply->leases[i];
        fits = lease->key.base != nullptr && slice_equal(lease->ns, request->op.ns) &&
               (last.base == nullptr || slice_compare(lease->key, last) > 0);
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
    if (shape == PROTO_SHAPE_DESCRIPTION) {
        /* A page that is not the last must lead on, or a caller would read it for ever. */
        struct slice resume = reply->description.resume;
        return owners_fit(request, reply) &&
               (!reply->more || (resume.len > 0 && !slice_equal(resume, request->from)));
    }
    return shape != PROTO_SHAPE_PAGE || page_fits(request, reply);
}
