/* How a leader confirms that it still led when a linearizable read began.
 *
 * A leader may be deposed without knowing it. So it needs a majority of its voters, itself
 * included, of which each had the leader's term at some moment after the read began. The read is
 * then true of the leader's commit index at any moment after it began (Ongaro, "Consensus: Bridging
 * Theory and Practice", 6.4). The leader gets that majority in one of two ways.
 *
 * A *round* asks the voters:
 *
 *   - a round serves the reads that waited when it began, never one that came later
 *   - one round is under way at a time; reads that arrive meanwhile share the next one
 *   - only answers with the round's own term and number count, each voter once
 *   - the leader asks the voters that confirmed the last round, and the others if those are slow
 *
 * A follower's *request* for a read index carries the term that the follower had when it sent the
 * request, which was after its reads began. So the request is that follower's confirmation, and
 * with two or three voters the leader needs no other. It counts for its own reads only and never
 * for a round, because it may have been in the network since before any other read began.
 *
 * Why a majority suffices. Suppose that later leaders were elected before the read began, and take
 * the one with the lowest term. Its log has all that this leader has committed, which includes an
 * entry of this term and every configuration but the latest. So it was elected under this leader's
 * latest configuration or the one before. These differ by one member, so their majorities share a
 * voter. That voter had a higher term before the read began, and terms never decrease, so it cannot
 * have confirmed. No step depends on a clock: time decides only whom the leader asks. In detail:
 *
 *   - Reconfiguration: the leader counts by its latest configuration, committed or not, as of the
 *     request's arrival or the round's start. What the sender believes its role to be is ignored.
 *     Standbys, sidecars and ephemeral nodes are not voters there, so their requests need a round.
 *   - Leadership transfer: the target needs a majority of votes in a higher term, as any candidate.
 *   - Retries: a follower fixes the reads of a request before it takes the term, and later reads
 *     wait for the next request. A retry has a new ticket and takes the term again (read_queue.h).
 *   - Delays and duplicates: a reply serves only the reads of its ticket. They all began before the
 *     first copy was sent, so the reply to any copy is valid.
 *   - The cluster time of the answer may come from a leader that was deposed after the request was
 *     sent. It ends no lease: a read shows one as ended only once an entry has (read_queue_due()).
 *   - An incomplete log or a diverged table does not affect a voter's term, which is stored apart
 *     and is all that it confirms. A diverged node neither serves nor answers from its table.
 *   - A disk that is put back to an older copy can lower a voter's term. That breaks Raft's
 *     assumption for votes, rounds and requests alike: the voter would give a round the same term.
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

/* If the leader has asked only a quorum, it asks the other voters after this long. A voter that
 * stops delays one round by this much, since the next round asks those that answered instead. */
#define READ_INDEX_WIDEN_NS 5000000ull

/* One round in this many asks all voters at once, so that the fastest become the quorum again. */
#define READ_INDEX_SURVEY_ROUNDS 64u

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
    /* When the leader next sends this round's question; 0 if it has not sent it yet. */
    uint64_t ask_ns;
    /* The ids of the voters that the leader is asking to confirm its leadership, without its
     * own. */
    uint64_t voters[READ_INDEX_VOTERS_MAX];
    bool answered[READ_INDEX_VOTERS_MAX];
    unsigned voter_count;
    /* How many more voters must confirm this node's leadership to make a majority. */
    unsigned missing;
    /* The voters whose answers made the last majority, or count towards this round's so far. */
    uint64_t quorum[READ_INDEX_VOTERS_MAX];
    unsigned quorum_count;
};

void read_index_init(struct read_index *reads);
void read_index_add(struct read_index *reads, struct list *read);

/* Returns true if a peer's request for a read index, sent in `peer_term`, is all the confirmation
 * that the leader of `term` needs for the reads of that request. `voters` is as for
 * read_index_begin(). */
bool read_index_request_confirms(uint64_t peer_id, uint64_t peer_term, uint64_t term,
                                 const uint64_t *voters, unsigned voter_count);

/* Returns true if the leader should begin a round of asking the voters to confirm its leadership:
 * reads are waiting, and no round is in progress. */
bool read_index_wants_round(const struct read_index *reads);

/* Begins a round in which the voters confirm this node's leadership, for all waiting reads.
 * `voters` lists the configuration's voters except the leader, which counts towards the majority
 * without being asked. No CHECK: the module does not know the leader's id. */
void read_index_begin(struct read_index *reads, const struct read_round *round,
                      const uint64_t *voters, unsigned voter_count);

/* read_index_should_ask() returns true if confirmation requests are due: at the start of a round,
 * and from `ask_ns` on. read_index_ask() stores the ids of the voters to ask in `out_ids` and
 * returns their number; the caller sends each a request. At first these are the last round's quorum
 * if it is still one, and otherwise all voters that have not answered. */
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
 * leadership is lost. The next round asks all voters. */
void read_index_drop(struct read_index *reads, struct list *out_reads);

#endif
