/* Resolves host names in the background: this node's own, to know the address that it advertises,
 * and those of seeds, for as long as no leader is known. With --bootstrap-expect it also finds out
 * whether this node is one of the listed ones. */
#ifndef NODE_CLUSTER_DNS_H_
#define NODE_CLUSTER_DNS_H_

#include "node/cluster/base/address_book.h"

struct dns_callbacks {
    void *ctx;
    void (*on_moved)(void *ctx); /* called after this node's advertised address has changed */
    /* Returns false while dialling the addresses from --join or the join token would be of no
     * use. */
    bool (*wants_seeds)(void *ctx);
    /* Returns true while this node cannot reach some member. The host names of the seeds (the
     * addresses from --join or the join token) are then resolved again, as one may lead to that
     * member's new address. */
    bool (*misses_member)(void *ctx);
    /* Reports whether, with --bootstrap-expect, an address of --join leads to this node. May be
     * called repeatedly with the same value. */
    void (*on_listed)(void *ctx, bool listed);
};

struct dns;

/* Creates the module; the context's loop must exist. If the node is to listen on both IP families
 * and the kernel lacks IPv6, changes the configured listen address to IPv4. */
struct dns *dns_create(struct context *context, struct address_book *book,
                       const struct dns_callbacks *callbacks);
void dns_destroy(struct dns *dns);

/* Begins to resolve this node's own host name. The dispatcher must exist. */
void dns_start(struct dns *dns);

/* Stops all lookups; no callback is called afterwards. Call it before dns_destroy(), while the loop
 * still runs. */
void dns_close(struct dns *dns);

/* Returns true if this node advertises a host name rather than an IP address. */
bool dns_has_own_name(const struct dns *dns);

/* Returns why this node's own host name gives no usable address, or else why that of a seed gives
 * none while no leader is known. Returns NULL if there is no such name. */
const char *dns_why_unresolved(const struct dns *dns, const char **out_name, bool *out_is_own);

/* Adds HOST:PORT as a seed (an address at which this node looks for its cluster), unless it is this
 * node's own. A host name is resolved first; an IP address is dialled directly. */
void dns_add_seed(struct dns *dns, const char *text);

/* Resolves this node's host name, and those from --join and the join token, again within 500 ms.
 * Called when a connection breaks or the leader is lost, since addresses may have changed. */
void dns_refresh(struct dns *dns);

#endif
