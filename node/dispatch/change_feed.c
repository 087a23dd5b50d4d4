/* Changes for a node without a table: both ends.
 *
 * While somebody waits or watches there it asks the leader for all of them, by a query whose
 * request is `watch` and which is answered many times. What comes is fed, entry by entry, to its
 * own waiters and watchers, as if it had been applied there.
 *
 * A stream lasts STREAM_TIMES as long as its first answer is waited for. Before that it is asked
 * for anew from where it was, at another leader as well; so no frame that is lost and no end that
 * nobody hears of does any harm. While changes come it is left alone for longer: what is on its way
 * when the spare asks again does not count, and comes twice.
 *
 * How long the answer is waited for follows from how long the last one took, since behind a slow or
 * far link an impatient spare would pass over all that it is sent. The leader counts what waits for
 * the link over all streams of a peer, so that asking again does not fill it up. */
#include "node/dispatch/dispatch_internal.h"

#include <stdlib.h>

#define PATIENCE_NS_MIN (500u * NS_PER_MS)
#define PATIENCE_NS_MAX (8000ull * NS_PER_MS)
#define PATIENCE_TIMES  4u /* as long as the last answer took */
#define STREAM_TIMES    4u /* as long as the first answer is waited for */

/* At the leader: the stream of one peer. */
struct feeding {
    struct dispatch_watch watch;
    struct list link;
    struct dispatch *dispatch;
    uint64_t peer_id;
    uint64_t ticket;
    uint64_t until_ns;
    bool lost; /* a frame of it was not sent: the peer asks again */
};

static size_t on_changes(struct dispatch_watch *watch, const struct watch_part *part);
static void on_end(struct dispatch_watch *watch, bool slow);
static bool answer(struct feeding *feeding);
static void feeding_end(struct feeding *feeding);
static void see_source(struct dispatch *dispatch);
static void ask(struct dispatch *dispatch);
static uint64_t next_patience_ns(const struct dispatch *dispatch);
static void begin(struct dispatch *dispatch, const struct watch_position *position);
static void take(struct dispatch *dispatch, const struct change *change);
static void finish_entry(struct dispatch *dispatch, uint64_t index);
static void feed_watchers(struct dispatch *dispatch, uint64_t index);

/* --- the leader */

enum status dispatch_feed_peer(struct dispatch *dispatch, const struct remote_query *query,
                               uint32_t left_ms)
{
    struct list *link;
    struct list *after;
    uint64_t unread_len = 0;
    LIST_FOR_EACH(link, after, &dispatch->feedings)
    {
        struct feeding *older = CONTAINER_OF(link, struct feeding, link);
        if (older->peer_id == query->peer_id) {
            unread_len += older->watch.reader.unread_len;
            feeding_end(older);
        }
    }
    struct feeding *feeding = calloc(1, sizeof *feeding);
    CHECK(feeding != NULL);
    *feeding = (struct feeding){
        .watch = {.on_changes = on_changes, .on_end = on_end, .peer = true},
        .dispatch = dispatch,
        .peer_id = query->peer_id,
        .ticket = query->ticket,
        .until_ns = dispatch->now_ns + min_u64(ms_to_ns(left_ms), STREAM_TIMES * PATIENCE_NS_MAX),
    };
    list_init(&feeding->link);
    enum status st = dispatch_watch(dispatch, &feeding->watch, &query->request, dispatch->now_ns);
    if (st != STATUS_OK) {
        free(feeding);
        return st;
    }
    watchers_sent(dispatch->watchers, &feeding->watch.reader, unread_len, dispatch->now_ns);
    list_append(&dispatch->feedings, &feeding->link);
    return STATUS_OK;
}

void dispatch_feed_end(struct dispatch *dispatch)
{
    struct list *link;
    while ((link = list_first(&dispatch->feedings)) != NULL) {
        feeding_end(CONTAINER_OF(link, struct feeding, link));
    }
    changes_destroy(dispatch->feed.entry);
}

void dispatch_feed_peer_down(struct dispatch *dispatch, uint64_t peer_id)
{
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &dispatch->feedings)
    {
        struct feeding *feeding = CONTAINER_OF(link, struct feeding, link);
        feeding->lost = feeding->lost || feeding->peer_id == peer_id;
    }
    if (dispatch->feed.peer_id == peer_id) {
        dispatch->feed.peer_id = 0;
    }
}

