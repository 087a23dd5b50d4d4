/* Every event wakes the timer, whose callback carries out all effects at once for the input of a
 * whole loop turn. */
#include "node/net/gossip/gossip.h"

#include <arpa/inet.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <uv.h>

#include "fsm/base/alloc.h"
#include "node/os/address.h"
#include "node/os/close_on_fork.h"
#include "node/os/nonlocal_bind.h"

#define DATAGRAM_LEN_MAX (PACKET_LEN_MAX + SEAL_OVERHEAD)

struct gossip {
    struct loop *loop;
    struct gossip_callbacks callbacks;
    uv_udp_t socket;
    struct loop_timer *timer;
    /* The state of the SWIM membership protocol. NULL before gossip_begin(), as is `seal`, the
     * encryption state. */
    struct swim *swim;
    struct seal *seal;
    const struct timeouts *timeouts;
    uint64_t self_id;
    /* True if the socket is bound to [::], so IPv4 destinations must be written as IPv4-mapped IPv6
     * addresses. */
    bool dual_stack;
    bool has_key;
    struct buf output; /* the datagram being sent */
    /* The datagram being received. The extra byte reveals one that is too long to be gossip. */
    uint8_t input[DATAGRAM_LEN_MAX + 1];
    struct gossip_stats stats;
    void (*on_closed)(void *ctx);
    void *closed_ctx;
};

static void on_timer(void *ctx, uint64_t now_ns);
static void on_datagram(uv_udp_t *socket, ssize_t len, const uv_buf_t *bytes,
                        const struct sockaddr *from, unsigned flags);

static bool socket_name(const char *text, bool dual_stack, struct sockaddr_storage *out_name)
{
    struct address address;
    char ip[INET6_ADDRSTRLEN];
    if (address_parse(slice_text(text), &address) != STATUS_OK || address.port == 0) {
        return false;
    }
    if (dual_stack && !address.v6) {
        struct address mapped = {.v6 = true, .ip = {[10] = 0xff, 0xff}, .port = address.port};
        memcpy(&mapped.ip[12], address.ip, sizeof(struct in_addr));
        address = mapped;
    }
    if (inet_ntop(address.v6 ? AF_INET6 : AF_INET, address.ip, ip, sizeof ip) == nullptr) {
        return false;
    }
    return address.v6 ? uv_ip6_addr(ip, address.port, (struct sockaddr_in6 *)(void *)out_name) == 0
                      : uv_ip4_addr(ip, address.port, (struct sockaddr_in *)(void *)out_name) == 0;
}

/* --- opening and closing ---------------------------------------------------------------------- */

static void on_room(uv_handle_t *handle, size_t, uv_buf_t *out_bytes)
{
    struct gossip *gossip = handle->data;
    *out_bytes = uv_buf_init((char *)gossip->input, sizeof gossip->input);
}

/* Opens an IPv6 socket that also accepts IPv4. libuv does this for TCP, but leaves UDP to the
 * machine's net.ipv6.bindv6only. */
static int open_dual_stack(uv_udp_t *handle)
{
    int off = 0;
    int fd = socket(AF_INET6, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    if (fd < 0) {
        return uv_translate_sys_error(errno);
    }
    (void)setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &off, sizeof off);
    int code = uv_udp_open(handle, fd);
    if (code != 0) {
        (void)close(fd);
        return code;
    }
    (void)setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &off, sizeof off); /* uv_udp_open sets it */
    return 0;
}

static enum status open_socket(struct gossip *gossip, const char *listen, char *out_why)
{
    struct sockaddr_storage name = {0};
    CHECK(uv_udp_init(loop_uv(gossip->loop), &gossip->socket) == 0);
    gossip->socket.data = gossip;
    if (!socket_name(listen, false, &name)) {
        (void)snprintf(out_why, GOSSIP_WHY_LEN, "%.80s: " ADDRESS_RULE, listen);
        return STATUS_INVALID;
    }
    const struct sockaddr_in6 *v6 = (const struct sockaddr_in6 *)(const void *)&name;
    gossip->dual_stack = name.ss_family == AF_INET6 && IN6_IS_ADDR_UNSPECIFIED(&v6->sin6_addr);
    int code = gossip->dual_stack ? open_dual_stack(&gossip->socket) : 0;
    if (code == 0) {
        code = uv_udp_bind(&gossip->socket, (const struct sockaddr *)&name, 0);
    }
    if (nonlocal_bind_allow_retry((const uv_handle_t *)&gossip->socket, code)) {
        code = uv_udp_bind(&gossip->socket, (const struct sockaddr *)&name, 0);
    }
    if (code == 0) {
        code = uv_udp_recv_start(&gossip->socket, on_room, on_datagram);
    }
    if (code != 0) {
        (void)snprintf(out_why, GOSSIP_WHY_LEN, "%.80s, UDP: %s", listen, uv_strerror(code));
        return code == UV_EADDRINUSE ? STATUS_IN_USE : STATUS_IO;
    }
    close_on_fork_add_handle((const uv_handle_t *)&gossip->socket);
    return STATUS_OK;
}

