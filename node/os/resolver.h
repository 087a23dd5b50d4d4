/* Resolves host names with getaddrinfo() (/etc/hosts and DNS), one name at a time.
 *
 * That call blocks, for seconds if a name server does not answer, and cannot be cancelled. So each
 * lookup runs on its own thread, which may outlive the resolver. A node therefore stops at once,
 * and leaves at most one such thread behind until the lookup ends. */
#ifndef NODE_OS_RESOLVER_H_
#define NODE_OS_RESOLVER_H_

#include "node/os/endpoint.h"
#include "node/os/loop.h"

#define RESOLVER_FOUND_MAX 16u /* addresses reported for one name; the rest are ignored */

struct resolver;

/* Receives the `count` addresses of a name, in the order in which to try them. If `count` is 0,
 * `why` gives the reason. `found` is valid only during the call. */
typedef void (*resolver_cb)(void *ctx, const struct address *found, unsigned count,
                            const char *why);

struct resolver *resolver_create(struct loop *loop, resolver_cb on_found, void *ctx);

/* Starts resolving the endpoint's name. No other lookup may be running (CHECK). on_found is called
 * once, after this call has returned. */
void resolver_look_up(struct resolver *resolver, const struct endpoint *endpoint);
bool resolver_is_busy(const struct resolver *resolver);

/* Closes the resolver without waiting for a running lookup. on_found is not called again. The loop
 * frees the memory later. */
void resolver_close(struct resolver *resolver);

#endif