static size_t on_changes(struct dispatch_watch *watch, const struct watch_part *part)
{
    struct feeding *feeding = CONTAINER_OF(watch, struct feeding, watch);
    struct buf *message = &feeding->dispatch->message;
    uint8_t resume[WATCH_POSITION_LEN];
    watch_position_write(&part->position, resume);
    const struct proto_changes changes = {
        .id = 1,
        .resume = slice_from(resume, sizeof resume),
        .changes = part->changes,
        .change_count = part->change_count,
    };
    buf_clear(message);
    proto_encode_changes(&changes, message);
    feeding->lost = feeding->lost || !answer(feeding);
    return feeding->lost ? 0 : message->len;
}

static void on_end(struct dispatch_watch *watch, bool slow)
{
    struct feeding *feeding = CONTAINER_OF(watch, struct feeding, watch);
    if (!slow) {
        struct buf *message = &feeding->dispatch->message;
        buf_clear(message);
        proto_encode_reply(
            &(struct proto_reply){.id = 1, .method = PROTO_METHOD_WATCH, .list_again = true},
            message);
        (void)answer(feeding);
    }
    feeding_end(feeding);
}

/* What stands in `message`. */
static bool answer(struct feeding *feeding)
{
    struct dispatch *dispatch = feeding->dispatch;
    const struct frame_query_reply frame = {
        .ticket = feeding->ticket,
        .status = STATUS_OK,
        .reply = buf_slice(&dispatch->message),
    };
    buf_clear(&dispatch->frame);
    frame_query_reply_encode(&frame, &dispatch->frame);
    return dispatch_send_frame(dispatch, feeding->peer_id, FRAME_TYPE_QUERY_REPLY, false);
}

static void feeding_end(struct feeding *feeding)
{
    dispatch_unwatch(feeding->dispatch, &feeding->watch);
    list_remove(&feeding->link);
    free(feeding);
}

/* --- both */

void dispatch_feed_turn(struct dispatch *dispatch)
{
    struct list *link;
    struct list *after;
    const struct transport *transport = &dispatch->transport;
    const struct route *route = &dispatch->route;
    LIST_FOR_EACH(link, after, &dispatch->feedings)
    {
        struct feeding *feeding = CONTAINER_OF(link, struct feeding, link);
        uint64_t unread_len = feeding->watch.reader.unread_len;
        if (feeding->lost || dispatch->now_ns >= feeding->until_ns ||
            route->kind != ROUTE_KIND_SELF) {
            feeding_end(feeding);
        } else if (unread_len > 0) {
            /* A slow link is not a peer that does not read: whether it lives the link knows. */
            bool waits = transport->waits(transport->ctx, feeding->peer_id);
            dispatch_watch_written(dispatch, &feeding->watch, waits ? 0 : unread_len,
                                   dispatch->now_ns);
        }
    }
    see_source(dispatch);
    struct feed *feed = &dispatch->feed;
    struct waiters_stats waiters;
    waiters_stats(router_waiters(dispatch->router), &waiters);
    bool wanted = feed->on && (waiters.waiting > 0 || dispatch->watchers != NULL);
    if (!wanted || route->kind != ROUTE_KIND_PEER) {
        feed->begun = feed->begun && wanted;
        feed->peer_id = 0;
        feed->ask_at_ns = UINT64_MAX;
    } else if (feed->peer_id != route->peer_id || feed->term != route->term ||
               dispatch->now_ns >= feed->ask_at_ns) {
        ask(dispatch);
    }
}

/* --- the node without a table */

void dispatch_feed_receive(struct dispatch *dispatch, const struct frame_query_reply *frame)
{
    struct feed *feed = &dispatch->feed;
    struct proto_changes changes;
    struct proto_reply ended;
    struct watch_position next;
    if (!feed->answered) {
        feed->answered = true;
        feed->took_ns = dispatch->now_ns - feed->asked_ns;
    }
    if (frame->status != STATUS_OK) {
        feed->ask_at_ns = min_u64(feed->ask_at_ns, dispatch->now_ns + PATIENCE_NS_MIN);
        return;
    }
    feed->ask_at_ns = min_u64(dispatch->now_ns + feed->patience_ns,
                              feed->asked_ns + (STREAM_TIMES - 1) * feed->patience_ns);
    if (proto_decode_changes(dispatch->decoder, frame->reply, &changes) != STATUS_OK) {
        enum status st =
            proto_decode_reply(dispatch->decoder, frame->reply, PROTO_METHOD_WATCH, &ended);
        if (st == STATUS_OK) { /* it does not know any more what was missed here */
            feed->begun = false;
            feed->ask_at_ns = dispatch->now_ns;
        }
        return;
    }
    if (!watch_position_read(changes.resume, &next) || next.index == 0) {
        return;
    }
    if (!feed->begun || !watch_cluster_equal(&next.cluster, &feed->next.cluster)) {
        struct watch_position first = next;
        if (changes.change_count > 0) {
            first.index = min_u64(next.index, changes.changes[0].position.index);
        }
        begin(dispatch, &first);
    }
    for (uint32_t i = 0; i < changes.change_count; i++) {
        take(dispatch, &changes.changes[i]);
    }
    if (next.index > feed->entry_index) {
        finish_entry(dispatch, next.index - 1);
    }
    feed->next = next;
}

