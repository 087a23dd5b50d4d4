/* One question to a node and its answer, on a connection of their own, over TLS under a shared
 * secret (tls/session.h). The frames are JOIN and JOIN_REPLY; the other end gets on_join of
 * links.h. Nothing is sent to an end that has not proved that it has the secret. */
#ifndef NODE_NET_LINK_INQUIRY_H_
#define NODE_NET_LINK_INQUIRY_H_

#include "node/net/tls/session.h"
#include "node/os/address.h"
#include "node/os/loop.h"

struct inquiry;

struct inquiry_options {
    struct address address;
    const struct tls_secret *secret; /* copied, as the next */
    struct slice question;           /* at most LINK_FRAME_HELLO_LEN_MAX bytes */

    /* At most once, and never inside inquiry_open(). The reply is empty unless the status is OK.
     * IO: nobody answers; DENIED: it lacks the secret; others: it speaks something else. */
    void (*on_reply)(void *ctx, enum status status, struct slice reply);
    void *ctx;
};

/* The caller keeps the time. NULL: the kernel refuses to dial that address. */
struct inquiry *inquiry_open(struct loop *loop, const struct inquiry_options *options);

/* Once for each inquiry, also inside on_reply. No callback follows; the loop frees the memory. */
void inquiry_close(struct inquiry *inquiry);

#endif
