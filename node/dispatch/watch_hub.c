/* Streams of changes: watchers.h decides who gets what, here it is carried to them.
 *
 * Nothing is remembered until somebody watches, so that a node on which nobody does pays nothing.
 * It goes on for a while after the last one has left, who may come back. */
#include "node/dispatch/dispatch_internal.h"

#define KEPT_NS (600u * NS_PER_S) /* the history, while nobody watches */
#define TURN_NS (5u * NS_PER_MS)  /* for streams in one turn; the rest waits */

static enum status may_watch(struct dispatch *dispatch);
static void carry(struct dispatch *dispatch, enum watch_step step, const struct watch_part *part);

enum status dispatch_watch(struct dispatch *dispatch, struct dispatch_watch *watch,
                           const struct proto_request *asked, uint64_t now_ns)
{
    enum status st = may_watch(dispatch);
    if (st != STATUS_OK) {
        return st;
    }
    dispatch->watched_ns = max_u64(dispatch->now_ns, now_ns);
    if (dispatch->watchers == NULL) {
        dispatch->watchers = watchers_create();
        dispatch_watch_begin(dispatch);
    }
    if (dispatch->feed.on && !dispatch->feed.begun) {
        return STATUS_NO_LEADER; /* that has answered; it is asked from now on */
    }
    struct watch_position from;
    bool resumes = asked->from.base != NULL && watch_position_read(asked->from, &from);
    const struct watch wanted = {
        .ns = asked->op.ns,
        .prefix = asked->prefix,
        .owner = asked->op.owner,
        .from = resumes ? &from : NULL,
        .peer = watch->peer,
        .stream = watch,
    };
    watch_reader_init(&watch->reader);
    return watchers_add(dispatch->watchers, &watch->reader, &wanted) == NULL ? STATUS_OVERLOADED
                                                                             : STATUS_OK;
}

void dispatch_watch_written(struct dispatch *dispatch, struct dispatch_watch *watch, size_t len,
                            uint64_t now_ns)
{
    if (dispatch->watchers != NULL) {
        watchers_written(dispatch->watchers, &watch->reader, len, now_ns);
    }
}

void dispatch_unwatch(struct dispatch *dispatch, struct dispatch_watch *watch)
{
    if (dispatch->watchers != NULL) {
        watchers_leave(dispatch->watchers, &watch->reader);
    }
}

bool dispatch_is_watched(const struct dispatch *dispatch)
{
    struct watchers_stats stats = {0};
    if (dispatch->watchers != NULL) {
        watchers_stats(dispatch->watchers, &stats);
    }
    return stats.watchers > 0;
}

void dispatch_watch_applied(struct dispatch *dispatch, uint64_t index,
                            const struct changes *changes)
{
    if (dispatch->watchers == NULL || dispatch->feed.on) {
        return;
    }
    if (changes == NULL) {
        watchers_begin(dispatch->watchers, fsm_identity(replica_fsm(dispatch->replica)), index);
    } else {
        watchers_applied(dispatch->watchers, index, changes);
    }
}

void dispatch_watch_begin(struct dispatch *dispatch)
{
    const struct feed *feed = &dispatch->feed;
    const struct fsm *fsm = replica_fsm(dispatch->replica);
    if (!feed->on) {
        watchers_begin(dispatch->watchers, fsm_identity(fsm), fsm_index(fsm));
    } else if (feed->begun) {
        watchers_begin(dispatch->watchers, &feed->next.cluster, feed->done_index);
    }
}

void dispatch_watch_turn(struct dispatch *dispatch)
{
    if (dispatch->watchers == NULL) {
        return;
    }
    uint64_t end_ns = dispatch->clock_ns(dispatch->clock_ctx) + TURN_NS;
    struct watch_part part;
    enum watch_step step;
    while ((step = watchers_next(dispatch->watchers, dispatch->now_ns, &part)) != WATCH_STEP_NONE) {
        carry(dispatch, step, &part);
        if (dispatch->clock_ns(dispatch->clock_ctx) >= end_ns) {
            dispatch->unfinished = true;
            break;
        }
    }
    if (dispatch_is_watched(dispatch)) {
        dispatch->watched_ns = dispatch->now_ns;
    } else if (dispatch->now_ns - dispatch->watched_ns >= KEPT_NS) {
        watchers_destroy(dispatch->watchers);
        dispatch->watchers = NULL;
    }
}

static enum status may_watch(struct dispatch *dispatch)
{
    if (dispatch->view_changed) {
        dispatch_see_view(dispatch);
    }
    if (dispatch->view.state == REPLICA_STATE_EMPTY) {
        return STATUS_UNINITIALISED;
    }
    const struct fsm *fsm = replica_fsm(dispatch->replica);
    if (dispatch->view.state != REPLICA_STATE_RUNNING || fsm == NULL) {
        return STATUS_CLOSING;
    }
    if (!dispatch_is_sound(dispatch)) {
        return STATUS_QUARANTINED;
    }
    /* A voter that was started again has a log, and a table once a leader has told it what of that
     * is committed. */
    return fsm_born(fsm) || !dispatch->route.has_table ? STATUS_OK : STATUS_NO_LEADER;
}

static void carry(struct dispatch *dispatch, enum watch_step step, const struct watch_part *part)
{
    struct dispatch_watch *watch = CONTAINER_OF(part->reader, struct dispatch_watch, reader);
    switch (step) {
    case WATCH_STEP_PART:
        watchers_sent(dispatch->watchers, part->reader, watch->on_changes(watch, part),
                      dispatch->now_ns);
        return;
    case WATCH_STEP_LIST_AGAIN:
    case WATCH_STEP_SLOW:
        watchers_leave(dispatch->watchers, part->reader);
        watch->on_end(watch, step == WATCH_STEP_SLOW);
        return;
    case WATCH_STEP_NONE:
    case WATCH_STEP_REST:
        return;
    }
}