/* Where changes come from here: the table, or the leader. */
static void see_source(struct dispatch *dispatch)
{
    struct feed *feed = &dispatch->feed;
    if (feed->on != dispatch->route.has_table) {
        return;
    }
    feed->on = !dispatch->route.has_table;
    feed->begun = false;
    if (!feed->on && dispatch->watchers != NULL) {
        dispatch_watch_begin(dispatch);
    }
}

static void ask(struct dispatch *dispatch)
{
    struct feed *feed = &dispatch->feed;
    uint8_t from[WATCH_POSITION_LEN];
    struct proto_request request = {.id = 1, .method = PROTO_METHOD_WATCH};
    if (feed->begun) {
        watch_position_write(&feed->next, from);
        request.from = slice_from(from, sizeof from);
    }
    feed->patience_ns = next_patience_ns(dispatch);
    feed->answered = false;
    feed->peer_id = dispatch->route.peer_id;
    feed->term = dispatch->route.term;
    feed->asked_ns = dispatch->now_ns;
    feed->ask_at_ns = dispatch->now_ns + feed->patience_ns;
    feed->entry_index = 0; /* it comes again whole */
    changes_clear(feed->entry);
    buf_clear(&dispatch->message);
    proto_encode_request(&request, &dispatch->message);
    const struct frame_query frame = {
        .ticket = ++feed->ticket,
        .term = feed->term,
        .left_ms = (uint32_t)ns_to_ms_floor(STREAM_TIMES * feed->patience_ns),
        .request = buf_slice(&dispatch->message),
    };
    buf_clear(&dispatch->frame);
    frame_query_encode(&frame, &dispatch->frame);
    if (!dispatch_send_frame(dispatch, feed->peer_id, FRAME_TYPE_QUERY, false)) {
        feed->ask_at_ns = dispatch->now_ns + PATIENCE_NS_MIN;
        feed->patience_ns = 0; /* that says nothing of the leader */
    }
}

/* How long the next first answer is waited for. */
static uint64_t next_patience_ns(const struct dispatch *dispatch)
{
    const struct feed *feed = &dispatch->feed;
    if (feed->term != dispatch->route.term) {
        return PATIENCE_NS_MIN;
    }
    uint64_t wanted_ns = feed->answered ? PATIENCE_TIMES * feed->took_ns : 2 * feed->patience_ns;
    return min_u64(max_u64(wanted_ns, PATIENCE_NS_MIN), PATIENCE_NS_MAX);
}

/* This entry is the first that is heard of. */
static void begin(struct dispatch *dispatch, const struct watch_position *position)
{
    struct feed *feed = &dispatch->feed;
    feed->begun = true;
    feed->next = *position;
    feed->done_index = position->index - 1;
    feed->entry_index = 0;
    changes_clear(feed->entry);
    waiters_changed_all(router_waiters(dispatch->router), feed->done_index);
    if (dispatch->watchers != NULL) {
        watchers_begin(dispatch->watchers, &position->cluster, feed->done_index);
    }
}

static void take(struct dispatch *dispatch, const struct change *change)
{
    struct feed *feed = &dispatch->feed;
    uint64_t index = change->position.index;
    if (index != feed->entry_index) {
        finish_entry(dispatch, feed->entry_index);
    }
    if (index <= feed->done_index || changes_count(feed->entry) >= WATCHERS_HISTORY_MAX) {
        return; /* it was sent before; or no leader remembers an entry like this */
    }
    feed->entry_index = index;
    changes_add(feed->entry, change);
}

/* What has come of an entry is all of it, and nothing else has changed up to this index. */
static void finish_entry(struct dispatch *dispatch, uint64_t index)
{
    struct feed *feed = &dispatch->feed;
    if (feed->entry_index != 0) {
        waiters_changed(router_waiters(dispatch->router), feed->entry);
        feed_watchers(dispatch, feed->entry_index);
        feed->entry_index = 0;
        changes_clear(feed->entry);
    }
    if (index > feed->done_index) {
        feed_watchers(dispatch, index);
    }
}

static void feed_watchers(struct dispatch *dispatch, uint64_t index)
{
    if (dispatch->watchers != NULL) {
        watchers_applied(dispatch->watchers, index, dispatch->feed.entry);
    }
    dispatch->feed.done_index = index;
}