enum status gossip_open(struct loop *loop, const char *listen,
                        const struct gossip_callbacks *callbacks, char *out_why,
                        struct gossip **out_gossip)
{
    struct gossip *gossip = xcalloc(1, sizeof *gossip);
    gossip->loop = loop;
    gossip->callbacks = *callbacks;
    buf_init(&gossip->output, DATAGRAM_LEN_MAX);
    gossip->timer = loop_timer_create(loop, on_timer, gossip);
    enum status status = open_socket(gossip, listen, out_why);
    if (status != STATUS_OK) {
        gossip_close(gossip, nullptr, nullptr);
        return status;
    }
    *out_gossip = gossip;
    return STATUS_OK;
}

void gossip_begin(struct gossip *gossip, const struct gossip_options *options)
{
    CHECK(gossip->swim == nullptr && options->boot_counter > 0);
    gossip->seal = seal_create(options->identity, options->self_id, options->boot_counter);
    CHECK(gossip->seal != nullptr);
    gossip->timeouts = options->timeouts;
    gossip->self_id = options->self_id;
    struct swim_config config = {
        .self_id = options->self_id,
        .incarnation = options->boot_counter * SWIM_INCARNATIONS,
        .about = options->about,
        .seed = options->seed,
    };
    gossip->swim = swim_create(&config, loop_now_ns(gossip->loop));
    loop_timer_set(gossip->timer, 0);
}

void gossip_end(struct gossip *gossip)
{
    loop_timer_set(gossip->timer, UINT64_MAX);
    swim_destroy(gossip->swim);
    seal_destroy(gossip->seal);
    gossip->swim = nullptr;
    gossip->seal = nullptr;
    gossip->has_key = false;
}

static void on_socket_closed(uv_handle_t *handle)
{
    struct gossip *gossip = handle->data;
    void (*cb)(void *ctx) = gossip->on_closed;
    void *ctx = gossip->closed_ctx;
    swim_destroy(gossip->swim);
    seal_destroy(gossip->seal);
    buf_deinit(&gossip->output);
    free(gossip);
    if (cb != nullptr) {
        cb(ctx);
    }
}

void gossip_close(struct gossip *gossip, void (*cb)(void *ctx), void *ctx)
{
    gossip->on_closed = cb;
    gossip->closed_ctx = ctx;
    loop_timer_destroy(gossip->timer);
    close_on_fork_close_handle((uv_handle_t *)&gossip->socket, on_socket_closed);
}

/* --- packets ---------------------------------------------------------------------------------- */

static void on_datagram(uv_udp_t *socket, ssize_t len, const uv_buf_t *bytes,
                        const struct sockaddr *from, unsigned flags)
{
    struct gossip *gossip = socket->data;
    if (len <= 0 || from == nullptr) {
        return; /* nothing more to read, or an error of something that was sent */
    }
    if (gossip->seal == nullptr) {
        gossip->stats.foreign++;
        return;
    }
    struct slice datagram = slice_from(bytes->base, (size_t)len);
    bool whole = (flags & UV_UDP_PARTIAL) == 0 && datagram.len <= DATAGRAM_LEN_MAX;
    uint64_t from_id = 0;
    struct slice packet;
    uint32_t mark = 0;
    switch (whole ? seal_read(gossip->seal, datagram, &from_id, &packet, &mark)
                  : SEAL_VERDICT_FOREIGN) {
    case SEAL_VERDICT_OK:
        gossip->stats.received++;
        swim_receive(gossip->swim, from_id, packet, loop_now_ns(gossip->loop));
        loop_timer_set(gossip->timer, 0);
        break;
    case SEAL_VERDICT_FOREIGN:
        gossip->stats.foreign++;
        gossip->stats.foreign_mark = mark;
        break;
    case SEAL_VERDICT_FORGED:
        gossip->stats.forged++;
        break;
    case SEAL_VERDICT_REPLAYED:
        gossip->stats.replayed++;
        break;
    }
}

