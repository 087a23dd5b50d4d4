/* The real struct io, on non-blocking sockets and poll(): every wait ends by its deadline, whatever
 * the node does.
 *
 * A forked child closes its copies of all connections at once. Otherwise a request that waits at
 * the node would outlive its process for as long as the child lives, and could be granted to a dead
 * owner. A bitmap records the descriptors, because the fork handler must take no lock and may do
 * little more than read memory and close files. A copy remains if the child was created without
 * fork(), or before a new connection was recorded. */
#include "client/rpc/base/io.h"

#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>

#include "fsm/base/units.h"

#define RECEIVE_LEN (64u * 1024u)
/* The library records its sockets in a bitmap of this many bits, so that a forked child can close
 * its copies. Higher descriptors are not recorded. A node accepts at most 16,384 connections. */
#define FD_COUNT  65536u
#define WORD_BITS 64u

static _Atomic uint64_t noted[FD_COUNT / WORD_BITS];
static atomic_bool forked; /* true once the fork handler has closed the inherited connections */

static enum status system_connect(void *ctx, const char *path, int *out_conn);
static enum status system_send(void *ctx, int conn, struct slice bytes, uint64_t deadline_ns,
                               int cancel_fd);
static enum status system_receive(void *ctx, int conn, struct buf *in, uint64_t deadline_ns);
static void system_close(void *ctx, int conn, bool ours);
static uint64_t system_now(void *ctx);
static enum io_event system_await(void *ctx, int conn, int cancel_fd, uint64_t until_ns);
static struct pollfd cancelling(int cancel_fd);
static enum status receive_once(int conn, struct buf *in);
static struct timespec timespec_of(uint64_t ns);
static void forget(int conn);
static void close_copies(void);

const struct io *io_system(void)
{
    static const struct io io = {
        .connect = system_connect,
        .send = system_send,
        .receive = system_receive,
        .close = system_close,
        .now = system_now,
        .await = system_await,
    };
    return &io;
}

static enum status system_connect(void *, const char *path, int *out_conn)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    size_t len = strlen(path);
    if (len == 0 || len >= sizeof address.sun_path) {
        return STATUS_TOO_LARGE;
    }
    memcpy(address.sun_path, path, len);
    int conn = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (conn < 0) {
        return STATUS_NO_MEMORY;
    }
    /* A full backlog gives EAGAIN, and poll() cannot wait for room, so the caller retries. */
    int done = -1;
    do {
        done = connect(conn, (const struct sockaddr *)&address, sizeof address);
    } while (done != 0 && errno == EINTR);
    if (done != 0) {
        bool denied = errno == EACCES || errno == EPERM;
        (void)close(conn);
        return denied ? STATUS_DENIED : STATUS_NOT_CONNECTED;
    }
    io_system_adopt(conn);
    *out_conn = conn;
    return STATUS_OK;
}

static enum status system_send(void *, int conn, struct slice bytes, uint64_t deadline_ns,
                               int cancel_fd)
{
    struct pollfd files[] = {{.fd = conn, .events = POLLOUT}, cancelling(cancel_fd)};
    size_t at = 0;
    while (at < bytes.len) {
        ssize_t sent = send(conn, bytes.base + at, bytes.len - at, MSG_NOSIGNAL | MSG_DONTWAIT);
        if (sent >= 0) {
            at += (size_t)sent;
        } else if (errno == EAGAIN) {
            if (!io_system_poll(files, 2, deadline_ns) || files[1].revents != 0) {
                return STATUS_DEADLINE;
            }
        } else if (errno != EINTR) {
            return STATUS_NOT_CONNECTED;
        }
    }
    return STATUS_OK;
}

static enum status system_receive(void *, int conn, struct buf *in, uint64_t deadline_ns)
{
    if (deadline_ns == 0) {
        return receive_once(conn, in);
    }
    struct pollfd readable = {.fd = conn, .events = POLLIN};
    for (;;) {
        if (!io_system_poll(&readable, 1, deadline_ns)) {
            /* From here on the node's writes fail; what it has written before is still here. */
            (void)shutdown(conn, SHUT_RD);
            enum status last = receive_once(conn, in);
            return last == STATUS_OK ? STATUS_OK : STATUS_DEADLINE;
        }
        enum status st = receive_once(conn, in);
        if (st != STATUS_DEADLINE) {
            return st;
        }
    }
}

