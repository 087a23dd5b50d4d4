/* Opens connections between nodes: listens, accepts, and dials peers and seeds when they are due.
 * link.c manages a connection from then on. */
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#include "fsm/base/alloc.h"
#include "fsm/base/check.h"
#include "fsm/base/units.h"
#include "node/net/link/link_internal.h"
#include "node/os/close_on_fork.h"
#include "node/os/nonlocal_bind.h"

#define WHY_LEN             256u
#define HELLO_NS            (5000 * NS_PER_MS) /* handshake timeout of an accepted connection */
#define UNAUTHENTICATED_MAX 64u
#define NOTSENT_LEN         (128u * 1024u)

/* The most connections accepted in one loop turn. Before version 1.45 libuv accepts until the
 * backlog is empty, which in a storm of connections it never is. This is well below
 * UNAUTHENTICATED_MAX, so that connections which close at once displace no peer's handshake. */
#define TURN_ACCEPTS 16u

/* A node without a link has measured no delay, so its timeouts know nothing of a peer's distance.
 * After this many failures, a dial therefore also waits through what would be its back-off, and
 * gives its handshake HELLO_NS. Every handshake gets further time for its round trips, each as long
 * as the connection took. */
#define SHORT_DIALS_MAX 3u
#define HANDSHAKE_TRIPS 3u

/* This node checks repeatedly whether another process runs with its node id. The pause between two
 * checks is its uptime divided by this number, kept between PROBE_NS_MIN and PROBE_NS_MAX. */
#define PROBE_PART   4u
#define PROBE_NS_MIN (250 * NS_PER_MS)
#define PROBE_NS_MAX (10 * NS_PER_S)

static enum status refuse_open(char *out_why, enum status status, const char *what,
                               const char *why);
static void on_connection(uv_stream_t *server, int st);
static void accept_link(struct links *links);
static void on_connect(uv_connect_t *connect, int st);
static struct link *create_link(struct links *links, enum link_state state, struct tls *tls);
static void set_socket_options(struct link *link);
static void drop_oldest_unauthenticated(struct links *links);
static bool find_descriptor(struct links *links, const char *address, bool dialled);
static bool mute(const struct links *links, const struct tls *tls);
static bool is_gone(const struct links *links, const struct link_target *target);

enum status links_set_addresses(struct links *links, const struct link_config *config,
                                struct address *out_listen, char *out_why)
{
    if (address_parse(slice_text(config->listen), out_listen) != STATUS_OK) {
        return refuse_open(out_why, STATUS_INVALID, config->listen, ADDRESS_RULE);
    }
    if (!links->anywhere && !address_is_loopback(out_listen)) {
        return refuse_open(out_why, STATUS_INVALID, config->listen,
                           "is not a loopback address: needs insecure_network");
    }
    if (config->moves) {
        return STATUS_OK;
    }
    struct address advertised = *out_listen;
    if (config->advertise != nullptr && config->advertise[0] != '\0' &&
        !links_address_fine(links, slice_text(config->advertise), &advertised)) {
        return refuse_open(out_why, STATUS_INVALID, config->advertise,
                           "is not an address that other nodes can connect to");
    }
    if (address_is_any(&advertised)) {
        return refuse_open(out_why, STATUS_INVALID, config->listen,
                           "needs an address to advertise");
    }
    address_format(&advertised, links->address);
    return STATUS_OK;
}

