/* An inquiry is one request to a node and its reply, on a connection of its own, over TLS
 * authenticated by a shared secret (tls/session.h). The frames are JOIN and JOIN_REPLY; the other
 * node receives the request in on_join of links.h. The request is sent only after that node has
 * proved that it knows the secret. */
#ifndef NODE_NET_LINK_INQUIRY_H_
#define NODE_NET_LINK_INQUIRY_H_

#include "node/net/tls/session.h"
#include "node/os/address.h"
#include "node/os/loop.h"

struct inquiry;

struct inquiry_options {
    struct address address;
    const struct tls_secret *secret; /* the shared secret; copied */
    /* The request, at most LINK_FRAME_HELLO_LEN_MAX bytes. Copied. */
    struct slice question;

    /* Called at most once, and never inside inquiry_open(). `reply` is empty unless the status is
     * STATUS_OK. STATUS_IO: no node answered. STATUS_DENIED: the node does not have the secret. Any
     * other status: the other end uses another protocol. */
    void (*on_reply)(void *ctx, enum status status, struct slice reply);
    void *ctx;
};

/* Connects and sends the request. There is no timeout: the caller must enforce its own. Returns
 * NULL if the kernel refuses to dial that address. */
struct inquiry *inquiry_open(struct loop *loop, const struct inquiry_options *options);

/* Ends the inquiry. Call it exactly once, which may be inside on_reply. No callback follows, and
 * the loop frees the memory. */
void inquiry_close(struct inquiry *inquiry);

#endif
