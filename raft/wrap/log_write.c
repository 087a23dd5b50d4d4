/* Writes the log with io_uring on the loop thread, or with a plain write in libuv's pool where
 * io_uring is unavailable or the write enters unwritten blocks.
 *
 * libraft uses the older Linux AIO. A killed process with an AIO context keeps its sockets open for
 * another 20 to 50 ms, during which peers and clients believe it is alive, and destroying a context
 * stalls the loop for as long. The linker substitutes these four functions for libraft's AIO calls
 * (`--wrap`, CMakeLists.txt), and they imitate AIO contexts.
 *
 * A write that names an eventfd is asynchronous. If it gets EAGAIN, libraft repeats it in the pool
 * without the eventfd and waits for it. Each context has one write at a time, and only its node's
 * loop thread starts asynchronous ones.
 *
 * Libraft asks for durability with RWF_DSYNC. Where the kernel or a sandbox refuses that flag, or
 * pwritev2 itself, the pool writes without it and calls fdatasync.
 *
 * A segment's blocks are allocated but unwritten. The first write to each changes the file's
 * metadata, which costs further writes and a thread. So a short write that enters unwritten blocks
 * is padded with zeros, and the next writes only overwrite. A context serves one segment, which
 * grows only at its end, so the zeros replace no data.
 *
 * Followers commit without the leader's disk, so after a stall the leader's next write may be a
 * whole segment. Such a write is split into durable pieces, because a torn tail must be no longer
 * than raft/fsck allows. */
#include <errno.h>
#include <liburing.h>
#include <limits.h>
#include <linux/aio_abi.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#include "fsm/base/units.h"
#include "raft/wrap/last_error.h"

#define ZEROS_LEN   (128u * 1024u)
#define ZEROS_ALIGN 4096u /* The buffer alignment that direct I/O needs. */
/* A log write of at most this many bytes that enters unwritten disk blocks is padded with zeros, so
 * that the next writes only overwrite, which is cheaper. Longer writes are not padded, because too
 * few of them would fit into the padded area. */
#define SHORT_LEN_MAX (ZEROS_LEN / 8)
#define PIECE_LEN     ((size_t)2 * 1024 * 1024)

struct write_context {
    struct io_uring ring;
    bool has_ring;
    bool asks_ring;
    bool under_way; /* True while a write is pending in the ring. */
    /* The eventfd that the ring signals when a write completes; -1 until one is registered. */
    int event_fd;
    /* How many bytes of the segment have been written, including padding zeros. */
    uint64_t written_len;
};

/* The linker substitutes these for libraft's AIO calls. They return zero or a count on success, and
 * a negative errno on failure. */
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
static void note_result(const struct iocb *request, int64_t result);

/* The result of this thread's last synchronous log write (write_now()), kept until libraft fetches
 * it through on_getevents(). `obj` is 0 if there is none. */
static thread_local struct io_event written;

[[gnu::used]] int on_setup(unsigned capacity, aio_context_t *out_id)
{
    struct write_context *context = calloc(1, sizeof *context);
    if (context == nullptr) {
        return -ENOMEM;
    }
    (void)capacity; /* one write at a time */
    context->event_fd = -1;
    context->asks_ring = true;
    *out_id = (uintptr_t)context;
    return 0;
}

/* Replaces libraft's call that destroys an AIO context: frees the write_context that imitates one.
 * It first waits for a pending write, because the caller may reuse the write's buffer
 * afterwards. */
[[gnu::used]] int on_destroy(aio_context_t id)
{
    struct write_context *context = (struct write_context *)(uintptr_t)id;
    struct io_uring_cqe *done = nullptr;
    if (context->under_way) {
        (void)wait_for_ring(context, &done);
    }
    if (context->has_ring) {
        io_uring_queue_exit(&context->ring);
    }
    free(context);
    return 0;
}

[[gnu::used]] int on_submit(aio_context_t id, long count, struct iocb **requests)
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

[[gnu::used]] int on_getevents(aio_context_t id, long count_min, long, struct io_event *out_events,
                               struct timespec *)
{
    (void)count_min; /* always one event, without a timeout */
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

/* Submits a write to io_uring. Returns 0, or -EAGAIN to make libraft repeat it in the pool. A ring
 * that refused a write still holds it, so that ring is never used again and the kernel never
 * performs the write. */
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
    struct io_uring_sqe *entry = context->asks_ring ? io_uring_get_sqe(&context->ring) : nullptr;
    if (entry == nullptr) {
        return -EAGAIN;
    }
    const struct iovec *parts = (const struct iovec *)(uintptr_t)request->aio_buf;
    io_uring_prep_writev2(entry, (int)request->aio_fildes, parts, (unsigned)request->aio_nbytes,
                          (uint64_t)request->aio_offset, request->aio_rw_flags);
    /* A kernel thread must start the write. Even with RWF_NOWAIT, ext4 first updates the file's
     * time, and for that may wait for its journal on a paused device. */
    io_uring_sqe_set_flags(entry, IOSQE_ASYNC);
    io_uring_sqe_set_data(entry, request);
    context->under_way = io_uring_submit(&context->ring) == 1;
    context->asks_ring = context->under_way;
    return context->under_way ? 0 : -EAGAIN;
}

/* Performs a write synchronously, and leaves its result in the thread-local variable `written`. It
 * also serves libraft's probe of the file system, the only request without an iovec. */
static void write_now(struct write_context *context, const struct iocb *request)
{
    static alignas(ZEROS_ALIGN) uint8_t zeros[ZEROS_LEN]; /* never touched, so never resident */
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
    if (request->aio_lio_opcode == IOCB_CMD_PWRITEV) {
        note_result(request, written.res);
    }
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

/* Returns how many zero bytes to append to this log write, so that the next writes find their disk
 * blocks already written, which is cheaper. The zeros never reach beyond the end of the file, since
 * only that much space is allocated. */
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

/* Writes durably in pieces of at most PIECE_LEN. Only a request with one buffer is split; libraft's
 * writes have one. */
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

/* Returns true if `error` may mean that a flag or system call is unsupported. If the write itself
 * is at fault, the fallback fails too. */
static bool is_unsupported(int error)
{
    return error == EOPNOTSUPP || error == ENOSYS || error == EINVAL || error == EPERM;
}

static int wait_for_ring(struct write_context *context, struct io_uring_cqe **out_done)
{
    int code = 0;
    do {
        code = io_uring_wait_cqes(&context->ring, out_done, 1, nullptr, nullptr);
    } while (code == -EINTR || code == -EAGAIN);
    return code;
}

static int fetch(struct write_context *context, struct io_event *out_event)
{
    struct io_uring_cqe *done = nullptr;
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
    note_result(request, out_event->res);
    io_uring_cqe_seen(&context->ring, done);
    context->under_way = false;
    return 1;
}

/* Records the file and the error if a write has failed or fallen short. Libraft names neither. */
static void note_result(const struct iocb *request, int64_t result)
{
    if (result == (int64_t)end_of(request) - request->aio_offset) {
        return;
    }
    char text[PATH_MAX];
    char path[PATH_MAX] = "";
    (void)snprintf(text, sizeof text, "/proc/self/fd/%u", request->aio_fildes);
    const char *name = readlink(text, path, sizeof path - 1) > 0 ? strrchr(path, '/') : nullptr;
    (void)snprintf(text, sizeof text, "%s (raft%.64s)",
                   result < 0 ? strerror((int)-result) : "short write",
                   name != nullptr ? name : "/open-*");
    last_error_set(LAST_ERROR_KIND_LOG, text);
}
