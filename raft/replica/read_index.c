/* Two lists and a set of voters; the number of a round makes late answers harmless. */
#include "raft/replica/read_index.h"

#include <string.h>

#include "fsm/base/check.h"

static unsigned confirmations_needed(unsigned voter_count);
static unsigned select_last_quorum(const struct read_index *reads, uint64_t *out_ids);
static bool contains_id(const uint64_t *ids, unsigned count, uint64_t id);
static void move_all(struct list *from, struct list *to);

void read_index_init(struct read_index *reads)
{
    memset(reads, 0, sizeof *reads);
    list_init(&reads->waiting);
    list_init(&reads->confirming);
}

void read_index_add(struct read_index *reads, struct list *read)
{
    list_append(&reads->waiting, read);
}

bool read_index_request_confirms(uint64_t peer_id, uint64_t peer_term, uint64_t term,
                                 const uint64_t *voters, unsigned voter_count)
{
    CHECK(term != 0);
    return peer_term == term && contains_id(voters, voter_count, peer_id) &&
           confirmations_needed(voter_count) == 1;
}

bool read_index_wants_round(const struct read_index *reads)
{
    return !reads->running && !list_empty(&reads->waiting);
}

void read_index_begin(struct read_index *reads, const struct read_round *round,
                      const uint64_t *voters, unsigned voter_count)
{
    CHECK(!reads->running && list_empty(&reads->confirming));
    CHECK(voter_count < READ_INDEX_VOTERS_MAX);

    reads->running = true;
    reads->round = *round;
    reads->nonce++;
    reads->ask_ns = 0;
    reads->voter_count = voter_count;
    for (unsigned i = 0; i < voter_count; i++) {
        reads->voters[i] = voters[i];
        reads->answered[i] = false;
    }
    reads->missing = confirmations_needed(voter_count);
    move_all(&reads->waiting, &reads->confirming);
}

bool read_index_should_ask(const struct read_index *reads, uint64_t now_ns)
{
    return reads->running && reads->missing > 0 && now_ns >= reads->ask_ns;
}

unsigned read_index_ask(struct read_index *reads, uint64_t now_ns, uint64_t *out_ids)
{
    CHECK(reads->running);
    if (reads->ask_ns == 0) {
        unsigned selected = select_last_quorum(reads, out_ids);
        reads->quorum_count = 0;
        if (selected >= reads->missing && selected < reads->voter_count &&
            reads->nonce % READ_INDEX_SURVEY_ROUNDS != 0) {
            reads->ask_ns = now_ns + READ_INDEX_WIDEN_NS;
            return selected;
        }
    }
    reads->ask_ns = now_ns + READ_INDEX_RETRY_NS;
    unsigned count = 0;
    for (unsigned i = 0; i < reads->voter_count; i++) {
        if (!reads->answered[i]) {
            out_ids[count++] = reads->voters[i];
        }
    }
    return count;
}

void read_index_answer(struct read_index *reads, uint64_t voter, uint64_t term, uint64_t nonce)
{
    if (!reads->running || term != reads->round.term || nonce != reads->nonce) {
        return;
    }
    for (unsigned i = 0; i < reads->voter_count; i++) {
        if (reads->voters[i] == voter && !reads->answered[i]) {
            reads->answered[i] = true;
            if (reads->missing > 0) {
                reads->missing--;
                CHECK(reads->quorum_count < READ_INDEX_VOTERS_MAX);
                reads->quorum[reads->quorum_count++] = voter;
            }
        }
    }
}

bool read_index_confirmed(const struct read_index *reads)
{
    return reads->running && reads->missing == 0;
}

void read_index_end(struct read_index *reads, struct list *out_reads)
{
    reads->running = false;
    move_all(&reads->confirming, out_reads);
}

void read_index_drop(struct read_index *reads, struct list *out_reads)
{
    read_index_end(reads, out_reads);
    move_all(&reads->waiting, out_reads);
    reads->quorum_count = 0;
}

/* Returns how many of the `voter_count` other voters make a majority together with the leader. */
static unsigned confirmations_needed(unsigned voter_count)
{
    return (voter_count + 1) / 2;
}

/* Stores the members of the last round's quorum that are still voters, and returns their number. */
static unsigned select_last_quorum(const struct read_index *reads, uint64_t *out_ids)
{
    unsigned count = 0;
    for (unsigned i = 0; i < reads->voter_count; i++) {
        if (contains_id(reads->quorum, reads->quorum_count, reads->voters[i])) {
            out_ids[count++] = reads->voters[i];
        }
    }
    return count;
}

static bool contains_id(const uint64_t *ids, unsigned count, uint64_t id)
{
    for (unsigned i = 0; i < count; i++) {
        if (ids[i] == id) {
            return true;
        }
    }
    return false;
}

static void move_all(struct list *from, struct list *to)
{
    struct list *link;
    while ((link = list_pop(from)) != nullptr) {
        list_append(to, link);
    }
}
