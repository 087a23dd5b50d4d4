/* Translates between the set versions of the state machine and those that callers of renew_all see,
 * so that a version from before any loss of state is answered with `list_again`.
 *
 * The state machine's versions repeat: every new cluster starts at 0. They also stay when a table
 * that a recovery had left behind ends. Replicas of all releases must agree on them, so the leader
 * adds an *offset*, which changes with each bootstrap, restore, recovery and reported loss. It
 * accepts only a version that the owner's set has had. */
#ifndef NODE_DISPATCH_SET_VERSIONS_H_
#define NODE_DISPATCH_SET_VERSIONS_H_

#include "fsm/fsm.h"

/* What the leader keeps about one renew_all until it is applied. */
struct set_translation {
    uint64_t offset; /* 0 if the command is of another kind */
    bool is_unknown; /* the caller's version is not one of this table */
};

/* Gives a renew_all that the leader is about to propose the state machine's version. A version of 0
 * stays, and means "from the beginning". */
struct set_translation set_versions_translate(const struct fsm *fsm, struct op *op);

/* Gives the result the caller's version. */
void set_versions_answer(struct set_translation translation, struct result *result);

#endif
