/* One timer has two jobs: it sends the accumulated changes, and it retries the watch while there is
 * none. */
#include "node/api/dashboard/event_feed.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "node/api/access.h"
#include "node/api/dashboard/dashboard_json.h"

#define RETRY_MS 250u

/* The size of an array indexed by enum change_kind; greater than every value of that enum. */
#define KINDS_MAX 16u

#define WHY_BEHIND "this node has skipped changes"

struct event_feed {
    struct loop *loop;
    struct dispatch *dispatch;
    struct access *access;
    struct access_listener listener;

    /* Owned. Sends the collected lease changes, and retries a failed watch. NULL while no browser
     * is connected. */
    struct loop_timer *timer;

    struct list streams;

    struct dispatch_watch watch;

    /* NULL while the feed is subscribed to lease changes; otherwise a static string, possibly
     * empty, that says why it is not. */
    const char *why_no_watch;

    bool has_changes; /* changes have come since the last event, and the timer is set for them */
    uint64_t sent_ns;
};

struct stream {
    struct list link;
    struct event_feed *feed;
    struct http_request *request;

    /* Owned. A JSON array of the lease changes for the next event, or NULL if there are none. */
    json_t *shown;

    uint64_t counts[KINDS_MAX];
};

static void on_stream_gone(void *ctx);
static void on_policy(struct access_listener *listener);
static void on_timer(void *ctx, uint64_t now_ns);
static void start_watch(struct event_feed *feed, uint64_t now_ns);
static size_t on_changes(struct dispatch_watch *watch, const struct watch_part *part);
static void on_watch_end(struct dispatch_watch *watch, bool slow);
static void collect(struct stream *stream, const struct watch_part *part);
static void send_changes(struct event_feed *feed);
static void send_state(struct event_feed *feed);
static void send_event(struct stream *stream, const char *head, json_t *data);

struct event_feed *event_feed_create(struct loop *loop, struct dispatch *dispatch,
                                     struct access *access)
{
    struct event_feed *feed = xcalloc(1, sizeof *feed);
    feed->loop = loop;
    feed->dispatch = dispatch;
    feed->access = access;
    feed->listener.on_change = on_policy;
    access_listen(access, &feed->listener);
    feed->why_no_watch = "";
    list_init(&feed->streams);
    return feed;
}

void event_feed_destroy(struct event_feed *feed)
{
    CHECK(list_empty(&feed->streams));
    access_unlisten(&feed->listener);
    free(feed);
}

void event_feed_add(struct event_feed *feed, struct http_request *request)
{
    struct stream *stream = xmalloc(sizeof *stream);
    *stream = (struct stream){.feed = feed, .request = request};
    if (!http_stream_open(request,
                          &(struct http_callbacks){.ctx = stream, .on_gone = on_stream_gone})) {
        free(stream);
        return;
    }
    if (list_empty(&feed->streams)) {
        feed->timer = loop_timer_create(feed->loop, on_timer, feed);
        start_watch(feed, loop_now_ns(feed->loop));
    }
    list_init(&stream->link);
    list_append(&feed->streams, &stream->link);
    send_state(feed);
}

static void on_stream_gone(void *ctx)
{
    struct stream *stream = ctx;
    struct event_feed *feed = stream->feed;
    list_remove(&stream->link);
    json_decref(stream->shown);
    free(stream);
    if (!list_empty(&feed->streams)) {
        return;
    }
    if (feed->why_no_watch == nullptr) {
        dispatch_unwatch(feed->dispatch, &feed->watch);
        feed->why_no_watch = "";
    }
    feed->has_changes = false;
    loop_timer_destroy(feed->timer);
    feed->timer = nullptr;
}

static void on_policy(struct access_listener *listener)
{
    struct event_feed *feed = CONTAINER_OF(listener, struct event_feed, listener);
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &feed->streams)
    {
        struct stream *stream = CONTAINER_OF(link, struct stream, link);
        if (access_check_watch(feed->access, http_caller(stream->request), (struct slice){0}) !=
            nullptr) {
            http_stream_end(stream->request);
            on_stream_gone(stream);
        }
    }
}

static void on_timer(void *ctx, uint64_t now_ns)
{
    struct event_feed *feed = ctx;
    send_changes(feed);
    const char *why = feed->why_no_watch;
    if (why != nullptr) {
        start_watch(feed, now_ns);
    }
    if (why != feed->why_no_watch) {
        send_state(feed);
    }
}

