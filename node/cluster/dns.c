/* Host names: where this node is reached, and where members may be found (M13).
 *
 * Names are all that stays when every node of a cluster gets another address at once, so they are
 * looked up anew each time: in rounds, one name after the other, half a second apart, for as long
 * as this node's own name leads nowhere or no leader is known. A cluster that has a leader needs
 * no other names: its members tell each other where they are. Each goes on looking its own one up,
 * since a name server may say for a while where it was before.
 *
 * This node speaks with others only once it can say where it is reached. Where its own name can't
 * be looked up that is where it was last: a name server that is down must not keep a cluster from
 * coming back whose nodes are where they were. */
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "fsm/base/check.h"
#include "fsm/base/units.h"
#include "node/server/node_internal.h"

#define OWN      0u                /* place of this node's own name */
#define AGAIN_NS (500 * NS_PER_MS) /* between two rounds */
#define SAID_NS  (60 * NS_PER_S)   /* between two lines about one name */

/* Who moves greets everybody anew. A name that leads elsewhere each time must not cost all links
 * each time that one breaks. */
#define SETTLES_NS (10 * NS_PER_S)
#define CHECK_NS   (60 * NS_PER_S) /* from then on, between two looks at the own name */

static bool lacks_ipv6(void);
static bool same_endpoint(const struct endpoint *a, const struct endpoint *b);
static void on_timer(void *ctx, uint64_t now_ns);
static void on_found(void *ctx, const struct address *found, unsigned count, const char *why);
static void go_on(struct node *node);
static bool seeks_leader(const struct node *node);
static void wake(struct node *node, uint64_t at_ns);
static void try_all(struct node *node, struct node_name *name, const struct address *found,
                    unsigned count);
static void find_itself(struct node *node, const struct address *found, unsigned count);
static bool choose_own(const struct node *node, const struct address *found, unsigned count,
                       const struct address *present, struct address *out_address);
static void complain_unreachable(struct node *node, const struct address *first);
static bool move(struct node *node, const char *address);
static void complain(struct node *node, struct node_name *name, const char *why);

/* --- life */

void node_open_names(struct node *node)
{
    struct node_names *names = &node->names;
    names->resolver = resolver_create(node->loop, on_found, node);
    names->timer = loop_timer_create(node->loop, on_timer, node);
    names->at_ns = UINT64_MAX;
    names->count = 1;
    if (node->config.advertise[0] != '\0') {
        enum status st =
            endpoint_parse(slice_text(node->config.advertise), &names->items[OWN].endpoint);
        CHECK(st == STATUS_OK); /* the configuration was judged */
    }
    if (node->config.listen_both_families && lacks_ipv6()) {
        node->config.listen_both_families = false;
        (void)snprintf(node->config.listen, sizeof node->config.listen, "0.0.0.0:%u",
                       (unsigned)names->items[OWN].endpoint.address.port);
    }
}

/* The kernel was built or started without it, or a sandbox forbids the family. */
static bool lacks_ipv6(void)
{
    int fd = socket(AF_INET6, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd >= 0) {
        (void)close(fd);
    }
    return fd < 0;
}

void node_start_names(struct node *node)
{
    if (node_has_name(node)) {
        wake(node, loop_now_ns(node->loop));
    }
}

void node_close_names(struct node *node)
{
    loop_timer_destroy(node->names.timer);
    node->names.timer = NULL;
    resolver_close(node->names.resolver);
    node->names.resolver = NULL;
}

bool node_has_name(const struct node *node)
{
    return node->names.items[OWN].endpoint.name[0] != '\0';
}

/* --- seeds */

/* A list may be everybody's, and then has this node as well. */
void node_add_seed(struct node *node, const char *text)
{
    struct node_names *names = &node->names;
    struct endpoint endpoint;
    if (strcmp(text, links_address(node->links)) == 0 ||
        strcmp(text, node->config.advertise) == 0) {
        return;
    }
    if (endpoint_parse(slice_text(text), &endpoint) != STATUS_OK || endpoint.name[0] == '\0') {
        links_add_seed(node->links, text); /* which says what it can't use */
        return;
    }
    unsigned idx = OWN + 1;
    while (idx < names->count && !same_endpoint(&names->items[idx].endpoint, &endpoint)) {
        idx++;
    }
    if (idx == names->count && names->count < NODE_NAMES_MAX) {
        names->items[names->count++] = (struct node_name){.endpoint = endpoint};
        wake(node, loop_now_ns(node->loop));
    }
}

static bool same_endpoint(const struct endpoint *a, const struct endpoint *b)
{
    return strcmp(a->name, b->name) == 0 && address_equal(&a->address, &b->address);
}

void node_doubt_names(struct node *node)
{
    if (node_has_name(node) || node->names.count > OWN + 1) {
        wake(node, loop_now_ns(node->loop) + AGAIN_NS);
    }
}

/* --- rounds */

static void wake(struct node *node, uint64_t at_ns)
{
    struct node_names *names = &node->names;
    if (names->timer != NULL && at_ns < names->at_ns) {
        names->at_ns = at_ns;
        loop_timer_set(names->timer, at_ns);
    }
}

