/* One mutex guards the state that client threads share with the loop. It is held at most for a
 * copy, and never during a call into the API. A connection is freed by the side that releases it
 * last: the client releases it by closing it, and the loop when its API connection is gone.
 *
 *   caller                                      loop
 *   send: `out`, into `rung`, wake ──────────►  take `out`, api_direct_message()
 *   receive: wait for `in`          ◄────────── on_reply: `in`, signal
 *   close: into `left`, wake ────────────────►  api_direct_close(), free
 *
 * Sleeping and being woken costs several times as much as a stale read. So a client whose last
 * reply came promptly, and from another core, spins before it sleeps, for about as long as sleeping
 * would cost (Karlin et al., "Empirical Studies of Competitive Spinning for a Shared-Memory
 * Multiprocessor", 1991). A reply that needs the disk or a peer is never prompt. Likewise the loop
 * keeps turning briefly after a reply if the client is on another core and last time sent its next
 * request at once.
 *
 * A client that watches leases receives messages without further requests. If it leaves too much
 * unread, its connection is closed, and it resumes on a new one. */
#include "node/api/native/inproc.h"

#include <pthread.h>
#include <sched.h>
#include <semaphore.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <time.h>
#include <unistd.h>
#include <uv.h>

#include "client/protocol/protocol.h"
#include "client/rpc/base/process.h"
#include "fsm/base/alloc.h"
#include "fsm/base/list.h"
#include "fsm/base/units.h"

/* The number of the first in-process connection. It is above every file descriptor, so a
 * connection's number shows whether it is a socket. */
#define CONN_BASE (1 << 30)

/* A buffer that becomes empty keeps its memory for reuse only up to this capacity, in bytes. */
#define KEEP_LEN_MAX 65536u

/* If a client's last reply came within this time, the client busy-waits for the next reply, at most
 * this long, before it sleeps. A sleep and its wake-up take 10 to 15 us across two cores in a
 * virtual machine. */
#define PROMPT_NS 15000u

/* How long the event loop keeps polling after a reply, instead of sleeping, if the client sent its
 * last request within this time of the reply before. It is less than a sleep and wake-up would cost
 * the loop. */
#define EAGER_NS 5000u

/* A connection is closed if its client has more than this many bytes unread when the node has
 * another message for it. The new message is not counted, since a batch of watched changes may have
 * any size (watchers.h). */
#define UNREAD_LEN_MAX (1024u * 1024u)

struct inproc {
    struct io io;
    struct loop *loop;
    struct api *api;
    uint64_t process;
    atomic_int users; /* reference count: the node and each client */
    uv_async_t bell;

    /* The bytes of the requests that the event loop is passing to the API. Only the loop's thread
     * uses it. */
    struct buf taken;

    /* Until this time the event loop polls instead of sleeping, because it expects a client's next
     * request at once. Only the loop's thread uses it. */
    uint64_t awake_until_ns;

    pthread_mutex_t mutex;

    struct list rung; /* connections whose clients have sent requests */
    struct list left; /* connections that their clients have closed */

    /* Connections whose next request must wait until other calls free enough memory. */
    struct list waiting;

    /* True if the event loop will look for new requests before it sleeps, so that clients need not
     * wake it. */
    bool awake;

    /* True once a client has got a socket in place of a direct connection. A call that it has given
     * up may then wait in the socket's backlog. Looking there costs a system call. */
    bool has_overflowed;

    /* OK while the node serves in-process clients. After inproc_end(), the error with which their
     * attempts to connect fail. */
    enum status end;

    struct direct_conn *conns[INPROC_CONNS_MAX];
};

struct direct_conn {
    struct inproc *direct;

    /* The API's side of this connection; NULL before it is opened and after it closes. Only the
     * event loop's thread uses it. */
    struct api_conn *api;

    /* Links the connection into a queue of `struct inproc` while it waits for the event loop
     * (`rung`, `left`) or for memory (`waiting`). */
    struct list link;

    /* Posted to wake the client when a reply arrives or the connection ends. A semaphore is cheaper
     * than a condition variable. */
    sem_t delivered;

    /* An eventfd that is signalled with each reply, for a client that must poll for a reply and for
     * cancellation together; -1 until a client needs it. */
    int reply_fd;