enum status links_bind_server(struct links *links, const struct address *address, char *out_why)
{
    struct sockaddr_storage name;
    int name_len = sizeof name;
    link_socket_address(address, &name);
    CHECK(uv_tcp_init(loop_uv(links->loop), &links->server) == 0);
    links->server.data = links;
    links->server_open = true;
    char text[ADDRESS_TEXT_LEN];
    address_format(address, text);
    int st = uv_tcp_bind(&links->server, (const struct sockaddr *)&name, 0);
    if (nonlocal_bind_allow_retry((const uv_handle_t *)&links->server, st)) {
        st = uv_tcp_bind(&links->server, (const struct sockaddr *)&name, 0);
    }
    if (st == 0) {
        st = uv_listen((uv_stream_t *)&links->server, 128, on_connection);
    }
    if (st == 0) {
        st = uv_tcp_getsockname(&links->server, (struct sockaddr *)&name, &name_len);
    }
    if (st != 0) {
        return refuse_open(out_why, st == UV_EADDRINUSE ? STATUS_IN_USE : STATUS_IO, text,
                           uv_strerror(st));
    }
    close_on_fork_add_handle((const uv_handle_t *)&links->server);
    /* If port 0 was configured, advertise the port that the kernel chose. */
    struct address known;
    if (address_parse(slice_text(links->address), &known) == STATUS_OK && known.port == 0) {
        known.port = ntohs(address->v6 ? ((const struct sockaddr_in6 *)&name)->sin6_port
                                       : ((const struct sockaddr_in *)&name)->sin_port);
        address_format(&known, links->address);
    }
    return STATUS_OK;
}

void links_resume_accepting(struct links *links)
{
    bool waits = links->turn_accepts > TURN_ACCEPTS;
    links->turn_accepts = 0;
    if (waits && !links->closing) {
        accept_link(links);
    }
}

void links_step_targets(struct links *links, uint64_t now_ns)
{
    struct link_targets *targets = &links->targets;
    link_targets_forget_tried(targets, now_ns);
    for (unsigned i = 0; i < targets->peer_count + targets->seed_count; i++) {
        struct link_target *target =
            i < targets->peer_count ? targets->peers[i] : targets->seeds[i - targets->peer_count];
        bool known = target->id == 0 || links->self.node_id != 0 || links_joining(links);
        bool done = target->need == LINK_NEED_NONE || (target->up != nullptr && target->reached);
        if (!known || mute(links, links->tls) || done || target->dial != nullptr) {
            continue;
        }
        if (target->dial_at_ns <= now_ns && is_gone(links, target)) {
            link_target_failed(target, true, &links->rng, now_ns);
        } else if (target->dial_at_ns <= now_ns) {
            links_dial(links, target, now_ns);
        }
        if (target->dial != nullptr) {
            links_wake(links, target->dial->deadline_ns);
        } else {
            links_wake(links, target->dial_at_ns);
        }
    }
}

void links_step_twin_probe(struct links *links, uint64_t now_ns)
{
    struct link_target *probe = &links->twin_probe;
    if (!probe->wanted || probe->dial != nullptr) {
        return;
    }
    if (links->twin_probe_at_ns <= now_ns) {
        uint64_t pause_ns = max_u64(links_uptime_ns(links) / PROBE_PART, PROBE_NS_MIN);
        links->twin_probe_at_ns = now_ns + min_u64(pause_ns, PROBE_NS_MAX);
        links_dial(links, probe, now_ns);
    }
    links_wake(links, probe->dial != nullptr ? probe->dial->deadline_ns : links->twin_probe_at_ns);
}

static enum status refuse_open(char *out_why, enum status status, const char *what, const char *why)
{
    (void)snprintf(out_why, WHY_LEN, "%.80s: %s", what, why);
    return status;
}

/* libuv holds a connection that is not accepted here, and offers no other until it is. */
static void on_connection(uv_stream_t *server, int st)
{
    struct links *links = server->data;
    if (st == 0 && !links->closing && ++links->turn_accepts <= TURN_ACCEPTS) {
        accept_link(links);
    }
}

