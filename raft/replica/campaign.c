/* A campaign has two phases: asking for pre-votes in the old term, and the ballot of the new one.
 */
#include "raft/replica/campaign.h"

#include <limits.h>
#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "raft/replica/replica_internal.h"

/* A voter repeats its pre-vote request at this interval, because the others may notice the leader's
 * loss a little later and refuse until then. The interval is well within GUARD_CAMPAIGN_STEP_NS,
 * after which the next voter would campaign. It grows to a part of the campaign's age. */
#define AGAIN_NS   (5 * NS_PER_MS)
#define AGAIN_PART 24u

/* Libraft does not let a voter campaign while it writes entries. It looks again this soon. */
#define WRITING_NS (2 * NS_PER_MS)

/* A voter that loses its leader this soon after it has refused a pre-vote answers that request
 * again. The candidate may be paused or distant, so its next request could take long. */
#define EARLY_NS (100 * NS_PER_MS)

/* A lost ballot is retried at once only in this many terms after the last commit. */
#define RETRIED_TERMS_MAX 3u

struct campaign {
    struct replica *replica;
    raft_term seen_term; /* in the last turn */

    raft_term term;    /* in which the leader was lost */
    uint64_t next_ns;  /* when to ask for pre-votes next; 0: this node does not campaign */
    uint64_t first_ns; /* when it first asked; 0: not yet */
    uint64_t length_ns;
    bool yields; /* a voter that goes first has asked too */

    /* The last pre-vote request that came while this node still had a leader, and when; 0: none. */
    struct raft_message early_request;
    uint64_t early_ns;

    raft_term ballot_term; /* the last term in which this node has voted */
    uint64_t ballot_ns;    /* when that vote was stored; 0: the ballot is over */
    /* The answers to this node's own request, and how many of them libraft has been given. */
    struct raft_message answers[REPLICA_MEMBERS_MAX];
    unsigned answer_count;
    unsigned delivered_count;
    /* A node that has won waits until then for its followers' first answers. */
    uint64_t grace_end_ns;
};

static bool awaits_votes(const struct campaign *campaign);

struct campaign *campaign_create(struct replica *replica)
{
    struct campaign *campaign = xcalloc(1, sizeof *campaign);
    campaign->replica = replica;
    return campaign;
}

void campaign_destroy(struct campaign *campaign)
{
    free(campaign);
}

/* --- pre-votes */

void campaign_begin(struct campaign *campaign, uint64_t delay_ns, uint64_t length_ns)
{
    campaign->term = campaign->replica->raft.current_term;
    campaign->next_ns = campaign->replica->now_ns + delay_ns;
    campaign->first_ns = 0;
    campaign->length_ns = length_ns;
    campaign->yields = false;
}

/* In a later term another node is already a candidate, usually with this node's vote. If this node
 * asked then, it could depose the leader that it has just elected. */
static bool is_running(const struct campaign *campaign)
{
    return campaign->next_ns != 0 && guard_campaign_open(campaign->replica->guard) &&
           campaign->replica->raft.current_term == campaign->term;
}

/* Two voters that ask at once would grant each other a pre-vote and split the vote. So the lower id
 * ignores the other's request, and the other does not count its pre-votes. Both hold only while
 * their campaigns run, in case the lower id cannot win. */
static bool admits_pre_vote(struct campaign *campaign, const struct raft_request_vote *asked)
{
    struct replica *replica = campaign->replica;
    if (awaits_votes(campaign) && asked->candidate_id != replica->raft.voted_for) {
        return false;
    }
    if (!is_running(campaign)) {
        return true;
    }
    if (asked->candidate_id < replica->raft.id) {
        campaign->yields =
            campaign->yields ||
            (asked->term > campaign->term &&
             guard_would_vote_for(replica->guard, asked->last_log_term, asked->last_log_index));
        return true;
    }
    return campaign->first_ns == 0 ||
           !guard_log_reaches(replica->guard, asked->last_log_term, asked->last_log_index);
}

static void ask(struct campaign *campaign)
{
    struct replica *replica = campaign->replica;
    struct raft *raft = &replica->raft;
    uint64_t now_ns = replica->now_ns;
    bool writing = raft->last_stored < raft_last_index(raft) || raft->snapshot.installing;
    if (writing && raft->state == RAFT_FOLLOWER) {
        campaign->next_ns = now_ns + WRITING_NS;
        return;
    }
    campaign->first_ns = campaign->first_ns != 0 ? campaign->first_ns : now_ns;
    uint64_t age_ns = now_ns - campaign->first_ns;
    uint64_t length_ns =
        max_u64(campaign->length_ns, timeouts_ns(replica->timeouts, TIMEOUT_CAMPAIGN));
    campaign->next_ns = age_ns < length_ns ? now_ns + max_u64(AGAIN_NS, age_ns / AGAIN_PART) : 0;
    guard_campaign(replica->guard);
}

