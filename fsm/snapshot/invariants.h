/* Checks the invariants of one state, and those between an earlier and a later state. Used after a
 * snapshot is loaded and by every test. */
#ifndef FSM_SNAPSHOT_INVARIANTS_H_
#define FSM_SNAPSHOT_INVARIANTS_H_

#include "fsm/fsm.h"

/* Checks the whole state, in linear time. Returns NULL if it is consistent, or else a static string
 * that describes the violated invariant. */
const char *invariants_check(const struct fsm *fsm);

/* Like invariants_check, for a state that was just loaded from a snapshot. Skips the indexes,
 * queues and lists of leases: the loader builds those itself, so no input can corrupt them. */
const char *invariants_check_loaded(const struct fsm *fsm);

/* The part of both that concerns permits and tickets. */
const char *invariants_check_permits(const struct fsm *fsm);

/* Checks that the token counter and the clock did not go back from `before` to `after` (P5).
 * Returns NULL, or a static string that describes the violation. */
const char *invariants_check_step(const struct fsm *before, const struct fsm *after);

#endif