static void accept_link(struct links *links)
{
    if (links->unauthenticated_count >= UNAUTHENTICATED_MAX) {
        drop_oldest_unauthenticated(links);
    }
    bool room = find_descriptor(links, "", false);
    bool anonymous = links->uses_tls && links->tls == nullptr;
    if (anonymous && links->anonymous_tls == nullptr) {
        links->anonymous_tls = tls_create_anonymous();
    }
    struct tls *tls = anonymous ? links->anonymous_tls : links->tls;
    struct link *link = create_link(links, LINK_STATE_EXPECTING, tls);
    if (anonymous) {
        channel_allow_plaintext(
            link->channel); /* link_on_handshake_frame() reads the claim, and refuses */
    }
    if (links->has_secret) {
        channel_use_secret(link->channel, &links->secret);
    }
    list_append(&links->unauthenticated, &link->unauthenticated_link);
    links->unauthenticated_count++;
    if (uv_accept((uv_stream_t *)&links->server, channel_stream(link->channel)) != 0) {
        link_close(link, false);
        return;
    }
    links->stats.accepted++;
    if (!room || mute(links, tls)) {
        link_close(link, false);
        return;
    }
    set_socket_options(link);
    link->deadline_ns =
        loop_now_ns(links->loop) + max_u64(HELLO_NS, timeouts_ns(links->timeouts, TIMEOUT_WELCOME));
    links_wake(links, link->deadline_ns);
    channel_start(link->channel);
}

/* Closes the oldest unauthenticated connection. It has had the most time for its handshake, and a
 * real peer needs only one round trip. */
static void drop_oldest_unauthenticated(struct links *links)
{
    struct list *oldest = list_first(&links->unauthenticated);
    links->stats.refused++;
    link_close(CONTAINER_OF(oldest, struct link, unauthenticated_link), false);
}

/* Returns true if one more connection fits the limit, closing an unauthenticated one if necessary.
 * Otherwise calls on_refused and returns false. */
static bool find_descriptor(struct links *links, const char *address, bool dialled)
{
    if (links->connection_count >= links->connections_max && links->unauthenticated_count > 0) {
        drop_oldest_unauthenticated(links);
    }
    if (links->connection_count < links->connections_max) {
        return true;
    }
    char why[WHY_LEN];
    (void)snprintf(why, sizeof why,
                   "the limit of open files leaves room for %u connections with other nodes, and "
                   "all are in use: raise it (ulimit -n) and restart this node",
                   (unsigned)links->connections_max);
    links->stats.refused++;
    links->callbacks.on_refused(links->callbacks.ctx, address, why, dialled);
    return false;
}

static struct link *create_link(struct links *links, enum link_state state, struct tls *tls)
{
    struct link *link = xcalloc(1, sizeof *link);
    link->links = links;
    link->state = state;
    list_init(&link->link);
    list_init(&link->dirty);
    list_init(&link->unauthenticated_link);
    list_init(&link->bulk);
    list_append(&links->all, &link->link);
    links->connection_count++;
    link->dialled = state == LINK_STATE_DIALLING;
    link->channel = channel_create(&links->pool, tls, link->dialled, &link_conn_callbacks, link);
    if (!links->uses_tls) {
        channel_allow_plaintext(link->channel);
    }
    channel_pace(link->channel, &links->pacer);
    return link;
}

/* Sets the link's TCP options. Failures are ignored, since the socket works without them. */
static void set_socket_options(struct link *link)
{
    uv_tcp_t *tcp = (uv_tcp_t *)channel_stream(link->channel);
    uv_os_fd_t fd;
    (void)uv_tcp_nodelay(tcp, 1);
    (void)uv_tcp_keepalive(tcp, 1, 1);
    if (uv_fileno((const uv_handle_t *)tcp, &fd) == 0) {
        unsigned dead_ms =
            (unsigned)ns_to_ms_floor(timeouts_longest_ns(link->links->timeouts, TIMEOUT_DEAD));
        unsigned notsent_len = NOTSENT_LEN;
        (void)setsockopt(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &dead_ms, sizeof dead_ms);
        (void)setsockopt(fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, &notsent_len, sizeof notsent_len);
    }
}

