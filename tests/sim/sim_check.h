/* The promises, as far as one run shows them.
 *
 * The history is what the state machines say they changed, recorded by whichever node applies an
 * index first; every other node must say the same of that index (P10). Against it:
 *
 *   P1   what each state machine holds passes its invariants (every 256 entries), and nothing is
 *        granted beside an owner, but by a `take`
 *   P2   while a teardown marker stands nothing else is granted
 *   P3   no lease ends while its owner believes to have it, but by a `take` that it has not heard
 *        of yet, by its own release, or by a purge
 *   P5   each grant's token is larger than every earlier one of its key
 *   P6   a read shows what the history says at its index, and no read or write is answered from
 *        before something that had been answered when it was asked
 *   P7, P11  a grant that was answered stands in the history at that place, with that token */
#ifndef TESTS_SIM_SIM_CHECK_H_
#define TESTS_SIM_SIM_CHECK_H_

#include "tests/sim/sim.h"

#define SIM_KEYS_MAX  256u
#define SIM_OWNER_LEN 32u

/* What happened to a key, as the first node said that applied it. */
struct sim_past {
    unsigned key;
    enum change_kind kind;
    uint64_t index;
    uint32_t place;
    uint64_t token;
    enum lease_state state;
    bool held;             /* afterwards */
    bool unseen;           /* entries that nobody saw applied: whatever may have happened to any */
    uint64_t unseen_after; /* they begin behind this one */
    uint64_t at_ns;
    char owner[SIM_OWNER_LEN];
};

void sim_check_create(struct sim *sim);
void sim_check_destroy(struct sim *sim);

/* A node has applied an entry, or (`changes` NULL) has installed a snapshot. */
void sim_check_applied(struct sim *sim, unsigned node, uint64_t index,
                       const struct changes *changes);

/* A node has started. Alone it may have applied what was on its disk already, unseen: of those
 * entries nothing is known but their end. */
void sim_check_booted(struct sim *sim, unsigned node);

/* What a node says of itself at the end of a turn: a term has one leader, which has stored that
 * term. */
void sim_check_view(struct sim *sim, unsigned node, const struct replica_view *view);

/* The index that an answer given from now on must have reached. */
uint64_t sim_check_floor(const struct sim *sim);

/* A write of `owner` was answered with this outcome. */
void sim_check_outcome(struct sim *sim, unsigned key, const char *owner,
                       const struct keyed_outcome *outcome, uint64_t floor);

/* A read of one key was answered; view->key.base NULL: nobody has it. */
void sim_check_read(struct sim *sim, unsigned key, const struct proto_reply *reply, uint64_t floor);

/* When all is at rest. */
void sim_check_end(struct sim *sim);

/* All of it, in the order of the log; NULL: there is no more. And the last thing of one key; NULL:
 * nothing happened to it. */
const struct sim_past *sim_check_past(const struct sim *sim, size_t idx);
const struct sim_past *sim_check_last(const struct sim *sim, unsigned key);

uint64_t sim_check_entries(const struct sim *sim);

/* "k0", "k1", ...; the number of a key or SIM_KEYS_MAX for any other. */
unsigned sim_key_of(struct slice key);

#endif
