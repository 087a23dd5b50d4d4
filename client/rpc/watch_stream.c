/* A message stays at the beginning of `in` until all of its changes are given away: they point into
 * it. */
#include "client/rpc/watch_stream.h"

#define PROBE_ID UINT32_MAX /* streams are counted from 1 */

static void begin_scan(struct watch_stream *watching);
static void keep_resume(struct watch_stream *watching, struct slice resume);
static bool is_later(struct position a, struct position b);
static bool is_repeated(struct watch_stream *watching, struct position position);
static bool next_of_part(struct watch_stream *watching, struct change *out_change);
static enum watch_stream_step read_message(struct watch_stream *watching, struct slice message);
static enum watch_stream_step read_reply(struct watch_stream *watching, struct slice message);

void watch_stream_init(struct watch_stream *watching, const struct proto_request *request,
                       struct slice key)
{
    *watching = (struct watch_stream){.request = *request, .key = key};
    watching->request.method = PROTO_METHOD_WATCH;
    if (key.base != NULL) {
        watching->request.prefix = key;
    }
    buf_init(&watching->in, MESSAGE_LEN_MAX);
    buf_init(&watching->resume, MESSAGE_LEN_MAX);
    keep_resume(watching, request->from);
    watching->decoder = proto_decoder_create();
    begin_scan(watching);
}

void watch_stream_deinit(struct watch_stream *watching)
{
    buf_deinit(&watching->in);
    buf_deinit(&watching->resume);
    proto_decoder_destroy(watching->decoder);
}

void watch_stream_ask(struct watch_stream *watching, struct buf *out)
{
    watching->begins = watching->resume.len == 0;
    watching->repeats = watching->seen_count;
    watching->request.id++;
    watching->request.from = watching->begins ? (struct slice){0} : buf_slice(&watching->resume);
    buf_clear(out);
    proto_encode_request(&watching->request, out);
}

void watch_stream_probe(struct buf *out)
{
    buf_clear(out);
    proto_encode_request(&(struct proto_request){.id = PROBE_ID, .method = PROTO_METHOD_HELLO},
                         out);
}

void watch_stream_lost(struct watch_stream *watching)
{
    watching->open = false;
    watching->part = (struct proto_changes){0};
    watching->part_len = 0;
    watching->next = 0;
    buf_clear(&watching->in);
    begin_scan(watching);
}

enum watch_stream_step watch_stream_next(struct watch_stream *watching, struct change *out_change)
{
    for (;;) {
        if (watching->open && watching->begins) {
            watching->begins = false;
            watching->seen = (struct position){0};
            watching->seen_count = 0;
            watching->repeats = 0;
            return WATCH_STREAM_STEP_LIST_AGAIN;
        }
        if (next_of_part(watching, out_change)) {
            return WATCH_STREAM_STEP_CHANGE;
        }
        buf_consume(&watching->in, watching->part_len);
        watching->part_len = 0;
        size_t len = 0;
        switch (mp_scanner_look(&watching->scanner, buf_slice(&watching->in), &len)) {
        case MP_SCAN_MORE:
            return WATCH_STREAM_STEP_READ;
        case MP_SCAN_REFUSED:
            return WATCH_STREAM_STEP_BROKEN;
        case MP_SCAN_WHOLE:
            break;
        }
        begin_scan(watching);
        watching->part_len = len;
        enum watch_stream_step step = read_message(watching, slice_from(watching->in.base, len));
        if (step != WATCH_STREAM_STEP_CHANGE) {
            return step;
        }
    }
}

/* Notifications are no messages to proto_scan. How many objects there may be is for the decoder to
 * say; here the length bounds them. */
static void begin_scan(struct watch_stream *watching)
{
    const struct mp_scan_limits limits = {
        .depth = PROTOCOL_DEPTH_MAX, .items = MESSAGE_LEN_MAX, .len = MESSAGE_LEN_MAX};
    mp_scanner_init(&watching->scanner, &limits);
}

static void keep_resume(struct watch_stream *watching, struct slice resume)
{
    buf_clear(&watching->resume);
    buf_append(&watching->resume, resume.base, resume.len);
}

static bool is_later(struct position a, struct position b)
{
    return a.index != b.index ? a.index > b.index : a.place > b.place;
}

/* A stream may begin with what the one before has shown; after that all is new. */
static bool is_repeated(struct watch_stream *watching, struct position position)
{
    if (watching->repeats > 0 && !is_later(position, watching->seen)) {
        watching->repeats -= is_later(watching->seen, position) ? 0 : 1;
        return true;
    }
    watching->seen_count = is_later(position, watching->seen) ? 1 : watching->seen_count + 1;
    watching->seen = position;
    watching->repeats = 0;
    return false;
}

static bool next_of_part(struct watch_stream *watching, struct change *out_change)
{
    while (watching->next < watching->part.change_count) {
        const struct change *change = &watching->part.changes[watching->next++];
        if (watching->next == watching->part.change_count) {
            keep_resume(watching, watching->part.resume);
        }
        bool wanted = watching->key.base == NULL || slice_equal(change->key, watching->key);
        if (!is_repeated(watching, change->position) && wanted) {
            *out_change = *change;
            return true;
        }
    }
    return false;
}

/* CHANGE: it may have some. */
static enum watch_stream_step read_message(struct watch_stream *watching, struct slice message)
{
    if (proto_decode_changes(watching->decoder, message, &watching->part) != STATUS_OK) {
        watching->part = (struct proto_changes){0};
        return read_reply(watching, message);
    }
    watching->next = 0;
    watching->open = true;
    if (watching->part.change_count == 0) {
        keep_resume(watching, watching->part.resume);
    }
    return WATCH_STREAM_STEP_CHANGE;
}

static enum watch_stream_step read_reply(struct watch_stream *watching, struct slice message)
{
    uint32_t id = 0;
    if (proto_reply_id(message, &id) == STATUS_OK && id == PROBE_ID) {
        return WATCH_STREAM_STEP_CHANGE;
    }
    if (proto_decode_reply(watching->decoder, message, PROTO_METHOD_WATCH, &watching->reply) !=
        STATUS_OK) {
        return WATCH_STREAM_STEP_BROKEN;
    }
    if (watching->reply.status != STATUS_OK) {
        return WATCH_STREAM_STEP_REFUSED;
    }
    if (!watching->reply.list_again) {
        return WATCH_STREAM_STEP_BROKEN;
    }
    buf_clear(&watching->resume);
    watching->open = false;
    return WATCH_STREAM_STEP_ASK;
}