void links_dial(struct links *links, struct link_target *target, uint64_t now_ns)
{
    if (!find_descriptor(links, target->text, true)) {
        link_target_failed(target, true, &links->rng, now_ns);
        return;
    }
    /* A probe uses TLS if the link does: a plaintext node may be linked with a TLS node. */
    bool uses_tls =
        links->uses_tls || (target->up != nullptr && channel_uses_tls(target->up->channel));
    struct link *link = create_link(links, LINK_STATE_DIALLING, uses_tls ? links->tls : nullptr);
    struct sockaddr_storage name;
    link->target = target;
    link->probes = target->up != nullptr;
    link->asks = link->probes || link_is_twin_probe(link) || (target->once && !target->wanted);
    link->claims = !link->probes && !link_is_twin_probe(link) &&
                   links->callbacks.claims_peer != nullptr &&
                   links->callbacks.claims_peer(links->callbacks.ctx, target->id);
    if (link->claims) {
        channel_claim(link->channel, links->self.identity.id);
    }
    link->address = target->address;
    link->dialled_ns = now_ns;
    link->overtime_ns = target->failures >= SHORT_DIALS_MAX ? ms_to_ns(LINK_RETRY_MS_MAX) : 0;
    link->deadline_ns = now_ns + timeouts_ns(links->timeouts, TIMEOUT_CONNECT) + link->overtime_ns;
    link->connect.data = link;
    target->dial = link;
    links->stats.dialled++;
    link_socket_address(&target->address, &name);
    if (uv_tcp_connect(&link->connect, (uv_tcp_t *)channel_stream(link->channel),
                       (const struct sockaddr *)&name, on_connect) != 0) {
        link_close(link, false);
    }
}

static void on_connect(uv_connect_t *connect, int st)
{
    struct link *link = connect->data;
    struct links *links = link->links;
    if (link->state == LINK_STATE_CLOSED) {
        return;
    }
    bool needless = link->target == nullptr || (link->target->up != nullptr) != link->probes;
    if (st == UV_ECONNREFUSED && !needless) {
        link->target->port_closed_ns = loop_now_ns(links->loop);
    }
    if (st != 0 || needless) {
        link_close(link, false);
        return;
    }
    set_socket_options(link);
    bool waits_long = links_joining(links) || link->target->failures >= SHORT_DIALS_MAX;
    uint64_t trip_ns = loop_now_ns(links->loop) - link->dialled_ns;
    uint64_t wait_ns = timeouts_ns(links->timeouts, TIMEOUT_WELCOME) + HANDSHAKE_TRIPS * trip_ns;
    link->deadline_ns = loop_now_ns(links->loop) + max_u64(wait_ns, waits_long ? HELLO_NS : 0);
    link_move(link, LINK_STATE_HANDSHAKE);
    link_send_hello(link);
    channel_start(link->channel);
}

/* Returns true if the target's address now belongs to another linked peer or to this node, so it
 * must not be dialled. A target whose link is up is still dialled to check its address, even if
 * another peer has the same one: that check does the other peer no harm, and shows which of the two
 * is really there. */
static bool is_gone(const struct links *links, const struct link_target *target)
{
    return (target->up == nullptr && link_targets_taken(&links->targets, target)) ||
           (target->id != 0 && strcmp(target->text, links_address(links)) == 0);
}

/* Returns true if this node must neither dial nor accept: links_hold() has suspended networking,
 * TLS is required but `tls` is NULL, or the node does not know its advertised address. */
static bool mute(const struct links *links, const struct tls *tls)
{
    return links->held || (links->uses_tls && tls == nullptr) || links->address[0] == '\0';
}

void link_socket_address(const struct address *address, struct sockaddr_storage *out_name)
{
    memset(out_name, 0, sizeof *out_name);
    if (address->v6) {
        struct sockaddr_in6 name = {.sin6_family = AF_INET6, .sin6_port = htons(address->port)};
        memcpy(&name.sin6_addr, address->ip, sizeof name.sin6_addr);
        memcpy(out_name, &name, sizeof name);
    } else {
        struct sockaddr_in name = {.sin_family = AF_INET, .sin_port = htons(address->port)};
        memcpy(&name.sin_addr, address->ip, sizeof name.sin_addr);
        memcpy(out_name, &name, sizeof name);
    }
}
