/* Authorization comes first, so that an unauthorized caller causes no work and learns nothing. */
#include "node/api/front_end.h"

#include "node/api/authorize.h"
#include "node/api/validate.h"

enum status front_end_submit(const struct front_end *front_end, const struct caller *caller,
                             struct dispatch_call *call, uint64_t now_ns,
                             struct front_end_refusal *out_refusal)
{
    enum status policy_status = access_policy_status(front_end->access, caller, call->request);
    if (policy_status != STATUS_OK && call->request->method == PROTO_METHOD_WATCH) {
        return policy_status;
    }
    call->caller = caller;
    out_refusal->detail = policy_status != STATUS_OK
                              ? authorize(caller->kind, call->request)
                              : access_check(front_end->access, caller, call->request, call->role);
    if (out_refusal->detail != NULL) {
        return STATUS_DENIED;
    }
    enum status st =
        front_end->complete != NULL ? front_end->complete(call, out_refusal) : STATUS_OK;
    if (st == STATUS_OK) {
        st = request_validate(call->request, &out_refusal->violation);
    }
    if (st != STATUS_OK || (front_end->intercept != NULL && front_end->intercept(call))) {
        return st;
    }
    st = call->deadline_ns <= now_ns ? STATUS_DEADLINE
                                     : access_submit(front_end->access, call, now_ns);
    if (st == STATUS_HINDERED && !call->request->op.redis) {
        out_refusal->detail = "a voter or standby has not reported its format version yet";
    }
    if (status_api_error(st) == API_ERROR_UNAVAILABLE && caller->kind != CALLER_HTTP) {
        dispatch_count_unavailable(front_end->dispatch);
    }
    return st;
}
