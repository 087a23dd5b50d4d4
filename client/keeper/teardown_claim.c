/* Each step is one claim that the cluster decides atomically; nothing rests on an earlier read.
 *
 *              MISMATCH: our lease has an identity
 *     NONCE ──────────────────────────────────────► SWAP
 *      │ ▲ ◄────────────────────────────────────────┘
 *      └─┘            the lease has changed since
 *     refused: once more, waiting
 *
 * The first claim does not wait, or the node would wait out the MISMATCH of our own lease. */
#include "client/keeper/teardown_claim.h"

#include <inttypes.h>
#include <stdio.h>
#include <sys/random.h>

#include "client/rpc/base/reply.h"
#include "client/rpc/client.h"
#include "fsm/base/units.h"
#include "fsm/codec/types.h"

#define PAUSE_NS (50 * NS_PER_MS) /* pause before repeating a request whose reply was lost */

struct marker_claim {
    const struct tenure_item *given;
    /* The key and its arguments, as the next attempt to claim the marker sends them. */
    struct tenure_item item;
    char nonce[IDENTITY_LEN_MAX + 1];
    uint64_t end_ns;
    uint64_t wait_end_ns;
    /* True if our lease already has an identity, so that the next claim names the lease's token
     * instead of sending this teardown's random identity. */
    bool swaps;
    /* True if the next claim may wait at the node for the key. The first claim never waits. */
    bool waits;
    bool unknown; /* true if a claim since the last reply may have taken effect */
    /* True once any claim has ended UNKNOWN. A later refusal does not rule out that it turned our
     * lease into a marker, which has expired since. */
    bool ever_unknown;
};

enum claim_step {
    CLAIM_STEP_DONE,
    CLAIM_STEP_AGAIN,
    /* A reply was lost, and no later one tells what that claim did: the key now has a marker that
     * may or may not be this teardown's, or the cluster has reached a limit. */
    CLAIM_STEP_UNKNOWN,
};

static uint64_t ms_until(uint64_t at_ns)
{
    return sub_or_zero_u64(at_ns, tenure_now_ns()) / NS_PER_MS;
}

/* Generates the nonce: a random identity, stored with the marker, that tells this teardown from
 * others of the same owner. It is printable, since `tenure owner` shows it. */
static void draw_nonce(struct marker_claim *claim)
{
    uint64_t bits = 0;
    CHECK(getrandom(&bits, sizeof bits, 0) == (ssize_t)sizeof bits);
    (void)snprintf(claim->nonce, sizeof claim->nonce, "teardown-%016" PRIx64, bits);
}

static void use_nonce(struct marker_claim *claim)
{
    claim->swaps = false;
    claim->item = *claim->given;
    claim->item.identity = claim->nonce;
    claim->item.identity_len = strlen(claim->nonce);
}

static void guard_with(struct marker_claim *claim, uint64_t token)
{
    claim->item.has_if_token = true;
    claim->item.if_token = token;
}

static enum claim_step step_after_swap(struct marker_claim *claim,
                                       const struct tenure_outcome *outcome, bool was_unknown)
{
    enum tenure_outcome_kind kind = outcome->kind;
    if (was_unknown && kind == TENURE_OUTCOME_STALE && outcome->holder.state == TENURE_STATE_DEL) {
        return CLAIM_STEP_UNKNOWN;
    }
    if (kind != TENURE_OUTCOME_STALE && kind != TENURE_OUTCOME_LAPSED &&
        kind != TENURE_OUTCOME_HELD) {
        return CLAIM_STEP_DONE;
    }
    use_nonce(claim);
    return CLAIM_STEP_AGAIN;
}

