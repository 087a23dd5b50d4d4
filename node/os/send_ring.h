/* Writes to many sockets with one system call, through io_uring.
 *
 * The ring is only a shortcut. It never waits for room in a socket and reports no errors, so the
 * caller must write whatever was not sent in the ordinary way, which also finds a broken socket.
 * Where the kernel or a sandbox refuses io_uring, the ring sends nothing. */
#ifndef NODE_OS_SEND_RING_H_
#define NODE_OS_SEND_RING_H_

#include "fsm/base/slice.h"

#define SEND_RING_COUNT_MAX 64u

struct send_ring;

struct send_ring_write {
    int fd;
    struct slice bytes;
    size_t sent_len; /* the result: how many of the bytes the kernel has accepted */
};

/* The ring takes a file descriptor at its first send_ring_send(), and none before. */
struct send_ring *send_ring_create(void);
void send_ring_destroy(struct send_ring *ring);

/* Offers the bytes of at most SEND_RING_COUNT_MAX writes to their sockets, which must all differ,
 * and sets each `sent_len`. The kernel has finished with all of them when the call returns. */
void send_ring_send(struct send_ring *ring, struct send_ring_write *writes, unsigned count);

#endif
