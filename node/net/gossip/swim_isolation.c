/* Decides whether this node is isolated: alive, but unreachable for most other members.
 *
 * A probe needs both directions to work, so a member that this node cannot reach cannot reach it
 * either. This node's own count thus equals what a vote of all others would find. It announces the
 * result like its address, and all members see the same. Dead members do not count, or a node that
 * outlives most of its cluster would be isolated. A member that is cut off from this node alone is
 * not dead, since others vouch for it. Nor do members count that this node need not reach,
 * or refuses as too old. */
#include "node/net/gossip/swim_internal.h"

/* A node announces that it has become isolated (reaches fewer than half of the live members), or no
 * longer is, only after the change has lasted this long. Ordinary packet loss is shorter. */
#define ISOLATED_NS (10 * NS_PER_S)

/* The most time that one check adds to how long this node has been isolated, or no longer isolated.
 * Checks normally come sooner, so a long pause of this node counts only this much. */
#define LOOK_NS NS_PER_S

/* Returns true if the member's link is up or, where no link is maintained, if it answers probes. */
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
        bool alive = member->state != MEMBER_STATE_DEAD && member->link != SWIM_LINK_INDIRECT &&
                     !member_is_too_old(&member->about);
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
