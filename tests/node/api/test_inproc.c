/* Clients of the process that a node runs in: as an io they are like those of the system, and no
 * socket is made. */
#include "node/api/native/inproc.h"

#include <pthread.h>
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "tests/node/api/api_bed.h"
#include "tests/unit.h"

static struct api_bed bed;
static struct inproc *direct;
static const struct io *io;
static struct buf in;

static int setup(void **)
{
    char why[256];
    bed_open(&bed);
    buf_init(&in, 2u * 1024u * 1024u);
    assert_int_equal(
        bed_listen(&bed, (struct api_config){.socket = {.mode = 0600, .gid = -1}}, why), STATUS_OK);
    direct = inproc_create(bed.loop, bed.api);
    io = inproc_io(direct);
    return 0;
}

static int teardown(void **)
{
    inproc_end(direct, STATUS_NODE_ENDED);
    if (bed.api != nullptr) {
        bed_close_api(&bed);
    }
    inproc_detach(direct);
    bed_close(&bed);
    inproc_destroy(direct);
    buf_deinit(&in);
    return 0;
}

static int join(void)
{
    int conn = -1;
    assert_int_equal(io->connect(io->ctx, bed.path, &conn), STATUS_OK);
    return conn;
}

static enum status say(int conn, const char *text)
{
    return io->send(io->ctx, conn, slice_text(text), UINT64_MAX, 0);
}

static enum status look(int conn)
{
    return io->receive(io->ctx, conn, &in, 0);
}

static bool has_news(void *ctx)
{
    return look(*(int *)ctx) != STATUS_DEADLINE;
}

static bool is_held(void *ctx)
{
    return bed.held_count == *(unsigned *)ctx;
}

static bool held(unsigned count)
{
    return drive(bed.loop, is_held, &count);
}

static bool is_over(void *)
{
    return bed.written + bed.unwritten + bed.lost > 0;
}

UNIT_WITH(test_inproc__answers_without_a_socket, setup, teardown)
{
    int conn = join();
    for (unsigned i = 1; i <= 3; i++) {
        assert_int_equal(look(conn), STATUS_DEADLINE); /* idle and healthy */
        buf_clear(&in);
        assert_int_equal(say(conn, "hello"), STATUS_OK);
        assert_true(drive(bed.loop, has_news, &conn));
        assert_true(slice_equal(buf_slice(&in), slice_text("hello")));
        assert_int_equal(bed.written, i);
    }
    io->close(io->ctx, conn, true);
    struct api_stats stats;
    api_stats(bed.api, &stats);
    assert_int_equal(stats.connections_accepted, 0);
}

UNIT_WITH(test_inproc__an_answer_after_the_deadline_was_not_heard, setup, teardown)
{
    bed.hold = true;
    int conn = join();
    assert_int_equal(say(conn, "hello"), STATUS_OK);
    assert_true(held(1));
    assert_int_equal(io->receive(io->ctx, conn, &in, 1), STATUS_DEADLINE);
    bed_answer_one(&bed);
    assert_true(drive(bed.loop, is_over, nullptr));
    assert_int_equal(bed.unwritten, 1);
    io->close(io->ctx, conn, true);
}

UNIT_WITH(test_inproc__waits_for_an_answer_or_until_it_is_cancelled, setup, teardown)
{
    int conn = join();
    int files[] = {0, eventfd(0, EFD_CLOEXEC)};
    for (unsigned i = 0; i < 2; i++) {
        assert_int_equal(io->await(io->ctx, conn, files[i], 1), IO_EVENT_TIME);
        bed.written = 0;
        assert_int_equal(say(conn, "hello"), STATUS_OK);
        assert_true(drive(bed.loop, is_over, nullptr));
        assert_int_equal(io->await(io->ctx, conn, files[i], UINT64_MAX / 2), IO_EVENT_READABLE);
        assert_int_equal(look(conn), STATUS_OK);
    }
    assert_int_equal(eventfd_write(files[1], 1), 0);
    assert_int_equal(io->await(io->ctx, conn, files[1], UINT64_MAX / 2), IO_EVENT_CANCELLED);
    (void)close(files[1]);
    io->close(io->ctx, conn, true);
}

UNIT_WITH(test_inproc__who_leaves_too_much_unread_has_to_come_again, setup, teardown)
{
    bed.reply_len = 600u * 1024u;
    int conn = join();
    for (unsigned i = 1; i <= 3; i++) {
        assert_int_equal(say(conn, "hello"), STATUS_OK);
        while (bed.written + bed.unwritten < i) {
            drive_for(bed.loop, 1);
        }
    }
    assert_int_equal(bed.written, 2);
    assert_int_equal(look(conn), STATUS_OK);
    assert_int_equal(in.len, 2 * bed.reply_len);
    assert_int_equal(look(conn), STATUS_NOT_CONNECTED);
    io->close(io->ctx, conn, true);
}

/* As one who watches: what he has asked for is never answered, and there is always more. */
UNIT_WITH(test_inproc__who_reads_nothing_loses_what_he_subscribed_to, setup, teardown)
{
    bed.hold = true;
    int conn = join();
    assert_int_equal(say(conn, "watch"), STATUS_OK);
    assert_true(held(1));
    bed.hold = false;
    bed.reply_len = 600u * 1024u;
    for (unsigned i = 1; i <= 3; i++) {
        assert_int_equal(say(conn, "more"), STATUS_OK);
        while (bed.written + bed.unwritten < i) {
            drive_for(bed.loop, 1);
        }
        assert_int_equal(bed.lost, i == 3 ? 1 : 0);
    }
    struct api_stats stats;
    api_stats(bed.api, &stats);
    assert_int_equal(stats.unread, 1);
    io->close(io->ctx, conn, true);
}

