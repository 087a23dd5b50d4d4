/* Which reads one confirmation round may serve.
 *
 * A leader may be deposed without knowing it, so before a linearizable read it asks the other
 * voters whether they still have its term. A majority of "yes" to a question that was asked after
 * the read arrived proves that no later leader had committed anything when it arrived; the read is
 * then true of the commit index at which the round began (Ongaro, "Consensus: Bridging Theory and
 * Practice", 6.4; docs/design.md, "Reads", has the argument for libraft's membership changes).
 *
 *   - a round serves the reads that waited when it began, never one that came later
 *   - one round is under way at a time; reads that arrive meanwhile share the next one
 *   - only answers with the round's own term and number count, each voter once
 *
 * The module does no I/O: the caller sends the questions (raft/replica/replica). */
#ifndef RAFT_REPLICA_READ_INDEX_H_
#define RAFT_REPLICA_READ_INDEX_H_

#include <stdint.h>

#include "fsm/base/list.h"

#define READ_INDEX_VOTERS_MAX 64u

/* Before a linearizable read, the leader asks the voters to confirm that it still leads. It asks
 * again after this long without a majority, because messages may be dropped. */
#define READ_INDEX_RETRY_NS 50000000ull

struct read_round {
    uint64_t term;
    /* The leader's commit index when it began to confirm its leadership for these reads. */
    uint64_t index;
    /* The cluster time when the leader began to confirm its leadership for these reads. */
    uint64_t clock_ms;
    uint64_t began_ns;
};

struct read_index {
    /* Reads that wait for the next round in which the voters confirm this node's leadership. */
    struct list waiting;
    /* Reads that may proceed once the voters have confirmed this node's leadership in the current
     * round. */
    struct list confirming;
    bool running;
    struct read_round round;
    /* The number of the latest round in which the leader asks the voters to confirm its leadership.
     * Voters echo it, so that late answers are ignored. */
    uint64_t nonce;
    uint64_t asked_ns;
    /* The ids of the voters that the leader is asking to confirm its leadership, without its
     * own. */
    uint64_t voters[READ_INDEX_VOTERS_MAX];
    bool answered[READ_INDEX_VOTERS_MAX];
    unsigned voter_count;
    /* How many more voters must confirm this node's leadership to make a majority. */
    unsigned missing;
};

void read_index_init(struct read_index *reads);
void read_index_add(struct read_index *reads, struct list *read);

/* Returns true if the leader should begin a round of asking the voters to confirm its leadership:
 * reads are waiting, and no round is in progress. */
bool read_index_wants_round(const struct read_index *reads);

/* Begins a round in which the voters confirm this node's leadership, for all waiting reads.
 * `voters` lists the configuration's voters except the leader, which counts towards the majority
 * without being asked. */
void read_index_begin(struct read_index *reads, const struct read_round *round,
                      const uint64_t *voters, unsigned voter_count);

/* read_index_should_ask() returns true if confirmation requests are due: at the start of a round,
 * then every READ_INDEX_RETRY_NS. read_index_ask() stores the ids of the voters that have not
 * answered in `out_ids` and returns their number; the caller sends each a request. */
bool read_index_should_ask(const struct read_index *reads, uint64_t now_ns);
unsigned read_index_ask(struct read_index *reads, uint64_t now_ns, uint64_t *out_ids);

/* Counts a voter's confirmation that it is still in `term`. Ignores an answer whose term or nonce
 * is not the current round's. */
void read_index_answer(struct read_index *reads, uint64_t voter, uint64_t term, uint64_t nonce);

/* Returns true if a majority of the voters has confirmed, in the current round of requests, that
 * this node still leads. */
bool read_index_confirmed(const struct read_index *reads);

/* Ends the current round of leadership confirmation, and appends the reads that waited for it to
 * `out_reads`. */
void read_index_end(struct read_index *reads, struct list *out_reads);

/* Moves all reads, waiting or being confirmed, to `out_reads` for the caller to fail, as when
 * leadership is lost. */
void read_index_drop(struct read_index *reads, struct list *out_reads);

#endif
