/* The rows of one answer to `why`, merged from what several nodes know. The rows borrow their
 * strings. Pure. */
#ifndef NODE_WHY_ANSWER_H_
#define NODE_WHY_ANSWER_H_

#include "client/protocol/protocol.h"

struct answer {
    const struct proto_request *asked;
    struct slice node; /* this node's name */
    uint64_t now_ns;
    uint32_t contender_count;
    uint32_t count;
    struct why_row rows[WHY_ROWS_MAX];
};

void answer_init(struct answer *answer, const struct proto_request *asked, struct slice node,
                 uint64_t now_ns);

/* Gives the row this process, unless it has one that called later. */
void answer_name(struct why_row *row, struct why_process process);

/* Adds the row, or merges it into one about the same lease or wait. The longer times are kept,
 * since a node may have seen only a part of them. */
void answer_add(struct answer *answer, const struct why_row *row);
void answer_note(struct answer *answer, const char *cause, struct why_row row);

/* Removes the waiters that have since been granted the key at another node, and sorts the rows. An
 * answer for a peer also loses the holders and tickets about which this node knows nothing. */
void answer_finish(struct answer *answer, bool is_for_peer);

#endif
