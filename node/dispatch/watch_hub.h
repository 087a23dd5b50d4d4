/* Watch streams. Records changes of leases and delivers them to each watch; watchers.h decides who
 * gets what. The changes come from the local table or, on a node without one, from the leader.
 *
 * The history starts with the first watch, so a node without watches pays nothing. It is kept for
 * ten minutes after the last one ends, since that client may resume. */
#ifndef NODE_DISPATCH_WATCH_HUB_H_
#define NODE_DISPATCH_WATCH_HUB_H_

#include "node/dispatch/consistency.h"

struct watch_hub;

/* Where the watch hub's changes come from: the local table, or a stream from the leader. */
struct change_source {
    /* Changes come from the leader, because this node has no lease table. */
    bool remote;
    /* The leader's stream of changes has started, so the position in `next` and `done_index` is
     * valid. */
    bool begun;
    struct watch_position next;
    /* The changes of all log entries up to this index were received from the leader and passed
     * on. */
    uint64_t done_index;
};

/* Creates the hub. Call watch_hub_set_source() before adding the first watch. */
struct watch_hub *watch_hub_create(const struct dispatch_deps *deps,
                                   const struct consistency *consistency);
void watch_hub_destroy(struct watch_hub *hub);

/* Sets where the watches' changes come from, borrowing `source`. Restarts the history of changes at
 * the source's position, if that is known. Call it again when the source switches or skips
 * entries. */
void watch_hub_set_source(struct watch_hub *hub, const struct change_source *source);

/* Starts a watch stream for the request `asked`. Implements dispatch_watch(), which lists the
 * errors. */
[[nodiscard]] enum status watch_hub_add(struct watch_hub *hub, struct dispatch_watch *watch,
                                        const struct proto_request *asked, uint64_t now_ns);

/* Reports bytes written to a watch's client. Implements dispatch_watch_written(). */
void watch_hub_written(struct watch_hub *hub, struct dispatch_watch *watch, size_t len,
                       uint64_t now_ns);

/* Ends a watch stream. Implements dispatch_unwatch(). */
void watch_hub_remove(struct watch_hub *hub, struct dispatch_watch *watch);

/* Counts `len` bytes as queued for an added watch and not yet written. */
void watch_hub_queued(struct watch_hub *hub, struct dispatch_watch *watch, size_t len);

/* Returns true if a watch is open and a lease was transferred to another owner within the last
 * minute. */
bool watch_hub_expects_takeovers(const struct watch_hub *hub);

bool watch_hub_has_history(const struct watch_hub *hub);

/* Records the changes of an entry that was applied to the local table. NULL `changes` means that a
 * snapshot replaced the table. Ignored while changes come from the leader. */
void watch_hub_applied(struct watch_hub *hub, uint64_t index, const struct changes *changes);

/* Records the changes of an entry that the leader has streamed to this node. */
void watch_hub_received(struct watch_hub *hub, uint64_t index, const struct changes *changes);

/* Call at the end of a loop turn: delivers pending changes through each watch's on_changes and
 * on_end. Returns true if it ran out of time and needs another turn at once. */
bool watch_hub_turn(struct watch_hub *hub);
uint64_t watch_hub_next_timer_ns(const struct watch_hub *hub);

void watch_hub_stats(const struct watch_hub *hub, struct watchers_stats *out_stats);

#endif