static void send_packet(struct gossip *gossip, const struct swim_member *to, struct slice packet)
{
    struct sockaddr_storage name = {0};
    bool sent = false;
    if (gossip->has_key && socket_name(to->about.address, gossip->dual_stack, &name)) {
        buf_clear(&gossip->output);
        seal_write(gossip->seal, to->id, packet, &gossip->output);
        CHECK(!buf_overflown(&gossip->output));
        uv_buf_t bytes = uv_buf_init((char *)gossip->output.base, (unsigned)gossip->output.len);
        sent = uv_udp_try_send(&gossip->socket, &bytes, 1, (const struct sockaddr *)&name) >= 0;
    }
    gossip->stats.sent += sent ? 1 : 0;
    gossip->stats.unsent += sent ? 0 : 1;
}

static void on_timer(void *ctx, uint64_t now_ns)
{
    struct gossip *gossip = ctx;
    struct swim_effect effect;
    if (gossip->timeouts != nullptr) {
        swim_set_timeout(gossip->swim, timeouts_ns(gossip->timeouts, TIMEOUT_ANSWER));
    }
    swim_tick(gossip->swim, now_ns);
    /* After a twin of this node has sent packets, the others take ours for replays. The twin's boot
     * counter shows in the incarnation with which this node has refuted it. */
    uint64_t incarnation = swim_find(gossip->swim, gossip->self_id)->incarnation;
    seal_raise_boot_counter(gossip->seal, incarnation / SWIM_INCARNATIONS);
    while (swim_next_effect(gossip->swim, now_ns, &effect)) {
        switch (effect.kind) {
        case SWIM_EFFECT_KIND_SEND:
            send_packet(gossip, effect.member, effect.bytes);
            break;
        case SWIM_EFFECT_KIND_EXCHANGE:
            gossip->callbacks.on_exchange(gossip->callbacks.ctx, effect.member->id);
            break;
        case SWIM_EFFECT_KIND_CHANGED:
            gossip->callbacks.on_changed(gossip->callbacks.ctx, effect.member);
            break;
        }
    }
    loop_timer_set(gossip->timer, swim_next_timer_ns(gossip->swim));
}

/* --- what the owner tells and asks ------------------------------------------------------------ */

void gossip_set_identity(struct gossip *gossip, const struct cluster_identity *identity)
{
    seal_set_identity(gossip->seal, identity);
}

void gossip_set_about(struct gossip *gossip, const struct member_about *about)
{
    swim_set_about(gossip->swim, about);
    loop_timer_set(gossip->timer, 0);
}

void gossip_set_keys(struct gossip *gossip, const struct seal_key *keys, unsigned count)
{
    gossip->has_key = count > 0;
    seal_set_keys(gossip->seal, keys, count);
}

void gossip_know(struct gossip *gossip, uint64_t id, const struct member_about *about,
                 uint32_t gone_s)
{
    swim_know(gossip->swim, id, about, gone_s, loop_now_ns(gossip->loop));
    loop_timer_set(gossip->timer, 0);
}

void gossip_link(struct gossip *gossip, uint64_t id, enum swim_link link)
{
    swim_link(gossip->swim, id, link);
    loop_timer_set(gossip->timer, 0);
}

void gossip_probe(struct gossip *gossip, uint64_t id)
{
    swim_probe(gossip->swim, id, loop_now_ns(gossip->loop));
    loop_timer_set(gossip->timer, 0);
}

void gossip_write_table(struct gossip *gossip, struct buf *out)
{
    swim_write_table(gossip->swim, loop_now_ns(gossip->loop), out);
}

void gossip_read_table(struct gossip *gossip, uint64_t from_id, struct slice table)
{
    swim_read_table(gossip->swim, from_id, table, loop_now_ns(gossip->loop));
    loop_timer_set(gossip->timer, 0);
}

const struct swim *gossip_swim(const struct gossip *gossip)
{
    return gossip->swim;
}

void gossip_stats(const struct gossip *gossip, struct gossip_stats *out_stats)
{
    *out_stats = gossip->stats;
}
