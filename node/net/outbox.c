/* Linked peers and encoding buffers, in front of the transport. */
#include "node/net/outbox.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "node/net/peer_frame.h"

#define PEERS_UP_MAX       1024u
#define FRAME_OVERHEAD_MAX 64u

struct outbox {
    struct transport transport;
    struct buf frame;
    struct buf message;
    uint32_t peer_count;
    uint64_t peers_up[PEERS_UP_MAX];
};

struct outbox *outbox_create(const struct transport *transport)
{
    struct outbox *outbox = xcalloc(1, sizeof *outbox);
    outbox->transport = *transport;
    buf_init(&outbox->frame, FRAME_LEN_MAX);
    buf_init(&outbox->message, FRAME_LEN_MAX - FRAME_OVERHEAD_MAX);
    return outbox;
}

void outbox_destroy(struct outbox *outbox)
{
    buf_deinit(&outbox->frame);
    buf_deinit(&outbox->message);
    free(outbox);
}

void outbox_peer_up(struct outbox *outbox, uint64_t peer_id)
{
    if (!outbox_is_linked(outbox, peer_id) && outbox->peer_count < PEERS_UP_MAX) {
        outbox->peers_up[outbox->peer_count++] = peer_id;
    }
}

void outbox_peer_down(struct outbox *outbox, uint64_t peer_id)
{
    for (uint32_t i = 0; i < outbox->peer_count; i++) {
        if (outbox->peers_up[i] == peer_id) {
            outbox->peers_up[i] = outbox->peers_up[--outbox->peer_count];
            break;
        }
    }
}

bool outbox_is_linked(const struct outbox *outbox, uint64_t peer_id)
{
    bool linked = false;
    for (uint32_t i = 0; i < outbox->peer_count; i++) {
        linked = linked || outbox->peers_up[i] == peer_id;
    }
    return linked;
}

uint32_t outbox_peer_count(const struct outbox *outbox)
{
    return outbox->peer_count;
}

uint64_t outbox_peer(const struct outbox *outbox, uint32_t idx)
{
    CHECK(idx < outbox->peer_count);
    return outbox->peers_up[idx];
}

struct buf *outbox_frame(struct outbox *outbox)
{
    buf_clear(&outbox->frame);
    return &outbox->frame;
}

struct buf *outbox_message(struct outbox *outbox)
{
    buf_clear(&outbox->message);
    return &outbox->message;
}

bool outbox_send(struct outbox *outbox, uint64_t peer_id, enum frame_type type, bool bulk)
{
    CHECK(!buf_overflown(&outbox->frame));
    return outbox->transport.send(outbox->transport.ctx, peer_id, type, bulk,
                                  buf_slice(&outbox->frame));
}

bool outbox_is_backlogged(const struct outbox *outbox, uint64_t peer_id)
{
    return outbox->transport.waits(outbox->transport.ctx, peer_id);
}

bool outbox_is_one_way(const struct outbox *outbox, uint64_t peer_id)
{
    const struct transport *transport = &outbox->transport;
    return transport->one_way != nullptr && transport->one_way(transport->ctx, peer_id);
}

void outbox_send_probe(struct outbox *outbox, uint64_t peer_id, uint64_t ticket, uint64_t term)
{
    const struct frame_query probe = {.ticket = ticket, .term = term, .request = slice_text("?")};
    frame_query_encode(&probe, outbox_frame(outbox));
    (void)outbox_send(outbox, peer_id, FRAME_TYPE_QUERY, false);
}

bool outbox_has_dial_failed(const struct outbox *outbox, uint64_t peer_id)
{
    const struct transport *transport = &outbox->transport;
    return transport->dial_failed != nullptr && transport->dial_failed(transport->ctx, peer_id);
}
