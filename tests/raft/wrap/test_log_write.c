/* Writes of libraft's log, in the two ways that they take. */
#include <errno.h>
#include <fcntl.h>
#include <liburing.h>
#include <linux/aio_abi.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/resource.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#include "raft/fsck/fsck.h"
#include "tests/unit.h"

/* As libraft calls them. */
int io_make(unsigned capacity, aio_context_t *out_id) __asm__("UvOsIoSetup");
int io_end(aio_context_t id) __asm__("UvOsIoDestroy");
int io_begin(aio_context_t id, long count, struct iocb **requests) __asm__("UvOsIoSubmit");
int io_fetch(aio_context_t id, long count_min, long count_max, struct io_event *out_events,
             struct timespec *timeout) __asm__("UvOsIoGetevents");

#define PART_LEN 4096u /* as direct I/O wants it */
#define FILE_LEN (3 * PART_LEN)

struct fixture {
    int fd;
    int event_fd;
    aio_context_t id;
    struct iovec parts[2];
    struct iocb request;
};

static void set_up(struct fixture *fixture)
{
    static alignas(PART_LEN) char bytes[2 * PART_LEN];
    memset(bytes, 'a', PART_LEN);
    memset(bytes + PART_LEN, 'b', PART_LEN);
    *fixture = (struct fixture){.fd = open(".", O_TMPFILE | O_RDWR | O_DIRECT, 0600),
                                .event_fd = eventfd(0, EFD_NONBLOCK)};
    assert_true(fixture->fd >= 0);
    assert_true(fixture->event_fd >= 0);
    assert_int_equal(posix_fallocate(fixture->fd, 0, FILE_LEN), 0);
    fixture->parts[0] = (struct iovec){.iov_base = bytes, .iov_len = PART_LEN};
    fixture->parts[1] = (struct iovec){.iov_base = bytes + PART_LEN, .iov_len = PART_LEN};
    fixture->request = (struct iocb){.aio_fildes = (uint32_t)fixture->fd,
                                     .aio_lio_opcode = IOCB_CMD_PWRITEV,
                                     .aio_buf = (uintptr_t)fixture->parts,
                                     .aio_nbytes = 2,
                                     .aio_offset = PART_LEN,
                                     .aio_rw_flags = RWF_DSYNC | RWF_NOWAIT,
                                     .aio_data = 7,
                                     .aio_flags = IOCB_FLAG_RESFD,
                                     .aio_resfd = (uint32_t)fixture->event_fd};
}

static int begin(struct fixture *fixture)
{
    struct iocb *request = &fixture->request;
    return io_begin(fixture->id, 1, &request);
}

/* As the pool does it. */
static int64_t write_in_pool(const struct fixture *fixture, struct iovec bytes, int64_t at)
{
    struct iocb plain = fixture->request;
    plain.aio_buf = (uintptr_t)&bytes;
    plain.aio_nbytes = 1;
    plain.aio_offset = at;
    plain.aio_rw_flags = RWF_DSYNC;
    plain.aio_flags = 0;
    struct iocb *request = &plain;
    struct io_event event;
    assert_int_equal(io_begin(fixture->id, 1, &request), 0);
    assert_int_equal(io_fetch(fixture->id, 1, 1, &event, nullptr), 1);
    return event.res;
}

/* The ring only overwrites: this makes a context that has written zeros up to `len`. */
static void make_context(struct fixture *fixture, int64_t len)
{
    static alignas(PART_LEN) char zeros[PART_LEN];
    assert_int_equal(io_make(1, &fixture->id), 0);
    assert_int_equal(write_in_pool(fixture, (struct iovec){zeros, PART_LEN}, 0), PART_LEN);
    assert_int_equal(write_in_pool(fixture, (struct iovec){zeros, PART_LEN}, len - PART_LEN),
                     PART_LEN);
}

static void expect_in_file(const struct fixture *fixture)
{
    static alignas(PART_LEN) char bytes[FILE_LEN];
    assert_int_equal(pread(fixture->fd, bytes, FILE_LEN, 0), FILE_LEN);
    assert_int_equal(bytes[PART_LEN - 1], 0);
    assert_memory_equal(bytes + PART_LEN, fixture->parts[0].iov_base, 2 * PART_LEN);
}

static void expect_written(struct fixture *fixture)
{
    struct io_event event;
    assert_int_equal(io_fetch(fixture->id, 1, 1, &event, nullptr), 1);
    assert_int_equal(event.res, 2 * PART_LEN);
    assert_int_equal(event.data, 7);
    expect_in_file(fixture);
}

static void tear_down(struct fixture *fixture)
{
    assert_int_equal(io_end(fixture->id), 0);
    (void)close(fixture->event_fd);
    (void)close(fixture->fd);
}

/* Skipped where the kernel has no io_uring for us. */
UNIT(test_log_write__tells_the_event_file_when_it_is_done)
{
    struct io_uring ring;
    if (io_uring_queue_init(1, &ring, 0) != 0) {
        print_message("no io_uring here\n");
        skip();
    }
    io_uring_queue_exit(&ring);
    struct fixture fixture;
    set_up(&fixture);
    make_context(&fixture, FILE_LEN);
    for (int i = 0; i < 3; i++) {
        assert_int_equal(begin(&fixture), 0);
        struct pollfd told = {.fd = fixture.event_fd, .events = POLLIN};
        assert_int_equal(poll(&told, 1, 10000), 1);
        uint64_t count = 0;
        assert_int_equal(read(fixture.event_fd, &count, sizeof count), sizeof count);
        assert_int_equal(count, 1);
        expect_written(&fixture);
    }
    tear_down(&fixture);
}

