/* The replies of a loop turn, written together through io_uring or one by one where that fails:
 * each arrives once, and the owner learns exactly which were written completely. */
#include "node/api/native/api.h"

#include <errno.h>
#include <liburing.h>
#include <sys/socket.h>
#include <unistd.h>

#include "node/os/send_ring.h"
#include "tests/node/api/api_bed.h"
#include "tests/unit.h"

#define CALLERS_MAX (SEND_RING_COUNT_MAX + 6u)
#define SHORT_LEN   10u
#define LONG_LEN    8000u /* one block of output, but more than the smallest socket buffer takes */

/* What stands between the node and liburing (--wrap). */
static struct {
    int setup_error;
    int submit_error;
    bool spoils_second; /* the second request gets an operation that no kernel has */
    bool narrows;       /* the sockets get the smallest buffer */
    unsigned setups;
    unsigned submits;
    unsigned requests;
} kernel;

static struct api_bed bed;
static int fds[CALLERS_MAX];
static struct buf expected;
static struct buf received;

int real_setup(unsigned count, struct io_uring *ring,
               unsigned flags) __asm__("__real_io_uring_queue_init");
int on_setup(unsigned count, struct io_uring *ring,
             unsigned flags) __asm__("__wrap_io_uring_queue_init");
int real_submit(struct io_uring *ring) __asm__("__real_io_uring_submit");
int on_submit(struct io_uring *ring) __asm__("__wrap_io_uring_submit");

__attribute__((used)) int on_setup(unsigned count, struct io_uring *ring, unsigned flags)
{
    kernel.setups++;
    return kernel.setup_error != 0 ? -kernel.setup_error : real_setup(count, ring, flags);
}

__attribute__((used)) int on_submit(struct io_uring *ring)
{
    kernel.submits++;
    for (unsigned at = ring->sq.sqe_head; at != ring->sq.sqe_tail; at++) {
        struct io_uring_sqe *request = &ring->sq.sqes[at % SEND_RING_COUNT_MAX];
        kernel.requests++;
        if (kernel.spoils_second && at == ring->sq.sqe_head + 1) {
            request->opcode = UINT8_MAX;
        }
        const int len = 1;
        if (kernel.narrows) {
            assert_int_equal(setsockopt(request->fd, SOL_SOCKET, SO_SNDBUF, &len, sizeof len), 0);
        }
    }
    return kernel.submit_error != 0 ? -kernel.submit_error : real_submit(ring);
}

static int setup(void **state)
{
    (void)state;
    char why[256];
    memset(&kernel, 0, sizeof kernel);
    bed_open(&bed);
    bed.hold = true;
    buf_init(&expected, SIZE_MAX / 2);
    buf_init(&received, SIZE_MAX / 2);
    const struct api_config config = {.socket = {.mode = 0600, .gid = -1}, .unread_ms_max = 600000};
    assert_int_equal(bed_listen(&bed, config, why), STATUS_OK);
    for (unsigned i = 0; i < CALLERS_MAX; i++) {
        fds[i] = bed_connect(&bed);
    }
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    bed_close(&bed);
    for (unsigned i = 0; i < CALLERS_MAX; i++) {
        (void)close(fds[i]);
    }
    buf_deinit(&expected);
    buf_deinit(&received);
    return 0;
}

static void skip_without_io_uring(void)
{
    struct io_uring ring;
    if (real_setup(1, &ring, 0) != 0) {
        skip();
    }
    io_uring_queue_exit(&ring);
}

static bool is_held(void *ctx)
{
    return bed.held_count == *(unsigned *)ctx;
}

static bool is_reported(void *ctx)
{
    return bed.written + bed.unwritten == *(unsigned *)ctx;
}

static void expect_reports(unsigned written, unsigned unwritten)
{
    assert_true(drive(bed.loop, is_reported, &(unsigned){written + unwritten}));
    assert_int_equal(bed.written, written);
}

