/* Sends and receives the frames of one link.
 *
 * Ordinary frames are appended to the connection's output at once. Bulk frames wait in a list and
 * move to the connection only while it holds less than BULK_SLICE bytes, so a later frame waits
 * behind at most one slice and one frame. TCP_NOTSENT_LOWAT (dial.c) keeps the kernel's own queue
 * similarly short.
 *
 * Every frame shows that this node is alive, so a ping is sent only when nothing else was. Pings
 * have no timer, since a wake-up costs more than all that an idle node does in it. They go out at
 * the end of a loop turn, which happens at least every 75 ms, or 300 ms while the node rests.
 * Links with sidecars are the exception: there may be many, so all are pinged at once. */
#include <stdlib.h>
#include <string.h>

#include "fsm/base/alloc.h"
#include "fsm/base/check.h"
#include "fsm/base/units.h"
#include "node/net/link/link_internal.h"

#define BULK_SLICE (64u * 1024u)

/* The most bytes of low-priority (bulk) frames that one link may send in one event loop
 * iteration. */
#define BULK_TURN (1024u * 1024u)

/* A link is pinged after this long without output. A leader and its followers exchange messages
 * every 50 ms anyway. */
#define PING_NS (60 * NS_PER_MS)

/* The ping interval while this node is idle (links_rest()). A quiet cluster exchanges messages
 * every 250 ms. */
#define REST_PING_NS (200 * NS_PER_MS)

/* The least and the most time between two beats, which ping the links with sidecars. The leader's
 * notices to sidecars come every 250 ms, and so set the pace. A beat skips a link that has had
 * output in the last PING_NS. */
#define BEAT_NS_MIN (180 * NS_PER_MS)
#define BEAT_NS_MAX (280 * NS_PER_MS)

static size_t on_bytes(void *ctx, struct slice bytes);
static void on_written(void *ctx, uint64_t position);
static void on_end(void *ctx, enum status status);
static void on_closed(void *ctx);
static bool may_send(const struct link *link, struct slice bytes);
static void take_frame(struct link *link, const struct link_frame *frame);
static size_t move_bulk(struct link *link);
static bool ping(struct link *link, uint64_t now_ns);
static uint64_t ping_ns(const struct links *links);
static void say(struct link *link, enum frame_type type);

const struct conn_callbacks link_conn_callbacks = {
    .on_bytes = on_bytes,
    .on_written = on_written,
    .on_end = on_end,
    .on_closed = on_closed,
};

bool links_send(void *ctx, uint64_t peer_id, enum frame_type type, bool bulk, struct slice payload)
{
    struct links *links = ctx;
    CHECK(link_frame_for_owner(type));
    struct link_target *target = link_targets_find(&links->targets, peer_id);
    struct link *link = target != nullptr && !links->closing ? target->up : nullptr;
    size_t len = LINK_FRAME_HEADER_LEN + payload.len;
    if (link == nullptr || payload.len > link_frame_len_max(type) ||
        channel_output_len(link->channel) + link->bulk_len + len > LINK_QUEUE_LEN_MAX) {
        links->stats.dropped++;
        return false;
    }
    buf_clear(&links->scratch);
    link_frame_head(type, payload.len, &links->scratch);
    if (!bulk) {
        channel_send(link->channel, buf_slice(&links->scratch));
        channel_send(link->channel, payload);
    } else {
        struct bulk_frame *frame = xmalloc(sizeof *frame + len);
        frame->len = len;
        frame->is_reply = type == FRAME_TYPE_QUERY_REPLY;
        if (frame->is_reply) {
            client_memory_add(loop_client_memory(links->loop), CLIENT_USE_OUTPUT, len);
        }
        memcpy(frame->bytes, links->scratch.base, LINK_FRAME_HEADER_LEN);
        if (payload.len > 0) {
            memcpy(frame->bytes + LINK_FRAME_HEADER_LEN, payload.base, payload.len);
        }
        list_init(&frame->link);
        list_append(&link->bulk, &frame->link);
        link->bulk_len += len;
    }
    link_mark_dirty(link);
    return true;
}