static unsigned long count_write_calls(void)
{
    char text[512] = "";
    int fd = open("/proc/self/io", O_RDONLY);
    assert_true(read(fd, text, sizeof text - 1) > 0);
    (void)close(fd);
    return strtoul(strstr(text, "syscw:") + 6, nullptr, 10);
}

UNIT(test_log_write__more_than_a_torn_tail_may_be_goes_in_pieces)
{
    static alignas(PART_LEN) uint32_t words[2][(DISK_WRITE_LEN_MAX + PART_LEN) / 4];
    for (uint32_t i = 0; i < sizeof words[0] / 4; i++) {
        words[0][i] = i;
    }
    struct fixture fixture;
    set_up(&fixture);
    assert_int_equal(io_make(1, &fixture.id), 0);
    unsigned long before = count_write_calls();
    assert_int_equal(write_in_pool(&fixture, (struct iovec){words[0], sizeof words[0]}, PART_LEN),
                     sizeof words[0]);
    assert_int_equal(count_write_calls() - before, 3);
    assert_int_equal(pread(fixture.fd, words[1], sizeof words[1], PART_LEN), sizeof words[1]);
    assert_true(memcmp(words[0], words[1], sizeof words[0]) == 0);
    tear_down(&fixture);
}

/* Bytes that are not zero stand for unwritten blocks here, to show where the zeros go. */
UNIT(test_log_write__a_short_write_prepares_the_blocks_after_it_once)
{
    static alignas(PART_LEN) char bytes[200 * 1024];
    const int64_t prepared = PART_LEN + 128 * 1024;
    struct fixture fixture;
    set_up(&fixture);
    memset(bytes, 'x', sizeof bytes);
    assert_int_equal(pwrite(fixture.fd, bytes, sizeof bytes, 0), sizeof bytes);
    assert_int_equal(io_make(1, &fixture.id), 0);
    assert_int_equal(begin(&fixture), -EAGAIN);

    assert_int_equal(write_in_pool(&fixture, fixture.parts[0], 0), PART_LEN);
    assert_int_equal(write_in_pool(&fixture, fixture.parts[1], PART_LEN), PART_LEN);
    assert_int_equal(pread(fixture.fd, bytes, sizeof bytes, 0), sizeof bytes);
    assert_memory_equal(bytes, fixture.parts[0].iov_base, 2 * PART_LEN);
    assert_int_equal(bytes[2 * PART_LEN], 0);
    assert_int_equal(bytes[prepared - 1], 0);
    assert_int_equal(bytes[prepared], 'x');

    assert_int_equal(write_in_pool(&fixture, fixture.parts[0], prepared), PART_LEN);
    assert_int_equal(pread(fixture.fd, bytes, sizeof bytes, 0), sizeof bytes);
    assert_int_equal(bytes[sizeof bytes - 1], 0);
    assert_int_equal(lseek(fixture.fd, 0, SEEK_END), sizeof bytes);
    tear_down(&fixture);
}

/* Whoever ends a context frees the bytes of a write under way next. */
UNIT(test_log_write__is_over_when_its_context_ends)
{
    struct fixture fixture;
    set_up(&fixture);
    make_context(&fixture, FILE_LEN);
    int code = begin(&fixture);
    assert_int_equal(io_end(fixture.id), 0);
    if (code == 0) {
        expect_in_file(&fixture);
    }
    assert_int_equal(io_make(1, &fixture.id), 0);
    tear_down(&fixture);
}

/* In containers, mostly. The limit on open files stands for whoever forbids it. */
UNIT(test_log_write__goes_to_the_pool_where_io_uring_is_refused)
{
    struct fixture fixture;
    set_up(&fixture);
    struct rlimit before;
    assert_int_equal(getrlimit(RLIMIT_NOFILE, &before), 0);
    struct rlimit none = {.rlim_cur = 0, .rlim_max = before.rlim_max};
    make_context(&fixture, FILE_LEN);
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &none), 0);
    int code = begin(&fixture);
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &before), 0);
    assert_int_equal(code, -EAGAIN);
    fixture.request.aio_flags = 0; /* as libraft repeats it there */
    assert_int_equal(begin(&fixture), 0);
    expect_written(&fixture);
    tear_down(&fixture);
}

UNIT(test_log_write__says_why_a_write_failed)
{
    struct fixture fixture;
    set_up(&fixture);
    make_context(&fixture, FILE_LEN);
    int closed = fcntl(STDIN_FILENO, F_DUPFD, 100); /* nobody gets that number next */
    assert_int_equal(close(closed), 0);
    fixture.request.aio_fildes = (uint32_t)closed;
    struct io_event event;
    for (int i = 0; i < 2; i++) {
        int code = begin(&fixture);
        if (code != -EAGAIN) {
            assert_int_equal(code, 0);
            assert_int_equal(io_fetch(fixture.id, 1, 1, &event, nullptr), 1);
            assert_int_equal(event.res, -EBADF);
        }
        fixture.request.aio_flags = 0;
    }
    tear_down(&fixture);
}
