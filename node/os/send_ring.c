/* With MSG_DONTWAIT the kernel completes each send inside the call that submits it, and answers
 * EAGAIN instead of waiting for room. So no request outlives send_ring_send(). */
#include "node/os/send_ring.h"

#include <errno.h>
#include <liburing.h>
#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/base/check.h"

enum send_ring_state {
    SEND_RING_STATE_UNUSED,
    SEND_RING_STATE_OPEN,
    SEND_RING_STATE_REFUSED, /* the kernel is not asked again */
};

struct send_ring {
    enum send_ring_state state;
    struct io_uring uring;
};

static bool submit_writes(struct io_uring *uring, struct send_ring_write *writes, unsigned count);
static bool take_result(struct io_uring *uring);

struct send_ring *send_ring_create(void)
{
    return xcalloc(1, sizeof(struct send_ring));
}

void send_ring_destroy(struct send_ring *ring)
{
    if (ring->state == SEND_RING_STATE_OPEN) {
        io_uring_queue_exit(&ring->uring);
    }
    free(ring);
}

void send_ring_send(struct send_ring *ring, struct send_ring_write *writes, unsigned count)
{
    CHECK(count <= SEND_RING_COUNT_MAX);
    for (unsigned i = 0; i < count; i++) {
        writes[i].sent_len = 0;
    }
    if (ring->state == SEND_RING_STATE_UNUSED) {
        bool opened = io_uring_queue_init(SEND_RING_COUNT_MAX, &ring->uring, 0) == 0;
        ring->state = opened ? SEND_RING_STATE_OPEN : SEND_RING_STATE_REFUSED;
    }
    if (ring->state == SEND_RING_STATE_OPEN && !submit_writes(&ring->uring, writes, count)) {
        /* Requests that the kernel did not take are still in the ring. The next submission would
         * send their bytes a second time. */
        io_uring_queue_exit(&ring->uring);
        ring->state = SEND_RING_STATE_REFUSED;
    }
}

/* Submits the writes and notes their results. Returns false if the kernel refused any request. */
static bool submit_writes(struct io_uring *uring, struct send_ring_write *writes, unsigned count)
{
    for (unsigned i = 0; i < count; i++) {
        struct io_uring_sqe *request = io_uring_get_sqe(uring);
        CHECK(request != NULL);
        io_uring_prep_send(request, writes[i].fd, writes[i].bytes.base, writes[i].bytes.len,
                           MSG_DONTWAIT | MSG_NOSIGNAL);
        io_uring_sqe_set_data(request, &writes[i]);
    }
    int submitted = io_uring_submit(uring);
    bool supported = true;
    for (int i = 0; i < submitted; i++) {
        supported = take_result(uring) && supported;
    }
    return supported && submitted == (int)count;
}

/* Notes the result of one write. Returns false if the kernel has io_uring but cannot send with it,
 * as before Linux 5.6. */
static bool take_result(struct io_uring *uring)
{
    struct io_uring_cqe *done = NULL;
    int code = 0;
    do {
        code = io_uring_wait_cqe(uring, &done);
    } while (code == -EINTR);
    CHECK(code == 0);
    struct send_ring_write *write = io_uring_cqe_get_data(done);
    int result = done->res;
    io_uring_cqe_seen(uring, done);
    write->sent_len = result > 0 ? (size_t)result : 0;
    return result != -EINVAL;
}