    struct buf out;       /* the client's requests that the loop has not taken yet */
    struct buf in;        /* replies that the client has not received yet */
    uint64_t asked_ns;    /* when the client last sent a request */
    uint64_t answered_ns; /* when the loop last delivered a reply */
    int loop_core;        /* the CPU on which the loop delivered the last reply */

    /* True if the last reply came within PROMPT_NS of its request, so that busy-waiting for the
     * next one is likely to pay. */
    bool prompt;

    /* True if the client sent its last request within EAGER_NS of the previous reply, from another
     * CPU than the event loop's. After a quick reply the loop then polls for the next request
     * instead of sleeping. */
    bool eager;

    /* True while the API's side of this connection is open, so that this struct must not be
     * freed. */
    bool bound;

    bool ended; /* the node has closed the connection */
    bool deaf;  /* the client's receive timed out, so a late reply is not delivered */
    bool left;  /* the client has closed the connection */
};

static enum status direct_connect(void *ctx, const char *path, int *out_conn);
static enum status direct_send(void *ctx, int number, struct slice bytes, uint64_t deadline_ns,
                               int cancel_fd);
static enum status direct_receive(void *ctx, int number, struct buf *in, uint64_t deadline_ns);
static void direct_close(void *ctx, int number, bool ours);
static enum io_event direct_await(void *ctx, int number, int cancel_fd, uint64_t until_ns);
static void direct_count(void *ctx, int change);
static void wait_for_answer(struct direct_conn *conn, uint64_t deadline_ns);
static bool spin(struct direct_conn *conn, uint64_t until_ns);
static bool wait_for_both(struct direct_conn *conn, int cancel_fd, uint64_t until_ns);
static bool has_news(const struct direct_conn *conn);
static void ring(struct direct_conn *conn, struct list *queue);
static void wake(struct direct_conn *conn, int reply_fd);
static void on_bell(uv_async_t *bell);
static void on_turn_end(void *ctx, uint64_t now_ns);
static bool look_at(struct inproc *direct, struct list *conns);
static void on_search(void *ctx);
static bool close_left(struct inproc *direct);
static void serve(struct direct_conn *conn);
static bool on_reply(void *ctx, struct slice reply);
static void on_end(void *ctx);
static struct direct_conn *conn_create(struct inproc *direct);
static void conn_destroy(struct direct_conn *conn);
static void swap(struct buf *a, struct buf *b);
static void shrink(struct buf *buf);

struct inproc *inproc_create(struct loop *loop, struct api *api)
{
    struct inproc *direct = xcalloc(1, sizeof *direct);
    direct->io = *io_system(); /* inherits the system's clock */
    direct->io.ctx = direct;
    direct->io.connect = direct_connect;
    direct->io.send = direct_send;
    direct->io.receive = direct_receive;
    direct->io.close = direct_close;
    direct->io.await = direct_await;
    direct->io.count = direct_count;
    direct->users = 1;
    direct->loop = loop;
    direct->api = api;
    direct->process = process_stamp();
    buf_init(&direct->taken, MESSAGE_LEN_MAX);
    CHECK(pthread_mutex_init(&direct->mutex, nullptr) == 0);
    list_init(&direct->rung);
    list_init(&direct->left);
    list_init(&direct->waiting);
    CHECK(uv_async_init(loop_uv(loop), &direct->bell, on_bell) == 0);
    direct->bell.data = direct;
    loop_add_turn_end(loop, on_turn_end, direct);
    api_direct_on_search(api, on_search, direct);
    return direct;
}

void inproc_end(struct inproc *direct, enum status why)
{
    (void)pthread_mutex_lock(&direct->mutex);
    bool again = direct->end != STATUS_OK;
    direct->end = why;
    for (unsigned i = 0; i < INPROC_CONNS_MAX && !again; i++) {
        if (direct->conns[i] != nullptr) {
            direct->conns[i]->ended = true;
            wake(direct->conns[i], direct->conns[i]->reply_fd);
        }
    }
    struct list *link;
    while ((link = list_pop(&direct->rung)) != nullptr ||
           (link = list_pop(&direct->left)) != nullptr ||
           (link = list_pop(&direct->waiting)) != nullptr) {
        struct direct_conn *conn = CONTAINER_OF(link, struct direct_conn, link);
        if (conn->left && !conn->bound) {
            conn_destroy(conn);
        }
    }
    (void)pthread_mutex_unlock(&direct->mutex);
}