bool links_wait(void *ctx, uint64_t peer_id)
{
    struct links *links = ctx;
    struct link_target *target = link_targets_find(&links->targets, peer_id);
    return target != nullptr && target->up != nullptr && channel_writing(target->up->channel);
}

void link_write(struct link *link)
{
    size_t moved = 0;
    while (link->state != LINK_STATE_CLOSED && link->state != LINK_STATE_DIALLING) {
        if (moved >= BULK_TURN) {
            link_mark_dirty(link);
            loop_turn_again(link->links->loop);
            return;
        }
        moved += move_bulk(link);
        if (link_is_resting(link) && list_empty(&link->bulk)) {
            say(link, FRAME_TYPE_REST);
        }
        channel_flush(link->channel);
        if (channel_output_len(link->channel) > 0 || list_empty(&link->bulk)) {
            return;
        }
    }
}

void links_ping(struct links *links, uint64_t now_ns)
{
    if (now_ns < links->ping_at_ns) {
        return;
    }
    links->ping_at_ns = now_ns + ping_ns(links);
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &links->all)
    {
        struct link *one = CONTAINER_OF(link, struct link, link);
        if (one->state == LINK_STATE_UP && !link_has_sidecar(one) && !ping(one, now_ns)) {
            links->ping_at_ns = min_u64(links->ping_at_ns, one->sent_ns + ping_ns(links));
        }
    }
}

void links_beat(struct links *links)
{
    if (links->beats && !links->closing &&
        loop_now_ns(links->loop) - links->beat_ns >= BEAT_NS_MIN) {
        loop_timer_set(links->beat_timer, 0);
    }
}

void links_on_beat(void *ctx, uint64_t now_ns)
{
    struct links *links = ctx;
    links->beat_ns = now_ns;
    links->beats = false;
    struct list *at;
    struct list *after;
    LIST_FOR_EACH(at, after, &links->all)
    {
        struct link *link = CONTAINER_OF(at, struct link, link);
        links->beats = links->beats || link_has_sidecar(link);
        if (link_has_sidecar(link) && now_ns - link->sent_ns >= PING_NS &&
            channel_output_len(link->channel) == 0) {
            link_mark_dirty(link); /* link_write() sends a REST frame */
        }
    }
    loop_timer_set(links->beat_timer, links->beats ? now_ns + BEAT_NS_MAX : UINT64_MAX);
    links_wake(links, now_ns); /* checks for silence now, which saves a wake-up for that */
}

static size_t move_bulk(struct link *link)
{
    size_t moved = 0;
    while (channel_output_len(link->channel) < BULK_SLICE && !list_empty(&link->bulk)) {
        struct list *first = list_pop(&link->bulk);
        struct bulk_frame *frame = CONTAINER_OF(first, struct bulk_frame, link);
        channel_send(link->channel, slice_from(frame->bytes, frame->len));
        moved += frame->len;
        link_free_bulk(link, frame);
    }
    return moved;
}

/* Pings the peer if a ping is due, and returns false if none is due yet. The ping is skipped while
 * other output is queued, since it would only arrive after that. */
static bool ping(struct link *link, uint64_t now_ns)
{
    if (now_ns - link->sent_ns < ping_ns(link->links)) {
        return false;
    }
    if (channel_output_len(link->channel) == 0) {
        if (!link->links->rests) {
            say(link, FRAME_TYPE_PING);
        }
        link_mark_dirty(link);
    }
    return true;
}

static uint64_t ping_ns(const struct links *links)
{
    return links->rests ? REST_PING_NS : PING_NS;
}

static void say(struct link *link, enum frame_type type)
{
    struct buf *frame = &link->links->scratch;
    buf_clear(frame);
    link_frame_head(type, 0, frame);
    channel_send(link->channel, buf_slice(frame));
}