/* --- the ballot */

static bool is_candidate(const struct raft *raft)
{
    return raft->state == RAFT_CANDIDATE && !raft->candidate_state.in_pre_vote;
}

/* Opens the ballot when this node has voted in a new term, and closes it when a leader is known. */
static void follow_ballot(struct campaign *campaign)
{
    const struct replica *replica = campaign->replica;
    const struct raft *raft = &replica->raft;
    if (raft->voted_for != 0 && guard_term_pending(replica->guard)) {
        if (campaign->ballot_term != raft->current_term) {
            campaign->ballot_term = raft->current_term;
            campaign->answer_count = 0;
            campaign->delivered_count = 0;
        }
        campaign->ballot_ns = replica->now_ns;
    }
    if (raft->state == RAFT_LEADER || replica->heartbeat.term == raft->current_term ||
        campaign->ballot_term != raft->current_term) {
        campaign->ballot_ns = 0;
    }
}

static bool has_answered(const struct campaign *campaign, raft_id id)
{
    for (unsigned i = 0; i < campaign->answer_count; i++) {
        if (campaign->answers[i].server_id == id) {
            return true;
        }
    }
    return false;
}

/* Returns true until the answer of every linked voter has been counted. */
static bool lacks_answers(const struct campaign *campaign)
{
    const struct replica *replica = campaign->replica;
    const struct raft *raft = &replica->raft;
    for (unsigned i = 0; i < raft->configuration.n; i++) {
        const struct raft_server *server = &raft->configuration.servers[i];
        if (server->role == RAFT_VOTER && replica_links_answers(replica, server->id) &&
            !has_answered(campaign, server->id)) {
            return true;
        }
    }
    return campaign->delivered_count < campaign->answer_count;
}

static bool awaits_votes(const struct campaign *campaign)
{
    const struct replica *replica = campaign->replica;
    const struct raft *raft = &replica->raft;
    if (campaign->ballot_ns == 0 ||
        replica->now_ns - campaign->ballot_ns >= timeouts_ns(replica->timeouts, TIMEOUT_VOTE)) {
        return false;
    }
    if (!is_candidate(raft)) {
        return replica_links_answers(replica, raft->voted_for);
    }
    return lacks_answers(campaign);
}

bool campaign_holds_timer(const struct campaign *campaign)
{
    const struct replica *replica = campaign->replica;
    return awaits_votes(campaign) ||
           (replica->raft.state == RAFT_LEADER && replica->now_ns < campaign->grace_end_ns);
}

/* Asking early is safe, because the candidate counts no vote until its own is on disk. If it
 * crashes before that, it has not led, and may vote again. It may also campaign in that term again
 * and count an answer to this request, so the request must name only stored entries.
 *
 * A candidate whose syncs are usually quick does not ask early: if its disk had just stalled, it
 * would take votes that it cannot use. */
bool campaign_sends_early(const struct campaign *campaign, const struct raft_request_vote *request)
{
    const struct replica *replica = campaign->replica;
    if (request->pre_vote || timeouts_delay_ns(replica->timeouts, DELAY_SYNC) == 0) {
        return false;
    }
    CHECK(request->term == replica->raft.current_term &&
          replica->raft.voted_for == replica->raft.id);
    CHECK(request->last_log_index <= replica->raft.last_stored);
    return true;
}

static bool admits_answer(struct campaign *campaign, const struct raft_message *message)
{
    const struct raft_request_vote_result *result = &message->request_vote_result;
    if (result->pre_vote) {
        return !(result->vote_granted && campaign->yields && is_running(campaign));
    }
    /* A voter that still has a leader refuses in its older term. */
    bool is_answer = result->vote_granted ? result->term == campaign->ballot_term
                                          : result->term <= campaign->ballot_term;
    if (campaign->ballot_ns == 0 || !is_answer) {
        return true;
    }
    if (campaign->answer_count < REPLICA_MEMBERS_MAX) {
        campaign->answers[campaign->answer_count++] = *message;
    }
    return false;
}

bool campaign_admits(struct campaign *campaign, const struct raft_message *message)
{
    follow_ballot(campaign);
    if (message->type == RAFT_REQUEST_VOTE && message->request_vote.pre_vote) {
        const struct raft *raft = &campaign->replica->raft;
        if (raft->state == RAFT_FOLLOWER && raft->follower_state.current_leader.id != 0 &&
            raft->follower_state.current_leader.id != message->server_id) {
            campaign->early_request = *message;
            campaign->early_ns = campaign->replica->now_ns;
        }
        return admits_pre_vote(campaign, &message->request_vote);
    }
    return message->type != RAFT_REQUEST_VOTE_RESULT || admits_answer(campaign, message);
}

