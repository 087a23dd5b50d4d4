/* Do the replicas agree? What the nodes said of their states, and what follows from it for this
 * one.
 *
 * Each node tells the others the digest of its whole state at the same indexes of the log: where a
 * multiple of DIGEST_VOTE_STEP was reached and, when nothing was applied for DIGEST_VOTE_QUIET_NS,
 * at the last one, where the others answer at once. Only the voters of the present configuration
 * count, and of them those that have a digest for the index. The finding is one of three:
 *
 *   EQUAL    this node has what most have, or nobody is known to have anything else
 *   DIFFERS  the majority agrees on another state: this one is wrong
 *   SPLIT    voters differ and no majority agrees: nobody knows who is right
 *
 * More than half of all voters decide at once. As long as somebody differs and the silent ones
 * could still tip the scales, they have DIGEST_VOTE_TIMEOUT_NS; then those that spoke decide. A
 * node that was found wrong says nothing more, so it counts nowhere. It goes on comparing: once it
 * has what the majority has, by a snapshot or because what differed is gone, its whole state is
 * right again.
 *
 * Pure; memory is bounded: of each voter the DIGEST_VOTE_WORDS_MAX latest digests are kept, also
 * those of indexes that this node has not reached yet. */
#ifndef NODE_DISPATCH_DIGEST_VOTE_H_
#define NODE_DISPATCH_DIGEST_VOTE_H_

#include <stdbool.h>
#include <stdint.h>

#include "fsm/base/units.h"

#define DIGEST_VOTE_STEP       256u
#define DIGEST_VOTE_QUIET_NS   (60000ull * NS_PER_MS)
#define DIGEST_VOTE_TIMEOUT_NS (1000ull * NS_PER_MS) /* two election time-outs */
#define DIGEST_VOTE_WORDS_MAX  16u
#define DIGEST_VOTE_VOTERS_MAX 64u

/* What one node said: the digest of its state once `index` was applied. */
struct digest_vote_word {
    uint64_t index; /* 0: nothing */
    uint64_t digest;
};

struct digest_vote_speaker {
    uint64_t id;
    struct digest_vote_word words[DIGEST_VOTE_WORDS_MAX]; /* in no order */
};

enum digest_vote_verdict {
    DIGEST_VOTE_VERDICT_EQUAL,
    DIGEST_VOTE_VERDICT_DIFFERS,
    DIGEST_VOTE_VERDICT_SPLIT,
};

struct digest_vote_finding {
    enum digest_vote_verdict verdict;
    uint64_t index;     /* where it was found; 0: nothing was compared yet */
    uint64_t digest;    /* of the most voters there */
    uint32_t reporters; /* voters that had a digest there */
    uint64_t at_ns;
};

struct digest_vote {
    struct digest_vote_speaker self;
    bool self_votes;
    struct digest_vote_speaker voters[DIGEST_VOTE_VOTERS_MAX]; /* without this node */
    uint32_t voter_count;

    uint64_t applied_index; /* 0: none */
    uint64_t said_index;    /* the last one that this node has a digest of */
    uint64_t sent_index;    /* and that its peers were told of */
    uint64_t asked_index;   /* the largest one that a voter has spoken of */
    bool moved;             /* something was applied since the clock was seen last */
    uint64_t quiet_since_ns;

    bool received_news;
    uint64_t suspect_since_ns; /* somebody differs, and more voters may speak; 0: not so */
    struct digest_vote_finding finding;
    uint64_t comparisons;  /* comparisons so far */
    uint64_t differing_id; /* the last voter that was seen to differ from this node; 0: none */
    uint64_t differing_index;
};

/* `applied_index`: what the state here holds already. */
void digest_vote_init(struct digest_vote *digest_vote, uint64_t applied_index);

/* The voters of the present configuration, at most DIGEST_VOTE_VOTERS_MAX, this node among them or
 * not. What others said is forgotten. */
void digest_vote_set_voters(struct digest_vote *digest_vote, uint64_t self_id, const uint64_t *ids,
                            uint32_t count);

/* An entry was applied here. True: digest_vote_say() is wanted before the next one is. Where an
 * entry of the log that does not concern the state has the index that is divisible, it is the one
 * after it, on every node alike. */
bool digest_vote_applied(struct digest_vote *digest_vote, uint64_t index);

/* A snapshot has replaced the state: what this node said of the old one is void. */
void digest_vote_restored(struct digest_vote *digest_vote, uint64_t index);

/* True: nothing was applied for a while, or a voter has spoken of the last index, and
 * digest_vote_say() is wanted. */
bool digest_vote_quiet(struct digest_vote *digest_vote, uint64_t now_ns);

/* The digest of the state as it is now. */
void digest_vote_say(struct digest_vote *digest_vote, uint64_t digest);

/* The next word of this node that its peers are to be told; false: none. */
bool digest_vote_next_to_send(struct digest_vote *digest_vote, struct digest_vote_word *out_word);

/* All that this node says, for a peer that it has just met: at most DIGEST_VOTE_WORDS_MAX, smallest
 * index first; returns how many. */
uint32_t digest_vote_words(const struct digest_vote *digest_vote,
                           struct digest_vote_word *out_words);

void digest_vote_receive(struct digest_vote *digest_vote, uint64_t peer_id,
                         const struct digest_vote_word *word);

/* Compare what was said since the last time. True when the verdict is another than before. */
bool digest_vote_decide(struct digest_vote *digest_vote, uint64_t now_ns);

/* When to call digest_vote_quiet() and digest_vote_decide() again; UINT64_MAX: only after an event.
 */
uint64_t digest_vote_next_timer_ns(const struct digest_vote *digest_vote);

/* After DIFFERS, a voter that has the state of the majority, another one for each `turn` while
 * there are others; 0: none is known. */
uint64_t digest_vote_consistent_voter(const struct digest_vote *digest_vote, uint32_t turn);

#endif