/* The first `count` callers send a message each, which the bed holds in that order. */
static void ask(unsigned count, size_t len)
{
    for (unsigned i = 0; i < count; i++) {
        buf_clear(&expected);
        bed_message(i, len, &expected);
        assert_int_equal(bed_write(fds[i], buf_slice(&expected)), expected.len);
        assert_true(drive(bed.loop, is_held, &(unsigned){i + 1}));
    }
}

static void answer_all(void)
{
    while (bed.held_count > 0) {
        bed_answer_one(&bed);
    }
    api_flush(bed.api);
}

/* The caller gets its own message back, and nothing else. */
static void expect_reply(unsigned caller, size_t len)
{
    buf_clear(&expected);
    buf_clear(&received);
    bed_message(caller, len, &expected);
    assert_true(bed_read(&bed, fds[caller], expected.len, &received));
    assert_int_equal(received.len, expected.len);
    assert_memory_equal(received.base, expected.base, expected.len);
}

static void hang_up(unsigned caller)
{
    assert_int_equal(close(fds[caller]), 0);
    fds[caller] = -1;
}

static void expect_round(unsigned count)
{
    unsigned written = bed.written;
    ask(count, SHORT_LEN);
    answer_all();
    assert_int_equal(bed.written, written + count);
    for (unsigned i = 0; i < count; i++) {
        expect_reply(i, SHORT_LEN);
    }
}

UNIT_WITH(test_api_together__a_turn_takes_one_call_for_each_full_ring, setup, teardown)
{
    skip_without_io_uring();
    expect_round(CALLERS_MAX);
    expect_round(CALLERS_MAX);
    assert_int_equal(kernel.setups, 1);
    assert_int_equal(kernel.submits, 4);
    assert_int_equal(kernel.requests, 2 * CALLERS_MAX);
}

UNIT_WITH(test_api_together__a_lone_reply_opens_no_ring, setup, teardown)
{
    expect_round(1);
    assert_int_equal(kernel.setups, 0);
}

UNIT_WITH(test_api_together__a_reply_to_a_closed_peer_is_not_written, setup, teardown)
{
    ask(3, SHORT_LEN);
    hang_up(1);
    answer_all();
    expect_reports(2, 1);
    expect_reply(0, SHORT_LEN);
    expect_reply(2, SHORT_LEN);
    expect_round(1);
}

UNIT_WITH(test_api_together__a_partial_write_counts_only_once_it_is_completed, setup, teardown)
{
    skip_without_io_uring();
    kernel.narrows = true;
    ask(2, LONG_LEN);
    answer_all();
    uint8_t byte = 0;
    assert_int_equal(recv(fds[1], &byte, 1, MSG_PEEK), 1);
    assert_int_equal(bed.written + bed.unwritten, 0);
    expect_reply(0, LONG_LEN);
    expect_reports(1, 0);
    hang_up(1);
    expect_reports(1, 1);
}

UNIT_WITH(test_api_together__a_written_reply_counts_if_the_owner_closes_first, setup, teardown)
{
    skip_without_io_uring();
    ask(2, SHORT_LEN);
    bed.refuse_on_written = CONTAINER_OF(bed.held.prev, struct bed_call, link)->api.conn;
    answer_all();
    expect_reports(2, 0);
    expect_reply(1, SHORT_LEN);
}

UNIT_WITH(test_api_together__a_refused_ring_is_not_asked_for_again, setup, teardown)
{
    kernel.setup_error = EPERM;
    expect_round(3);
    expect_round(3);
    assert_int_equal(kernel.setups, 1);
    assert_int_equal(kernel.submits, 0);
}

UNIT_WITH(test_api_together__a_refused_submission_sends_nothing_twice, setup, teardown)
{
    skip_without_io_uring();
    kernel.submit_error = EPERM;
    expect_round(3);
    kernel.submit_error = 0;
    expect_round(3);
    assert_int_equal(kernel.submits, 1);
}

UNIT_WITH(test_api_together__a_submission_that_stops_half_way_sends_nothing_twice, setup, teardown)
{
    skip_without_io_uring();
    kernel.spoils_second = true;
    expect_round(4);
    kernel.spoils_second = false;
    expect_round(4);
    assert_int_equal(kernel.submits, 1);
}
