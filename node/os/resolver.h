/* Looks host names up: what the machine's resolver says, /etc/hosts and DNS alike; one name at a
 * time.
 *
 * That blocks, for seconds where a name server is silent, and can't be cancelled. So each name has
 * a thread of its own, which outlives a resolver that is closed meanwhile: a node stops at once,
 * and leaves at most one such thread behind, until the name server has answered or was given up. */
#ifndef NODE_OS_RESOLVER_H_
#define NODE_OS_RESOLVER_H_

#include "node/os/endpoint.h"
#include "node/os/loop.h"

#define RESOLVER_FOUND_MAX 16u /* addresses of one name; further ones don't count */

struct resolver;

/* With the addresses of the name, in the order in which they should be tried; or without any, and
 * why. `found` is borrowed. */
typedef void (*resolver_cb)(void *ctx, const struct address *found, unsigned count,
                            const char *why);

struct resolver *resolver_create(struct loop *loop, resolver_cb on_found, void *ctx);

/* Not while it is busy (CHECK). on_found is called once, behind this call. */
void resolver_look_up(struct resolver *resolver, const struct endpoint *endpoint);
bool resolver_is_busy(const struct resolver *resolver);

/* Waits for nobody. on_found is not called again; the memory is freed by the loop as it closes. */
void resolver_close(struct resolver *resolver);

#endif
