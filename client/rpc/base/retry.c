/* retry_step() makes every retry decision of a single call. */
#include "client/rpc/base/retry.h"

static enum retry_action finish(struct retry *retry, enum status status);
static enum retry_action again(struct retry *retry, enum status status, uint64_t now_ns);
static enum retry_action lost(struct retry *retry, uint64_t now_ns);

enum retry_action retry_start(struct retry *retry, uint64_t deadline_ns, bool read_only,
                              uint64_t seed)
{
    *retry = (struct retry){
        .deadline_ns = deadline_ns,
        .pause_ns = RETRY_PAUSE_NS_MIN,
        .read_only = read_only,
        .status = STATUS_DEADLINE,
    };
    rng_init(&retry->rng, seed);
    return RETRY_ACTION_CONNECT;
}

enum retry_action retry_step(struct retry *retry, enum retry_event event, enum status status,
                             uint64_t now_ns)
{
    switch (event) {
    case RETRY_EVENT_CONNECTED:
    case RETRY_EVENT_REUSED:
        retry->connected = true;
        retry->fresh = false;
        retry->pooled = event == RETRY_EVENT_REUSED;
        return now_ns < retry->deadline_ns ? RETRY_ACTION_SEND : finish(retry, retry->status);
    case RETRY_EVENT_CONNECT_FAILED:
    case RETRY_EVENT_REFUSED:
        retry->connected = false;
        return again(retry, status, now_ns);
    case RETRY_EVENT_SENT:
        return RETRY_ACTION_RECEIVE;
    case RETRY_EVENT_SEND_FAILED:
        retry->connected = false;
        if (retry->pooled && now_ns < retry->deadline_ns) {
            /* The node has restarted since the connection was pooled, and may be back already. */
            retry->fresh = true;
            return RETRY_ACTION_CONNECT;
        }
        return again(retry, status, now_ns);
    case RETRY_EVENT_ANSWERED:
        return again(retry, status, now_ns);
    case RETRY_EVENT_LOST:
        return lost(retry, now_ns);
    case RETRY_EVENT_TIMED_OUT:
        retry->connected = false;
        return finish(retry, STATUS_UNKNOWN);
    case RETRY_EVENT_WAITED:
        if (!retry->connected) {
            return RETRY_ACTION_CONNECT;
        }
        /* A caller that wakes too late sends nothing: it could not wait for the answer, and
         * "not done" would become UNKNOWN. */
        return now_ns < retry->deadline_ns ? RETRY_ACTION_SEND : finish(retry, retry->status);
    }
    CHECK(false);
    return RETRY_ACTION_FINISH;
}

bool retry_retryable(enum status status)
{
    if (status_class(status) != STATUS_CLASS_NOT_DONE) {
        return false;
    }
    /* These conditions outlast a call, or need an operator to act first. */
    return status != STATUS_LIMIT && status != STATUS_UNINITIALISED &&
           status != STATUS_QUARANTINED && status != STATUS_DEADLINE && status != STATUS_NO_TLS &&
           status != STATUS_HINDERED && status != STATUS_NODE_ENDED && status != STATUS_NODE_FAILED;
}

static enum retry_action finish(struct retry *retry, enum status status)
{
    retry->status = status;
    return RETRY_ACTION_FINISH;
}

/* Schedules another attempt after a pause, if `status` is retryable and the deadline leaves time.
 * Otherwise finishes the call. */
static enum retry_action again(struct retry *retry, enum status status, uint64_t now_ns)
{
    retry->status = status;
    if (!retry_retryable(status)) {
        return RETRY_ACTION_FINISH;
    }
    uint64_t left_ns = sub_or_zero_u64(retry->deadline_ns, now_ns);
    if (left_ns <= RETRY_PAUSE_NS_MIN) {
        return RETRY_ACTION_FINISH;
    }
    uint64_t pause_ns = retry->pause_ns / 2 + rng_below(&retry->rng, retry->pause_ns / 2 + 1);
    /* The last attempt is made just before the end. */
    pause_ns = min_u64(pause_ns, left_ns - RETRY_PAUSE_NS_MIN);
    retry->pause_ns = min_u64(retry->pause_ns * 2, RETRY_PAUSE_NS_MAX);
    retry->wait_until_ns = now_ns + pause_ns;
    return RETRY_ACTION_WAIT;
}

static enum retry_action lost(struct retry *retry, uint64_t now_ns)
{
    retry->connected = false;
    if (now_ns >= retry->deadline_ns) {
        return finish(retry, STATUS_UNKNOWN);
    }
    if (!retry->read_only) {
        return finish(retry, STATUS_LINK_LOST);
    }
    retry->fresh = true;
    return again(retry, STATUS_NOT_CONNECTED, now_ns);
}