void inproc_detach(struct inproc *direct)
{
    uv_close((uv_handle_t *)&direct->bell, nullptr);
}

void inproc_destroy(struct inproc *direct)
{
    direct_count(direct, -1);
}

const struct io *inproc_io(const struct inproc *direct)
{
    return &direct->io;
}

/* --- the caller's side */

static enum status direct_connect(void *ctx, const char *path, int *out_conn)
{
    struct inproc *direct = ctx;
    if (process_stamp() != direct->process) {
        return io_system()->connect(nullptr, path, out_conn);
    }
    (void)pthread_mutex_lock(&direct->mutex);
    unsigned number = 0;
    while (number < INPROC_CONNS_MAX && direct->conns[number] != nullptr) {
        number++;
    }
    enum status end = direct->end;
    if (end == STATUS_OK && number < INPROC_CONNS_MAX) {
        direct->conns[number] = conn_create(direct);
    }
    direct->has_overflowed = direct->has_overflowed || number == INPROC_CONNS_MAX;
    (void)pthread_mutex_unlock(&direct->mutex);
    if (end != STATUS_OK) {
        return end;
    }
    if (number == INPROC_CONNS_MAX) {
        return io_system()->connect(nullptr, path, out_conn);
    }
    *out_conn = CONN_BASE + (int)number;
    return STATUS_OK;
}

static enum status direct_send(void *ctx, int number, struct slice bytes, uint64_t deadline_ns,
                               int cancel_fd)
{
    if (number < CONN_BASE) {
        return io_system()->send(nullptr, number, bytes, deadline_ns, cancel_fd);
    }
    struct inproc *direct = ctx;
    struct direct_conn *conn = direct->conns[number - CONN_BASE];
    (void)pthread_mutex_lock(&direct->mutex);
    bool ended = conn->ended;
    if (!ended) {
        buf_append(&conn->out, bytes.base, bytes.len);
        conn->eager =
            loop_clock_ns() - conn->answered_ns <= EAGER_NS && conn->loop_core != sched_getcpu();
        ring(conn, &direct->rung);
        conn->asked_ns = loop_clock_ns();
    }
    (void)pthread_mutex_unlock(&direct->mutex);
    return ended ? STATUS_NOT_CONNECTED : STATUS_OK;
}

static enum status direct_receive(void *ctx, int number, struct buf *in, uint64_t deadline_ns)
{
    if (number < CONN_BASE) {
        return io_system()->receive(nullptr, number, in, deadline_ns);
    }
    struct inproc *direct = ctx;
    struct direct_conn *conn = direct->conns[number - CONN_BASE];
    (void)pthread_mutex_lock(&direct->mutex);
    if (deadline_ns != 0) {
        wait_for_answer(conn, deadline_ns);
    }
    enum status st = conn->ended ? STATUS_NOT_CONNECTED : STATUS_DEADLINE;
    if (conn->in.len > 0) {
        size_t len = min_u64(conn->in.len, in->len_max - in->len);
        buf_append(in, conn->in.base, len);
        buf_consume(&conn->in, len);
        shrink(&conn->in);
        /* Len == 0: the client's buffer is full, yet no message is that long. */
        st = len == 0 ? STATUS_NOT_CONNECTED : STATUS_OK;
    }
    conn->deaf = st == STATUS_DEADLINE && deadline_ns != 0;
    (void)pthread_mutex_unlock(&direct->mutex);
    return st;
}

/* Closes a connection. In a forked child (`ours` is false) an in-process connection is only a copy
 * that no node serves, so nothing is done. */
static void direct_close(void *ctx, int number, bool ours)
{
    if (number < CONN_BASE) {
        io_system()->close(nullptr, number, ours);
        return;
    }
    if (!ours) {
        return;
    }
    struct inproc *direct = ctx;
    struct direct_conn *conn = direct->conns[number - CONN_BASE];
    (void)pthread_mutex_lock(&direct->mutex);
    direct->conns[number - CONN_BASE] = nullptr;
    conn->left = true;
    if (direct->end == STATUS_OK) {
        list_remove(&conn->link);
        ring(conn, &direct->left);
    } else if (!conn->bound) {
        conn_destroy(conn);
    }
    (void)pthread_mutex_unlock(&direct->mutex);
}

