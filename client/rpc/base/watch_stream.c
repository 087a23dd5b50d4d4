/* A message stays at the start of `in` until all its changes have been returned, because they point
 * into it. */
#include "client/rpc/base/watch_stream.h"

/* Request id of the `hello` that checks whether a silent node is alive. The ids of watch requests
 * count up from 1. */
#define PROBE_ID UINT32_MAX

static void begin_scan(struct watch_stream *stream);
static void keep_resume(struct watch_stream *stream, struct slice resume);
static bool is_later(struct position a, struct position b);
static bool is_repeated(struct watch_stream *stream, struct position position);
static bool next_of_part(struct watch_stream *stream, struct change *out_change);
static enum watch_stream_step read_message(struct watch_stream *stream, struct slice message);
static enum watch_stream_step read_reply(struct watch_stream *stream, struct slice message);

void watch_stream_init(struct watch_stream *stream, const struct proto_request *request,
                       struct slice key)
{
    *stream = (struct watch_stream){.request = *request, .key = key};
    stream->request.method = PROTO_METHOD_WATCH;
    if (key.base != nullptr) {
        stream->request.prefix = key;
    }
    buf_init(&stream->in, MESSAGE_LEN_MAX);
    buf_init(&stream->resume, MESSAGE_LEN_MAX);
    keep_resume(stream, request->from);
    stream->decoder = proto_decoder_create();
    begin_scan(stream);
}

void watch_stream_deinit(struct watch_stream *stream)
{
    buf_deinit(&stream->in);
    buf_deinit(&stream->resume);
    proto_decoder_destroy(stream->decoder);
}

void watch_stream_encode_request(struct watch_stream *stream, struct buf *out)
{
    stream->begins = stream->resume.len == 0;
    stream->repeats = stream->seen_count;
    stream->request.id++;
    stream->request.from = stream->begins ? (struct slice){0} : buf_slice(&stream->resume);
    buf_clear(out);
    proto_encode_request(&stream->request, out);
}

void watch_stream_probe(struct buf *out)
{
    buf_clear(out);
    proto_encode_request(&(struct proto_request){.id = PROBE_ID, .method = PROTO_METHOD_HELLO},
                         out);
}

void watch_stream_lost(struct watch_stream *stream)
{
    stream->open = false;
    stream->part = (struct proto_changes){0};
    stream->part_len = 0;
    stream->next = 0;
    buf_clear(&stream->in);
    begin_scan(stream);
}

enum watch_stream_step watch_stream_next(struct watch_stream *stream, struct change *out_change)
{
    for (;;) {
        if (stream->open && stream->begins) {
            stream->begins = false;
            stream->seen = (struct position){0};
            stream->seen_count = 0;
            stream->repeats = 0;
            return WATCH_STREAM_STEP_LIST_AGAIN;
        }
        if (next_of_part(stream, out_change)) {
            return WATCH_STREAM_STEP_CHANGE;
        }
        buf_consume(&stream->in, stream->part_len);
        stream->part_len = 0;
        size_t len = 0;
        switch (mp_scanner_look(&stream->scanner, buf_slice(&stream->in), &len)) {
        case MP_SCAN_MORE:
            return WATCH_STREAM_STEP_READ;
        case MP_SCAN_REFUSED:
            return WATCH_STREAM_STEP_BROKEN;
        case MP_SCAN_WHOLE:
            break;
        }
        begin_scan(stream);
        stream->part_len = len;
        enum watch_stream_step step = read_message(stream, slice_from(stream->in.base, len));
        if (step != WATCH_STREAM_STEP_CHANGE) {
            return step;
        }
    }
}

/* Prepares the scanner that finds the end of the next message. proto_scan() cannot be used, because
 * it refuses notifications. The number of MessagePack objects is bounded here only by the message's
 * length; the decoder applies the exact limit. */
static void begin_scan(struct watch_stream *stream)
{
    const struct mp_scan_limits limits = {
        .depth = PROTOCOL_DEPTH_MAX, .items = MESSAGE_LEN_MAX, .len = MESSAGE_LEN_MAX};
    mp_scanner_init(&stream->scanner, &limits);
}

static void keep_resume(struct watch_stream *stream, struct slice resume)
{
    buf_clear(&stream->resume);
    buf_append(&stream->resume, resume.base, resume.len);
}

static bool is_later(struct position a, struct position b)
{
    return a.index != b.index ? a.index > b.index : a.place > b.place;
}

/* Returns true if the change at `position` was already seen on the previous stream. Only the first
 * changes of a resumed stream can be repeats. */
static bool is_repeated(struct watch_stream *stream, struct position position)
{
    if (stream->repeats > 0 && !is_later(position, stream->seen)) {
        stream->repeats -= is_later(stream->seen, position) ? 0 : 1;
        return true;
    }
    stream->seen_count = is_later(position, stream->seen) ? 1 : stream->seen_count + 1;
    stream->seen = position;
    stream->repeats = 0;
    return false;
}

static bool next_of_part(struct watch_stream *stream, struct change *out_change)
{
    while (stream->next < stream->part.change_count) {
        const struct change *change = &stream->part.changes[stream->next++];
        if (stream->next == stream->part.change_count) {
            keep_resume(stream, stream->part.resume);
        }
        bool wanted = stream->key.base == nullptr || slice_equal(change->key, stream->key);
        if (!is_repeated(stream, change->position) && wanted) {
            *out_change = *change;
            return true;
        }
    }
    return false;
}

/* Decodes one message. STEP_CHANGE means that the caller should go on to the message's changes, of
 * which there may be none. */
static enum watch_stream_step read_message(struct watch_stream *stream, struct slice message)
{
    if (proto_decode_changes(stream->decoder, message, &stream->part) != STATUS_OK) {
        stream->part = (struct proto_changes){0};
        return read_reply(stream, message);
    }
    stream->next = 0;
    stream->open = true;
    if (stream->part.change_count == 0) {
        keep_resume(stream, stream->part.resume);
    }
    return WATCH_STREAM_STEP_CHANGE;
}

static enum watch_stream_step read_reply(struct watch_stream *stream, struct slice message)
{
    uint32_t id = 0;
    if (proto_reply_id(message, &id) == STATUS_OK && id == PROBE_ID) {
        return WATCH_STREAM_STEP_CHANGE;
    }
    if (proto_decode_reply(stream->decoder, message, PROTO_METHOD_WATCH, &stream->reply) !=
        STATUS_OK) {
        return WATCH_STREAM_STEP_BROKEN;
    }
    if (stream->reply.status != STATUS_OK) {
        return WATCH_STREAM_STEP_REFUSED;
    }
    if (!stream->reply.list_again) {
        return WATCH_STREAM_STEP_BROKEN;
    }
    buf_clear(&stream->resume);
    stream->open = false;
    return WATCH_STREAM_STEP_ASK;
}