static size_t on_bytes(void *ctx, struct slice bytes)
{
    struct link *link = ctx;
    struct links *links = link->links;
    size_t used = 0;
    bool rested = link->rests;
    link->rests = false;
    link->overdue_reported = false;
    link->received_ns = loop_now_ns(links->loop);
    if (link->silence_reported) {
        link->silence_reported = false;
        links_wake(links, link->received_ns); /* the next silence counts from now */
        links->callbacks.on_resumed(links->callbacks.ctx, link->peer_id);
    }
    while (used < bytes.len) {
        struct slice rest = slice_from(bytes.base + used, bytes.len - used);
        if (links->closing || link->state == LINK_STATE_LEAVING ||
            link->state == LINK_STATE_CLOSED) {
            return bytes.len;
        }
        if (link->state == LINK_STATE_EXPECTING && !links->uses_tls &&
            rest.base[0] == LINK_TLS_FIRST) {
            link_refuse_tls(link);
            return bytes.len;
        }
        struct link_frame frame;
        size_t len = 0;
        enum link_frame_verdict verdict = LINK_FRAME_VERDICT_REFUSED;
        if (may_send(link, rest)) {
            verdict = link_frame_scan(rest, &frame, &len);
        }
        if (verdict == LINK_FRAME_VERDICT_REFUSED) {
            links->stats.malformed++;
            link_report_wrong_protocol(link);
            link_close(link, true);
            return bytes.len;
        }
        if (verdict == LINK_FRAME_VERDICT_MORE) {
            break;
        }
        used += len;
        links->stats.bytes_received += len;
        link->rests = frame.type == FRAME_TYPE_REST;
        take_frame(link, &frame);
    }
    if (used == LINK_FRAME_HEADER_LEN && link_has_sidecar(link)) { /* a ping, and nothing else */
        links_beat(links);
    }
    if (rested && !link->rests) {
        links_wake(links, link->received_ns); /* the shorter silence timeout applies again */
    }
    return used;
}

/* Returns true if the peer may send the frame that begins `bytes`. Before the link is UP only
 * handshake frames are allowed. They are small, and an unauthenticated peer cannot make this node
 * buffer more than one. */
static bool may_send(const struct link *link, struct slice bytes)
{
    if (link->state == LINK_STATE_UP || bytes.len < LINK_FRAME_HEADER_LEN) {
        return true;
    }
    uint8_t type = bytes.base[4];
    bool small =
        type == FRAME_TYPE_HELLO || type == FRAME_TYPE_WELCOME || type == FRAME_TYPE_REFUSED;
    return small || type == (link->dialled ? FRAME_TYPE_JOIN_REPLY : FRAME_TYPE_JOIN);
}

static void take_frame(struct link *link, const struct link_frame *frame)
{
    struct links *links = link->links;
    if (link->state != LINK_STATE_UP || frame->type == FRAME_TYPE_REFUSED) {
        link_on_handshake_frame(link, frame);
    } else if (link_frame_for_owner(frame->type)) {
        links->callbacks.on_frame(links->callbacks.ctx, link->peer_id, frame->type, frame->payload);
    } else if (frame->type == FRAME_TYPE_TWIN) {
        link_take_twin_frame(link, frame->payload);
    } else if (frame->type != FRAME_TYPE_PING && frame->type != FRAME_TYPE_REST) {
        links->stats.malformed++; /* a second hello: the peer's identity may not change */
        link_close(link, true);
    }
}

static void on_written(void *ctx, uint64_t position)
{
    struct link *link = ctx;
    struct links *links = link->links;
    links->stats.bytes_sent += position - link->written;
    link->written = position;
    link->sent_ns = loop_now_ns(links->loop);
    bool out = channel_output_len(link->channel) == 0;
    if (out && link->state == LINK_STATE_LEAVING) {
        link_close(link, false);
    } else if (!channel_writing(link->channel) && (!out || !list_empty(&link->bulk))) {
        link_mark_dirty(link);
    }
}

static void on_end(void *ctx, enum status status)
{
    link_end(ctx, status);
}

static void on_closed(void *ctx)
{
    link_free(ctx);
}
