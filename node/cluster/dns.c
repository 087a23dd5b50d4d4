/* Resolves this node's own host name and those of the seeds.
 *
 * When all nodes of a cluster get new addresses at once, only their names stay the same, so results
 * are never cached. The names are resolved one after the other, in rounds half a second apart,
 * while this node's own name does not resolve or no leader is known. A cluster with a leader needs
 * no seeds, since its members exchange their addresses. Each node keeps resolving its own name,
 * because a name server may return the old address for a while. For the same reason a node with
 * --bootstrap-expect keeps resolving its list, at growing intervals, to know whether it is on it.
 *
 * A voter or standby that misses another one also resolves the seeds: that member may have been
 * emptied and moved, and must be claimed before it bootstraps (formation/member_claims.h).
 *
 * This node talks to peers only once it has an address to advertise. If its own name gives none
 * that peers could reach, it uses its last address, unless that is plainly out of date. So neither
 * a failed name server nor a new line in /etc/hosts can keep a cluster from restarting at unchanged
 * addresses. */
#include "node/cluster/dns.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "fsm/base/alloc.h"
#include "fsm/base/check.h"
#include "fsm/base/units.h"
#include "node/os/resolver.h"

/* The index of this node's own host name in the array of names to resolve (`items` of struct
 * dns). */
#define OWN      0u
#define AGAIN_NS (500 * NS_PER_MS) /* pause between two rounds of lookups */
/* The interval between two warnings that the same host name does not resolve. */
#define SAID_NS (60 * NS_PER_S)

/* After its advertised address has changed, the node keeps the new one for this long. A change
 * repeats the handshake on every link, so a name that resolves differently each time must not cost
 * all links whenever one breaks. */
#define SETTLES_NS (10 * NS_PER_S)
/* The longest interval between routine lookups of this node's own host name, and of the host names
 * of --join that may lead to this node. */
#define CHECK_NS (60 * NS_PER_S)

/* The most host names to resolve: this node's own, those of --join, and those of a join token. */
#define NAMES_MAX (1u + 2u * CONFIG_JOIN_MAX)

struct host_name {
    struct endpoint endpoint;
    uint64_t said_ns;            /* when this name was last logged as unresolved; 0: never */
    bool is_self;                /* the name's last lookup gave this node's own address */
    char why[LOG_VALUE_LEN_MAX]; /* why the name's last lookup was of no use; else empty */
};

struct dns {
    struct context *context;
    struct address_book *book;
    struct dns_callbacks callbacks;
    struct resolver *resolver; /* NULL after dns_close() */
    struct loop_timer *timer;
    uint64_t at_ns; /* when the timer is due; UINT64_MAX: it is off */
    /* The names to resolve. The first is this node's own, and is empty if it has none. */
    struct host_name items[NAMES_MAX];
    unsigned count;
    unsigned next;     /* index of the next name to resolve in this round */
    bool found_itself; /* the last lookup of this node's name gave a usable address */
    uint64_t moved_ns; /* when the advertised address last changed */
    /* True if an address of --join or of the join token is literally this node's address or
     * advertised name, so that no lookup is needed to find this node in the list. */
    bool listed_as_given;
    /* When to resolve the host names of --join again, even if a leader is known, to check whether
     * one of them leads to this node. */
    uint64_t list_due_ns;
};

static bool lacks_ipv6(void);
static bool same_endpoint(const struct endpoint *a, const struct endpoint *b);
static void wake(struct dns *dns, uint64_t at_ns);
static void on_timer(void *ctx, uint64_t now_ns);
static void go_on(struct dns *dns);
static bool seeks_leader(const struct dns *dns);
static bool dials_names(const struct dns *dns);
static bool has_list(const struct dns *dns);
static void report_listed(const struct dns *dns);
static void on_found(void *ctx, const struct address *found, unsigned count, const char *why);
static void try_all(struct dns *dns, struct host_name *name, const struct address *found,
                    unsigned count);
static void find_itself(struct dns *dns, const struct address *found, unsigned count);
static bool may_be_current(const struct dns *dns, const char *last);
static bool choose_own(const struct dns *dns, const struct address *found, unsigned count,
                       const struct address *present, struct address *out_address);
