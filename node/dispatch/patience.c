/* The question is a QUERY that holds a term. The answer repeats that, and adds the clock. Only the
 * leader of that term accepts the forwards that rest on the answer, so they never meet the clock of
 * another process.
 *
 * This file reads the clock itself: the turn's time is too early if the process was frozen. */
#include "node/dispatch/patience.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/base/bytes.h"

#define TERM_LEN   8u
#define ANSWER_LEN 16u
#define ASK_NS     NS_PER_S
#define DRIFT_PART 100u /* clocks differ in rate by 1 % at most, as holders assume too */

/* A busy node remembers its applied index for 8 s, which outlasts a call's default deadline. */
#define HISTORY_COUNT   512u
#define HISTORY_STEP_NS (16 * NS_PER_MS)

/* The clock of the leader of `term` had passed `leader_ns` when this node's showed `local_ns`. */
struct clock_sample {
    uint64_t term;
    uint64_t leader_ns;
    uint64_t local_ns;
};

struct applied_sample {
    uint64_t index;
    uint64_t at_ns;
};

struct patience {
    struct dispatch_deps deps;
    const struct policy_sync *policy;
    bool follows_clock;
    uint64_t asked_term;
    uint64_t asked_ns;
    struct clock_sample clocks[2]; /* the last two, so that one delayed answer does not matter */
    struct applied_sample history[HISTORY_COUNT]; /* a ring; the last entry of each step */
    uint32_t newest_idx;
};

static uint64_t convert_ns(const struct clock_sample *sample, uint64_t local_ns);
static uint64_t index_applied_by(const struct patience *patience, uint64_t at_ns);
static bool must_raise_format(const struct patience *patience, const struct op *op);

struct patience *patience_create(const struct dispatch_deps *deps, const struct policy_sync *policy)
{
    struct patience *patience = xcalloc(1, sizeof *patience);
    patience->deps = *deps;
    patience->policy = policy;
    return patience;
}

void patience_destroy(struct patience *patience)
{
    free(patience);
}

void patience_follow_clock(struct patience *patience)
{
    patience->follows_clock = true;
}

uint64_t patience_leader_ns(const struct patience *patience, uint64_t local_ns)
{
    uint64_t leader_ns = 0;
    for (unsigned i = 0; local_ns != 0 && i < 2; i++) {
        if (patience->clocks[i].term == view_route(patience->deps.view)->term) {
            leader_ns = max_u64(leader_ns, convert_ns(&patience->clocks[i], local_ns));
        }
    }
    return leader_ns;
}

void patience_relax(const struct patience *patience, struct op *op, uint64_t until_ns)
{
    if (!op->ordered || until_ns == 0) {
        return;
    }
    if (view_clock_ns(patience->deps.view) < until_ns && !must_raise_format(patience, op)) {
        op->ordered = false;
        return;
    }
    struct position applied = {index_applied_by(patience, until_ns), POSITION_PLACE_END};
    if (position_before(op->seen, applied)) {
        op->seen = applied;
    }
}

void patience_applied(struct patience *patience, uint64_t index)
{
    uint64_t now_ns = view_clock_ns(patience->deps.view);
    uint64_t last_ns = patience->history[patience->newest_idx].at_ns;
    if (now_ns / HISTORY_STEP_NS != last_ns / HISTORY_STEP_NS) {
        patience->newest_idx = (patience->newest_idx + 1) % HISTORY_COUNT;
    }
    patience->history[patience->newest_idx] = (struct applied_sample){index, now_ns};
}

bool patience_receive(struct patience *patience, uint64_t peer_id, struct slice payload)
{
    struct frame_query_reply frame;
    if (frame_query_reply_decode(payload, &frame) != STATUS_OK ||
        frame.ticket != FRAME_NOTICE_TICKET_CLOCK) {
        return false;
    }
    if (frame.reply.len >= ANSWER_LEN && peer_id == view_route(patience->deps.view)->peer_id) {
        patience->clocks[1] = patience->clocks[0];
        patience->clocks[0] = (struct clock_sample){
            .term = bytes_load_u64(frame.reply.base),
            .leader_ns = bytes_load_u64(frame.reply.base + TERM_LEN),
            .local_ns = view_clock_ns(patience->deps.view),
        };
    }
    return true;
}

bool patience_receive_query(struct patience *patience, uint64_t peer_id, struct slice payload)
{
    struct outbox *outbox = patience->deps.outbox;
    struct frame_query query;
    if (frame_query_decode(payload, &query) != STATUS_OK ||
        query.ticket != FRAME_NOTICE_TICKET_CLOCK) {
        return false;
    }
    if (query.request.len >= TERM_LEN) {
        struct buf *message = outbox_message(outbox);
        buf_append(message, query.request.base, TERM_LEN);
        buf_append_u64(message, view_clock_ns(patience->deps.view));
        const struct frame_query_reply answer = {.ticket = query.ticket,
                                                 .reply = buf_slice(message)};
        frame_query_reply_encode(&answer, outbox_frame(outbox));
        (void)outbox_send(outbox, peer_id, FRAME_TYPE_QUERY_REPLY, false);
    }
    return true;
}

void patience_turn(struct patience *patience)
{
    uint64_t now_ns = view_now_ns(patience->deps.view);
    if (now_ns < patience_next_timer_ns(patience)) {
        return;
    }
    const struct route *route = view_route(patience->deps.view);
    struct outbox *outbox = patience->deps.outbox;
    struct buf *message = outbox_message(outbox);
    buf_append_u64(message, route->term);
    const struct frame_query query = {.ticket = FRAME_NOTICE_TICKET_CLOCK,
                                      .request = buf_slice(message)};
    frame_query_encode(&query, outbox_frame(outbox));
    (void)outbox_send(outbox, route->peer_id, FRAME_TYPE_QUERY, false);
    patience->asked_term = route->term;
    patience->asked_ns = now_ns;
}

uint64_t patience_next_timer_ns(const struct patience *patience)
{
    if (!patience->follows_clock || !policy_sync_leader_checks_callers(patience->policy)) {
        return UINT64_MAX;
    }
    bool is_new_leader = patience->asked_term != view_route(patience->deps.view)->term;
    return is_new_leader ? 0 : patience->asked_ns + ASK_NS;
}

static uint64_t convert_ns(const struct clock_sample *sample, uint64_t local_ns)
{
    uint64_t apart_ns = max_u64(local_ns, sample->local_ns) - min_u64(local_ns, sample->local_ns);
    return sub_or_zero_u64(sample->leader_ns + local_ns, sample->local_ns + apart_ns / DRIFT_PART);
}

/* Returns an index that this node had applied at that time, or 0 if it remembers none. */
static uint64_t index_applied_by(const struct patience *patience, uint64_t at_ns)
{
    for (uint32_t age = 0; age < HISTORY_COUNT; age++) {
        const struct applied_sample *sample =
            &patience->history[(patience->newest_idx + HISTORY_COUNT - age) % HISTORY_COUNT];
        if (sample->at_ns <= at_ns) {
            return sample->index;
        }
    }
    return 0;
}

/* A ticket stores its position only from format 6 on. Returns true if the operation may write one,
 * and only its order would raise the state to that format. */
static bool must_raise_format(const struct patience *patience, const struct op *op)
{
    return op->ticket && !op->may_extend &&
           policy_sync_format(patience->policy) < OP_FLAG_ORDERED_FORMAT;
}