static enum io_event direct_await(void *ctx, int number, int cancel_fd, uint64_t until_ns)
{
    if (number < CONN_BASE) {
        return io_system()->await(nullptr, number, cancel_fd, until_ns);
    }
    struct inproc *direct = ctx;
    struct direct_conn *conn = direct->conns[number - CONN_BASE];
    bool cancelled = false;
    (void)pthread_mutex_lock(&direct->mutex);
    if (cancel_fd > 0) {
        cancelled = wait_for_both(conn, cancel_fd, until_ns);
    } else {
        wait_for_answer(conn, until_ns);
    }
    bool readable = has_news(conn);
    (void)pthread_mutex_unlock(&direct->mutex);
    return readable ? IO_EVENT_READABLE : cancelled ? IO_EVENT_CANCELLED : IO_EVENT_TIME;
}

static void direct_count(void *ctx, int change)
{
    struct inproc *direct = ctx;
    if (atomic_fetch_add(&direct->users, change) + change == 0) {
        (void)pthread_mutex_destroy(&direct->mutex);
        buf_deinit(&direct->taken);
        free(direct);
    }
}

/* Waits until a reply arrives, the connection ends, the time `until_ns` passes, or `cancel_fd`
 * becomes readable. Returns true if `cancel_fd` ended the wait. Ignores `cancel_fd` if the eventfd
 * needed to poll for replies cannot be created. The caller holds the mutex. */
static bool wait_for_both(struct direct_conn *conn, int cancel_fd, uint64_t until_ns)
{
    struct inproc *direct = conn->direct;
    enum io_event event = IO_EVENT_READABLE;
    if (conn->reply_fd < 0) {
        conn->reply_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    }
    if (conn->reply_fd < 0) {
        wait_for_answer(conn, until_ns);
        return false;
    }
    while (!has_news(conn) && event == IO_EVENT_READABLE) {
        uint64_t count = 0;
        int reply_fd = conn->reply_fd;
        /* Clears wake-ups for replies already received. */
        (void)!read(reply_fd, &count, sizeof count);
        (void)pthread_mutex_unlock(&direct->mutex);
        event = io_system()->await(nullptr, reply_fd, cancel_fd, until_ns);
        (void)pthread_mutex_lock(&direct->mutex);
    }
    return event == IO_EVENT_CANCELLED;
}

/* Returns true if a reply is ready or the node has closed the connection. The caller holds the
 * mutex. */
static bool has_news(const struct direct_conn *conn)
{
    return conn->in.len > 0 || conn->ended;
}

/* Waits until a reply is ready, the connection ends or the deadline passes. The caller holds the
 * mutex, which is released while waiting. */
static void wait_for_answer(struct direct_conn *conn, uint64_t deadline_ns)
{
    struct inproc *direct = conn->direct;
    while (!has_news(conn)) {
        uint64_t now_ns = loop_clock_ns();
        if (now_ns >= deadline_ns) {
            return;
        }
        struct timespec until;
        CHECK(clock_gettime(CLOCK_MONOTONIC, &until) == 0);
        uint64_t until_ns =
            (uint64_t)until.tv_sec * NS_PER_S + (uint64_t)until.tv_nsec + (deadline_ns - now_ns);
        until = (struct timespec){.tv_sec = (time_t)(until_ns / NS_PER_S),
                                  .tv_nsec = (long)(until_ns % NS_PER_S)};
        bool spins = conn->prompt && conn->loop_core != sched_getcpu();
        (void)pthread_mutex_unlock(&direct->mutex);
        if (!spins || !spin(conn, conn->asked_ns + PROMPT_NS)) {
            (void)sem_clockwait(&conn->delivered, CLOCK_MONOTONIC, &until);
        }
        (void)pthread_mutex_lock(&direct->mutex);
    }
}

