/* Two channels over loopback: what goes in comes out, in clear or sealed, and nobody hears anything
 * of a stranger. */
#include "node/net/link/channel.h"

#include <arpa/inet.h>
#include <malloc.h>
#include <stdlib.h>

#include "fsm/base/units.h"
#include "tests/node/drive.h"
#include "tests/node/net/tls/tls_people.h"
#include "tests/unit.h"

#define CHUNK_LEN 1000u /* the owner takes so many bytes at a time, and leaves the rest over */
#define LONG_LEN  (3u << 20)
#define QUEUE_LEN (2u << 20) /* always waits in a queue that is never empty */

struct end {
    struct bench *bench;
    struct channel *channel;
    struct buf heard;
    uint64_t peer_id; /* when the first bytes came */
    bool ended;
    enum status status;
    uint64_t ended_id;           /* of the peer, at the end */
    struct tls_session *by_hand; /* in clear: the test seals by itself */
    bool closed;
};

struct bench {
    struct loop *loop;
    struct conn_pool pool;
    uv_tcp_t server;
    struct tls *listener_tls;
    uv_connect_t connect;
    struct end ends[2]; /* the one that dialled, the one that was called */
};

static size_t on_bytes(void *ctx, struct slice bytes)
{
    struct end *end = ctx;
    assert_false(end->ended);
    if (end->by_hand != nullptr) {
        struct buf plain;
        struct buf answer;
        buf_init(&plain, SIZE_MAX / 2);
        buf_init(&answer, SIZE_MAX / 2);
        enum status status = tls_session_receive(end->by_hand, bytes, &plain, &answer);
        assert_true(status == STATUS_OK || status == STATUS_DENIED);
        channel_send(end->channel, buf_slice(&answer));
        buf_deinit(&plain);
        buf_deinit(&answer);
        return bytes.len;
    }
    end->peer_id = channel_peer_id(end->channel);
    size_t used = bytes.len / CHUNK_LEN * CHUNK_LEN;
    buf_append(&end->heard, bytes.base, used);
    return used;
}

static void on_end(void *ctx, enum status status)
{
    struct end *end = ctx;
    assert_false(end->ended);
    end->ended = true;
    end->status = status;
    end->ended_id = channel_peer_id(end->channel);
}

static void on_closed(void *ctx)
{
    struct end *end = ctx;
    end->closed = true;
}

static void open_end(struct bench *bench, struct tls *tls, bool dialled)
{
    static const struct conn_callbacks callbacks = {
        .on_bytes = on_bytes, .on_end = on_end, .on_closed = on_closed};
    struct end *end = &bench->ends[dialled ? 0 : 1];
    *end = (struct end){.bench = bench};
    buf_init(&end->heard, SIZE_MAX / 2);
    end->channel = channel_create(&bench->pool, tls, dialled, &callbacks, end);
}

static void on_connection(uv_stream_t *server, int code)
{
    struct bench *bench = server->data;
    assert_int_equal(code, 0);
    open_end(bench, bench->listener_tls, false);
    assert_int_equal(uv_accept(server, channel_stream(bench->ends[1].channel)), 0);
    channel_start(bench->ends[1].channel);
}

static void on_connect(uv_connect_t *connect, int code)
{
    struct bench *bench = connect->data;
    assert_int_equal(code, 0);
    channel_start(bench->ends[0].channel);
}

static void on_turn_end(void *ctx, uint64_t)
{
    struct bench *bench = ctx;
    for (unsigned i = 0; i < 2; i++) {
        if (bench->ends[i].channel != nullptr && !bench->ends[i].closed) {
            channel_flush(bench->ends[i].channel);
        }
    }
    conn_pool_turn(&bench->pool);
}

static bool connected(void *ctx)
{
    const struct bench *bench = ctx;
    return bench->ends[1].channel != nullptr;
}

