/* How the log gets to the disk: by io_uring on the loop thread, by a plain write in libuv's pool
 * where the kernel has none for us or would have to wait.
 *
 * libraft asks the kernel's older asynchronous I/O for it. A killed process that has a context of
 * that keeps its sockets for 20 to 50 ms more, in which its peers and clients take it for alive,
 * and destroying one stops the loop for as long. The linker puts these four functions in the place
 * of libraft's (`--wrap`, CMakeLists.txt); libraft goes on to believe in its contexts.
 *
 * A write that names an event file is asynchronous. "Try again" as an answer to it sends libraft to
 * the pool, where it repeats the write without that file and waits for it. There is one write at a
 * time for each context, and only the loop thread of its node starts asynchronous ones.
 *
 * Libraft asks for durability with RWF_DSYNC. Where the kernel or a sandbox refuses that flag, or
 * pwritev2 itself, the pool writes without it and calls fdatasync.
 *
 * A segment's blocks are allocated but unwritten. The first write to each changes the file's
 * metadata, which costs further writes and a thread. So a short write that enters unwritten blocks
 * carries zeros for those after it, and the next ones only overwrite. A context serves one
 * segment, which grows at its end alone: the zeros replace nothing.
 *
 * Followers commit without the leader's disk, so after a stall its next write may be a whole
 * segment. That goes in durable pieces: a torn tail must be no longer than raft/fsck allows. */
#include <errno.h>
#include <liburing.h>
#include <linux/aio_abi.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#include "fsm/base/units.h"

#define ZEROS_LEN     (128u * 1024u)
#define ZEROS_ALIGN   4096u           /* for direct I/O */
#define SHORT_LEN_MAX (ZEROS_LEN / 8) /* longer writes would use the zeros up too soon */
#define PIECE_LEN     ((size_t)2 * 1024 * 1024)

struct write_context {
    struct io_uring ring;
    bool has_ring;
    bool asks_ring;
    bool under_way;       /* a write, in the ring */
    int event_fd;         /* told when a write is over; -1: none yet */
    uint64_t written_len; /* of the segment, zeros included */
};

/* The linker's names. Zero or a count for success, a negative errno for errors. */
int on_setup(unsigned capacity, aio_context_t *out_id) __asm__("__wrap_UvOsIoSetup");
int on_destroy(aio_context_t id) __asm__("__wrap_UvOsIoDestroy");
int on_submit(aio_context_t id, long count, struct iocb **requests) __asm__("__wrap_UvOsIoSubmit");
int on_getevents(aio_context_t id, long count_min, long count_max, struct io_event *out_events,
                 struct timespec *timeout) __asm__("__wrap_UvOsIoGetevents");

static int start_write(struct write_context *context, struct iocb *request);
static void write_now(struct write_context *context, const struct iocb *request);
static uint64_t end_of(const struct iocb *request);
static size_t zeros_after(const struct write_context *context, const struct iocb *request);
static ssize_t write_in_pieces(const struct iocb *request, const struct iovec *parts);
static ssize_t write_durably(const struct iocb *request, const struct iovec *parts, int count);
static bool is_unsupported(int error);
static int wait_for_ring(struct write_context *context, struct io_uring_cqe **out_done);
static int fetch(struct write_context *context, struct io_event *out_event);

static _Thread_local struct io_event written; /* by write_now, until it is fetched; `obj` 0: none */

__attribute__((used)) int on_setup(unsigned capacity, aio_context_t *out_id)
{
    struct write_context *context = calloc(1, sizeof *context);
    if (context == NULL) {
        return -ENOMEM;
    }
    (void)capacity; /* one write at a time */
    context->event_fd = -1;
    context->asks_ring = true;
    *out_id = (uintptr_t)context;
    return 0;
}

/* A write under way is over before its bytes are anybody else's. */
__attribute__((used)) int on_destroy(aio_context_t id)
{
    struct write_context *context = (struct write_context *)(uintptr_t)id;
    struct io_uring_cqe *done = NULL;
    if (context->under_way) {
        (void)wait_for_ring(context, &done);
    }
    if (context->has_ring) {
        io_uring_queue_exit(&context->ring);
    }
    free(context);
    return 0;
}

__attribute__((used)) int on_submit(aio_context_t id, long count, struct iocb **requests)
{
    (void)count; /* always one */
    struct write_context *context = (struct write_context *)(uintptr_t)id;
    if ((requests[0]->aio_flags & IOCB_FLAG_RESFD) != 0) {
        bool overwrites = end_of(requests[0]) <= context->written_len;
        return overwrites ? start_write(context, requests[0]) : -EAGAIN;
    }
    write_now(context, requests[0]);
    return 0;
}

__attribute__((used)) int on_getevents(aio_context_t id, long count_min, long count_max,
                                       struct io_event *out_events, struct timespec *timeout)
{
    (void)count_min; /* one, with all the time in the world */
    (void)count_max;
    (void)timeout;
    struct write_context *context = (struct write_context *)(uintptr_t)id;
    if (written.obj != 0) {
        out_events[0] = written;
        written = (struct io_event){0};
        return 1;
    }
    if (!context->under_way) {
        return 0;
    }
    return fetch(context, out_events);
}

/* A ring that refused a write still holds it. It is asked for nothing more, so that the kernel
 * never comes to it. */
