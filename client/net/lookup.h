/* Finds the addresses of a host without blocking. getaddrinfo() has no time limit, so it runs on a
 * thread of its own, which the caller may abandon. An IP address needs no thread. */
#ifndef CLIENT_NET_LOOKUP_H_
#define CLIENT_NET_LOOKUP_H_

#include <netinet/in.h>

#include "client/net/url.h"

#define LOOKUP_ADDRESSES_MAX 16u

/* An IP address and a port. Unused bytes are zero, so two can be compared with memcmp(). */
union lookup_address {
    struct sockaddr_in6 v6;
    struct sockaddr_in v4;
    struct sockaddr any;
};

struct lookup_result {
    union lookup_address addresses[LOOKUP_ADDRESSES_MAX];
    unsigned count;
    const char *why; /* a static string that says why `count` is 0 */
};

struct lookup;

struct lookup *lookup_start(const struct url_node *node);

/* Returns the result, or NULL while there is none. lookup_fd() becomes readable when there is. */
const struct lookup_result *lookup_result(const struct lookup *lookup);
int lookup_fd(const struct lookup *lookup);

/* Returns the addresses that this process last found for the node's name, if any. They stand in
 * while the name server is slow or down. */
struct lookup_result lookup_last(const struct url_node *node);

/* Frees the lookup, now or when its thread has ended. */
void lookup_abandon(struct lookup *lookup);

#endif
