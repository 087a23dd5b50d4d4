/* Collects commands into log entries, and limits how many entries are in flight.
 *
 * A commit costs a sync on a majority of disks whether it carries one command or a thousand. So the
 * leader collects commands while an entry is in flight, and submits them together when that entry
 * completes. With nothing in flight, the commands of a loop turn are submitted at the end of that
 * turn, so a light load adds no delay.
 *
 * Callers that send their next request as soon as they are answered would alternate in two groups,
 * and pay for two commits where one would do. So after an entry of BATCH_LINGER_COUNT_MIN commands
 * or more, the next entry lingers until most of those callers are back, for at most
 * BATCH_LINGER_NS. If fewer than half come back, the next BATCH_LINGER_SKIPS such entries do not
 * linger.
 *
 * A busy lock has the same problem. Its release wakes the next waiter, and the caller that released
 * it queues again, so a handover would take three commits. After a short entry that wakes a waiter,
 * the next entry therefore lingers for two commands. If they do not come, the next
 * BATCH_HANDOVER_SKIPS entries that would linger do not.
 *
 *   - An entry is closed when nothing is in flight and it does not linger.
 *   - While fewer than BATCH_IN_FLIGHT_MAX entries are in flight, an entry is also closed when it
 *     is full, or was already waiting when the previous one was closed. Thus the last entry of a
 *     long write shares a commit with the first.
 *   - An entry takes commands up to ENTRY_LEN_TARGET bytes; a longer command gets its own entry.
 *   - At most BATCH_OUTSTANDING_LEN_MAX bytes wait or are in flight; more fail with OVERLOADED.
 *   - A command whose deadline has passed when its entry is closed is left out, because its caller
 *     no longer waits for it.
 *
 * The module does no I/O. The replica calls batch_ready() at the end of each loop turn. */
#ifndef RAFT_REPLICA_BATCH_H_
#define RAFT_REPLICA_BATCH_H_

#include "fsm/base/buf.h"
#include "fsm/base/list.h"
#include "fsm/codec/types.h"
#include "raft/replica/replica.h"

#define BATCH_LINGER_COUNT_MIN 4u
#define BATCH_LINGER_NS        1000000u
#define BATCH_LINGER_SKIPS     8u
#define BATCH_HANDOVER_SKIPS   32u

/* The most log entries that may be in flight (submitted to Raft and not yet applied) at once. One
 * renewal of 10,000 keys of 40 bytes needs 14 entries. */
#define BATCH_IN_FLIGHT_MAX       16u
#define BATCH_OUTSTANDING_LEN_MAX (2u * 1024u * 1024u)

/* The commands of one log entry, and the proposals that wait for their results, in the same
 * order. */
struct batch_entry {
    struct list link;
    struct list proposals;
    struct buf commands;
    uint32_t command_count;
    /* The entry's format version: the highest that any of its commands needs. Removing a command
     * does not lower it, which is safe because a command is proposed only if all nodes can read its
     * format. */
    uint32_t format;
};

struct batch {
    /* Log entries that are not submitted to Raft yet, oldest first. The next command goes into the
     * last one. */
    struct list waiting;
    struct list spare; /* Empty entries, kept to reuse their memory. */
    unsigned spare_count;
    unsigned in_flight;
    /* True if the oldest unsubmitted entry already existed when the previous entry was submitted.
     * It may then be submitted at once, without waiting for earlier entries to commit. */
    bool follows;
    size_t outstanding_len; /* bytes of commands that wait or are in flight */

    uint64_t linger_until_ns;
    /* How many callers were just answered. The next entry is briefly held back to collect their
     * next commands; 0 if it is not held back. */
    uint32_t answered_count;
    /* How many commands were added since the leader last began to hold an entry back for the
     * callers that it had just answered. It shows how many of them have returned. */
    uint32_t added_count;
    unsigned linger_skips;
    bool handover; /* True if the next entry is held back for a woken waiter and its waker. */
};

void batch_init(struct batch *batch);

/* Frees the batch's memory. CHECKs that no entry waits or is in flight. */
void batch_deinit(struct batch *batch);

/* Copies one encoded command into the next entry, and links `proposal` to that entry until
 * batch_take(). The caller sets `proposal->format`; the batch sets link, entry and command_len.
 * Returns STATUS_OVERLOADED if too many bytes are outstanding, and STATUS_TOO_LARGE if no entry
 * could hold the command. */
[[nodiscard]] enum status batch_add(struct batch *batch, struct slice command,
                                    struct replica_proposal *proposal);

/* Removes the proposal and its command from their log entry, and returns true. Returns false, and
 * changes nothing, if that entry was already handed over for submission to Raft. */
bool batch_cancel(struct batch *batch, struct replica_proposal *proposal);

/* Returns true if the oldest waiting log entry should stop collecting commands and be submitted to
 * Raft now. */
bool batch_ready(const struct batch *batch, uint64_t now_ns);
bool batch_waiting(const struct batch *batch);

/* Records that an entry of `command_count` commands was committed and that its callers are being
 * answered. `woke` is true if it also woke a waiter of a fair queue. The next entry may then be
 * held back briefly to collect their next commands. */
void batch_answered(struct batch *batch, uint32_t command_count, bool woke, uint64_t now_ns);

/* Returns true while the next entry is held back for new commands from the callers that were just
 * answered. That lasts at most BATCH_LINGER_NS. */
bool batch_lingers(const struct batch *batch, uint64_t now_ns);

/* Returns true if followers can wait for the next entry to learn the commit index. They cannot
 * during a handover, because a follower wakes its waiter only when it applies the release. */
bool batch_defers_commit_notice(const struct batch *batch, uint64_t now_ns);

/* Removes the commands whose deadline has passed from the first waiting entry, and appends their
 * proposals to `out_proposals`. Call it just before batch_close() takes that entry for submission,
 * with the same time as for the submission. Returns false if no command remains; the entry is then
 * discarded. */
bool batch_expire(struct batch *batch, uint64_t now_ns, struct list *out_proposals);

/* Returns the oldest waiting log entry for the caller to submit to Raft. It takes no more commands
 * and now counts as in flight. If none waits, returns an empty entry, which the leader uses to
 * commit only the cluster time. */
struct batch_entry *batch_close(struct batch *batch);

/* Moves the proposals of an entry that batch_close() returned for submission to the end of
 * `out_proposals`, in order. */
void batch_take(struct batch_entry *entry, struct list *out_proposals);

/* Releases an in-flight entry after it was applied or has failed. CHECKs that batch_take() has
 * removed its proposals. */
void batch_done(struct batch *batch, struct batch_entry *entry);

/* Discards all log entries that are not submitted to Raft yet, and appends their proposals to
 * `out_proposals` in order. */
void batch_drop_waiting(struct batch *batch, struct list *out_proposals);

#endif
