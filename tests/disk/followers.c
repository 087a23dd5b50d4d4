/* See the header. */
#include "tests/disk/followers.h"

#include "fsm/base/units.h"
#include "tests/disk/node.h"
#include "tests/disk/world.h"

struct follower {
    raft_index last;
    raft_index acknowledged; /* What the node has heard of that. */
    unsigned answer_per_mille;
    bool owes_answer;
    raft_index rejected; /* The index that the answer rejects; 0 if it is an acknowledgement. */
    bool receives_snapshot;
};

static struct follower followers[ID_MAX + 1]; /* By id. */

static void grant_vote(raft_id id, raft_term term, bool pre_vote)
{
    struct raft_message message = {
        .type = RAFT_REQUEST_VOTE_RESULT,
        .request_vote_result = {
            .version = 2, .term = term, .vote_granted = true, .pre_vote = pre_vote}};
    node_receive(id, &message);
}

void followers_nominate(void)
{
    struct raft *raft = node_raft();
    raft_index last = raft_last_index(raft);
    if (raft->state != RAFT_FOLLOWER || raft->current_term != reference_latest()->term ||
        raft->current_term == TERM_MAX || last == 0 || !reference_may_lead(node_log(), last)) {
        return;
    }
    uint64_t delay_ns;
    (void)guard_leader_link_lost(node_guard(), raft->follower_state.current_leader.id, &delay_ns);
    guard_campaign(node_guard());
    if (raft->state != RAFT_CANDIDATE) {
        return; /* it is a standby, or waits for its disk */
    }
    const struct log *log = reference_begin_term(NODE_ID, node_log(), last);
    say("campaigns in term %llu with the log up to %llu", log->term, last);
    for (raft_id id = STEADY_ID_FIRST; id <= ID_MAX; id++) {
        struct follower *follower = &followers[id];
        *follower = (struct follower){.receives_snapshot = follower->receives_snapshot};
        follower->last = chance(600) ? last : between(0, last);
        follower->answer_per_mille = chance(700) ? 800 : 100;
    }
    for (raft_id id = STEADY_ID_FIRST; id <= STEADY_ID_LAST && raft->current_term < log->term;
         id++) {
        grant_vote(id, log->term, true);
    }
    CHECK(raft->current_term == log->term);
}

/* --- receiving -------------------------------------------------------------------------------- */

static void receive_entries(struct follower *follower, const struct raft_append_entries *append)
{
    const struct log *log = reference_log(append->term);
    raft_index prev = append->prev_log_index;
    expect(prev + append->n_entries <= log->last &&
               append->prev_log_term == log->entries[prev].term,
           "the node sends a wrong term for entry %llu", prev);
    for (raft_index index = prev + 1; index <= prev + append->n_entries; index++) {
        expect(entry_is(&append->entries[index - prev - 1], log->entries[index], index),
               "the node sends a wrong entry %llu", index);
    }
    if (chance(50)) {
        return;
    }
    follower->owes_answer = true;
    follower->rejected = prev > follower->last ? prev : 0;
    if (follower->rejected == 0) {
        follower->last = max_u64(follower->last, prev + append->n_entries);
    }
}

static void receive_snapshot(struct follower *follower, const struct raft_install_snapshot *install)
{
    say("  sends its snapshot at %llu", install->last_index);
    world->events[EVENT_SNAPSHOT_SENT]++;
    struct raft_buffer data = install->data;
    reference_check_snapshot(&(struct raft_snapshot){.index = install->last_index,
                                                     .term = install->last_term,
                                                     .configuration = install->conf,
                                                     .configuration_index = install->conf_index,
                                                     .bufs = &data,
                                                     .n_bufs = 1});
    follower->receives_snapshot = true;
    /* The read may have ended in a later term, in which the node has another log. */
    if (install->term == reference_latest()->term) {
        follower->owes_answer = true;
        follower->rejected = 0;
        follower->last = max_u64(follower->last, install->last_index);
    }
}

void followers_receive(const struct raft_message *message)
{
    CHECK(message->server_id <= ID_MAX);
    if (message->type == RAFT_APPEND_ENTRIES) {
        receive_entries(&followers[message->server_id], &message->append_entries);
    } else if (message->type == RAFT_INSTALL_SNAPSHOT) {
        receive_snapshot(&followers[message->server_id], &message->install_snapshot);
    }
}

/* --- answering -------------------------------------------------------------------------------- */

/* Two peers and the node's disk can be a majority, and that disk may complete its write at any
 * time. So no later leader may lack what two peers have acknowledged. */
static void acknowledge(struct follower *follower)
{
    follower->acknowledged = follower->last;
    for (const struct follower *other = followers; other <= followers + ID_MAX; other++) {
        if (other != follower) {
            reference_commit(min_u64(follower->acknowledged, other->acknowledged));
        }
    }
}

/* The answer has the latest term, and so deposes the node if a peer has been elected since. */
static void answer(raft_id id)
{
    struct follower *follower = &followers[id];
    raft_term term = reference_latest()->term;
    follower->owes_answer = false;
    if (term == node_raft()->current_term && follower->rejected == 0) {
        acknowledge(follower);
    }
    say("peer %llu has %llu in term %llu, rejects %llu", id, follower->last, term,
        follower->rejected);
    struct raft_message message = {
        .type = RAFT_APPEND_ENTRIES_RESULT,
        .append_entries_result = {.version = 2,
                                  .term = term,
                                  .rejected = follower->rejected,
                                  .last_log_index = follower->last},
    };
    node_receive(id, &message);
}

void followers_answer(void)
{
    const struct raft *raft = node_raft();
    for (raft_id id = STEADY_ID_FIRST; id <= ID_MAX; id++) {
        struct follower *follower = &followers[id];
        if (!chance(follower->answer_per_mille)) {
            continue;
        }
        if (follower->receives_snapshot) {
            follower->receives_snapshot = false;
            guard_snapshot_done(node_guard(), id);
        }
        /* Only a request for votes leaves the node before its term is stored. */
        if (raft->state == RAFT_CANDIDATE && raft->current_term == reference_latest()->term) {
            grant_vote(id, raft->current_term, false);
            world->events[EVENT_ELECTION_WON] += raft->state == RAFT_LEADER;
        } else if (raft->state == RAFT_LEADER && follower->owes_answer &&
                   !guard_term_pending(node_guard())) {
            answer(id);
        }
    }
}
