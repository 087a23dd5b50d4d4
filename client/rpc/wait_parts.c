/* A refusal changes nothing, so the caller cannot tell the parts from one request. */
#include "client/rpc/wait_parts.h"

#include "fsm/base/units.h"

#define PART_TTLS 25u /* so the allowance for drift takes at most a quarter of the TTL */

uint64_t wait_part_ms_max(const struct tenure_client *client, uint64_t ttl_ms)
{
    bool is_limited = client->remote != NULL && ttl_ms >= TTL_MS_MIN && ttl_ms <= TTL_MS_MAX;
    return is_limited ? PART_TTLS * ttl_ms : UINT64_MAX;
}

enum tenure_error wait_in_parts(struct tenure_client *client, struct proto_request *request,
                                const struct tenure_call *timing, struct tenure_reply **out_reply,
                                struct tenure_failure *out_failure)
{
    uint64_t part_ms_max = wait_part_ms_max(client, request->op.ttl_ms);
    uint64_t length_ms = 0;
    if (request->wait_ms <= part_ms_max ||
        client_deadline(client, timing->deadline_ms, &length_ms, NULL) != TENURE_ERROR_NONE ||
        request->wait_ms > length_ms) {
        return client_call(client, request, timing, out_reply, out_failure);
    }
    const struct io *io = client->io;
    uint64_t began_ns = io->now(io->ctx);
    for (uint64_t passed_ms = 0;;) {
        uint64_t left_ms = max_u64(sub_or_zero_u64(request->wait_ms, passed_ms), 1);
        struct proto_request part = *request;
        part.wait_ms = left_ms <= part_ms_max ? left_ms : min_u64(left_ms / 2, part_ms_max);
        const struct tenure_call rest = {
            .deadline_ms = max_u64(sub_or_zero_u64(length_ms, passed_ms), DEADLINE_MS_MIN),
            .cancel_fd = timing->cancel_fd};
        uint64_t ran_out_ms = passed_ms + part.wait_ms / 2; /* an earlier refusal is final */
        struct tenure_reply *reply = NULL;
        enum tenure_error error = client_call(client, &part, &rest, &reply, out_failure);
        if (error != TENURE_ERROR_NONE) {
            return error;
        }
        passed_ms = ns_to_ms_floor(io->now(io->ctx) - began_ns);
        if (left_ms <= part_ms_max || passed_ms < ran_out_ms || passed_ms >= request->wait_ms ||
            reply->outcomes[0].kind == TENURE_OUTCOME_GRANTED) {
            *out_reply = reply;
            return TENURE_ERROR_NONE;
        }
        tenure_reply_free(reply);
    }
}