static void complain_unreachable(struct dns *dns, const struct address *first);
static bool move(struct dns *dns, const char *address);
static void complain(struct dns *dns, struct host_name *name, const char *why);

/* --- lifecycle */

struct dns *dns_create(struct context *context, struct address_book *book,
                       const struct dns_callbacks *callbacks)
{
    struct dns *dns = xmalloc(sizeof *dns);
    *dns = (struct dns){.context = context, .book = book, .callbacks = *callbacks};
    dns->resolver = resolver_create(context->loop, on_found, dns);
    dns->timer = loop_timer_create(context->loop, on_timer, dns);
    dns->at_ns = UINT64_MAX;
    dns->count = 1;
    if (context->config.advertise[0] != '\0') {
        enum status st =
            endpoint_parse(slice_text(context->config.advertise), &dns->items[OWN].endpoint);
        CHECK(st == STATUS_OK); /* the configuration was validated */
    }
    if (context->config.listen_both_families && lacks_ipv6()) {
        context->config.listen_both_families = false;
        (void)snprintf(context->config.listen, sizeof context->config.listen, "0.0.0.0:%u",
                       (unsigned)dns->items[OWN].endpoint.address.port);
    }
    return dns;
}

void dns_destroy(struct dns *dns)
{
    CHECK(dns->resolver == nullptr);
    free(dns);
}

/* Returns true if IPv6 is unavailable: the kernel was built or started without it, or a sandbox
 * forbids it. */
static bool lacks_ipv6(void)
{
    int fd = socket(AF_INET6, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd >= 0) {
        (void)close(fd);
    }
    return fd < 0;
}

void dns_start(struct dns *dns)
{
    if (dns_has_own_name(dns)) {
        wake(dns, loop_now_ns(dns->context->loop));
    }
}

void dns_close(struct dns *dns)
{
    loop_timer_destroy(dns->timer);
    dns->timer = nullptr;
    resolver_close(dns->resolver);
    dns->resolver = nullptr;
}

bool dns_has_own_name(const struct dns *dns)
{
    return dns->items[OWN].endpoint.name[0] != '\0';
}

const char *dns_why_unresolved(const struct dns *dns, const char **out_name, bool *out_is_own)
{
    unsigned count = seeks_leader(dns) ? dns->count : OWN + 1;
    for (unsigned idx = OWN; idx < count; idx++) {
        if (dns->items[idx].why[0] != '\0') {
            *out_name = dns->items[idx].endpoint.name;
            *out_is_own = idx == OWN;
            return dns->items[idx].why;
        }
    }
    return nullptr;
}

/* --- seeds */

/* Adds HOST:PORT as a seed: an address at which this node looks for its cluster. This node's own
 * address is not dialled; it may appear because all nodes can share one list of seeds. */
void dns_add_seed(struct dns *dns, const char *text)
{
    struct endpoint endpoint;
    bool parsed = endpoint_parse(slice_text(text), &endpoint) == STATUS_OK;
    char canonical[ADDRESS_TEXT_LEN];
    bool literal = parsed && endpoint.name[0] == '\0';
    if (literal) {
        address_format(&endpoint.address, canonical);
    }
    if (strcmp(literal ? canonical : text, links_address(dns->context->links)) == 0 ||
        strcmp(text, dns->context->config.advertise) == 0) {
        dns->listed_as_given = true;
        report_listed(dns);
        return;
    }
    if (!parsed || literal) {
        links_add_seed(dns->context->links, text); /* the links report an unusable address */
        return;
    }
    unsigned idx = OWN + 1;
    while (idx < dns->count && !same_endpoint(&dns->items[idx].endpoint, &endpoint)) {
        idx++;
    }
    if (idx == dns->count && dns->count < NAMES_MAX) {
        dns->items[dns->count++] = (struct host_name){.endpoint = endpoint};
        wake(dns, loop_now_ns(dns->context->loop));
    }
}

static bool same_endpoint(const struct endpoint *a, const struct endpoint *b)
{
    return strcmp(a->name, b->name) == 0 && address_equal(&a->address, &b->address);
}

void dns_refresh(struct dns *dns)
{
    if (dns_has_own_name(dns) || dns->count > OWN + 1) {
        wake(dns, loop_now_ns(dns->context->loop) + AGAIN_NS);
    }
}

