/* Detects two members with the same name, and decides which of them keeps it. Pure.
 *
 * Operators identify nodes by name, and could remove the wrong one if two share it. A joining node
 * with a taken name is refused. But while a member is down another node can join under its name,
 * and then both are members. */
#ifndef NODE_MEMBERSHIP_NAME_CONFLICT_H_
#define NODE_MEMBERSHIP_NAME_CONFLICT_H_

#include <stdint.h>

#include "node/membership/members.h"

/* One of two connected members that have the same name, with the facts that decide which keeps
 * it. */
struct namesake {
    uint64_t id;
    uint64_t uptime_ms;
    bool votes;
};

/* Returns true if `own` (this node) has to give way to `other`, which has the same name; the caller
 * acts on that only shortly after this node has started. A non-voter gives way to a voter;
 * otherwise the node with the shorter uptime does, and then the one with the higher id. Never true
 * for both nodes. */
bool name_conflict_yields(const struct namesake *own, const struct namesake *other);

/* Returns a user-assigned name that two live, configured members share, or "" if there is none. The
 * string is borrowed from `rows`. */
const char *name_conflict_find(const struct members_row *rows, unsigned count);

#endif
