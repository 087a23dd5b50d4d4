/* Remembers in which version of the access policy each principal last lost a right. With that the
 * leader knows whether a node's check of a caller still holds, although the node's policy is older
 * than its own. To demand the newest version instead would stop all writes of distant nodes during
 * a series of changes.
 *
 * If the leader returns a write of which an earlier attempt may have been executed, the node sends
 * a command without effect under the same sequence number. The result tells the node whether to
 * answer DENIED.
 *
 * Callers fall into groups: those with a token by the hash of its principal, and all others into
 * one. A collision only makes a node send a command again. The numbers of the groups are part of
 * the FORWARD frame. Pure. */
#ifndef NODE_DISPATCH_REVOCATIONS_H_
#define NODE_DISPATCH_REVOCATIONS_H_

#include "fsm/codec/policy.h"

#define CALLER_GROUP_NONE     0u /* the administrator and the node itself, who need no rule */
#define CALLER_GROUP_NO_TOKEN 1u
#define CALLER_GROUP_COUNT    1024u

/* A zeroed struct goes with the policy of version 0. */
struct revocations {
    uint64_t version;                  /* of the present policy */
    uint64_t known_from;               /* every change after this version was seen */
    uint64_t last[CALLER_GROUP_COUNT]; /* the version in which a group last lost a right */
};

/* Returns the group of the callers that have a token of this principal. */
uint16_t caller_group_of(struct slice principal);

/* Records that `next` replaces the policy `old`. */
void revocations_note(struct revocations *revocations, const struct policy *old,
                      const struct policy *next);

/* Returns true if the policy of `version` may have allowed a caller of `group` something that the
 * present one denies. */
bool revocations_since(const struct revocations *revocations, uint16_t group, uint64_t version);

#endif
