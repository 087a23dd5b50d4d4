/* A connection counts as written exactly the bytes that its peer can read, wherever the socket cuts
 * the stream and however the connection ends. */
#include "node/os/conn.h"

#include <sys/socket.h>
#include <unistd.h>

#include "tests/node/drive.h"
#include "tests/node/short_writes.h"
#include "tests/unit.h"

#define STREAM_LEN 8300u /* a block of output, and the beginning of the next */

/* When the socket finds more room after it was full. */
enum room {
    ROOM_NEVER,
    ROOM_AT_ONCE, /* so libuv writes some, and has not said so when the connection closes */
    ROOM_LATER,
};

struct owner {
    uint64_t reported;
    bool ended;
    bool closed;
};

static void on_written(void *ctx, uint64_t position)
{
    struct owner *owner = ctx;
    owner->reported = position;
}

static void on_end(void *ctx, enum status status)
{
    assert_int_equal(status, STATUS_IO);
    struct owner *owner = ctx;
    owner->ended = true;
}

static void on_closed(void *ctx)
{
    struct owner *owner = ctx;
    owner->closed = true;
}

/* Sends `stream` into a socket that accepts `cut` bytes in all, and then fails or is closed. */
static void send_cut(struct conn_pool *pool, struct slice stream, size_t cut, enum room room,
                     bool fails)
{
    static const struct conn_callbacks callbacks = {
        .on_written = on_written, .on_end = on_end, .on_closed = on_closed};
    struct owner owner = {0};
    int ends[2];
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, ends), 0);
    struct conn *conn = conn_create(pool, CONN_KIND_UNIX, &callbacks, &owner);
    assert_int_equal(uv_pipe_open((uv_pipe_t *)conn_stream(conn), ends[0]), 0);

    /* libuv gets the rest of one block, and blocks end at multiples of 32. */
    size_t first_len = room == ROOM_NEVER || cut == 0 ? cut : (cut - 1) / 32 * 32;
    short_writes_allow(first_len, room == ROOM_AT_ONCE ? cut - first_len : 0);
    conn_send(conn, stream);
    conn_flush(conn);
    if (room == ROOM_LATER) {
        short_writes_allow(cut - first_len, 0);
        (void)uv_run(loop_uv(pool->loop), UV_RUN_NOWAIT);
    }
    if (fails && cut < stream.len) {
        short_writes_break();
        assert_true(drive(pool->loop, drive_flag, &owner.ended));
    }
    conn_close(conn);
    assert_int_equal(conn_written(conn), cut);
    assert_true(owner.reported <= cut);
    short_writes_allow(SIZE_MAX, 0); /* a cancelled write must not use this room */
    assert_true(drive(pool->loop, drive_flag, &owner.closed));

    uint8_t got[STREAM_LEN + 1];
    assert_int_equal(recv(ends[1], got, sizeof got, 0), cut);
    assert_true(slice_equal(slice_from(got, cut), slice_from(stream.base, cut)));
    assert_int_equal(close(ends[1]), 0);
}

static void send_every_cut(enum room room, bool fails)
{
    uint8_t stream[STREAM_LEN];
    for (size_t i = 0; i < sizeof stream; i++) {
        stream[i] = (uint8_t)(i % 251);
    }
    struct loop *loop = nullptr;
    assert_int_equal(loop_create(&loop), STATUS_OK);
    struct conn_pool pool;
    conn_pool_init(&pool, loop, CONN_READ_LEN);
    for (size_t cut = 0; cut <= sizeof stream; cut++) {
        send_cut(&pool, slice_from(stream, sizeof stream), cut, room, fails);
    }
    conn_pool_deinit(&pool);
    loop_close(loop);
    loop_destroy(loop);
}

UNIT(test_conn__counts_what_a_socket_took_before_it_was_full)
{
    send_every_cut(ROOM_NEVER, false);
    send_every_cut(ROOM_NEVER, true);
}

UNIT(test_conn__counts_a_write_that_libuv_has_not_reported)
{
    send_every_cut(ROOM_AT_ONCE, false);
    send_every_cut(ROOM_AT_ONCE, true);
}

UNIT(test_conn__counts_what_was_written_in_the_background)
{
    send_every_cut(ROOM_LATER, false);
    send_every_cut(ROOM_LATER, true);
}
