/* Joining an existing cluster takes priority. A new cluster is bootstrapped only if every listed
 * node reports that it is in none. */
#include "node/cluster/formation/bootstrap_state.h"

#include <string.h>

#include "fsm/base/check.h"

static bool follow_members(const struct bootstrap_state *state, struct bootstrap_step *out_step);
static struct bootstrap_step next_bootstrap_step(const struct bootstrap_state *state);
static bool names_all(const struct bootstrap_state *state,
                      const struct bootstrap_acceptance *acceptance);
static bool is_same_record(const struct bootstrap_acceptance *one,
                           const struct bootstrap_acceptance *other);

static struct bootstrap_step act(enum bootstrap_action action, unsigned idx)
{
    return (struct bootstrap_step){.action = action, .idx = idx};
}

static struct bootstrap_step hold(enum bootstrap_hindrance hindrance, unsigned idx)
{
    return (struct bootstrap_step){
        .action = BOOTSTRAP_ACTION_WAIT, .hindrance = hindrance, .idx = idx};
}

struct bootstrap_step bootstrap_next(const struct bootstrap_state *state)
{
    CHECK(state->self_id != 0 && state->count >= 1 && state->count <= BOOTSTRAP_MEMBERS_MAX);
    struct bootstrap_step step;
    if (follow_members(state, &step)) {
        return step;
    }
    for (unsigned i = 0; i < state->count; i++) {
        if (state->reports[i].answer != BOOTSTRAP_ANSWER_WAITING) {
            return hold(BOOTSTRAP_HINDRANCE_ABSENT, i);
        }
    }
    bool listed = false;
    for (unsigned i = 0; i < state->count; i++) {
        for (unsigned k = 0; k < i; k++) {
            if (state->reports[k].node_id == state->reports[i].node_id) {
                return hold(BOOTSTRAP_HINDRANCE_SAME_NODE, i);
            }
        }
        listed = listed || state->reports[i].node_id == state->self_id;
    }
    return listed ? next_bootstrap_step(state) : hold(BOOTSTRAP_HINDRANCE_NOT_LISTED, 0);
}

bool bootstrap_acceptance_includes(const struct bootstrap_acceptance *acceptance, uint64_t node_id)
{
    for (unsigned i = 0; i < acceptance->count; i++) {
        if (acceptance->ids[i] == node_id) {
            return true;
        }
    }
    return false;
}

/* If a node of --join has answered that it is in a cluster already, sets *out_step to what this
 * node must do about it and returns true. If this node is one of that cluster's initial voters, it
 * starts Raft without waiting for a leader, since the election may need its vote. */
static bool follow_members(const struct bootstrap_state *state, struct bootstrap_step *out_step)
{
    const struct bootstrap_report *admitting = nullptr;
    bool met = false;
    for (unsigned i = 0; i < state->count; i++) {
        const struct bootstrap_report *report = &state->reports[i];
        if (report->answer == BOOTSTRAP_ANSWER_MEMBER &&
            bootstrap_acceptance_includes(&report->acceptance, state->self_id)) {
            *out_step = act(BOOTSTRAP_ACTION_RESUME, i);
            return true;
        }
        if (report->answer == BOOTSTRAP_ANSWER_MEMBER && !met) {
            *out_step = hold(BOOTSTRAP_HINDRANCE_NO_ADMISSION, i);
            met = true;
        } else if (report->answer == BOOTSTRAP_ANSWER_ADMITS && admitting == nullptr) {
            *out_step = act(BOOTSTRAP_ACTION_JOIN, i);
            admitting = report;
            met = true;
        } else if (report->answer == BOOTSTRAP_ANSWER_ADMITS &&
                   memcmp(report->cluster_id, admitting->cluster_id, CLUSTER_ID_LEN) != 0) {
            *out_step = hold(BOOTSTRAP_HINDRANCE_TWO_CLUSTERS, i);
        }
    }
    return met;
}

/* Returns the next step when all nodes of --join have answered and none is in a cluster. Only the
 * node with the lowest id creates the bootstrap record (the new cluster's id and initial voters),
 * so that two nodes never create one for the same set of nodes. */
static struct bootstrap_step next_bootstrap_step(const struct bootstrap_state *state)
{
    unsigned first = 0;
    for (unsigned i = 1; i < state->count; i++) {
        first = state->reports[i].node_id < state->reports[first].node_id ? i : first;
    }
    const struct bootstrap_report *drafter = &state->reports[first];
    if (drafter->node_id == state->self_id) {
        if (!names_all(state, &state->acceptance)) {
            return act(BOOTSTRAP_ACTION_DRAFT, first);
        }
    } else if (!names_all(state, &drafter->acceptance)) {
        return hold(BOOTSTRAP_HINDRANCE_NOT_ACCEPTED, first);
    } else if (!is_same_record(&drafter->acceptance, &state->acceptance)) {
        return act(BOOTSTRAP_ACTION_ACCEPT, first);
    }
    for (unsigned i = 0; i < state->count; i++) {
        if (!is_same_record(&state->reports[i].acceptance, &state->acceptance)) {
            return hold(BOOTSTRAP_HINDRANCE_NOT_ACCEPTED, i);
        }
    }
    return act(BOOTSTRAP_ACTION_START, 0);
}

static bool names_all(const struct bootstrap_state *state,
                      const struct bootstrap_acceptance *acceptance)
{
    bool all = acceptance->count == state->count;
    for (unsigned i = 0; i < state->count; i++) {
        all = all && bootstrap_acceptance_includes(acceptance, state->reports[i].node_id);
    }
    return all;
}

static bool is_same_record(const struct bootstrap_acceptance *one,
                           const struct bootstrap_acceptance *other)
{
    return one->count > 0 && other->count > 0 &&
           memcmp(one->cluster_id, other->cluster_id, CLUSTER_ID_LEN) == 0;
}
