/* One fact in the answer to a read with the flag `why`: a holder, a waiter, a lease that has ended,
 * or a note on the answer itself. docs/protocol.md says which members each kind has. A member that
 * is zero or empty is unknown or does not apply, and is not sent. */
#ifndef CLIENT_PROTOCOL_WHY_ROW_H_
#define CLIENT_PROTOCOL_WHY_ROW_H_

#include "fsm/base/slice.h"

#define WHY_ROW_FIELDS  18u
#define WHY_ROWS_MAX    2600u /* in a reply: a page of holders, one of waiters, ends and notes */
#define WHY_ROW_LEN_MAX 2304u /* bytes of an encoded row */

struct proto_field;

/* The array of the reply in which a row stands. */
enum why_list {
    WHY_LIST_CALLERS,
    WHY_LIST_CONTENDERS,
    WHY_LIST_ENDED,
    WHY_LIST_NOTES,
    WHY_LIST_COUNT,
};

struct why_row {
    enum why_list list;
    struct slice key, owner, blocked_key, cause, taker;
    uint64_t token, for_ms, ago_ms;
    /* The process behind `owner`, as the node that it calls has seen it. */
    struct why_process {
        struct slice node, port, host, program, address, principal;
        uint64_t pid, idle_ms, pid_namespace;
    } process;
};

/* Stores all members of the row with their names. The first is "list", the name of its array. */
void why_row_fields(const struct why_row *row, struct proto_field *out_fields);

#endif
