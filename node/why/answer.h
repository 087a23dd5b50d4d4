/* The rows of one answer to `why`, merged from what several nodes know. The rows borrow their
 * strings. Pure. */
#ifndef NODE_WHY_ANSWER_H_
#define NODE_WHY_ANSWER_H_

#include "client/protocol/protocol.h"

#define ANSWER_BUCKETS 4096u

struct answer {
    const struct proto_request *asked;
    struct slice node; /* this node's name */
    uint64_t now_ns;
    uint32_t contender_count;
    uint32_t count;
    struct why_row rows[WHY_ROWS_MAX];
    /* Hash chains of the rows, by key and owner. A link is a row's index plus 1, or 0 at the end.
     */
    uint16_t first[ANSWER_BUCKETS], next[WHY_ROWS_MAX];
};

void answer_init(struct answer *answer, const struct proto_request *asked, struct slice node,
                 uint64_t now_ns);

/* Returns the next row with this key and owner after `previous`, which is NULL at first. Returns
 * NULL at the end. Call it only before answer_finish(). */
struct why_row *answer_find(struct answer *answer, struct slice key, struct slice owner,
                            const struct why_row *previous);

/* Gives the row this process, unless it has one that called later. */
void answer_name(struct why_row *row, struct why_process process);

/* Adds the row, or merges it into one about the same lease or wait. The longer times are kept,
 * since a node may have seen only a part of them. */
void answer_add(struct answer *answer, const struct why_row *row);
void answer_note(struct answer *answer, const char *cause, struct why_row row);

/* Removes the waiters that have since been granted the key at another node, and sorts the rows. An
 * answer for a peer also loses the holders and tickets about which this node knows nothing. The
 * notes `forgotten` stay only if a holder lacks its process. */
void answer_finish(struct answer *answer, bool is_for_peer);

#endif
