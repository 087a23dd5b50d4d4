/* Whether this node is isolated: it lives, and most of the others don't reach it.
 *
 * A question and its answer take the way there and back, and so do those of the others: whom this
 * node does not reach does not reach it. Its own count is what a vote of all others would find, so
 * it tells them like its address, and all see the same. The dead don't count, else whoever outlives
 * most of a cluster would be isolated; who is cut off from this node alone is not dead, since there
 * are others to vouch for it. */
#include "node/net/gossip/swim_internal.h"

/* So long it is so, or no longer, before it is told: nobody's lost packets last as long. */
#define ISOLATED_NS (10 * NS_PER_S)

/* It is looked at more often; a pause of this node counts as this much. */
#define LOOK_NS NS_PER_S

/* Packets tell where there is no link to ask for. */
static bool reaches(const struct swim_member *member)
{
    return member->link == SWIM_LINK_NONE ? member->answers : member->link == SWIM_LINK_UP;
}

void swim_check_isolation(struct swim *swim, uint64_t now_ns)
{
    uint32_t living = 0;
    uint32_t reached = 0;
    for (uint32_t i = 0; i < swim->count; i++) {
        const struct swim_member *member = &swim->entries[i]->member;
        bool alive = member->state != MEMBER_STATE_DEAD;
        living += alive ? 1 : 0;
        reached += alive && reaches(member) ? 1 : 0;
    }
    struct member_about *about = &swim->self.member.about;
    bool isolated = 2 * reached < living;
    uint64_t passed_ns = min_u64(now_ns - swim->isolation_checked_ns, LOOK_NS);
    swim->isolation_checked_ns = now_ns;
    swim->wrong_for_ns = isolated == about->isolated ? 0 : swim->wrong_for_ns + passed_ns;
    if (swim->wrong_for_ns >= ISOLATED_NS) {
        swim->wrong_for_ns = 0;
        about->isolated = isolated;
        swim_announce(swim, swim->self.member.incarnation + 1);
    }
}
