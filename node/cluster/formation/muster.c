/* A cluster that exists comes first; only where every listed node denies one is it founded. */
#include "node/cluster/formation/muster.h"

#include <string.h>

#include "fsm/base/check.h"

static bool follow_members(const struct muster *muster, struct muster_step *out_step);
static struct muster_step found(const struct muster *muster);
static bool names_all(const struct muster *muster, const struct muster_pledge *pledge);
static bool is_same_charter(const struct muster_pledge *one, const struct muster_pledge *other);

static struct muster_step act(enum muster_action action, unsigned idx)
{
    return (struct muster_step){.action = action, .idx = idx};
}

static struct muster_step hold(enum muster_hindrance hindrance, unsigned idx)
{
    return (struct muster_step){.action = MUSTER_ACTION_WAIT, .hindrance = hindrance, .idx = idx};
}

struct muster_step muster_next(const struct muster *muster)
{
    CHECK(muster->self_id != 0 && muster->count >= 1 && muster->count <= MUSTER_SEATS_MAX);
    struct muster_step step;
    if (follow_members(muster, &step)) {
        return step;
    }
    for (unsigned i = 0; i < muster->count; i++) {
        if (muster->reports[i].answer != MUSTER_ANSWER_WAITING) {
            return hold(MUSTER_HINDRANCE_ABSENT, i);
        }
    }
    bool listed = false;
    for (unsigned i = 0; i < muster->count; i++) {
        for (unsigned k = 0; k < i; k++) {
            if (muster->reports[k].node_id == muster->reports[i].node_id) {
                return hold(MUSTER_HINDRANCE_SAME_NODE, i);
            }
        }
        listed = listed || muster->reports[i].node_id == muster->self_id;
    }
    return listed ? found(muster) : hold(MUSTER_HINDRANCE_NOT_LISTED, 0);
}

bool muster_pledge_names(const struct muster_pledge *pledge, uint64_t node_id)
{
    for (unsigned i = 0; i < pledge->count; i++) {
        if (pledge->ids[i] == node_id) {
            return true;
        }
    }
    return false;
}

/* False: no member has answered. A founder needs no leader to take its seat, since the election may
 * be waiting for its vote. */
static bool follow_members(const struct muster *muster, struct muster_step *out_step)
{
    const struct muster_report *admitting = NULL;
    bool met = false;
    for (unsigned i = 0; i < muster->count; i++) {
        const struct muster_report *report = &muster->reports[i];
        if (report->answer == MUSTER_ANSWER_MEMBER &&
            muster_pledge_names(&report->pledge, muster->self_id)) {
            *out_step = act(MUSTER_ACTION_RESUME, i);
            return true;
        }
        if (report->answer == MUSTER_ANSWER_MEMBER && !met) {
            *out_step = hold(MUSTER_HINDRANCE_NO_ADMISSION, i);
            met = true;
        } else if (report->answer == MUSTER_ANSWER_ADMITS && admitting == NULL) {
            *out_step = act(MUSTER_ACTION_JOIN, i);
            admitting = report;
            met = true;
        } else if (report->answer == MUSTER_ANSWER_ADMITS &&
                   memcmp(report->cluster_id, admitting->cluster_id, CLUSTER_ID_LEN) != 0) {
            *out_step = hold(MUSTER_HINDRANCE_TWO_CLUSTERS, i);
        }
    }
    return met;
}

/* All are there and in no cluster. The lowest id drafts, so that no two do for the same nodes. */
static struct muster_step found(const struct muster *muster)
{
    unsigned first = 0;
    for (unsigned i = 1; i < muster->count; i++) {
        first = muster->reports[i].node_id < muster->reports[first].node_id ? i : first;
    }
    const struct muster_report *drafter = &muster->reports[first];
    if (drafter->node_id == muster->self_id) {
        if (!names_all(muster, &muster->pledge)) {
            return act(MUSTER_ACTION_DRAFT, first);
        }
    } else if (!names_all(muster, &drafter->pledge)) {
        return hold(MUSTER_HINDRANCE_UNPLEDGED, first);
    } else if (!is_same_charter(&drafter->pledge, &muster->pledge)) {
        return act(MUSTER_ACTION_PLEDGE, first);
    }
    for (unsigned i = 0; i < muster->count; i++) {
        if (!is_same_charter(&muster->reports[i].pledge, &muster->pledge)) {
            return hold(MUSTER_HINDRANCE_UNPLEDGED, i);
        }
    }
    return act(MUSTER_ACTION_START, 0);
}

static bool names_all(const struct muster *muster, const struct muster_pledge *pledge)
{
    bool all = pledge->count == muster->count;
    for (unsigned i = 0; i < muster->count; i++) {
        all = all && muster_pledge_names(pledge, muster->reports[i].node_id);
    }
    return all;
}

static bool is_same_charter(const struct muster_pledge *one, const struct muster_pledge *other)
{
    return one->count > 0 && other->count > 0 &&
           memcmp(one->cluster_id, other->cluster_id, CLUSTER_ID_LEN) == 0;
}