UNIT_WITH(test_inproc__who_leaves_loses_his_call, setup, teardown)
{
    bed.hold = true;
    int conn = join();
    assert_int_equal(say(conn, "hello"), STATUS_OK);
    assert_true(held(1));
    io->close(io->ctx, conn, true);
    assert_true(drive(bed.loop, is_over, nullptr));
    assert_int_equal(bed.lost, 1);
}

UNIT_WITH(test_inproc__who_is_refused_has_no_connection_any_more, setup, teardown)
{
    bed.refuse = true;
    int conn = join();
    assert_int_equal(say(conn, "hello"), STATUS_OK);
    assert_true(drive(bed.loop, has_news, &conn));
    assert_int_equal(look(conn), STATUS_NOT_CONNECTED);
    assert_int_equal(say(conn, "again"), STATUS_NOT_CONNECTED);
    io->close(io->ctx, conn, true);
}

UNIT_WITH(test_inproc__a_message_waits_until_there_is_room, setup, teardown)
{
    bed.hold = true;
    bed.keep_len = 3 * (size_t)API_RETAINED_LEN_MAX;
    int first = join();
    int second = join();
    assert_int_equal(say(first, "hello"), STATUS_OK);
    assert_true(held(1));
    assert_int_equal(say(first, "again"), STATUS_OK);
    drive_for(bed.loop, 20);
    assert_int_equal(bed.messages, 1);
    bed.keep_len = 0;
    assert_int_equal(say(second, "idle"), STATUS_OK); /* with no call in flight, it may ask */
    assert_true(held(2));
    bed_answer_one(&bed);
    assert_true(held(2));
    assert_int_equal(bed.messages, 3);
    io->close(io->ctx, first, true);
    io->close(io->ctx, second, true);
}

UNIT_WITH(test_inproc__one_too_many_gets_a_socket, setup, teardown)
{
    static int conns[INPROC_CONNS_MAX + 1];
    for (unsigned i = 0; i <= INPROC_CONNS_MAX; i++) {
        conns[i] = join();
    }
    int last = conns[INPROC_CONNS_MAX];
    struct buf message;
    buf_init(&message, 1000);
    bed_message(1, 5, &message);
    assert_int_equal(io->send(io->ctx, last, buf_slice(&message), UINT64_MAX, 0), STATUS_OK);
    assert_true(drive(bed.loop, has_news, &last));
    assert_true(slice_equal(buf_slice(&in), buf_slice(&message)));
    buf_deinit(&message);
    struct api_stats stats;
    api_stats(bed.api, &stats);
    assert_int_equal(stats.connections_accepted, 1);
    for (unsigned i = 0; i <= INPROC_CONNS_MAX; i++) {
        io->close(io->ctx, conns[i], true);
    }
}

static void *wait_for_ever(void *ctx)
{
    return (void *)(uintptr_t)io->receive(io->ctx, *(int *)ctx, &in, UINT64_MAX / 2);
}

UNIT_WITH(test_inproc__who_waits_hears_that_the_node_has_ended, setup, teardown)
{
    bed.hold = true;
    int conn = join();
    assert_int_equal(say(conn, "hello"), STATUS_OK);
    assert_true(held(1));
    pthread_t thread;
    void *st = nullptr;
    assert_int_equal(pthread_create(&thread, nullptr, wait_for_ever, &conn), 0);
    inproc_end(direct, STATUS_NODE_ENDED);
    assert_int_equal(pthread_join(thread, &st), 0);
    assert_int_equal((uintptr_t)st, STATUS_NOT_CONNECTED);
    int other = -1;
    assert_int_equal(io->connect(io->ctx, bed.path, &other), STATUS_NODE_ENDED);
    assert_int_equal(say(conn, "again"), STATUS_NOT_CONNECTED);
    inproc_end(direct, STATUS_NODE_FAILED); /* while it ended */
    assert_int_equal(io->connect(io->ctx, bed.path, &other), STATUS_NODE_FAILED);
    io->close(io->ctx, conn, true); /* the API still has it */
}

static int given_up;
static int next;

/* What a client's thread may do while the loop hands a request over. */
static void give_up_and_ask_again(void)
{
    io->close(io->ctx, given_up, true);
    assert_int_equal(say(next, "claim"), STATUS_OK);
}

/* Runs just before the loop polls, so that it takes both requests in the middle of a turn. */
static void ask_on_both(void *, uint64_t)
{
    if (bed.messages == 0) {
        assert_int_equal(say(given_up, "release"), STATUS_OK);
        assert_int_equal(say(next, "hello"), STATUS_OK);
    }
}

UNIT_WITH(test_inproc__a_call_is_given_up_before_the_next_is_dispatched, setup, teardown)
{
    bed.hold = true;
    bed.on_next_message = give_up_and_ask_again;
    given_up = join();
    next = join();
    loop_add_turn_end(bed.loop, ask_on_both, nullptr);
    assert_true(drive(bed.loop, is_over, nullptr));
    assert_int_equal(bed.messages, 2);
    assert_int_equal(bed.held_most, 1);
    io->close(io->ctx, next, true);
}