/* --- rounds */

static void wake(struct dns *dns, uint64_t at_ns)
{
    if (dns->timer != nullptr && at_ns < dns->at_ns) {
        dns->at_ns = at_ns;
        loop_timer_set(dns->timer, at_ns);
    }
}

static void on_timer(void *ctx, uint64_t now_ns)
{
    struct dns *dns = ctx;
    dns->at_ns = UINT64_MAX;
    if (resolver_is_busy(dns->resolver)) {
        wake(dns, now_ns + AGAIN_NS); /* the running lookup may be out of date */
        return;
    }
    dns->next = OWN;
    go_on(dns);
}

static void go_on(struct dns *dns)
{
    uint64_t now_ns = loop_now_ns(dns->context->loop);
    bool seeks = dials_names(dns);
    bool checks_list = has_list(dns) && !dns->listed_as_given && dns->count > OWN + 1;
    bool list_due = checks_list && now_ns >= dns->list_due_ns;
    if (dns->next == OWN && !dns_has_own_name(dns)) {
        dns->next++;
    }
    if (dns->next < dns->count && (dns->next == OWN || seeks || list_due)) {
        resolver_look_up(dns->resolver, &dns->items[dns->next].endpoint);
        return;
    }
    if (list_due) {
        uint64_t running_ns = now_ns - dns->context->start_ns;
        dns->list_due_ns = now_ns + min_u64(AGAIN_NS + running_ns / 2, CHECK_NS);
    }
    if (checks_list) {
        wake(dns, dns->list_due_ns);
    }
    if ((seeks && dns->count > OWN + 1) || (dns_has_own_name(dns) && !dns->found_itself)) {
        wake(dns, now_ns + AGAIN_NS);
    } else if (dns_has_own_name(dns)) {
        uint64_t settled_ns = dns->moved_ns + SETTLES_NS;
        wake(dns, now_ns < settled_ns ? settled_ns : now_ns + CHECK_NS);
    }
}

static bool seeks_leader(const struct dns *dns)
{
    struct dispatch_view known;
    dispatch_view(dns->context->dispatch, &known);
    return known.leader_id == 0 && dns->callbacks.wants_seeds(dns->callbacks.ctx);
}

static bool dials_names(const struct dns *dns)
{
    return seeks_leader(dns) || dns->callbacks.misses_member(dns->callbacks.ctx);
}

static bool has_list(const struct dns *dns)
{
    return dns->context->config.bootstrap_expect > 0;
}

static void report_listed(const struct dns *dns)
{
    bool listed = dns->listed_as_given;
    for (unsigned idx = OWN + 1; idx < dns->count; idx++) {
        listed = listed || dns->items[idx].is_self;
    }
    dns->callbacks.on_listed(dns->callbacks.ctx, listed && has_list(dns));
}

static void on_found(void *ctx, const struct address *found, unsigned count, const char *why)
{
    struct dns *dns = ctx;
    CHECK(dns->next < dns->count);
    struct host_name *name = &dns->items[dns->next];
    if (dns->context->phase != NODE_PHASE_RUNNING || dns->context->failed) {
        return; /* a stopping node needs no addresses */
    }
    name->why[0] = '\0';
    if (count == 0 && (dns->next == OWN || seeks_leader(dns))) {
        complain(dns, name, why);
    }
    if (dns->next == OWN) {
        find_itself(dns, found, count);
    } else if (count > 0) {
        try_all(dns, name, found, count);
        report_listed(dns);
    }
    dns->next++;
    go_on(dns);
}

static void try_all(struct dns *dns, struct host_name *name, const struct address *found,
                    unsigned count)
{
    name->is_self = false;
    for (unsigned i = 0; i < count; i++) {
        char text[ADDRESS_TEXT_LEN];
        address_format(&found[i], text);
        if (strcmp(text, links_address(dns->context->links)) == 0) {
            name->is_self = true;
        } else if (dials_names(dns) && !links_try_seed(dns->context->links, text)) {
            complain(dns, name, "it is not on loopback: needs TLS, or insecure_network");
        }
    }
}

/* --- this node */

