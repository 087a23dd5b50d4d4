/* Makes the first election after the loss of a leader succeed. Libraft alone waits for a random
 * timer, and starts again when votes are late; on a slow cluster a second round costs leases.
 *
 *   - Voters that have lost their leader ask for pre-votes at once, in the order of their ids.
 *   - Of two that ask at the same time, the lower id goes first if its log is recent enough.
 *   - A voter must sync its vote before it answers. So nobody starts another election while a
 *     linked voter's answer is outstanding, for at most TIMEOUT_VOTE.
 *   - A voter with nobody to wait for campaigns at once: a new term has no candidate that it can
 *     vote for, the one that it voted for is silent, or it has all answers and has lost.
 *   - A candidate with slow syncs asks for votes while it stores its own.
 *
 * The first four only time or drop messages, so Raft's safety does not rest on them. */
#ifndef RAFT_REPLICA_CAMPAIGN_H_
#define RAFT_REPLICA_CAMPAIGN_H_

#include <raft.h>
#include <stdint.h>

struct campaign;
struct replica;

struct campaign *campaign_create(struct replica *replica);
void campaign_destroy(struct campaign *campaign);

/* Makes this voter ask for pre-votes after `delay_ns`, and go on asking for TIMEOUT_CAMPAIGN, or
 * for `length_ns` if that is longer. */
void campaign_begin(struct campaign *campaign, uint64_t delay_ns, uint64_t length_ns);

/* Returns true if libraft should get this received message now. Otherwise the campaign has dropped
 * it, or will deliver it later. */
bool campaign_admits(struct campaign *campaign, const struct raft_message *message);

/* Returns true if this request may leave before the term and the vote are on disk. docs/design.md
 * says why that is safe. Its argument needs one more step: a leader that truncates this node's log
 * after the request has a term at least as high as each truncated entry's. So that leader has, and
 * keeps, all the committed ones. `tests/sim/run accidents 200` crashes candidates between the
 * request and the sync, and finds the mutant votes_counted_before_sync. */
bool campaign_sends_early(const struct campaign *campaign, const struct raft_request_vote *request);

/* Returns true while the election timer must not run. That is so while the election in which this
 * node has voted may still succeed. A winner then gets as long again as the votes took, since its
 * followers cannot answer sooner. */
bool campaign_holds_timer(const struct campaign *campaign);

void campaign_turn(struct campaign *campaign);
uint64_t campaign_timer_ns(const struct campaign *campaign);

#endif