/* Neither of the two is kept. NULL: in clear. */
static void bench_open(struct bench *bench, struct tls *dialler_tls, struct tls *listener_tls)
{
    *bench = (struct bench){.listener_tls = listener_tls};
    assert_int_equal(loop_create(&bench->loop), STATUS_OK);
    conn_pool_init(&bench->pool, bench->loop, 64u << 20);
    loop_add_turn_end(bench->loop, on_turn_end, bench);
    struct sockaddr_in name = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    int len = sizeof name;
    assert_int_equal(uv_tcp_init(loop_uv(bench->loop), &bench->server), 0);
    bench->server.data = bench;
    assert_int_equal(uv_tcp_bind(&bench->server, (const struct sockaddr *)&name, 0), 0);
    assert_int_equal(uv_listen((uv_stream_t *)&bench->server, 4, on_connection), 0);
    assert_int_equal(uv_tcp_getsockname(&bench->server, (struct sockaddr *)&name, &len), 0);
    open_end(bench, dialler_tls, true);
    bench->connect.data = bench;
    assert_int_equal(uv_tcp_connect(&bench->connect,
                                    (uv_tcp_t *)channel_stream(bench->ends[0].channel),
                                    (const struct sockaddr *)&name, on_connect),
                     0);
    assert_true(drive(bench->loop, connected, bench));
    tls_destroy(dialler_tls);
    tls_destroy(listener_tls);
}

static bool both_closed(void *ctx)
{
    const struct bench *bench = ctx;
    return bench->ends[0].closed && bench->ends[1].closed;
}

static void bench_close(struct bench *bench)
{
    uv_close((uv_handle_t *)&bench->server, nullptr);
    for (unsigned i = 0; i < 2; i++) {
        if (!bench->ends[i].closed) {
            channel_close(bench->ends[i].channel);
            channel_close(bench->ends[i].channel);
        }
    }
    assert_true(drive(bench->loop, both_closed, bench));
    for (unsigned i = 0; i < 2; i++) {
        buf_deinit(&bench->ends[i].heard);
    }
    conn_pool_deinit(&bench->pool); /* counts every byte that was kept */
    loop_close(bench->loop);
    loop_destroy(bench->loop);
}

/* --- who they are ----------------------------------------------------------------------------- */

static struct tls *tls_of(const struct papers *authority, const struct papers *node)
{
    struct certificate_why why;
    struct tls_options options = {.ca_certs = buf_slice(&authority->certificate)};
    if (node != nullptr) {
        options.key = buf_slice(&node->key);
        options.certificate = buf_slice(&node->certificate);
    }
    memcpy(options.cluster_id, people_cluster, CLUSTER_ID_LEN);
    struct tls *tls = tls_create(&options, &why);
    if (tls == nullptr) {
        fail_msg("%s", why.text);
    }
    return tls;
}

static struct tls *member(const struct papers *authority, uint64_t node_id)
{
    struct papers node = people_admit(authority, people_cluster, node_id, people_now_s());
    struct tls *tls = tls_of(authority, &node);
    people_free(&node);
    return tls;
}

/* --- what they say ---------------------------------------------------------------------------- */

static void say(struct end *end, size_t len, uint8_t seed)
{
    struct buf bytes;
    buf_init(&bytes, len);
    for (size_t i = 0; i < len; i++) {
        buf_append_u8(&bytes, (uint8_t)(seed + i * 7 + i / 251));
    }
    channel_send(end->channel, buf_slice(&bytes));
    buf_deinit(&bytes);
}

static void expect_heard(const struct end *end, size_t len, uint8_t seed)
{
    assert_int_equal(end->heard.len, len);
    for (size_t i = 0; i < len; i++) {
        assert_int_equal(end->heard.base[i], (uint8_t)(seed + i * 7 + i / 251));
    }
}

static bool all_heard(void *ctx)
{
    const struct bench *bench = ctx;
    return bench->ends[0].heard.len >= LONG_LEN / CHUNK_LEN * CHUNK_LEN &&
           bench->ends[1].heard.len >= LONG_LEN / CHUNK_LEN * CHUNK_LEN;
}

/* Both at once, before anybody has greeted, and more than fits the socket. */
static void talk(struct bench *bench)
{
    size_t heard_len = LONG_LEN / CHUNK_LEN * CHUNK_LEN;
    for (unsigned i = 0; i < 2; i++) {
        say(&bench->ends[i], LONG_LEN, (uint8_t)i);
        assert_int_equal(channel_output_len(bench->ends[i].channel) >= LONG_LEN, 1);
    }
    assert_true(drive(bench->loop, all_heard, bench));
    expect_heard(&bench->ends[0], heard_len, 1);
    expect_heard(&bench->ends[1], heard_len, 0);
    assert_int_equal(bench->pool.input_len, 2 * (LONG_LEN - heard_len)); /* left over */
    assert_int_equal(channel_output_len(bench->ends[0].channel), 0);
}