/* --- turns */

static bool has_votes_to_count(const struct campaign *campaign)
{
    const struct guard *guard = campaign->replica->guard;
    return campaign->delivered_count < campaign->answer_count && !guard_term_pending(guard) &&
           !guard_stalled(guard);
}

/* The last vote makes this node the leader, and libraft then sends its first AppendEntries. It
 * takes the whole log for unacknowledged, so its limit would leave out the new term's first entry.
 * That would cost a round trip. */
static void count_vote(struct campaign *campaign)
{
    struct raft *raft = &campaign->replica->raft;
    CHECK(campaign->delivered_count < campaign->answer_count);
    bool was_leader = raft->state == RAFT_LEADER;
    unsigned usual_count = raft->max_inflight_entries;
    raft_set_max_inflight_entries(raft, UINT_MAX);
    replica_links_deliver(campaign->replica, &campaign->answers[campaign->delivered_count++]);
    raft_set_max_inflight_entries(raft, usual_count);
    if (raft->state == RAFT_LEADER && !was_leader) {
        /* The node has won the term of these answers, in which it has voted for nobody else. */
        CHECK(raft->current_term == campaign->ballot_term && raft->voted_for == raft->id);
    }
    if (raft->state == RAFT_LEADER && campaign->ballot_ns != 0) {
        uint64_t now_ns = campaign->replica->now_ns;
        campaign->grace_end_ns =
            now_ns + min_u64(now_ns - campaign->ballot_ns,
                             timeouts_ns(campaign->replica->timeouts, TIMEOUT_VOTE));
    }
}

/* A candidate that a majority has answered without electing it has nothing slow to wait for, so it
 * does not sit out a stretched timeout. Its pre-votes cannot depose a rival that has won.
 *
 * Its rival retries at the same moment, and the order of ids holds only while both campaign. So the
 * campaign outlasts the round trip that the ballot took. If that fails too, libraft's random timer
 * decides. */
static void retry_lost_ballot(struct campaign *campaign)
{
    struct replica *replica = campaign->replica;
    if (campaign->ballot_ns != 0 && is_candidate(&replica->raft) && campaign->answer_count > 0 &&
        !lacks_answers(campaign) && replica_links_majority(replica, 0) &&
        replica->raft.current_term <= replica->timing.commit_term + RETRIED_TERMS_MAX) {
        uint64_t length_ns = 2 * (replica->now_ns - campaign->ballot_ns);
        campaign->ballot_ns = 0;
        guard_concede(replica->guard);
        campaign_begin(campaign, guard_campaign_delay_ns(replica->guard, 0), length_ns);
    }
}

/* A candidate with a shorter log can raise the term, and so depose the leader, but it cannot win.
 * A voter that finds itself in a new term with nobody to vote for has thus lost its leader. */
static void follow_term(struct campaign *campaign)
{
    const struct replica *replica = campaign->replica;
    const struct raft *raft = &replica->raft;
    if (campaign->seen_term != 0 && campaign->seen_term != raft->current_term &&
        raft->voted_for == 0 && replica->heartbeat.term != raft->current_term) {
        campaign_begin(campaign, guard_campaign_delay_ns(replica->guard, 0), 0);
    }
    campaign->seen_term = raft->current_term;
}

static void answer_early_request(struct campaign *campaign)
{
    bool is_recent =
        campaign->early_ns != 0 && campaign->replica->now_ns < campaign->early_ns + EARLY_NS;
    campaign->early_ns = 0;
    if (is_recent && admits_pre_vote(campaign, &campaign->early_request.request_vote)) {
        replica_links_deliver(campaign->replica, &campaign->early_request);
    }
}

void campaign_turn(struct campaign *campaign)
{
    follow_ballot(campaign);
    while (has_votes_to_count(campaign)) {
        count_vote(campaign);
    }
    retry_lost_ballot(campaign);
    follow_term(campaign);
    if (!is_running(campaign)) {
        campaign->next_ns = 0;
        return;
    }
    answer_early_request(campaign);
    if (campaign->replica->now_ns >= campaign->next_ns) {
        ask(campaign);
    }
}

uint64_t campaign_timer_ns(const struct campaign *campaign)
{
    if (has_votes_to_count(campaign)) {
        return 0;
    }
    return campaign->next_ns != 0 ? campaign->next_ns : UINT64_MAX;
}
