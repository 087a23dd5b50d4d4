/* Who is there: what gossip knows and what the configuration of the log says, seen together.
 *
 * The configuration alone says who has a role; gossip says where members are, what they would like
 * to be and what they understand; the links say whom this node reaches. From the three come
 *
 *   - what roles.h asks, on the leader
 *   - the format that entries may have: one that all who apply the log understand
 *   - the list that people are shown
 *
 * Pure. */
#ifndef NODE_MEMBERSHIP_MEMBERS_H_
#define NODE_MEMBERSHIP_MEMBERS_H_

#include "node/membership/roles.h"
#include "node/net/gossip/swim.h"
#include "node/router/lag.h"

#define CONFIGURED_MEMBERS_MAX 64u

/* How far the log of a member may lie behind for it to count as caught up: what flows in a moment.
 */
#define MEMBERS_LAG_MAX 1024u

/* Whose log is behind and gets nothing for so long can't write: its disk is full, or stuck. Even a
 * busy one writes something in that time. */
#define MEMBERS_STUCK_NS 1000000000ull

/* An illness is forgotten when the member was well for so long. Until then all its parts count
 * together, less the good time between them, so that a voter that crashes again and again is
 * replaced, and not one that stumbles now and then. */
#define MEMBERS_HEALED_NS 10000000000ull

/* A listed member takes a vote back from a healthy voter once it has been well for this long. That
 * is less than a move between zones waits for, because the other voter is often about to be
 * stopped.
 */
#define MEMBERS_LISTED_WELL_NS 3000000000ull

/* A place in the configuration. */
struct configured_member {
    uint64_t id;
    enum role role;
    uint64_t match_index; /* what it has on disk; on the leader, else 0 */
    bool link_up;         /* true for this node itself */
    bool one_way;         /* up, but this node does not find it where it says it is */
};

struct members_view {
    const struct swim *swim; /* NULL: no gossip, so that nothing but seats and links is known */
    uint64_t self_id;
    const struct configured_member *configuration;
    unsigned configuration_count; /* at most CONFIGURED_MEMBERS_MAX */
    uint64_t last_index;          /* of this node's log */
    uint64_t commit_index;        /* for members_for_roles */
    uint32_t format;              /* for members_for_roles: that the log and the state here have */
    uint64_t now_ns;
};

/* Since when each seat is as it is; zero at the beginning of a leader's term. */
struct members {
    struct members_note {
        uint64_t id;
        enum role role;
        bool well;
        uint64_t since_ns;
        uint64_t ill_before_ns; /* until then, and not forgotten */
        uint64_t match_index;
        uint64_t behind_since_ns; /* with that index; 0: it has all */
        struct lag lag;           /* behind the commit index, while its link is up */
        uint64_t dead_since_ns;   /* 0: it is not */
    } notes[CONFIGURED_MEMBERS_MAX];
    unsigned count;
};

/* The members for roles_next(), in the order of the seats. Ask at each change and at least once a
 * second: what is not looked at did not happen. */
void members_for_roles(struct members *members, const struct members_view *view,
                       struct roles_member out_members[CONFIGURED_MEMBERS_MAX]);

/* Whether most others don't reach this node. For them there is no leader while it leads. */
bool members_self_isolated(const struct members_view *view);

/* The newest format that every voter and standby understands; 0: one of them has not been heard of
 * yet. */
uint16_t members_format(const struct members_view *view);

/* How this node reaches a member. Half a way is a way, and shows what is broken. */
enum members_reach {
    MEMBERS_REACH_UP,
    MEMBERS_REACH_ISOLATED, /* it lives, but most of the others don't reach it */
    MEMBERS_REACH_ONE_WAY,  /* over the link that it has made; it is not where it says it is */
    MEMBERS_REACH_TCP_ONLY, /* over its link, but packets get lost */
    MEMBERS_REACH_UDP_ONLY, /* packets, but there is no link: it can't take part */
    MEMBERS_REACH_SUSPECT,  /* not, or not yet; it may still prove that it lives */
    MEMBERS_REACH_DOWN,
};

/* One line of the list. Ids rise. */
struct members_row {
    uint64_t id;
    bool configured; /* has a role in the configuration */
    enum role role;
    enum members_reach reach;
    bool known; /* to gossip; else the rest is empty */
    enum member_state state;
    uint64_t since_ns;                /* in that state */
    const struct member_about *about; /* borrowed from swim; NULL where it is not known */
    bool has_lag;
    uint64_t lag; /* entries that it does not have yet */
};

/* Whoever has a role or lives: a dead one without a role has left, or was removed. Returns how
 * many, at most `row_max`. */
unsigned members_list(const struct members_view *view, struct members_row *out_rows,
                      unsigned row_max);

#endif
