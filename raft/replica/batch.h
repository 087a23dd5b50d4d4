/* What goes into the next log entry, and how many entries are under way.
 *
 * A commit costs a sync on a majority of disks whether it carries one command or a thousand. So
 * commands are collected while an entry is under way and leave together when it comes back; with
 * nothing under way the commands of this loop turn leave at once: at light load nobody waits.
 *
 * Callers that ask again as soon as they are answered would take turns in two groups, and pay for
 * two commits where one would do. So after an entry of BATCH_LINGER_COUNT_MIN commands or more, the
 * next one lingers until most of those callers are back, for at most BATCH_LINGER_NS. If fewer than
 * half come back, the next BATCH_LINGER_SKIPS such entries do not linger.
 *
 *   - an entry is closed when nothing is in flight and it does not linger
 *   - while fewer than BATCH_IN_FLIGHT_MAX are in flight, also when it is full or has waited
 *     behind the one closed last: the end of a long write shares the commit of its beginning
 *   - an entry takes commands up to ENTRY_LEN_TARGET bytes; a longer one travels alone
 *   - at most BATCH_OUTSTANDING_LEN_MAX bytes wait or are in flight; beyond that: OVERLOADED
 *   - a command whose deadline has passed when its entry is closed is left out: it would be done
 *     for nobody
 *
 * Pure. Driven by raft/replica/replica, which asks batch_ready() at the end of each loop turn. */
#ifndef RAFT_REPLICA_BATCH_H_
#define RAFT_REPLICA_BATCH_H_

#include "fsm/base/buf.h"
#include "fsm/base/list.h"
#include "fsm/types.h"
#include "raft/replica/replica.h"

#define BATCH_LINGER_COUNT_MIN 4u
#define BATCH_LINGER_NS        1000000u
#define BATCH_LINGER_SKIPS     8u

#define BATCH_IN_FLIGHT_MAX       16u /* a renewal of 10,000 keys of 40 bytes has 14 entries */
#define BATCH_OUTSTANDING_LEN_MAX (2u * 1024u * 1024u)

/* The commands of one entry, and those who wait for their results, in order. */
struct batch_entry {
    struct list link;
    struct list proposals;
    struct buf commands;
    uint32_t command_count;
    /* The newest that a command asked for: also one that was taken out again, since whoever may
     * propose it knows that everybody reads it. */
    uint32_t format;
};

struct batch {
    struct list waiting; /* entries not closed yet; the last one takes the next command */
    struct list spare;   /* emptied entries, kept with their memory */
    unsigned spare_count;
    unsigned in_flight;
    bool follows;           /* the first waiting entry was there when the last one was closed */
    size_t outstanding_len; /* bytes of commands that wait or are in flight */

    uint64_t linger_until_ns;
    uint32_t answered_count; /* callers that the next entry lingers for; 0: it does not */
    uint32_t added_count;    /* commands since they were answered */
    unsigned linger_skips;
};

void batch_init(struct batch *batch);

/* Nothing may wait or be in flight (CHECK). */
void batch_deinit(struct batch *batch);

/* Collect one encoded command, copied, which needs `proposal->format`; `proposal`, of which link,
 * entry and command_len are used here, is linked until batch_take. STATUS_OVERLOADED;
 * STATUS_TOO_LARGE when no entry could hold it. */
NODISCARD enum status batch_add(struct batch *batch, struct slice command,
                                struct replica_proposal *proposal);

/* Take the proposal and its command out when its entry is not closed yet; else false. */
bool batch_cancel(struct batch *batch, struct replica_proposal *proposal);

/* True when an entry should be closed now. */
bool batch_ready(const struct batch *batch, uint64_t now_ns);
bool batch_waiting(const struct batch *batch);

/* So many commands were committed together, and their callers are being answered. */
void batch_answered(struct batch *batch, uint32_t command_count, uint64_t now_ns);

/* True while the next entry waits for those callers, until `linger_until_ns` at the latest. */
bool batch_lingers(const struct batch *batch, uint64_t now_ns);

/* Leave out of the first waiting entry what is past its deadline at `now_ns`: the links of its
 * proposals go to the end of `out_proposals`. To be called before batch_close(), with the time that
 * the entry is closed at. False when nothing is left of that entry, which is then gone. */
bool batch_expire(struct batch *batch, uint64_t now_ns, struct list *out_proposals);

/* Take the first entry; from now on it counts as in flight. With nothing waiting it is an empty
 * one, for an entry that carries a stamp only. */
struct batch_entry *batch_close(struct batch *batch);

/* Take the proposals out of an entry that is closed: their links go to the end of `out_proposals`,
 * in order. */
void batch_take(struct batch_entry *entry, struct list *out_proposals);

/* The entry has been applied, or has failed. Its proposals must have been taken (CHECK). */
void batch_done(struct batch *batch, struct batch_entry *entry);

/* Give up everything that waits: its proposals go to the end of `out_proposals`, in order. */
void batch_drop_waiting(struct batch *batch, struct list *out_proposals);

#endif