UNIT(test_channel__carries_both_ways_in_clear)
{
    struct bench bench;
    bench_open(&bench, nullptr, nullptr);
    talk(&bench);
    assert_int_equal(bench.ends[1].peer_id, 0);
    bench_close(&bench);
}

UNIT(test_channel__carries_both_ways_sealed_and_knows_the_peer)
{
    struct bench bench;
    struct papers authority = people_found(people_cluster);
    bench_open(&bench, member(&authority, 5), member(&authority, 6));
    talk(&bench);
    assert_int_equal(bench.ends[0].peer_id, 6);
    assert_int_equal(bench.ends[1].peer_id, 5);
    assert_string_equal(channel_why(bench.ends[0].channel), "");
    bench_close(&bench);
    people_free(&authority);
}

static bool is_deferred(void *ctx)
{
    return !list_empty(&((struct channel_pacer *)ctx)->waiting);
}

UNIT(test_channel__a_handshake_waits_when_the_turn_has_no_time_left)
{
    struct bench bench;
    struct papers authority = people_found(people_cluster);
    struct channel_pacer pacer = {.spent_ns = ms_to_ns(1000)};
    list_init(&pacer.waiting);
    bench_open(&bench, member(&authority, 5), member(&authority, 6));
    channel_pace(bench.ends[0].channel, &pacer);
    assert_true(drive(bench.loop, is_deferred, &pacer));
    assert_int_equal(channel_peer_id(bench.ends[0].channel), 0);
    pacer.spent_ns = 0;
    channel_pacer_resume(&pacer);
    assert_true(pacer.spent_ns > 0);
    talk(&bench);
    assert_int_equal(bench.ends[0].peer_id, 6);
    bench_close(&bench);
    people_free(&authority);
}

static size_t memory_len(void)
{
    struct mallinfo2 memory = mallinfo2();
    return memory.uordblks + memory.hblkhd;
}

struct torrent {
    struct bench *bench;
    size_t passed_len;
    size_t memory_len_max;
};

/* What comes out is replaced, so that the queue is as long as before. */
static bool has_passed(void *ctx)
{
    static const uint8_t bytes[64 * CHUNK_LEN] = {0};
    struct torrent *torrent = ctx;
    struct end *from = &torrent->bench->ends[0];
    struct end *to = &torrent->bench->ends[1];
    assert_true(channel_output_len(from->channel) > 0);
    torrent->passed_len += to->heard.len;
    buf_clear(&to->heard);
    while (channel_output_len(from->channel) < QUEUE_LEN) {
        channel_send(from->channel, slice_from(bytes, sizeof bytes));
    }
    torrent->memory_len_max = max_u64(torrent->memory_len_max, memory_len());
    return torrent->passed_len >= 16 * QUEUE_LEN;
}

UNIT(test_channel__a_queue_that_is_never_empty_keeps_nothing_that_was_sealed)
{
    struct bench bench;
    struct papers authority = people_found(people_cluster);
    bench_open(&bench, member(&authority, 5), member(&authority, 6));
    int socket_len = 65536; /* the kernel takes little at a time */
    assert_int_equal(
        uv_send_buffer_size((uv_handle_t *)channel_stream(bench.ends[0].channel), &socket_len), 0);
    assert_int_equal(
        uv_recv_buffer_size((uv_handle_t *)channel_stream(bench.ends[1].channel), &socket_len), 0);
    say(&bench.ends[0], QUEUE_LEN, 0);
    size_t before_len = memory_len();
    struct torrent torrent = {.bench = &bench};
    assert_true(drive(bench.loop, has_passed, &torrent));
    assert_true(torrent.memory_len_max < before_len + 6 * QUEUE_LEN);
    bench_close(&bench);
    people_free(&authority);
}

static bool listener_heard(void *ctx)
{
    const struct bench *bench = ctx;
    return bench->ends[1].heard.len > 0;
}

UNIT(test_channel__a_newcomer_without_a_certificate_has_no_id)
{
    struct bench bench;
    struct papers authority = people_found(people_cluster);
    bench_open(&bench, tls_of(&authority, nullptr), member(&authority, 6));
    say(&bench.ends[0], CHUNK_LEN, 3);
    assert_true(drive(bench.loop, listener_heard, &bench));
    expect_heard(&bench.ends[1], CHUNK_LEN, 3);
    assert_int_equal(bench.ends[1].peer_id, 0);
    bench_close(&bench);
    people_free(&authority);
}

