/* Digests of the state: this node's are told to its peers, theirs are heard, and what the
 * comparison finds is acted upon. Who has another state than the majority serves nobody and hands
 * leadership to a voter that is right; where nobody knows who is right, nobody serves. */
#include "node/dispatch/dispatch_internal.h"

#define HAND_OVER_AGAIN_NS (100u * NS_PER_MS)

/* Several tries before a peer that waits for this node's word gives up and stops serving. */
#define TELL_AGAIN_NS (DIGEST_VOTE_PATIENCE_NS / 5)

_Static_assert(REPLICA_MEMBERS_MAX <= DIGEST_VOTE_VOTERS_MAX, "every voter is heard");

static void say(struct dispatch *dispatch);
static void tell(struct dispatch *dispatch, uint64_t peer_id, const struct digest_vote_word *word);
static void tell_members(struct dispatch *dispatch, const struct digest_vote_word *word);
static void tell_again(struct dispatch *dispatch);
static enum replica_standing standing_of(enum digest_vote_verdict verdict);
static void hand_over(struct dispatch *dispatch);
static void on_handed_over(void *ctx, enum status status);

bool dispatch_is_sound(const struct dispatch *dispatch)
{
    return dispatch->agreement.finding.verdict == DIGEST_VOTE_VERDICT_EQUAL;
}

void dispatch_agreement_voters(struct dispatch *dispatch)
{
    struct replica_member members[REPLICA_MEMBERS_MAX];
    unsigned member_count = replica_members(dispatch->replica, members);
    uint64_t voters[REPLICA_MEMBERS_MAX];
    uint32_t voter_count = 0;
    for (unsigned i = 0; i < member_count; i++) {
        if (members[i].role == REPLICA_MEMBER_ROLE_VOTER) {
            voters[voter_count++] = members[i].id;
        }
    }
    digest_vote_set_voters(&dispatch->agreement, dispatch->view.node_id, voters, voter_count);
}

void dispatch_agreement_applied(struct dispatch *dispatch, uint64_t index, bool restored)
{
    if (restored) {
        digest_vote_restored(&dispatch->agreement, index);
        dispatch->standing_changed = true;
    } else if (digest_vote_applied(&dispatch->agreement, index)) {
        say(dispatch);
    }
}

void dispatch_agreement_turn(struct dispatch *dispatch)
{
    struct digest_vote *agreement = &dispatch->agreement;
    if (digest_vote_quiet(agreement, dispatch->now_ns)) {
        say(dispatch);
    }
    if (dispatch->now_ns >= dispatch->digests_at_ns) {
        tell_again(dispatch);
    }
    struct digest_vote_word word;
    while (digest_vote_next_to_tell(agreement, &word)) {
        tell_members(dispatch, &word);
    }
    if (digest_vote_judge(agreement, dispatch->now_ns) || dispatch->standing_changed) {
        dispatch->standing_changed = false;
        replica_set_standing(dispatch->replica, standing_of(agreement->finding.verdict));
        dispatch->view_changed = true;
    }
    if (agreement->finding.verdict == DIGEST_VOTE_VERDICT_DIFFERS) {
        hand_over(dispatch);
    }
}

uint64_t dispatch_agreement_timer_ns(const struct dispatch *dispatch)
{
    uint64_t next_ns =
        min_u64(digest_vote_next_timer_ns(&dispatch->agreement), dispatch->digests_at_ns);
    bool leads_wrongly = dispatch->view.leader && !dispatch->view.transferring &&
                         dispatch->agreement.finding.verdict == DIGEST_VOTE_VERDICT_DIFFERS;
    return leads_wrongly ? min_u64(next_ns, dispatch->hand_over_at_ns) : next_ns;
}

/* Either of the two may have been away when the other one said it. */
void dispatch_agreement_meet(struct dispatch *dispatch, uint64_t peer_id)
{
    struct digest_vote_word words[DIGEST_VOTE_WORDS_MAX];
    uint32_t word_count = digest_vote_words(&dispatch->agreement, words);
    for (uint32_t i = 0; i < word_count; i++) {
        tell(dispatch, peer_id, &words[i]);
    }
}

