/* The table in meeting.h, as code. */
#include "node/cluster/meeting.h"

#include "fsm/codec/lineage.h"

/* The peer's own id proves nothing, since any node may have joined or followed a real recovery. So
 * a stored generation that does not say where it was made (lineage.h) is never stray. */
static bool is_stray(const struct meeting_self *self, const struct cluster_identity *theirs)
{
    for (unsigned i = 0; i < self->member_count; i++) {
        if (lineage_is_made_on(theirs, self->member_ids[i])) {
            return false;
        }
    }
    return lineage_is_child(theirs, &self->identity);
}

enum meeting_peer meeting_classify(const struct meeting_self *self,
                                   const struct cluster_identity *theirs, bool disowns)
{
    if (theirs->generation < self->identity.generation) {
        bool is_parent = lineage_is_child(&self->identity, theirs);
        return disowns && is_parent ? MEETING_PEER_DISOWNING : MEETING_PEER_OLDER;
    }
    if (theirs->generation == self->identity.generation) {
        return MEETING_PEER_EQUAL;
    }
    return is_stray(self, theirs) ? MEETING_PEER_STRAY : MEETING_PEER_NEWER;
}

enum meeting_action meeting_decide(const struct meeting_self *self, enum meeting_peer peer,
                                   enum meeting_leader leader)
{
    if (peer == MEETING_PEER_OLDER) {
        /* An older node does not stop on an ephemeral node's word, so nothing is lost yet. */
        return self->is_ephemeral ? MEETING_ACTION_GO_ON : MEETING_ACTION_RECORD_LOSS;
    }
    if (peer == MEETING_PEER_STRAY && leader != MEETING_LEADER_GONE) {
        return leader == MEETING_LEADER_KNOWN ? MEETING_ACTION_DISOWN : MEETING_ACTION_GO_ON;
    }
    bool is_newer = peer == MEETING_PEER_NEWER || peer == MEETING_PEER_STRAY;
    return is_newer && !self->has_log ? MEETING_ACTION_FOLLOW : MEETING_ACTION_STOP;
}
