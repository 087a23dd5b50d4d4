/* Every decision of a call is in retry_step; what it does not say is not retried. */
#include "client/rpc/retry.h"

static enum retry_action finish(struct retry *session, enum status status);
static enum retry_action again(struct retry *session, enum status status, uint64_t now_ns);
static enum retry_action lost(struct retry *session, uint64_t now_ns);

enum retry_action retry_start(struct retry *session, uint64_t deadline_ns, bool read_only,
                              uint64_t seed)
{
    *session = (struct retry){
        .deadline_ns = deadline_ns,
        .pause_ns = RETRY_PAUSE_NS_MIN,
        .read_only = read_only,
        .status = STATUS_DEADLINE,
    };
    rng_init(&session->rng, seed);
    return RETRY_ACTION_CONNECT;
}

enum retry_action retry_step(struct retry *session, enum retry_event event, enum status status,
                             uint64_t now_ns)
{
    switch (event) {
    case RETRY_EVENT_CONNECTED:
    case RETRY_EVENT_REUSED:
        session->connected = true;
        session->fresh = false;
        session->pooled = event == RETRY_EVENT_REUSED;
        return now_ns < session->deadline_ns ? RETRY_ACTION_SEND : finish(session, session->status);
    case RETRY_EVENT_CONNECT_FAILED:
    case RETRY_EVENT_REFUSED:
        session->connected = false;
        return again(session, status, now_ns);
    case RETRY_EVENT_SENT:
        return RETRY_ACTION_RECEIVE;
    case RETRY_EVENT_SEND_FAILED:
        session->connected = false;
        if (session->pooled && now_ns < session->deadline_ns) {
            /* The node was restarted since; its successor may be there already. */
            session->fresh = true;
            return RETRY_ACTION_CONNECT;
        }
        return again(session, status, now_ns);
    case RETRY_EVENT_ANSWERED:
        return again(session, status, now_ns);
    case RETRY_EVENT_LOST:
        return lost(session, now_ns);
    case RETRY_EVENT_TIMED_OUT:
        session->connected = false;
        return finish(session, STATUS_UNKNOWN);
    case RETRY_EVENT_WAITED:
        return session->connected ? RETRY_ACTION_SEND : RETRY_ACTION_CONNECT;
    }
    CHECK(false);
    return RETRY_ACTION_FINISH;
}

bool retry_retryable(enum status status)
{
    if (status_class(status) != STATUS_CLASS_NOT_DONE) {
        return false;
    }
    /* These last longer than a call: somebody has to do something first. */
    return status != STATUS_LIMIT && status != STATUS_UNINITIALISED &&
           status != STATUS_QUARANTINED && status != STATUS_DEADLINE && status != STATUS_NO_TLS &&
           status != STATUS_HINDERED && status != STATUS_NODE_ENDED && status != STATUS_NODE_FAILED;
}

static enum retry_action finish(struct retry *session, enum status status)
{
    session->status = status;
    return RETRY_ACTION_FINISH;
}

/* Once more after a pause, if that can help and fits. */
static enum retry_action again(struct retry *session, enum status status, uint64_t now_ns)
{
    session->status = status;
    if (!retry_retryable(status)) {
        return RETRY_ACTION_FINISH;
    }
    uint64_t left_ns = sub_or_zero_u64(session->deadline_ns, now_ns);
    if (left_ns <= RETRY_PAUSE_NS_MIN) {
        return RETRY_ACTION_FINISH;
    }
    uint64_t pause_ns = session->pause_ns / 2 + rng_below(&session->rng, session->pause_ns / 2 + 1);
    /* The last attempt is made just before the end. */
    pause_ns = min_u64(pause_ns, left_ns - RETRY_PAUSE_NS_MIN);
    session->pause_ns = min_u64(session->pause_ns * 2, RETRY_PAUSE_NS_MAX);
    session->wait_until_ns = now_ns + pause_ns;
    return RETRY_ACTION_WAIT;
}

static enum retry_action lost(struct retry *session, uint64_t now_ns)
{
    session->connected = false;
    if (now_ns >= session->deadline_ns) {
        return finish(session, STATUS_UNKNOWN);
    }
    if (!session->read_only) {
        return finish(session, STATUS_LINK_LOST);
    }
    session->fresh = true;
    return again(session, STATUS_NOT_CONNECTED, now_ns);
}