void dispatch_receive_digest(struct dispatch *dispatch, uint64_t peer_id, struct slice payload)
{
    struct frame_digest frame;
    if (frame_digest_decode(payload, &frame) == STATUS_OK) {
        struct digest_vote_word word = {.index = frame.index, .digest = frame.digest};
        digest_vote_heard(&dispatch->agreement, peer_id, &word);
    }
}

static void say(struct dispatch *dispatch)
{
    const struct fsm *fsm = replica_fsm(dispatch->replica);
    if (fsm != NULL) {
        digest_vote_say(&dispatch->agreement, fsm_digest(fsm));
    }
}

static void tell(struct dispatch *dispatch, uint64_t peer_id, const struct digest_vote_word *word)
{
    struct frame_digest frame = {.index = word->index, .digest = word->digest};
    buf_clear(&dispatch->frame);
    frame_digest_encode(&frame, &dispatch->frame);
    if (!dispatch_send_frame(dispatch, peer_id, FRAME_TYPE_DIGEST, false) &&
        dispatch_is_linked(dispatch, peer_id)) {
        dispatch->digests_at_ns =
            min_u64(dispatch->digests_at_ns, dispatch->now_ns + TELL_AGAIN_NS);
    }
}

/* Whoever keeps the log compares, whether it votes or not. */
static void tell_members(struct dispatch *dispatch, const struct digest_vote_word *word)
{
    struct replica_member members[REPLICA_MEMBERS_MAX];
    unsigned member_count = replica_members(dispatch->replica, members);
    for (unsigned i = 0; i < member_count; i++) {
        if (members[i].id != dispatch->view.node_id &&
            members[i].role != REPLICA_MEMBER_ROLE_SPARE) {
            tell(dispatch, members[i].id, word);
        }
    }
}

/* A word found a queue full, and may be the last: a leader in doubt appends nothing. */
static void tell_again(struct dispatch *dispatch)
{
    dispatch->digests_at_ns = UINT64_MAX;
    struct digest_vote_word words[DIGEST_VOTE_WORDS_MAX];
    uint32_t word_count = digest_vote_words(&dispatch->agreement, words);
    for (uint32_t i = 0; i < word_count; i++) {
        tell_members(dispatch, &words[i]);
    }
}

static enum replica_standing standing_of(enum digest_vote_verdict verdict)
{
    switch (verdict) {
    case DIGEST_VOTE_VERDICT_EQUAL:
        return REPLICA_STANDING_SOUND;
    case DIGEST_VOTE_VERDICT_DIFFERS:
        return REPLICA_STANDING_WRONG;
    case DIGEST_VOTE_VERDICT_SPLIT:
        return REPLICA_STANDING_DOUBTED;
    }
    CHECK(false);
    return REPLICA_STANDING_WRONG;
}

/* To one voter after the other, since the first may be away; each has an election time-out. */
static void hand_over(struct dispatch *dispatch)
{
    if (dispatch->view_changed) {
        dispatch_see_view(dispatch);
    }
    if (!dispatch->view.leader || dispatch->view.transferring ||
        dispatch->now_ns < dispatch->hand_over_at_ns) {
        return;
    }
    dispatch->hand_over_at_ns = dispatch->now_ns + HAND_OVER_AGAIN_NS;
    uint64_t heir_id = digest_vote_sound_voter(&dispatch->agreement, dispatch->hand_overs++);
    enum status st = replica_transfer(dispatch->replica, heir_id, on_handed_over, dispatch);
    dispatch->view_changed = dispatch->view_changed || st == STATUS_OK;
}

/* The view says whether it was; if not, the next turn tries again. */
static void on_handed_over(void *ctx, enum status status)
{
    struct dispatch *dispatch = ctx;
    (void)status;
    dispatch->view_changed = true;
}
