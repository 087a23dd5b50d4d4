/* The life cycle of one link, and helpers for the other files of this directory. This file calls
 * none of them. */
#include <netinet/in.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#include "fsm/base/check.h"
#include "node/net/link/link_internal.h"

#define LEAVING_NS (1000 * NS_PER_MS)

void link_move(struct link *link, enum link_state state)
{
    static const bool allowed[LINK_STATE_CLOSED + 1][LINK_STATE_CLOSED + 1] = {
        [LINK_STATE_DIALLING] = {[LINK_STATE_HANDSHAKE] = true, [LINK_STATE_CLOSED] = true},
        [LINK_STATE_HANDSHAKE] = {[LINK_STATE_UP] = true,
                                  [LINK_STATE_LEAVING] = true,
                                  [LINK_STATE_CLOSED] = true},
        [LINK_STATE_EXPECTING] = {[LINK_STATE_UP] = true,
                                  [LINK_STATE_LEAVING] = true,
                                  [LINK_STATE_CLOSED] = true},
        [LINK_STATE_UP] = {[LINK_STATE_CLOSED] = true},
        [LINK_STATE_LEAVING] = {[LINK_STATE_CLOSED] = true},
    };
    struct links *links = link->links;
    CHECK(allowed[link->state][state]);
    link->state = state;
    links->connection_count -= state == LINK_STATE_CLOSED ? 1 : 0;
    link_send_rest(link);
    if (list_linked(&link->unauthenticated_link) &&
        (state == LINK_STATE_UP || state == LINK_STATE_CLOSED)) {
        list_remove(&link->unauthenticated_link);
        links->unauthenticated_count--;
    }
}

void link_close(struct link *link, bool refused)
{
    if (link->state == LINK_STATE_CLOSED) {
        return;
    }
    struct links *links = link->links;
    bool up = link->state == LINK_STATE_UP;
    link_detach(link, refused);
    link_move(link, LINK_STATE_CLOSED);
    list_remove(&link->dirty);
    link_drop_bulk(link);
    channel_close(link->channel);
    if (up) {
        links->stats.up--;
        if (!links->closing) {
            links->callbacks.on_down(links->callbacks.ctx, link->peer_id);
        }
    }
}

void link_detach(struct link *link, bool refused)
{
    struct links *links = link->links;
    struct link_target *target = link->target;
    link->target = nullptr;
    if (target == nullptr) {
        return;
    }
    uint64_t now_ns = loop_now_ns(links->loop);
    if (target->dial == link) {
        target->dial = nullptr;
        if (address_equal(&link->address, &target->address)) { /* else the peer has moved */
            link_target_failed(target, refused, &links->rng, now_ns);
            bool timed_out = link->state == LINK_STATE_DIALLING && now_ns >= link->deadline_ns;
            target->dial_at_ns -= timed_out ? link->overtime_ns : 0;
        }
    } else if (target->up == link) {
        target->up = nullptr;
        target->reached = false;
        target->fell_silent = link->silence_reported;
        target->port_closed_ns = 0;
        link_target_failed(target, refused, &links->rng, now_ns);
        target->dial_at_ns += links->self.node_id > target->id ? LINK_YIELD_NS : 0;
    }
    if (!links->closing) {
        links_wake(links, target->dial_at_ns);
    }
}

void link_free(struct link *link)
{
    struct links *links = link->links;
    list_remove(&link->link);
    list_remove(&link->dirty);
    free(link);
    if (links->closing) {
        links_finish_close(links);
    }
}

/* If the link is resting (this node pings it less often), makes it announce that with a REST
 * frame at the end of this event loop iteration. Otherwise the peer would report the first long
 * pause as silence. The first link with a sidecar also starts the beat (links_beat()). */
void link_send_rest(struct link *link)
{
    if (link_is_resting(link)) {
        link_mark_dirty(link);
    }
    if (link_has_sidecar(link) && !link->links->beats) {
        link->links->beats = true;
        loop_timer_set(link->links->beat_timer, 0);
    }
}

bool link_has_sidecar(const struct link *link)
{
    return link->state == LINK_STATE_UP && link->target != nullptr &&
           link->target->need != LINK_NEED_FULL;
}

bool link_is_resting(const struct link *link)
{
    return link_has_sidecar(link) || (link->state == LINK_STATE_UP && link->links->rests);
}

void links_wake(struct links *links, uint64_t at_ns)
{
    if (at_ns < links->step_at_ns) {
        links->step_at_ns = at_ns;
        loop_timer_set(links->timer, at_ns);
    }
}