static int start_write(struct write_context *context, struct iocb *request)
{
    int event_fd = (int)request->aio_resfd;
    if (context->asks_ring && !context->has_ring) {
        context->has_ring = io_uring_queue_init(1, &context->ring, 0) == 0;
        context->asks_ring = context->has_ring;
    }
    if (context->asks_ring && context->event_fd != event_fd) {
        context->asks_ring = io_uring_register_eventfd(&context->ring, event_fd) == 0;
        context->event_fd = event_fd;
    }
    struct io_uring_sqe *entry = context->asks_ring ? io_uring_get_sqe(&context->ring) : NULL;
    if (entry == NULL) {
        return -EAGAIN;
    }
    const struct iovec *parts = (const struct iovec *)(uintptr_t)request->aio_buf;
    io_uring_prep_writev2(entry, (int)request->aio_fildes, parts, (unsigned)request->aio_nbytes,
                          (uint64_t)request->aio_offset, request->aio_rw_flags);
    io_uring_sqe_set_data(entry, request);
    context->under_way = io_uring_submit(&context->ring) == 1;
    context->asks_ring = context->under_way;
    return context->under_way ? 0 : -EAGAIN;
}

/* Also libraft's probe of the file system, the only one that has no vector. */
static void write_now(struct write_context *context, const struct iocb *request)
{
    static _Alignas(ZEROS_ALIGN) uint8_t zeros[ZEROS_LEN]; /* never touched, so never resident */
    const struct iovec *parts = (const struct iovec *)(uintptr_t)request->aio_buf;
    ssize_t len = 0;
    if (request->aio_lio_opcode != IOCB_CMD_PWRITEV) {
        struct iovec whole = {.iov_base = (void *)(uintptr_t)request->aio_buf,
                              .iov_len = request->aio_nbytes};
        len = pwritev2((int)request->aio_fildes, &whole, 1, request->aio_offset,
                       request->aio_rw_flags);
    } else {
        struct iovec padded[] = {parts[0], {zeros, zeros_after(context, request)}};
        len = padded[1].iov_len > 0 ? write_durably(request, padded, 2)
                                    : write_in_pieces(request, parts);
        if (len > 0) {
            uint64_t end = (uint64_t)(request->aio_offset + len);
            context->written_len = max_u64(context->written_len, end);
            len = (ssize_t)min_u64(end, end_of(request)) - request->aio_offset;
        }
    }
    written = (struct io_event){
        .data = request->aio_data, .obj = (uintptr_t)request, .res = len < 0 ? -errno : len};
}

static uint64_t end_of(const struct iocb *request)
{
    const struct iovec *parts = (const struct iovec *)(uintptr_t)request->aio_buf;
    uint64_t end = (uint64_t)request->aio_offset;
    for (uint64_t i = 0; i < request->aio_nbytes; i++) {
        end += parts[i].iov_len;
    }
    return end;
}

/* Never beyond the end of the file, whose space is certain. */
static size_t zeros_after(const struct write_context *context, const struct iocb *request)
{
    uint64_t end = end_of(request);
    struct stat file;
    if (end <= context->written_len || end - (uint64_t)request->aio_offset > SHORT_LEN_MAX ||
        request->aio_nbytes != 1 || fstat((int)request->aio_fildes, &file) != 0) {
        return 0;
    }
    return min_u64(ZEROS_LEN, sub_or_zero_u64((uint64_t)file.st_size, end));
}

/* Libraft's writes have one part. */
static ssize_t write_in_pieces(const struct iocb *request, const struct iovec *parts)
{
    if (request->aio_nbytes != 1 || parts[0].iov_len <= PIECE_LEN) {
        return write_durably(request, parts, (int)request->aio_nbytes);
    }
    struct iocb rest = *request;
    for (size_t at = 0; at < parts[0].iov_len; at += PIECE_LEN) {
        struct iovec piece = {(uint8_t *)parts[0].iov_base + at,
                              min_u64(PIECE_LEN, parts[0].iov_len - at)};
        rest.aio_offset = request->aio_offset + (int64_t)at;
        ssize_t len = write_durably(&rest, &piece, 1);
        if (len != (ssize_t)piece.iov_len) {
            return len < 0 ? len : (ssize_t)at + len;
        }
    }
    return (ssize_t)parts[0].iov_len;
}

static ssize_t write_durably(const struct iocb *request, const struct iovec *parts, int count)
{
    int fd = (int)request->aio_fildes;
    ssize_t len = pwritev2(fd, parts, count, request->aio_offset, request->aio_rw_flags);
    if (len < 0 && is_unsupported(errno)) {
        len = pwritev(fd, parts, count, request->aio_offset);
        len = len >= 0 && fdatasync(fd) != 0 ? -1 : len;
    }
    return len;
}

/* How a flag or a call is refused. If the write itself is at fault, the plain one fails too. */
static bool is_unsupported(int error)
{
    return error == EOPNOTSUPP || error == ENOSYS || error == EINVAL || error == EPERM;
}

static int wait_for_ring(struct write_context *context, struct io_uring_cqe **out_done)
{
    int code = 0;
    do {
        code = io_uring_wait_cqes(&context->ring, out_done, 1, NULL, NULL);
    } while (code == -EINTR || code == -EAGAIN);
    return code;
}

static int fetch(struct write_context *context, struct io_event *out_event)
{
    struct io_uring_cqe *done = NULL;
    int code = wait_for_ring(context, &done);
    if (code != 0) {
        return code;
    }
    const struct iocb *request = io_uring_cqe_get_data(done);
    *out_event =
        (struct io_event){.data = request->aio_data, .obj = (uintptr_t)request, .res = done->res};
    if (is_unsupported(-done->res)) {
        out_event->res = -EAGAIN;
        context->asks_ring = false;
    }
    io_uring_cqe_seen(&context->ring, done);
    context->under_way = false;
    return 1;
}
