/* Members with one name (G8): who keeps it, and whose is shared. Pure.
 *
 * The name is for people, who take out the wrong node where two have one. A newcomer is refused;
 * but while a member is away somebody else may come with its name, and both are members then. */
#ifndef NODE_MEMBERSHIP_NAME_CONFLICT_H_
#define NODE_MEMBERSHIP_NAME_CONFLICT_H_

#include <stdbool.h>
#include <stdint.h>

#include "node/membership/members.h"

/* One of two members that have met and have one name. */
struct namesake {
    uint64_t id;
    uint64_t uptime_ms;
    bool votes;
};

/* True for the one that has to go, where it has only started: the other one votes and it does not,
 * or else the other one runs for longer. Never true for both. */
bool name_conflict_yields(const struct namesake *own, const struct namesake *other);

/* A name that people gave to two members which have a role and live, or "". Borrowed from a row. */
const char *name_conflict_find(const struct members_row *rows, unsigned count);

#endif