static void on_timer(void *ctx, uint64_t now_ns)
{
    struct node *node = ctx;
    node->names.at_ns = UINT64_MAX;
    if (resolver_is_busy(node->names.resolver)) {
        wake(node, now_ns + AGAIN_NS); /* what it has asked already may be out of date */
        return;
    }
    node->names.next = OWN;
    go_on(node);
}

static void go_on(struct node *node)
{
    struct node_names *names = &node->names;
    uint64_t now_ns = loop_now_ns(node->loop);
    bool seeks = seeks_leader(node);
    if (names->next == OWN && !node_has_name(node)) {
        names->next++;
    }
    if (names->next < names->count && (names->next == OWN || seeks)) {
        resolver_look_up(names->resolver, &names->items[names->next].endpoint);
    } else if ((seeks && names->count > OWN + 1) || (node_has_name(node) && !names->found_itself)) {
        wake(node, now_ns + AGAIN_NS);
    } else if (node_has_name(node)) {
        uint64_t settled_ns = names->moved_ns + SETTLES_NS;
        wake(node, now_ns < settled_ns ? settled_ns : now_ns + CHECK_NS);
    }
}

/* Without the token that it waits for it could say nothing to a leader. */
static bool seeks_leader(const struct node *node)
{
    struct dispatch_view known;
    dispatch_view(node->dispatch, &known);
    return known.leader_id == 0 && !node->awaits_token;
}

static void on_found(void *ctx, const struct address *found, unsigned count, const char *why)
{
    struct node *node = ctx;
    struct node_name *name = &node->names.items[node->names.next];
    if (node->phase != NODE_PHASE_RUNNING || node->failed) {
        return; /* whoever stops needs nobody any more */
    }
    if (count == 0) {
        complain(node, name, why);
    }
    if (node->names.next == OWN) {
        find_itself(node, found, count);
    } else {
        try_all(node, name, found, count);
    }
    node->names.next++;
    go_on(node);
}

static void try_all(struct node *node, struct node_name *name, const struct address *found,
                    unsigned count)
{
    for (unsigned i = 0; i < count; i++) {
        char text[ADDRESS_TEXT_LEN];
        address_format(&found[i], text);
        if (strcmp(text, links_address(node->links)) != 0 && !links_try_seed(node->links, text)) {
            complain(node, name, "it is not on loopback: needs TLS, or insecure_network");
        }
    }
}

/* --- this node */

static void find_itself(struct node *node, const struct address *found, unsigned count)
{
    if (node->names.found_itself && loop_now_ns(node->loop) - node->names.moved_ns < SETTLES_NS) {
        return;
    }
    struct address present;
    struct address chosen;
    char text[ADDRESS_TEXT_LEN];
    bool known = address_parse(slice_text(links_address(node->links)), &present) == STATUS_OK;
    node->names.found_itself = false;
    if (choose_own(node, found, count, known ? &present : NULL, &chosen)) {
        address_format(&chosen, text);
        node->names.found_itself = move(node, text);
    }
    if (count > 0 && !node->names.found_itself) {
        complain_unreachable(node, &found[0]);
    } else if (!known && !node->names.found_itself) {
        (void)move(node, node->peers.self_address);
    }
}

/* Where the choice of family was left to the node, IPv4 comes first: peers that listen on it alone
 * can't send datagrams over IPv6. And a name that stands for ::1 alone is no accident, as a host's
 * own name for 127.0.1.1 is. */
static bool choose_own(const struct node *node, const struct address *found, unsigned count,
                       const struct address *present, struct address *out_address)
{
    const struct address any_v4 = {0};
    struct address listen;
    enum status st = address_parse(slice_text(node->config.listen), &listen);
    CHECK(st == STATUS_OK);
    if (node->config.listen_both_families) {
        if (endpoint_choose(found, count, &any_v4, present, out_address)) {
            return true;
        }
        if (count == 1 && found[0].v6 && address_is_loopback(&found[0])) {
            listen = found[0];
        }
    }
    return endpoint_choose(found, count, &listen, present, out_address);
}

static void complain_unreachable(struct node *node, const struct address *first)
{
    char text[ADDRESS_TEXT_LEN];
    char why[ADDRESS_TEXT_LEN + CONFIG_ADDRESS_LEN_MAX + 128];
    address_format(first, text);
    (void)snprintf(why, sizeof why,
                   "no other node could reach this one there: the name stands for %s, and this "
                   "node listens on %s; change the name or --listen",
                   text, node->config.listen);
    complain(node, &node->names.items[OWN], why);
}

/* False: where this node may not be reached. */
static bool move(struct node *node, const char *address)
{
    if (strcmp(address, links_address(node->links)) == 0) {
        return true;
    }
    if (!links_move(node->links, address)) {
        return false;
    }
    LOG_EVENT(node->log, LOG_LEVEL_INFO, "reached_at", log_text("name", node->config.advertise),
              log_text("address", links_address(node->links)));
    node->names.moved_ns = loop_now_ns(node->loop);
    node->peers_unsaved = true;
    node_announce_self(node);
    return true;
}

static void complain(struct node *node, struct node_name *name, const char *why)
{
    uint64_t now_ns = loop_now_ns(node->loop);
    if (name->said_ns == 0 || now_ns - name->said_ns >= SAID_NS) {
        name->said_ns = now_ns;
        LOG_EVENT(node->log, LOG_LEVEL_WARN, "name_unresolved",
                  log_text("name", name->endpoint.name), log_text("why", why));
    }
}
