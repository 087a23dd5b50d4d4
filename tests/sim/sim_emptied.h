/* Runs in which data directories are emptied in part, and joins are interrupted.
 *
 * Raft is safe only if a node keeps the term, the vote and the entries that it has acknowledged
 * (P11). So two rules are checked, beside those of every run:
 *
 * - No node ever has the id of a log that was lost.
 * - A node that is killed while it joins with a token keeps its key.
 *
 * A node that loses its identity and its log keeps a random subset of its other files, such as
 * `credentials`, `peers` and `member`. That also holds for a node that was removed or has left. The
 * seeds join with a token, in plaintext, and with --bootstrap-expect.
 *
 * Left out: a node that keeps its identity but not its log, since the simulated disk has no files
 * (tests/cluster/disks/test_emptied_voter.py has those); a crash between two writes of one event;
 * files that are put back from an older copy; and how a token's uses are counted, since the tokens
 * here have plenty (tests/fsm/test_invites.c has that). */
#ifndef TESTS_SIM_SIM_EMPTIED_H_
#define TESTS_SIM_SIM_EMPTIED_H_

#include "tests/sim/sim.h"

/* Plays that for `seconds`. Counts each emptied directory as an accident. */
void sim_emptied_run(struct sim *sim, uint64_t seconds);

#endif