static bool both_ended(void *ctx)
{
    const struct bench *bench = ctx;
    return bench->ends[0].ended && bench->ends[1].ended;
}

/* --- strangers -------------------------------------------------------------------------------- */

/* Whoever finds out tells the other end before it closes. */
static void expect_refusal(struct bench *bench, enum status status)
{
    say(&bench->ends[0], CHUNK_LEN, 0);
    say(&bench->ends[1], CHUNK_LEN, 0);
    assert_true(drive(bench->loop, both_ended, bench));
    for (unsigned i = 0; i < 2; i++) {
        assert_int_equal(bench->ends[i].status, status);
        assert_true(channel_why(bench->ends[i].channel)[0] != '\0');
        assert_int_equal(bench->ends[i].heard.len, 0);
    }
    bench_close(bench);
}

UNIT(test_channel__hears_nothing_of_a_stranger)
{
    struct bench bench;
    struct papers authority = people_found(people_cluster);
    struct papers foreign = people_found(people_cluster);
    bench_open(&bench, member(&foreign, 5), member(&authority, 6));
    expect_refusal(&bench, STATUS_DENIED);
    people_free(&authority);
    people_free(&foreign);
}

static bool listener_ended(void *ctx)
{
    const struct bench *bench = ctx;
    return bench->ends[1].ended;
}

UNIT(test_channel__does_not_talk_in_clear_where_it_is_sealed)
{
    struct bench bench;
    struct papers authority = people_found(people_cluster);
    bench_open(&bench, nullptr, member(&authority, 6));
    say(&bench.ends[0], CHUNK_LEN, 0);
    say(&bench.ends[1], CHUNK_LEN, 0);
    assert_true(drive(bench.loop, listener_ended, &bench));
    assert_int_equal(bench.ends[1].status, STATUS_INCOMPATIBLE);
    assert_string_equal(channel_why(bench.ends[1].channel), "the peer does not speak TLS");
    assert_int_equal(bench.ends[1].heard.len, 0);
    bench_close(&bench);
    people_free(&authority);
}

static bool session_ready(void *ctx)
{
    return tls_session_ready(ctx);
}

/* A good record, and behind it one that nobody has sealed: the first counts, and whose it is. */
UNIT(test_channel__gives_on_what_came_before_the_damage)
{
    static const char damage[] = "\x17\x03\x03\x00\x20"
                                 "0123456789abcdef0123456789abcdef";
    static const char good[CHUNK_LEN] = {0};
    struct bench bench;
    struct papers authority = people_found(people_cluster);
    struct tls *five = member(&authority, 5);
    struct tls_session *session = tls_session_create(five, true);
    struct buf bytes;
    buf_init(&bytes, SIZE_MAX / 2);
    bench_open(&bench, nullptr, member(&authority, 6));
    bench.ends[0].by_hand = session;
    tls_session_begin(session, &bytes);
    channel_send(bench.ends[0].channel, buf_slice(&bytes));
    assert_true(drive(bench.loop, session_ready, session));
    buf_clear(&bytes);
    tls_session_send(session, slice_from(good, sizeof good), &bytes);
    buf_append(&bytes, damage, sizeof damage - 1);
    channel_send(bench.ends[0].channel, buf_slice(&bytes));
    assert_true(drive(bench.loop, listener_ended, &bench));
    assert_int_equal(bench.ends[1].heard.len, CHUNK_LEN);
    assert_int_equal(bench.ends[1].peer_id, 5);
    assert_int_equal(bench.ends[1].ended_id, 5);
    assert_int_equal(bench.ends[1].status, STATUS_MALFORMED);
    bench_close(&bench);
    tls_session_destroy(session);
    tls_destroy(five);
    buf_deinit(&bytes);
    people_free(&authority);
}

UNIT(test_channel__tells_that_the_other_end_is_gone)
{
    struct bench bench;
    struct papers authority = people_found(people_cluster);
    bench_open(&bench, member(&authority, 5), member(&authority, 6));
    say(&bench.ends[0], CHUNK_LEN, 3);
    assert_true(drive(bench.loop, listener_heard, &bench));
    channel_close(bench.ends[0].channel);
    assert_true(drive(bench.loop, listener_ended, &bench));
    assert_int_equal(bench.ends[1].status, STATUS_OK);
    bench_close(&bench);
    people_free(&authority);
}
