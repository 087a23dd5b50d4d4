/* Resolves host names in the background: this node's own, to know the address that it advertises,
 * and those of seeds, for as long as no leader is known. With --bootstrap-expect it also finds out
 * whether this node is one of the listed ones. */
#ifndef NODE_CLUSTER_DNS_H_
#define NODE_CLUSTER_DNS_H_

#include "node/cluster/base/address_book.h"

struct dns_callbacks {
    void *ctx;
    void (*on_moved)(void *ctx);      /* the links advertise another address now */
    bool (*wants_seeds)(void *ctx);   /* false while dialling a seed would be of no use */
    bool (*misses_member)(void *ctx); /* true while a seed may lead to a member that has moved */
    /* With --bootstrap-expect: whether an address of --join leads to this node. May repeat. */
    void (*on_listed)(void *ctx, bool listed);
};

struct dns;

/* Needs the loop. Changes the configured listen address to IPv4 where the kernel lacks IPv6. */
struct dns *dns_create(struct context *context, struct address_book *book,
                       const struct dns_callbacks *callbacks);
void dns_destroy(struct dns *dns);

/* Begins to resolve this node's own name; needs the dispatcher. */
void dns_start(struct dns *dns);

/* No callback follows. Before dns_destroy(), while the loop still runs. */
void dns_close(struct dns *dns);

/* This node advertises a host name rather than an address. */
bool dns_has_own_name(const struct dns *dns);

/* Adds HOST:PORT as a seed, unless it is this node. An address goes straight to the links. */
void dns_add_seed(struct dns *dns, const char *text);

/* A link broke or the leader is lost: resolves our own name and the seeds again within 500 ms. */
void dns_refresh(struct dns *dns);

#endif
