/* A release may be repeated because it names its token, and so cannot end a later lease. */
#include "client/keeper/release_until.h"

#include "client/rpc/base/reply.h"
#include "client/rpc/client.h"
#include "fsm/base/units.h"

#define PAUSE_NS (50 * NS_PER_MS) /* pause before repeating a request whose reply was lost */

enum tenure_error release_until(struct tenure_client *client, const struct tenure_call *given,
                                uint64_t end_ns, struct tenure_reply **out_reply,
                                struct tenure_failure *out_failure)
{
    const struct io *io = client->io;
    struct tenure_call call = *given;
    for (bool unknown = false;; unknown = true) {
        struct tenure_failure failure;
        uint64_t left_ms = sub_or_zero_u64(end_ns, tenure_now_ns()) / NS_PER_MS;
        call.deadline_ms = min_u64(max_u64(left_ms, DEADLINE_MS_MIN), DEADLINE_MS_MAX);
        enum tenure_error error = tenure_release(client, &call, out_reply, &failure);
        if (error == TENURE_ERROR_NONE || !unknown) {
            *out_failure = failure;
        }
        if (error == TENURE_ERROR_NONE && unknown &&
            (*out_reply)->outcomes[0].kind != TENURE_OUTCOME_RELEASED) {
            reply_outcome(*out_reply, 0)->kind = TENURE_OUTCOME_UNKNOWN;
        }
        uint64_t again_ns = tenure_now_ns() + PAUSE_NS;
        if (error != TENURE_ERROR_UNKNOWN || again_ns + ms_to_ns(DEADLINE_MS_MIN) > end_ns) {
            return out_failure->error;
        }
        (void)io->await(io->ctx, -1, 0, again_ns);
    }
}