void links_finish_close(struct links *links)
{
    if (links->server_open || !list_empty(&links->all)) {
        return;
    }
    void (*cb)(void *ctx) = links->on_closed;
    void *ctx = links->closed_ctx;
    link_targets_deinit(&links->targets);
    tls_destroy(links->tls);
    tls_destroy(links->anonymous_tls);
    explicit_bzero(&links->secret, sizeof links->secret);
    conn_pool_deinit(&links->pool);
    buf_deinit(&links->scratch);
    links_wipe_join_request(links);
    buf_deinit(&links->join);
    free(links);
    if (cb != nullptr) {
        cb(ctx);
    }
}

const char *links_address(const struct links *links)
{
    return links->address;
}

bool links_peer_up(const struct links *links, uint64_t peer_id)
{
    const struct link_target *target = link_targets_find(&links->targets, peer_id);
    return target != nullptr && target->up != nullptr;
}

bool links_joining(const struct links *links)
{
    return links->join.len > 0 && link_identity_none(&links->self.identity);
}

void links_wipe_join_request(struct links *links)
{
    if (links->join.base != nullptr) {
        explicit_bzero(links->join.base, links->join.cap);
    }
    buf_clear(&links->join);
}

void link_refuse(struct link *link, enum link_refusal code, const char *why)
{
    struct links *links = link->links;
    if (link->state == LINK_STATE_CLOSED) {
        return;
    }
    link_detach(link, code != LINK_REFUSAL_DUPLICATE);
    buf_clear(&links->scratch);
    link_frame_refuse(code, why, &links->scratch);
    channel_send(link->channel, buf_slice(&links->scratch));
    link_leave(link);
}

/* Closes the connection once its queued reply is written, or after LEAVING_NS. */
void link_leave(struct link *link)
{
    struct links *links = link->links;
    link->deadline_ns = loop_now_ns(links->loop) + LEAVING_NS;
    links_wake(links, link->deadline_ns);
    link_move(link, LINK_STATE_LEAVING);
    link_mark_dirty(link);
}

/* Returns true if the other end may be taken to be node `id`. A plaintext connection has no
 * certificate, so any node id is believed. */
bool link_proves_id(const struct link *link, uint64_t id)
{
    bool proves = link->links->uses_tls || channel_uses_tls(link->channel);
    return !proves || (id != 0 && channel_peer_id(link->channel) == id);
}

bool links_address_fine(const struct links *links, struct slice text, struct address *out_address)
{
    struct address address;
    if (address_parse(text, &address) != STATUS_OK || address.port == 0 ||
        address_is_any(&address) || (!links->anywhere && !address_is_loopback(&address))) {
        return false;
    }
    *out_address = address;
    return true;
}

void link_text_remote(const struct link *link, char out_text[ADDRESS_TEXT_LEN])
{
    struct sockaddr_storage name;
    int len = sizeof name;
    struct address address = {0};
    const uv_tcp_t *tcp = (const uv_tcp_t *)channel_stream(link->channel);
    if (uv_tcp_getpeername(tcp, (struct sockaddr *)&name, &len) != 0) {
        out_text[0] = '\0'; /* it is gone already */
        return;
    }
    if (name.ss_family == AF_INET6) {
        const struct sockaddr_in6 *v6 = (const struct sockaddr_in6 *)&name;
        address.v6 = !IN6_IS_ADDR_V4MAPPED(&v6->sin6_addr);
        size_t from = address.v6 ? 0 : sizeof v6->sin6_addr - sizeof(struct in_addr);
        memcpy(address.ip, &v6->sin6_addr.s6_addr[from], sizeof v6->sin6_addr - from);
        address.port = ntohs(v6->sin6_port);
    } else {
        const struct sockaddr_in *v4 = (const struct sockaddr_in *)&name;
        memcpy(address.ip, &v4->sin_addr, sizeof v4->sin_addr);
        address.port = ntohs(v4->sin_port);
    }
    address_format(&address, out_text);
}

void link_mark_dirty(struct link *link)
{
    if (!list_linked(&link->dirty)) {
        list_append(&link->links->dirty, &link->dirty);
    }
}

void link_drop_bulk(struct link *link)
{
    struct list *first;
    while ((first = list_pop(&link->bulk)) != nullptr) {
        link_free_bulk(link, CONTAINER_OF(first, struct bulk_frame, link));
    }
}

void link_free_bulk(struct link *link, struct bulk_frame *frame)
{
    link->bulk_len -= frame->len;
    if (frame->is_reply) {
        client_memory_remove(loop_client_memory(link->links->loop), CLIENT_USE_OUTPUT, frame->len);
    }
    free(frame);
}
