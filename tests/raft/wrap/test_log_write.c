/* Writes of libraft's log, in the two ways that they take. */
#include <errno.h>
#include <fcntl.h>
#include <linux/aio_abi.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/uio.h>
#include <sys/wait.h>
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
#define LONG_LEN (2u << 20)

struct fixture {
    int fd;
    int event_fd;
    aio_context_t id;
    struct iovec parts[2];
    struct iocb request;
};

static void set_up(struct fixture *fixture)
{
    static _Alignas(PART_LEN) char bytes[2 * PART_LEN];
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
    assert_int_equal(io_fetch(fixture->id, 1, 1, &event, NULL), 1);
    return event.res;
}

/* The ring only overwrites: this makes a context that has written zeros up to `len`. */
static void make_context(struct fixture *fixture, int64_t len)
{
    static _Alignas(PART_LEN) char zeros[PART_LEN];
    assert_int_equal(io_make(1, &fixture->id), 0);
    assert_int_equal(write_in_pool(fixture, (struct iovec){zeros, PART_LEN}, 0), PART_LEN);
    assert_int_equal(write_in_pool(fixture, (struct iovec){zeros, PART_LEN}, len - PART_LEN),
                     PART_LEN);
}

static void expect_in_file(const struct fixture *fixture)
{
    static _Alignas(PART_LEN) char bytes[FILE_LEN];
    assert_int_equal(pread(fixture->fd, bytes, FILE_LEN, 0), FILE_LEN);
    assert_int_equal(bytes[PART_LEN - 1], 0);
    assert_memory_equal(bytes + PART_LEN, fixture->parts[0].iov_base, 2 * PART_LEN);
}

static void expect_written(struct fixture *fixture)
{
    struct io_event event;
    assert_int_equal(io_fetch(fixture->id, 1, 1, &event, NULL), 1);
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
    struct fixture fixture;
    set_up(&fixture);
    make_context(&fixture, FILE_LEN);
    for (int i = 0; i < 3; i++) {
        int code = begin(&fixture);
        if (i == 0 && code == -EAGAIN) {
            tear_down(&fixture);
            skip();
        }
        assert_int_equal(code, 0);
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
    return strtoul(strstr(text, "syscw:") + 6, NULL, 10);
}

UNIT(test_log_write__more_than_a_torn_tail_may_be_goes_in_pieces)
{
    static _Alignas(PART_LEN) uint32_t words[2][(DISK_WRITE_LEN_MAX + PART_LEN) / 4];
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
    static _Alignas(PART_LEN) char bytes[200 * 1024];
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
            assert_int_equal(io_fetch(fixture.id, 1, 1, &event, NULL), 1);
            assert_int_equal(event.res, -EBADF);
        }
        fixture.request.aio_flags = 0;
    }
    tear_down(&fixture);
}

/* A process is killed while it writes bytes of that number. False: the kernel would not begin
 * without waiting. */
static bool write_and_die(int fd, uint8_t number)
{
    int pipe_ends[2];
    assert_int_equal(pipe(pipe_ends), 0);
    pid_t child = fork();
    assert_true(child >= 0);
    if (child == 0) {
        struct fixture fixture;
        static _Alignas(PART_LEN) uint8_t bytes[LONG_LEN];
        memset(bytes, number, sizeof bytes);
        set_up(&fixture);
        fixture.parts[0] = (struct iovec){.iov_base = bytes, .iov_len = sizeof bytes};
        fixture.request.aio_nbytes = 1;
        fixture.request.aio_offset = 0;
        fixture.request.aio_fildes = (uint32_t)fd;
        struct io_event event = {.res = 1};
        struct pollfd told = {.fd = fixture.event_fd, .events = POLLIN};
        make_context(&fixture, LONG_LEN);
        bool begun = begin(&fixture) == 0;
        if (begun && poll(&told, 1, 0) == 1) { /* refused, unless the disk is very fast */
            (void)io_fetch(fixture.id, 1, 1, &event, NULL);
        }
        begun = begun && event.res > 0;
        (void)!write(pipe_ends[1], &begun, 1);
        (void)kill(getpid(), SIGKILL);
    }
    bool begun = false;
    (void)close(pipe_ends[1]);
    assert_int_equal(read(pipe_ends[0], &begun, 1), 1);
    (void)close(pipe_ends[0]);
    assert_int_equal(waitpid(child, NULL, 0), child);
    return begun;
}

