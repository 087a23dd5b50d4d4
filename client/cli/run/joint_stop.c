/* The lease's key is the client's owner name, which is unique to this process. */
#include "client/cli/run/joint_stop.h"

#include <string.h>

#define NAMESPACE "tenure.run"
/* A voter stays at least this long after its shutdown began, because the signals of a joint stop do
 * not arrive at the same instant. */
#define STAY_NS_MIN NS_PER_S
/* A voter stops waiting when it has seen no quorum for this long, which outlasts an election. */
#define NO_QUORUM_NS (5 * NS_PER_S)
/* The TTL is short, so that a process that is killed during its shutdown delays nobody for long. */
#define TTL_MS   5000u
#define RENEW_NS NS_PER_S
#define RETRY_NS (100 * NS_PER_MS)
#define CALL_MS  1000u

void joint_stop_begin(struct joint_stop *stop)
{
    if (!joint_stop_is_active(stop)) {
        stop->begin_ns = tenure_now_ns();
    }
}

bool joint_stop_is_active(const struct joint_stop *stop)
{
    return stop->begin_ns != 0 && tenure_now_ns() - stop->begin_ns < stop->limit_ns;
}

uint64_t joint_stop_announce(struct joint_stop *stop)
{
    if (!joint_stop_is_active(stop) || stop->refused) {
        return UINT64_MAX;
    }
    if (tenure_now_ns() < stop->renew_ns) {
        return stop->renew_ns;
    }
    const struct tenure_item item = {.key = tenure_client_owner(stop->client)};
    const struct tenure_call call = {.ns = NAMESPACE,
                                     .ttl_ms = TTL_MS,
                                     .deadline_ms = CALL_MS,
                                     .cancel_fd = stop->cancel_fd,
                                     .items = &item,
                                     .item_count = 1};
    struct tenure_reply *reply = NULL;
    struct tenure_failure failure;
    enum tenure_error error = tenure_claim(stop->client, &call, &reply, &failure);
    bool granted = error == TENURE_ERROR_NONE && reply->outcomes[0].kind == TENURE_OUTCOME_GRANTED;
    tenure_reply_free(reply);
    stop->refused = error == TENURE_ERROR_DENIED;
    if (stop->refused) {
        complain("the voters will not wait for this shutdown", failure.message);
    }
    stop->renew_ns = tenure_now_ns() + (granted ? RENEW_NS : RETRY_NS);
    return stop->renew_ns;
}

void joint_stop_withdraw(struct joint_stop *stop)
{
    stop->quorum_ns = tenure_now_ns();
    if (stop->renew_ns != 0 && !stop->refused) {
        const struct tenure_call call = {.ns = NAMESPACE, .deadline_ms = CALL_MS};
        struct tenure_reply *reply = NULL;
        (void)tenure_release_all(stop->client, &call, &reply, NULL);
        tenure_reply_free(reply);
    }
}

/* Returns false if the node says that no other member depends on its vote. Notes whether it sees a
 * quorum. */
static bool may_vote_for_others(struct joint_stop *stop)
{
    const struct tenure_call call = {.deadline_ms = CALL_MS, .cancel_fd = stop->cancel_fd};
    struct tenure_reply *status = NULL;
    if (tenure_status(stop->client, &call, &status, NULL) != TENURE_ERROR_NONE) {
        return true;
    }
    if (reply_number(status, "write") != 0) {
        stop->quorum_ns = tenure_now_ns();
    }
    bool is_alone = reply_number(status, "voters") == 1 && reply_number(status, "members") == 1;
    bool votes = strcmp(reply_text(status, "role"), "voter") == 0;
    tenure_reply_free(status);
    return votes && !is_alone;
}

/* Returns false if the node knows of no other shutdown. It reads the node's own table, because the
 * last voter to look has no quorum left. */
static bool others_may_be_stopping(struct joint_stop *stop)
{
    const struct tenure_call call = {.ns = NAMESPACE,
                                     .stale = true,
                                     .limit = 2,
                                     .deadline_ms = CALL_MS,
                                     .cancel_fd = stop->cancel_fd};
    struct tenure_reply *reply = NULL;
    if (tenure_list(stop->client, &call, &reply, NULL) != TENURE_ERROR_NONE) {
        return true;
    }
    bool found = false;
    for (size_t i = 0; i < reply->lease_count; i++) {
        found = found || strcmp(reply->leases[i].key, tenure_client_owner(stop->client)) != 0;
    }
    tenure_reply_free(reply);
    if (found && !stop->reported) {
        stop->reported = true;
        complain("the node stays while the commands of other nodes shut down", NULL);
    }
    return found;
}

bool joint_stop_needs_node(struct joint_stop *stop)
{
    return joint_stop_is_active(stop) && may_vote_for_others(stop) &&
           tenure_now_ns() - stop->quorum_ns < NO_QUORUM_NS &&
           (tenure_now_ns() - stop->begin_ns < STAY_NS_MIN || others_may_be_stopping(stop));
}
