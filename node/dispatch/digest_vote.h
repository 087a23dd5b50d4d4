/* Compares the voters' state digests, to decide whether this node's state is consistent with
 * theirs.
 *
 * All nodes compute a digest of their whole state at the same log indexes, and the voters send
 * theirs to the others. One is computed whenever a multiple of DIGEST_VOTE_STEP is reached. When
 * nothing was applied for DIGEST_VOTE_QUIET_NS (a second after a restart in a split), one is
 * computed at the last index, and the others answer with theirs at once. Only voters of the current
 * configuration that have a digest for the index count. There are three verdicts:
 *
 *   EQUAL    this node has the majority's digest, or no voter is known to differ
 *   DIFFERS  the majority agrees on another state: this one is wrong
 *   SPLIT    voters differ and no majority agrees: the correct state is unknown
 *
 * If more than half of all voters agree, that decides at once. If a voter differs and those that
 * have not reported could change the result, they get until the timeout to report; then the
 * reported digests decide. A node that was found wrong stops sending digests, so it counts in no
 * comparison. It goes on comparing, and is consistent again once its digest equals the majority's,
 * after a snapshot or because the differing data is gone.
 *
 * Neither a restart nor a change of the voters is evidence about a state. So DIFFERS and SPLIT
 * outlast a restart (digest_vote_recall()), and a change of the voters ends only a split in which
 * no remaining voter differs from this node.
 *
 * Pure. Memory is bounded: the latest DIGEST_VOTE_WORDS_MAX digests of each peer are kept,
 * including those for indexes that this node has not reached yet, and those of a peer whose
 * promotion it has not seen yet. */
#ifndef NODE_DISPATCH_DIGEST_VOTE_H_
#define NODE_DISPATCH_DIGEST_VOTE_H_

#include <stdint.h>

#include "fsm/base/units.h"

#define DIGEST_VOTE_STEP     256u
#define DIGEST_VOTE_QUIET_NS (60000ull * NS_PER_MS)

/* How long to wait for the other voters' state digests after one has differed from this node's,
 * until digest_vote_set_timeout(). */
#define DIGEST_VOTE_TIMEOUT_NS (1000ull * NS_PER_MS)

#define DIGEST_VOTE_WORDS_MAX  16u
#define DIGEST_VOTE_VOTERS_MAX 64u

/* One node's report: the digest of its state after it applied the log entry `index`. */
struct digest_vote_report {
    uint64_t index; /* log index of the digest; 0: this slot is empty */
    uint64_t digest;
};

struct digest_vote_node {
    uint64_t id;
    bool votes; /* The node is a voter of the current configuration. */
    /* The node's latest digests, unordered. */
    struct digest_vote_report words[DIGEST_VOTE_WORDS_MAX];
};

enum digest_vote_verdict {
    DIGEST_VOTE_VERDICT_EQUAL,
    DIGEST_VOTE_VERDICT_DIFFERS,
    DIGEST_VOTE_VERDICT_SPLIT,
};

struct digest_vote_finding {
    enum digest_vote_verdict verdict;
    bool is_conclusive; /* Voters that have not reported could not have changed the verdict. */
    uint64_t index;     /* the log index at which digests were compared; 0: no comparison yet */
    uint64_t digest;    /* the digest that the most voters reported for that index */
    uint32_t reporters; /* number of voters that reported a digest for that index */
    uint64_t at_ns;
};

struct digest_vote {
    struct digest_vote_node self;
    uint32_t voter_count; /* the number of voters except this node */

    uint64_t applied_index; /* the last log index applied on this node; 0: none */
    uint64_t said_index;    /* the last index for which this node has computed a digest */
    uint64_t sent_index;    /* the last index whose digest was sent to the peers */
    uint64_t asked_index;   /* the highest index for which another voter has sent a digest */
    /* While a verdict from before a restart stands: the lowest index at which a comparison can
     * replace it, or UINT64_MAX until digest_vote_replayed(). Otherwise 0. */
    uint64_t recalled_until_index;
    /* An entry was applied since digest_vote_quiet() last checked whether the log is idle. */
    bool moved;
    uint64_t quiet_since_ns;

