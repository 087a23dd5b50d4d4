/* The two streams of server-sent events.
 *
 * `watch` passes the changes on. `observe` follows one key, as the followers of an election do: it
 * watches the key, and reads its lease after each change. Either ends with an event `end` when its
 * node is cut off from the leader, since keep-alives would otherwise suggest that nothing changes.
 *
 * A stream is opened with its first event, so that an error before that has a status of its own.
 * Callbacks of the dispatcher's watch leave it to the timer to end a call. */
#include <stdio.h>

#include "fsm/base/digits.h"
#include "fsm/base/hash.h"
#include "node/api/json/json_call.h"
#include "node/api/json/json_reply.h"

#define CHECK_NS      NS_PER_S       /* how often a watch looks for a leader */
#define LEADERLESS_NS (3 * NS_PER_S) /* several elections */
#define READ_AGAIN_NS (5 * NS_PER_S) /* how often `observe` reads a key that does not change */

/* How often a stream asks again for a watch that is not ready. */
#define START_AGAIN_NS (20 * NS_PER_MS)

/* The dispatcher sends more while less than WATCHERS_BACKLOG_LEN_MAX is unread. Counting each byte
 * this often leaves room for its largest message in the server's backlog. */
#define BACKLOG_WEIGHT 8u

static enum status start_watch(struct json_call *call, const struct proto_request *asked);
static bool start_later(struct json_call *call, enum status status);
static size_t on_changes(struct dispatch_watch *watch, const struct watch_part *part);
static size_t on_key_changes(struct dispatch_watch *watch, const struct watch_part *part);
static void on_watch_end(struct dispatch_watch *watch, bool slow);
static void on_policy(struct access_listener *listener);
static void on_timer(void *ctx, uint64_t now_ns);
static void check_watch(struct json_call *call, uint64_t now_ns);
static void wake(struct json_call *call, uint64_t after_ns);
static size_t send_event(struct json_call *call, const char *name, const char *id,
                         struct slice json);
static void on_sent(void *ctx, size_t len);

void json_stream_watch(struct json_call *call)
{
    enum status st = start_watch(call, &call->request);
    if (st != STATUS_OK) {
        if (!start_later(call, st)) {
            json_call_fail(call, st, nullptr);
        }
        return;
    }
    call->stream.leader_seen_ns = loop_now_ns(call->api->config.loop);
    wake(call, CHECK_NS);
}

enum status json_stream_observe(struct json_call *call, const struct proto_reply *reply)
{
    struct json_stream *stream = &call->stream;
    if (!stream->is_watching) {
        const struct proto_request asked = {.method = PROTO_METHOD_WATCH,
                                            .op.ns = call->request.op.ns,
                                            .prefix = call->request.op.keys[0].key};
        enum status st = start_watch(call, &asked);
        if (st != STATUS_OK) {
            return start_later(call, st) ? STATUS_OK : st;
        }
    }
    const struct lease_view *lease = &reply->leases[0];
    uint64_t hash =
        lease->key.base != nullptr ? hash64(lease->token, lease->meta.base, lease->meta.len) : 0;
    if (!stream->is_open || hash != stream->lease_sent) {
        struct proto_reply full = *reply;
        full.method = call->request.method;
        struct buf json;
        buf_init(&json, HTTP_BACKLOG_LEN_MAX);
        json_reply_write(&full, &json);
        (void)send_event(call, "lease", nullptr, buf_slice(&json));
        buf_deinit(&json);
        stream->lease_sent = hash;
    }
    wake(call, stream->is_outdated ? 0 : READ_AGAIN_NS);
    return STATUS_OK;
}

void json_stream_end(struct json_call *call, struct slice json)
{
    (void)send_event(call, "end", nullptr, json);
    http_stream_end(call->http);
}

void json_stream_deinit(struct json_call *call)
{
    struct json_stream *stream = &call->stream;
    if (stream->is_watching) {
        dispatch_unwatch(call->api->config.dispatch, &stream->watch);
    }
    if (stream->timer != nullptr) {
        access_unlisten(&stream->listener);
        loop_timer_destroy(stream->timer);
    }
}

static enum status start_watch(struct json_call *call, const struct proto_request *asked)
{
    const struct json_api_config *config = &call->api->config;
    struct json_stream *stream = &call->stream;
    if (stream->timer == nullptr) {
        stream->timer = loop_timer_create(config->loop, on_timer, call);
        stream->listener.on_change = on_policy;
        access_listen(config->access, &stream->listener);
    }
    stream->watch = (struct dispatch_watch){
        .on_changes = call->observes ? on_key_changes : on_changes, .on_end = on_watch_end};
    enum status st =
        dispatch_watch(config->dispatch, &stream->watch, asked, loop_now_ns(config->loop));
    stream->is_watching = st == STATUS_OK;
    stream->is_new = true;
    stream->start_by_ns = stream->is_watching ? 0 : stream->start_by_ns;
    return st;
}

/* Returns true if a watch that was refused with `status` will be tried again. A spare refuses its
 * first watch, and only then asks the leader for changes. */
static bool start_later(struct json_call *call, enum status status)
{
    struct json_stream *stream = &call->stream;
    uint64_t now_ns = loop_now_ns(call->api->config.loop);
    struct dispatch_view view;
    dispatch_view(call->api->config.dispatch, &view);
    if (stream->start_by_ns == 0) {
        stream->start_by_ns = now_ns + ms_to_ns(call->timeout_ms);
    }
    if (status != STATUS_NO_LEADER || view.leader_id == 0 || now_ns >= stream->start_by_ns) {
        return false;
    }
    wake(call, START_AGAIN_NS);
    return true;
}