static void system_close(void *, int conn, bool ours)
{
    if (ours) {
        /* A child may still have a copy, and then close() alone would not end the connection. */
        (void)shutdown(conn, SHUT_RDWR);
        forget(conn); /* before close(), after which the number can be reused */
    }
    if (ours || !atomic_load(&forked)) {
        (void)close(conn);
    }
}

static uint64_t system_now(void *)
{
    struct timespec now;
    CHECK(clock_gettime(CLOCK_BOOTTIME, &now) == 0);
    return (uint64_t)now.tv_sec * NS_PER_S + (uint64_t)now.tv_nsec;
}

static enum io_event system_await(void *, int conn, int cancel_fd, uint64_t until_ns)
{
    struct pollfd files[] = {{.fd = conn, .events = POLLIN}, cancelling(cancel_fd)};
    if (!io_system_poll(files, 2, until_ns)) {
        return IO_EVENT_TIME;
    }
    return files[0].revents != 0 ? IO_EVENT_READABLE : IO_EVENT_CANCELLED;
}

static struct pollfd cancelling(int cancel_fd)
{
    return (struct pollfd){.fd = cancel_fd > 0 ? cancel_fd : -1, .events = POLLIN};
}

bool io_system_poll(struct pollfd *files, unsigned count, uint64_t deadline_ns)
{
    for (;;) {
        uint64_t now_ns = system_now(nullptr);
        struct timespec left = timespec_of(sub_or_zero_u64(deadline_ns, now_ns));
        int ready = ppoll(files, count, &left, nullptr);
        if (ready > 0) {
            return true;
        }
        if (ready == 0 && system_now(nullptr) >= deadline_ns) {
            return false;
        }
    }
}

/* Appends the available bytes to `in` without blocking. Returns DEADLINE if there are none. */
static enum status receive_once(int conn, struct buf *in)
{
    size_t len = min_u64(RECEIVE_LEN, in->len_max - in->len);
    uint8_t *room = len == 0 ? nullptr : buf_reserve(in, len);
    if (room == nullptr) {
        return STATUS_NOT_CONNECTED; /* longer than any message: never a reply of ours */
    }
    ssize_t got = -1;
    do {
        got = recv(conn, room, len, MSG_DONTWAIT);
    } while (got < 0 && errno == EINTR);
    if (got > 0) {
        buf_commit(in, (size_t)got);
        return STATUS_OK;
    }
    return got < 0 && errno == EAGAIN ? STATUS_DEADLINE : STATUS_NOT_CONNECTED;
}

static struct timespec timespec_of(uint64_t ns)
{
    return (struct timespec){.tv_sec = (time_t)(ns / NS_PER_S), .tv_nsec = (long)(ns % NS_PER_S)};
}

/* --- children --------------------------------------------------------------------------------- */

/* Installs the handler that closes the inherited connections in a forked child. The C library
 * removes it again if libtenure is unloaded. */
static void prepare(void)
{
    CHECK(pthread_atfork(nullptr, nullptr, close_copies) == 0);
}

void io_system_adopt(int conn)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    unsigned number = (unsigned)conn;
    CHECK(conn >= 0 && pthread_once(&once, prepare) == 0);
    if (number < FD_COUNT) {
        atomic_fetch_or(&noted[number / WORD_BITS], UINT64_C(1) << number % WORD_BITS);
    }
}

static void forget(int conn)
{
    unsigned number = (unsigned)conn;
    if (number < FD_COUNT) {
        atomic_fetch_and(&noted[number / WORD_BITS], ~(UINT64_C(1) << number % WORD_BITS));
    }
}

/* The fork handler: closes the child's copies of all connections. It does not call shutdown(), so
 * the parent's connections stay usable. */
static void close_copies(void)
{
    atomic_store(&forked, true);
    for (unsigned i = 0; i < FD_COUNT / WORD_BITS; i++) {
        uint64_t word = atomic_exchange(&noted[i], 0);
        for (; word != 0; word &= word - 1) {
            (void)close((int)(i * WORD_BITS + (unsigned)__builtin_ctzll(word)));
        }
    }
}