static void start_watch(struct event_feed *feed, uint64_t now_ns)
{
    const struct proto_request everything = {.id = 1, .method = PROTO_METHOD_WATCH};
    feed->watch = (struct dispatch_watch){.on_changes = on_changes, .on_end = on_watch_end};
    enum status st = dispatch_watch(feed->dispatch, &feed->watch, &everything, now_ns);
    feed->why_no_watch = st == STATUS_OK ? nullptr : status_text(st);
    if (st != STATUS_OK) {
        loop_timer_set(feed->timer, now_ns + ms_to_ns(RETRY_MS));
    }
}

/* Receives a batch of lease changes from the feed's watch, and collects them for the next event
 * sent to browsers. The result tells the dispatcher how many bytes are queued for a slow watcher;
 * it is always 0, since the feed keeps only a bounded number of changes. */
static size_t on_changes(struct dispatch_watch *watch, const struct watch_part *part)
{
    struct event_feed *feed = CONTAINER_OF(watch, struct event_feed, watch);
    if (part->change_count > 0 && !feed->has_changes) {
        feed->has_changes = true;
        loop_timer_set(feed->timer, feed->sent_ns + ms_to_ns(EVENT_FEED_PERIOD_MS));
    }
    for (struct list *link = feed->streams.next; link != &feed->streams; link = link->next) {
        collect(CONTAINER_OF(link, struct stream, link), part);
    }
    return 0;
}

static void on_watch_end(struct dispatch_watch *watch, bool)
{
    struct event_feed *feed = CONTAINER_OF(watch, struct event_feed, watch);
    feed->why_no_watch = WHY_BEHIND;
    send_changes(feed);
    send_state(feed);
    loop_timer_set(feed->timer, loop_now_ns(feed->loop) + ms_to_ns(EVENT_FEED_PERIOD_MS));
}

static void collect(struct stream *stream, const struct watch_part *part)
{
    const struct access *access = stream->feed->access;
    const struct caller *caller = http_caller(stream->request);
    bool reads_all = access_may_read(access, caller, (struct slice){0});
    for (uint32_t i = 0; i < part->change_count; i++) {
        const struct change *change = &part->changes[i];
        CHECK(change->kind < KINDS_MAX);
        if (!dashboard_is_internal(change->ns) &&
            (reads_all || access_may_read(access, caller, change->ns)) &&
            stream->counts[change->kind]++ < EVENT_FEED_SHOWN_MAX) {
            stream->shown = stream->shown != nullptr ? stream->shown : json_array();
            dashboard_json_append(stream->shown, dashboard_json_change(change));
        }
    }
}

static void send_changes(struct event_feed *feed)
{
    if (!feed->has_changes) {
        return;
    }
    feed->has_changes = false;
    feed->sent_ns = loop_now_ns(feed->loop);
    for (struct list *link = feed->streams.next; link != &feed->streams; link = link->next) {
        struct stream *stream = CONTAINER_OF(link, struct stream, link);
        if (stream->shown == nullptr) {
            continue;
        }
        json_t *counts = json_object();
        for (unsigned kind = 0; kind < KINDS_MAX; kind++) {
            if (stream->counts[kind] > 0) {
                dashboard_json_set(counts, change_kind_name((enum change_kind)kind),
                                   dashboard_json_u64(stream->counts[kind]));
                stream->counts[kind] = 0;
            }
        }
        json_t *data = json_object();
        dashboard_json_set(data, "changes", stream->shown);
        dashboard_json_set(data, "counts", counts);
        stream->shown = nullptr;
        send_event(stream, "event: changes\ndata: ", data);
    }
}

static void send_state(struct event_feed *feed)
{
    const char *why = feed->why_no_watch;
    for (struct list *link = feed->streams.next; link != &feed->streams; link = link->next) {
        json_t *data = json_object();
        dashboard_json_set(data, "live", json_boolean(why == nullptr));
        dashboard_json_set(data, "why", json_string(why == nullptr ? "" : why));
        send_event(CONTAINER_OF(link, struct stream, link), "event: state\ndata: ", data);
    }
}

/* Sends one server-sent event: the string `head`, followed by `data` as JSON. Takes over the
 * reference to `data`. */
static void send_event(struct stream *stream, const char *head, json_t *data)
{
    struct buf event;
    buf_init(&event, HTTP_BODY_LEN_MAX);
    buf_append(&event, head, strlen(head));
    dashboard_json_write(data, &event);
    buf_append(&event, "\n\n", 2);
    CHECK(!buf_overflown(&event));
    http_stream_write(stream->request, buf_slice(&event));
    buf_deinit(&event);
}