/* Keeps the disk busy until it is killed. */
static pid_t write_for_ever(void)
{
    pid_t child = fork();
    assert_true(child >= 0);
    if (child == 0) {
        static _Alignas(PART_LEN) uint8_t bytes[4 * LONG_LEN];
        (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
        int fd = open(".", O_TMPFILE | O_RDWR | O_DIRECT, 0600);
        while (pwrite(fd, bytes, sizeof bytes, 0) > 0) {
        }
        _exit(0);
    }
    return child;
}

/* The kernel goes on with it when the process is gone, and its lock on the directory too. */
UNIT(test_log_write__the_next_start_waits_for_what_a_killed_node_was_writing)
{
    static _Alignas(PART_LEN) uint8_t last[PART_LEN];
    char dir[] = "log-write-XXXXXX";
    char path[64];
    assert_non_null(mkdtemp(dir));
    (void)snprintf(path, sizeof path, "%s/open-1", dir);
    /* Metadata that end the check before it reads the log, which takes time as well. */
    char metadata[64];
    (void)snprintf(metadata, sizeof metadata, "%s/metadata1", dir);
    FILE *file = fopen(metadata, "w");
    assert_true(file != NULL && fputs("none", file) >= 0 && fclose(file) == 0);
    int fd = open(path, O_CREAT | O_RDWR | O_DIRECT, 0600);
    assert_true(fd >= 0);
    assert_int_equal(posix_fallocate(fd, 0, LONG_LEN), 0);
    unsigned begun_count = 0;
    unsigned stale_count = 0;
    memset(last, 0xff, sizeof last); /* the check would accept a log of zeros */
    for (unsigned at = 0; at < LONG_LEN; at += PART_LEN) { /* or the kernel would have to wait */
        assert_int_equal(pwrite(fd, last, PART_LEN, at), PART_LEN);
    }
    pid_t busy[4];
    for (unsigned i = 0; i < 4; i++) {
        busy[i] = write_for_ever();
    }
    for (uint8_t number = 1; number <= 60; number++) {
        const struct fsck_options options = {0};
        struct disk_state found;
        struct disk_detail detail;
        bool begun = write_and_die(fd, number);
        assert_int_not_equal(fsck(dir, &options, &found, &detail), STATUS_OK);
        assert_int_equal(pread(fd, last, PART_LEN, LONG_LEN - PART_LEN), PART_LEN);
        /* The kill may cancel a write that has not started. Only one that lands later does harm. */
        uint8_t checked = last[0];
        assert_int_equal(posix_fallocate(fd, 0, LONG_LEN), 0); /* waits for direct writes */
        (void)poll(NULL, 0, checked != number ? 100 : 0);
        assert_int_equal(pread(fd, last, PART_LEN, LONG_LEN - PART_LEN), PART_LEN);
        stale_count += last[0] != checked ? 1 : 0;
        begun_count += begun && last[0] == number ? 1 : 0;
    }
    for (unsigned i = 0; i < 4; i++) {
        (void)kill(busy[i], SIGKILL);
        assert_int_equal(waitpid(busy[i], NULL, 0), busy[i]);
    }
    (void)close(fd);
    assert_int_equal(unlink(path), 0);
    assert_int_equal(unlink(metadata), 0);
    assert_int_equal(rmdir(dir), 0);
    assert_int_equal(stale_count, 0);
    if (begun_count == 0) {
        skip(); /* no io_uring here */
    }
}