static void find_itself(struct dns *dns, const struct address *found, unsigned count)
{
    if (dns->found_itself && loop_now_ns(dns->context->loop) - dns->moved_ns < SETTLES_NS) {
        return;
    }
    struct address present;
    struct address chosen;
    char text[ADDRESS_TEXT_LEN];
    bool known =
        address_parse(slice_text(links_address(dns->context->links)), &present) == STATUS_OK;
    dns->found_itself = false;
    if (choose_own(dns, found, count, known ? &present : nullptr, &chosen)) {
        address_format(&chosen, text);
        dns->found_itself = move(dns, text);
    }
    if (count > 0 && !dns->found_itself) {
        complain_unreachable(dns, &found[0]);
    }
    const char *last = address_book_peers(dns->book)->self_address;
    bool is_member = dns->context->view.state != REPLICA_STATE_EMPTY;
    if (!known && !dns->found_itself && ((is_member && count == 0) || may_be_current(dns, last))) {
        (void)move(dns, last);
    }
}

/* Returns false if this node's last address is from before it was given its name or its port, as
 * the default on loopback is. A node that fell back on that would form a cluster which is broken.
 */
static bool may_be_current(const struct dns *dns, const char *last)
{
    struct address address;
    return address_parse(slice_text(last), &address) == STATUS_OK &&
           !address_is_loopback(&address) && address.port == dns->items[OWN].endpoint.address.port;
}

/* Picks the address to advertise among those of this node's name; returns false if none is usable.
 * If the node listens on both families it prefers IPv4, because peers that listen only on IPv4
 * cannot send datagrams over IPv6. A name that resolves only to ::1 is taken as deliberate, unlike
 * a host name that resolves to 127.0.1.1. */
static bool choose_own(const struct dns *dns, const struct address *found, unsigned count,
                       const struct address *present, struct address *out_address)
{
    const struct address any_v4 = {0};
    struct address listen;
    enum status st = address_parse(slice_text(dns->context->config.listen), &listen);
    CHECK(st == STATUS_OK);
    if (dns->context->config.listen_both_families) {
        if (endpoint_choose(found, count, &any_v4, present, out_address)) {
            return true;
        }
        if (count == 1 && found[0].v6 && address_is_loopback(&found[0])) {
            listen = found[0];
        }
    }
    return endpoint_choose(found, count, &listen, present, out_address);
}

static void complain_unreachable(struct dns *dns, const struct address *first)
{
    char text[ADDRESS_TEXT_LEN];
    char why[ADDRESS_TEXT_LEN + CONFIG_ADDRESS_LEN_MAX + 192];
    address_format(first, text);
    (void)snprintf(why, sizeof why,
                   "no other node could reach this one there: the name stands for %s, and this "
                   "node listens on %s; change the name or --listen%s",
                   text, dns->context->config.listen,
                   address_is_loopback(first) ? ", or the name's line in /etc/hosts" : "");
    complain(dns, &dns->items[OWN], why);
}

/* Changes the address that this node advertises to peers. Returns false if the transport refuses
 * that address. */
static bool move(struct dns *dns, const char *address)
{
    struct context *context = dns->context;
    if (strcmp(address, links_address(context->links)) == 0) {
        return true;
    }
    if (!links_move(context->links, address)) {
        return false;
    }
    LOG_EVENT(context->log, LOG_LEVEL_INFO, "reached_at",
              log_text("name", context->config.advertise),
              log_text("address", links_address(context->links)));
    dns->moved_ns = loop_now_ns(context->loop);
    address_book_mark_dirty(dns->book);
    dns->callbacks.on_moved(dns->callbacks.ctx);
    return true;
}

static void complain(struct dns *dns, struct host_name *name, const char *why)
{
    (void)snprintf(name->why, sizeof name->why, "%.*s", (int)sizeof name->why - 1, why);
    uint64_t now_ns = loop_now_ns(dns->context->loop);
    if (name->said_ns == 0 || now_ns - name->said_ns >= SAID_NS) {
        name->said_ns = now_ns;
        LOG_EVENT(dns->context->log, LOG_LEVEL_WARN, "name_unresolved",
                  log_text("name", name->endpoint.name), log_text("why", why));
    }
}