static size_t on_changes(struct dispatch_watch *watch, const struct watch_part *part)
{
    struct json_call *call = CONTAINER_OF(watch, struct json_call, stream.watch);
    struct change visible[WATCHERS_PART_MAX];
    uint8_t resume[WATCH_POSITION_LEN];
    watch_position_write(&part->position, resume);
    struct proto_changes changes = {.resume = slice_from(resume, sizeof resume),
                                    .changes = visible};
    CHECK(part->change_count <= WATCHERS_PART_MAX);
    for (uint32_t i = 0; i < part->change_count; i++) {
        if (access_may_read(call->api->config.access, &call->caller, part->changes[i].ns)) {
            visible[changes.change_count++] = part->changes[i];
        }
    }
    char id[2 * WATCH_POSITION_LEN + 1];
    hex_encode(resume, sizeof resume, id);
    struct buf json;
    buf_init(&json, SIZE_MAX / 2);
    json_changes_write(&changes, &json);
    size_t len = send_event(call, "changes", id, buf_slice(&json));
    buf_deinit(&json);
    return len * BACKLOG_WEIGHT;
}

/* The first message of a watch counts as a change, since the key was read before the watch began.
 */
static size_t on_key_changes(struct dispatch_watch *watch, const struct watch_part *part)
{
    struct json_call *call = CONTAINER_OF(watch, struct json_call, stream.watch);
    bool has_changed = call->stream.is_new;
    for (uint32_t i = 0; i < part->change_count; i++) {
        has_changed =
            has_changed || slice_equal(part->changes[i].key, call->request.op.keys[0].key);
    }
    call->stream.is_new = false;
    if (has_changed) {
        call->stream.is_outdated = true;
        wake(call, 0);
    }
    return 0;
}

static void on_watch_end(struct dispatch_watch *watch, bool slow)
{
    struct json_call *call = CONTAINER_OF(watch, struct json_call, stream.watch);
    call->stream.is_watching = false;
    call->stream.is_slow = slow;
    call->stream.is_outdated = true;
    wake(call, 0);
}

static void on_policy(struct access_listener *listener)
{
    struct json_call *call = CONTAINER_OF(listener, struct json_call, stream.listener);
    const char *why =
        access_check_watch(call->api->config.access, &call->caller, call->request.op.ns);
    if (why != nullptr) {
        json_call_fail(call, STATUS_DENIED, why);
    }
}

static void on_timer(void *ctx, uint64_t now_ns)
{
    struct json_call *call = ctx;
    if (call->http == nullptr) {
        json_call_free(call);
    } else if (!call->observes && call->stream.start_by_ns != 0) {
        json_stream_watch(call);
    } else if (!call->observes) {
        check_watch(call, now_ns);
    } else if (call->state == JSON_CALL_STATE_IDLE) {
        call->stream.is_outdated = false;
        json_call_submit(call);
    }
}

static void check_watch(struct json_call *call, uint64_t now_ns)
{
    struct json_stream *stream = &call->stream;
    struct dispatch_view view;
    dispatch_view(call->api->config.dispatch, &view);
    stream->leader_seen_ns = view.leader_id != 0 ? now_ns : stream->leader_seen_ns;
    if (stream->is_slow) {
        json_call_fail(call, STATUS_OVERLOADED, "the client reads too slowly; resume the watch");
    } else if (!stream->is_watching) {
        json_call_end(call, &(struct proto_reply){.list_again = true});
    } else if (now_ns - stream->leader_seen_ns >= LEADERLESS_NS) {
        json_call_fail(call, STATUS_NO_LEADER, "resume the watch at another node");
    } else {
        wake(call, CHECK_NS);
    }
}

/* Sets the call's timer. A call whose client is gone is due at once. */
static void wake(struct json_call *call, uint64_t after_ns)
{
    uint64_t now_ns = loop_now_ns(call->api->config.loop);
    loop_timer_set(call->stream.timer, now_ns + (call->http != nullptr ? after_ns : 0));
}

/* Queues an event whose data is the line `json`, and returns its length. `id` may be NULL. */
static size_t send_event(struct json_call *call, const char *name, const char *id,
                         struct slice json)
{
    const struct http_callbacks callbacks = {call, json_call_free,
                                             call->observes ? nullptr : on_sent};
    if (call->http == nullptr ||
        (!call->stream.is_open && !http_stream_open(call->http, &callbacks))) {
        call->http = nullptr;
        wake(call, 0);
        return 0;
    }
    call->stream.is_open = true;
    char head[2 * WATCH_POSITION_LEN + 64];
    int len = snprintf(head, sizeof head, "event: %s%s%s\ndata: ", name,
                       id != nullptr ? "\nid: " : "", id != nullptr ? id : "");
    http_stream_write(call->http, slice_text(head));
    http_stream_write(call->http, json);
    http_stream_write(call->http, slice_text("\n"));
    return (size_t)len + json.len + 1;
}

static void on_sent(void *ctx, size_t len)
{
    struct json_call *call = ctx;
    const struct json_api_config *config = &call->api->config;
    if (call->stream.is_watching) {
        dispatch_watch_written(config->dispatch, &call->stream.watch, len * BACKLOG_WEIGHT,
                               loop_now_ns(config->loop));
    }
}