static enum claim_step step_after_nonce(struct marker_claim *claim,
                                        const struct tenure_outcome *outcome, bool was_unknown)
{
    enum tenure_outcome_kind kind = outcome->kind;
    bool marker = outcome->holder.state == TENURE_STATE_DEL;
    if (kind == TENURE_OUTCOME_MISMATCH && !marker) {
        claim->swaps = true;
        claim->waits = false;
        claim->item = *claim->given;
        guard_with(claim, outcome->holder.token);
        return CLAIM_STEP_AGAIN;
    }
    if (kind == TENURE_OUTCOME_STALE && marker && was_unknown) {
        claim->unknown = true; /* until the nonce has told whether that marker is ours */
        guard_with(claim, outcome->holder.token);
        return CLAIM_STEP_AGAIN;
    }
    bool passes = kind == TENURE_OUTCOME_MISMATCH || kind == TENURE_OUTCOME_HELD ||
                  kind == TENURE_OUTCOME_GRACE;
    if (passes && !claim->waits && ms_until(claim->wait_end_ns) > 0) {
        claim->waits = true;
        use_nonce(claim);
        return CLAIM_STEP_AGAIN;
    }
    return CLAIM_STEP_DONE;
}

static enum claim_step step_after(struct marker_claim *claim, struct tenure_reply *reply)
{
    struct tenure_outcome *outcome = reply_outcome(reply, 0);
    bool was_unknown = claim->unknown;
    claim->unknown = false;
    if (claim->ever_unknown && outcome->kind == TENURE_OUTCOME_UNAVAILABLE) {
        return CLAIM_STEP_UNKNOWN;
    }
    if (claim->swaps) {
        return step_after_swap(claim, outcome, was_unknown);
    }
    enum claim_step step = step_after_nonce(claim, outcome, was_unknown);
    if (outcome->kind == TENURE_OUTCOME_MISMATCH) {
        outcome->kind = TENURE_OUTCOME_TEARDOWN;
    }
    return step;
}

/* Claims a teardown marker, repeating the claim if a reply is lost. Once an attempt has ended
 * UNKNOWN, a later error cannot show that nothing was done, so `out_failure` then keeps the UNKNOWN
 * failure. */
enum tenure_error teardown_claim(struct tenure_client *client, const struct tenure_call *call,
                                 struct tenure_reply **out_reply,
                                 struct tenure_failure *out_failure)
{
    const struct io *io = client->io;
    uint64_t left_ms = call->deadline_ms != 0 ? call->deadline_ms : client->deadline_ms;
    struct marker_claim claim = {.given = &call->items[0],
                                 .end_ns = tenure_now_ns() + ms_to_ns(left_ms),
                                 .wait_end_ns = tenure_now_ns() + ms_to_ns(call->wait_ms)};
    struct tenure_call next = *call;
    next.destroy = true;
    next.items = &claim.item;
    draw_nonce(&claim);
    use_nonce(&claim);
    do {
        struct tenure_reply *reply = nullptr;
        struct tenure_failure failure;
        next.deadline_ms = left_ms;
        next.wait_ms = claim.waits ? min_u64(ms_until(claim.wait_end_ns), left_ms) : 0;
        enum tenure_error error = tenure_claim(client, &next, &reply, &failure);
        if (error == TENURE_ERROR_NONE) {
            enum claim_step step = step_after(&claim, reply);
            if (step == CLAIM_STEP_DONE) {
                *out_reply = reply;
                *out_failure = failure;
                return TENURE_ERROR_NONE;
            }
            tenure_reply_free(reply);
            if (step == CLAIM_STEP_UNKNOWN) {
                return TENURE_ERROR_UNKNOWN;
            }
        } else if (error != TENURE_ERROR_UNKNOWN) {
            *out_failure = claim.ever_unknown ? *out_failure : failure;
            return out_failure->error;
        } else {
            *out_failure = failure;
            claim.unknown = true;
            claim.ever_unknown = true;
            uint64_t again_ns = min_u64(tenure_now_ns() + PAUSE_NS, claim.end_ns);
            if (io->await(io->ctx, -1, call->cancel_fd, again_ns) == IO_EVENT_CANCELLED) {
                break;
            }
        }
        left_ms = ms_until(claim.end_ns);
        left_ms = claim.unknown || left_ms == 0 ? left_ms : max_u64(left_ms, DEADLINE_MS_MIN);
    } while (left_ms >= DEADLINE_MS_MIN);
    return claim.ever_unknown
               ? TENURE_ERROR_UNKNOWN
               : failure_set(out_failure, STATUS_DEADLINE, (struct slice){0}, nullptr);
}