/* Spins on the connection's semaphore until `until_ns`. Returns true if it was posted in time,
 * which saves the client a sleep in the kernel. The caller must not hold the mutex. */
static bool spin(struct direct_conn *conn, uint64_t until_ns)
{
    while (loop_clock_ns() < until_ns) {
        if (sem_trywait(&conn->delivered) == 0) {
            return true;
        }
    }
    return false;
}

/* Tells the node's event loop that the client has sent a request or closed the connection: queues
 * the connection, and wakes the loop unless it is awake. The caller holds the mutex. */
static void ring(struct direct_conn *conn, struct list *queue)
{
    struct inproc *direct = conn->direct;
    if (!list_linked(&conn->link)) {
        list_append(queue, &conn->link);
    }
    if (!direct->awake) {
        direct->awake = true;
        (void)uv_async_send(&direct->bell);
    }
}

/* --- the loop's side */

/* Wakes the connection's client. Best called without the mutex, which the client needs next.
 * `reply_fd` is conn->reply_fd as it was read under the mutex. */
static void wake(struct direct_conn *conn, int reply_fd)
{
    (void)sem_post(&conn->delivered);
    if (reply_fd >= 0) {
        uint64_t one = 1;
        (void)!write(reply_fd, &one, sizeof one);
    }
}

static void on_bell(uv_async_t *bell)
{
    struct inproc *direct = bell->data;
    (void)look_at(direct, &direct->rung);
}

/* Passes the pending requests of in-process clients to the API, at the end of each turn of the
 * event loop. Requests that were waiting for memory come first, since other calls may have freed
 * some. */
static void on_turn_end(void *ctx, uint64_t)
{
    struct inproc *direct = ctx;
    if (!list_empty(&direct->waiting)) {
        (void)look_at(direct, &direct->waiting);
    }
    if (look_at(direct, &direct->rung)) {
        loop_turn_again(direct->loop);
    }
}

/* Passes the pending requests of each connection in `conns` to the API, and empties the list.
 * Returns true if the list was not empty, or if a fast client's next request is expected at once.
 * The event loop must then look for requests again before it sleeps, because clients will not wake
 * it. */
static bool look_at(struct inproc *direct, struct list *conns)
{
    struct list now;
    struct list *link;
    list_init(&now);
    (void)pthread_mutex_lock(&direct->mutex);
    while ((link = list_pop(conns)) != nullptr) {
        list_append(&now, link);
    }
    bool any = !list_empty(&now) || loop_now_ns(direct->loop) < direct->awake_until_ns;
    while ((link = list_pop(&now)) != nullptr) {
        serve(CONTAINER_OF(link, struct direct_conn, link));
    }
    /* A caller closes before it asks again. So closing last, and under the same lock, gives up
     * every call that one of these requests follows, before any of them is dispatched. */
    any = close_left(direct) || any;
    direct->awake = any;
    (void)pthread_mutex_unlock(&direct->mutex);
    return any;
}

/* Gives up the calls that a request at the socket may follow, before that one is dispatched. */
static void on_search(void *ctx)
{
    struct inproc *direct = ctx;
    (void)pthread_mutex_lock(&direct->mutex);
    (void)close_left(direct);
    (void)pthread_mutex_unlock(&direct->mutex);
}

/* Frees the connections that their clients have closed, and gives their calls up. Returns true if
 * there was one. The caller holds the mutex. */
static bool close_left(struct inproc *direct)
{
    bool any = !list_empty(&direct->left);
    for (struct list *link; (link = list_pop(&direct->left)) != nullptr;) {
        serve(CONTAINER_OF(link, struct direct_conn, link));
    }
    return any;
}

/* Passes the messages in `taken` to the API one by one; there may be many, as when a keeper renews
 * leases. Returns true if all were accepted. Returns false if the API has no memory for the next
 * message, which then stays in `taken` with the rest. */
static bool hand_over(struct direct_conn *conn, struct buf *taken)
{
    size_t used = 0;
    while (used < taken->len) {
        struct slice rest = slice_from(taken->base + used, taken->len - used);
        size_t len = 0;
        if (proto_scan(rest, &len) != PROTO_VERDICT_WHOLE) {
            len = rest.len; /* the API refuses it */
        }
        if (!api_direct_message(conn->api, slice_from(rest.base, len))) {
            buf_consume(taken, used);
            return false;
        }
        used += len;
    }
    return true;
}