    bool received_news;
    /* Since when a voter's digest has differed from this node's while too few voters have reported
     * to tell which is right; 0: no such mismatch is pending. */
    uint64_t suspect_since_ns;
    uint64_t timeout_ns;
    struct digest_vote_finding finding;
    uint64_t comparisons;  /* number of comparisons that reached a verdict */
    uint64_t differing_id; /* the last voter that was seen to differ from this node; 0: none */
    uint64_t differing_index;

    /* The other voters, and as many other peers that have sent a digest as there is room for. */
    uint32_t peer_count;
    struct digest_vote_node peers[DIGEST_VOTE_VOTERS_MAX];
};

/* Initializes the comparison for a state that has applied the log up to `applied_index`. */
void digest_vote_init(struct digest_vote *digest_vote, uint64_t applied_index);
void digest_vote_set_timeout(struct digest_vote *digest_vote, uint64_t timeout_ns);

/* Call after digest_vote_init() with the verdict, DIFFERS or SPLIT, that this node had before it
 * restarted. It stands until a snapshot replaces the state, or a conclusive comparison follows
 * digest_vote_replayed(). SPLIT also becomes DIFFERS if most of those that report outvote it. */
void digest_vote_recall(struct digest_vote *digest_vote, enum digest_vote_verdict verdict);

/* Records that the state includes the whole log that this node had when it started. A match at an
 * earlier index proves nothing, since the wrong entry may come after it. May be called again. */
void digest_vote_replayed(struct digest_vote *digest_vote);

/* Sets the voters of the current configuration: at most DIGEST_VOTE_VOTERS_MAX ids, which may
 * include this node's. The digests of other nodes do not count. */
void digest_vote_set_voters(struct digest_vote *digest_vote, uint64_t self_id, const uint64_t *ids,
                            uint32_t count);

/* Records that entry `index` was applied. Returns true if the caller must compute a digest and pass
 * it to digest_vote_record() before applying the next entry. That happens at the first applied
 * entry at or after each multiple of DIGEST_VOTE_STEP, which is the same entry on every node. */
bool digest_vote_applied(struct digest_vote *digest_vote, uint64_t index);

/* Records that a snapshot at `index` has replaced the state. Discards this node's earlier digests
 * and the result of comparing them. */
void digest_vote_restored(struct digest_vote *digest_vote, uint64_t index);

/* Returns true if the caller must compute a state digest now and pass it to digest_vote_record():
 * the last applied index has none yet, and either the log has been quiet for long enough or a
 * voter has sent its digest for that index. */
bool digest_vote_quiet(struct digest_vote *digest_vote, uint64_t now_ns);

/* Records the digest of this node's state at the last applied index. */
void digest_vote_record(struct digest_vote *digest_vote, uint64_t digest);

/* Stores the next digest of this node that has to be sent to its peers. Returns false if there is
 * none. */
bool digest_vote_next_to_send(struct digest_vote *digest_vote, struct digest_vote_report *out_word);

/* Returns true if this node is a voter whose state was not found to differ from the majority's. */
bool digest_vote_reports(const struct digest_vote *digest_vote);

/* Stores the digests that this node reports, for sending to a newly connected peer: at most
 * DIGEST_VOTE_WORDS_MAX, lowest index first. Returns their number, which is 0 unless
 * digest_vote_reports(). */
uint32_t digest_vote_words(const struct digest_vote *digest_vote,
                           struct digest_vote_report *out_words);

void digest_vote_receive(struct digest_vote *digest_vote, uint64_t peer_id,
                         const struct digest_vote_report *word);

/* Compares the state digests recorded since the last call. Returns true if the verdict (whether
 * this node's state matches the majority's) has changed. */
bool digest_vote_decide(struct digest_vote *digest_vote, uint64_t now_ns);

/* Returns when to call digest_vote_quiet() and digest_vote_decide() again, or UINT64_MAX if only an
 * event can make that necessary. */
uint64_t digest_vote_next_timer_ns(const struct digest_vote *digest_vote);

/* After this node's state was found to differ, returns a voter whose state matches the majority's,
 * or 0 if none is known. Successive values of `turn` rotate through those voters. */
uint64_t digest_vote_consistent_voter(const struct digest_vote *digest_vote, uint32_t turn);

#endif