/* Passes a connection's pending requests to the API, or frees the connection if its client has
 * closed it. The caller holds the mutex, which is released during calls into the API. */
static void serve(struct direct_conn *conn)
{
    struct inproc *direct = conn->direct;
    if (conn->left) {
        (void)pthread_mutex_unlock(&direct->mutex);
        if (conn->api != nullptr) {
            api_direct_close(conn->api);
        }
        conn_destroy(conn);
        (void)pthread_mutex_lock(&direct->mutex);
        return;
    }
    if (conn->ended) {
        return; /* the client will notice */
    }
    swap(&conn->out, &direct->taken);
    conn->bound = true;
    bool has_overflowed = direct->has_overflowed;
    (void)pthread_mutex_unlock(&direct->mutex);
    if (has_overflowed) {
        api_direct_expect_sockets(direct->api);
    }
    if (conn->api == nullptr) {
        conn->api = api_direct_open(
            direct->api, &(struct api_direct){.ctx = conn, .on_reply = on_reply, .on_end = on_end});
    }
    bool taken = hand_over(conn, &direct->taken);
    (void)pthread_mutex_lock(&direct->mutex);
    if (taken) {
        buf_clear(&direct->taken);
        shrink(&direct->taken);
        return;
    }
    buf_append(&direct->taken, conn->out.base, conn->out.len); /* what was sent meanwhile */
    buf_clear(&conn->out);
    swap(&conn->out, &direct->taken);
    if (!list_linked(&conn->link)) { /* else the client has just closed it */
        list_append(&direct->waiting, &conn->link);
    }
}

static bool on_reply(void *ctx, struct slice reply)
{
    struct direct_conn *conn = ctx;
    struct inproc *direct = conn->direct;
    (void)pthread_mutex_lock(&direct->mutex);
    conn->ended = conn->ended || conn->in.len > UNREAD_LEN_MAX;
    bool delivered = !conn->deaf && !conn->left && !conn->ended;
    if (delivered) {
        buf_append(&conn->in, reply.base, reply.len);
    }
    conn->answered_ns = loop_clock_ns();
    conn->prompt = conn->answered_ns - conn->asked_ns <= PROMPT_NS;
    conn->loop_core = sched_getcpu();
    if (conn->prompt && conn->eager) {
        direct->awake_until_ns = conn->answered_ns + EAGER_NS;
    }
    int reply_fd = conn->reply_fd;
    (void)pthread_mutex_unlock(&direct->mutex);
    wake(conn, reply_fd);
    return delivered;
}

static void on_end(void *ctx)
{
    struct direct_conn *conn = ctx;
    struct inproc *direct = conn->direct;
    conn->api = nullptr;
    (void)pthread_mutex_lock(&direct->mutex);
    conn->ended = true;
    conn->bound = false;
    wake(conn, conn->reply_fd);
    if (conn->left && !list_linked(&conn->link)) {
        conn_destroy(conn);
    }
    (void)pthread_mutex_unlock(&direct->mutex);
}

/* --- connections */

static struct direct_conn *conn_create(struct inproc *direct)
{
    struct direct_conn *conn = xcalloc(1, sizeof *conn);
    conn->direct = direct;
    conn->reply_fd = -1;
    list_init(&conn->link);
    buf_init(&conn->out, MESSAGE_LEN_MAX);
    buf_init(&conn->in, SIZE_MAX / 2);
    CHECK(sem_init(&conn->delivered, 0, 0) == 0);
    return conn;
}

static void conn_destroy(struct direct_conn *conn)
{
    (void)sem_destroy(&conn->delivered);
    if (conn->reply_fd >= 0) {
        (void)close(conn->reply_fd);
    }
    buf_deinit(&conn->out);
    buf_deinit(&conn->in);
    free(conn);
}

static void swap(struct buf *a, struct buf *b)
{
    struct buf buf = *a;
    *a = *b;
    *b = buf;
}

static void shrink(struct buf *buf)
{
    if (buf->len == 0 && buf->cap > KEEP_LEN_MAX) {
        buf_deinit(buf);
    }
}
