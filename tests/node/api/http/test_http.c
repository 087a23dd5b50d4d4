/* The HTTP server on a real loop, with clients on the same thread: the three ways to answer, the
 * bounds on time, connections and memory, and closing with requests under way. */
#include "node/api/http/http.h"

#include <errno.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "fsm/base/units.h"
#include "node/os/address.h"
#include "tests/unit.h"

#define CONNECTIONS 16u
#define CLIENTS_MAX 128u
#define SHORT_MS    50u    /* a deadline that a test waits for */
#define LONG_MS     60000u /* and one that it never reaches */
#define HANG_NS     (20000 * NS_PER_MS)

#define GET(path) "GET " path " HTTP/1.1\r\nHost: localhost\r\n\r\n"

/* Turns the loop until the condition holds. */
#define UNTIL(bed, condition)                                                                      \
    for (uint64_t end_ns = loop_clock_ns() + HANG_NS; !(condition); turn(bed)) {                   \
        assert_true(loop_clock_ns() < end_ns);                                                     \
    }

struct client {
    int fd;
    bool is_closed; /* by the server */
    size_t len;
    char text[4096]; /* the beginning of what it has received */
};

struct bed {
    struct loop *loop;
    struct loop_timer *timer;
    struct http *http;
    struct http_request *kept; /* the last that was deferred or became a stream */
    unsigned gone;
    size_t sent_len;
    unsigned turns;
    unsigned slow_turn; /* in which /slow ran last */
    unsigned slow_count;
    struct client clients[CLIENTS_MAX];
    unsigned client_count;
    uint8_t big[HTTP_BODY_LEN_MAX];
};

static void on_gone(void *ctx)
{
    struct bed *bed = ctx;
    bed->gone++;
}

static void on_sent(void *ctx, size_t len)
{
    struct bed *bed = ctx;
    bed->sent_len += len;
}

static void on_echo(void *, struct http_request *request)
{
    struct slice value = slice_text("absent");
    (void)http_query(request, "q", &value);
    http_reply(request, &(struct http_reply){200, HTTP_TYPE_TEXT, value});
}

static void on_big(void *ctx, struct http_request *request)
{
    struct bed *bed = ctx;
    struct slice body = slice_from(bed->big, sizeof bed->big);
    http_reply(request, &(struct http_reply){200, HTTP_TYPE_TEXT, body});
}

static void on_slow(void *ctx, struct http_request *request)
{
    struct bed *bed = ctx;
    assert_int_not_equal(bed->slow_turn, bed->turns);
    bed->slow_turn = bed->turns;
    bed->slow_count++;
    for (uint64_t end_ns = loop_clock_ns() + NS_PER_MS; loop_clock_ns() < end_ns;) {
    }
    http_reply_text(request, 200, "slow");
}

static void on_later(void *ctx, struct http_request *request)
{
    struct bed *bed = ctx;
    bed->kept = request;
    http_defer(request, &(struct http_callbacks){.ctx = bed, .on_gone = on_gone});
}

static void on_stream(void *ctx, struct http_request *request)
{
    struct bed *bed = ctx;
    if (http_stream_open(request, &(struct http_callbacks){bed, on_gone, on_sent})) {
        bed->kept = request;
    }
}

static void on_timer(void *ctx, uint64_t)
{
    loop_stop(((struct bed *)ctx)->loop);
}

static void on_turn_end(void *ctx, uint64_t)
{
    ((struct bed *)ctx)->turns++;
}

static void on_closed(void *ctx)
{
    ((struct bed *)ctx)->http = nullptr;
}

static void run_for(struct bed *bed, uint64_t ms)
{
    loop_timer_set(bed->timer, loop_clock_ns() + ms_to_ns(ms));
    loop_run(bed->loop);
}

static void turn(struct bed *bed)
{
    run_for(bed, 1);
}

static int set_up(void **state)
{
    struct bed *bed = calloc(1, sizeof *bed);
    CHECK(bed != nullptr && loop_create(&bed->loop) == STATUS_OK);
    bed->timer = loop_timer_create(bed->loop, on_timer, bed);
    loop_add_turn_end(bed->loop, on_turn_end, bed);
    *state = bed;
    return 0;
}

static int tear_down(void **state)
{
    struct bed *bed = *state;
    if (bed->http != nullptr) {
        http_close(bed->http, on_closed, bed);
        UNTIL(bed, bed->http == nullptr)
    }
    for (unsigned i = 0; i < bed->client_count; i++) {
        (void)close(bed->clients[i].fd);
    }
    loop_timer_destroy(bed->timer);
    loop_close(bed->loop);
    loop_destroy(bed->loop);
    free(bed);
    return 0;
}

static struct bed *serve(void **state, uint32_t request_ms)
{
    struct bed *bed = *state;
    char why[HTTP_WHY_LEN];
    struct http_config config = {"127.0.0.1:0", "",    "",   CONNECTIONS,
                                 request_ms,    false, true, nullptr};
    assert_int_equal(http_open(bed->loop, &config, why, &bed->http), STATUS_OK);
    const struct http_route routes[] = {
        {"/echo", true, on_echo, bed},   {"/guarded", false, on_echo, bed},
        {"/big", true, on_big, bed},     {"/slow", true, on_slow, bed},
        {"/later", true, on_later, bed}, {"/stream", true, on_stream, bed},
    };
    for (size_t i = 0; i < sizeof routes / sizeof routes[0]; i++) {
        http_add_route(bed->http, &routes[i]);
    }
    return bed;
}

static struct http_stats stats_of(const struct bed *bed)
{
    struct http_stats stats;
    http_stats(bed->http, &stats);
    return stats;
}

static void say(struct client *client, const char *text)
{
    (void)send(client->fd, text, strlen(text), MSG_NOSIGNAL);
}

static struct client *ask(struct bed *bed, const char *text)
{
    struct address address;
    assert_int_equal(address_parse(slice_text(http_address(bed->http)), &address), STATUS_OK);
    struct sockaddr_in name = {.sin_family = AF_INET,
                               .sin_port = htons(address.port),
                               .sin_addr = {htonl(INADDR_LOOPBACK)}};
    CHECK(bed->client_count < CLIENTS_MAX);
    struct client *client = &bed->clients[bed->client_count++];
    client->fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    CHECK(client->fd >= 0);
    assert_int_equal(connect(client->fd, (struct sockaddr *)&name, sizeof name), 0);
    say(client, text);
    return client;
}

static void hang_up(struct client *client)
{
    assert_int_equal(close(client->fd), 0);
    client->fd = -1;
}

/* Reads what there is; true if that text has come. */
static bool has(struct client *client, const char *text)
{
    ssize_t len = recv(client->fd, client->text + client->len,
                       sizeof client->text - 1 - client->len, MSG_DONTWAIT);
    client->len += len > 0 ? (size_t)len : 0;
    client->is_closed = client->is_closed || len == 0 || (len < 0 && errno != EAGAIN);
    return strstr(client->text, text) != nullptr;
}

static bool is_closed(struct client *client)
{
    (void)has(client, "");
    return client->is_closed;
}

static struct client *expect(struct bed *bed, const char *request, const char *reply)
{
    struct client *client = ask(bed, request);
    UNTIL(bed, has(client, reply))
    return client;
}

UNIT_WITH(test_http__requests_on_one_connection_are_answered_in_order, set_up, tear_down)
{
    struct bed *bed = serve(state, LONG_MS);
    struct client *client =
        expect(bed, GET("/echo?q=a%20b") GET("/none") GET("/echo"), "\r\n\r\nabsent");
    assert_non_null(strstr(client->text, "\r\n\r\na bHTTP/1.1 404"));
    assert_non_null(strstr(client->text, "Content-Security-Policy: default-src 'self'"));
    assert_int_equal(stats_of(bed).requests, 3);
}

UNIT_WITH(test_http__head_has_no_body_and_opens_no_stream, set_up, tear_down)
{
    struct bed *bed = serve(state, LONG_MS);
    struct client *client = expect(
        bed, "HEAD /echo HTTP/1.1\r\nHost: a\r\n\r\nHEAD /stream HTTP/1.1\r\nHost: a\r\n\r\n",
        "text/event-stream");
    assert_non_null(strstr(client->text, "Content-Length: 6\r\n"));
    assert_null(strstr(client->text, "absent"));
    assert_null(bed->kept);
}

UNIT_WITH(test_http__other_methods_bodies_and_long_headers_are_refused, set_up, tear_down)
{
    struct bed *bed = serve(state, LONG_MS);
    struct client *post = expect(bed, "POST /echo HTTP/1.1\r\nHost: a\r\n\r\n", "Allow: GET, HEAD");
    assert_non_null(strstr(post->text, " 405 "));
    struct client *body =
        expect(bed, "GET /echo HTTP/1.1\r\nHost: a\r\nContent-Length: 99\r\n\r\n", " 400 ");
    UNTIL(bed, is_closed(body))
    char header[20000];
    (void)snprintf(header, sizeof header, "GET /echo HTTP/1.1\r\nA: %019000d\r\n\r\n", 0);
    struct client *wordy = ask(bed, header);
    UNTIL(bed, is_closed(wordy))
    assert_null(strstr(wordy->text, " 200 "));
}

UNIT_WITH(test_http__only_routes_with_names_are_guarded, set_up, tear_down)
{
    struct bed *bed = serve(state, LONG_MS);
    (void)expect(bed, "GET /echo HTTP/1.1\r\nHost: other.example\r\n\r\n", " 200 ");
    (void)expect(bed, "GET /guarded HTTP/1.1\r\nHost: other.example\r\n\r\n", " 403 ");
    (void)expect(bed, GET("/guarded"), " 200 ");
    assert_int_equal(stats_of(bed).denied, 1);
}

UNIT_WITH(test_http__a_deferred_reply_is_sent, set_up, tear_down)
{
    struct bed *bed = serve(state, LONG_MS);
    struct client *client = ask(bed, GET("/later"));
    UNTIL(bed, bed->kept != nullptr)
    http_reply_text(bed->kept, 200, "at last");
    UNTIL(bed, has(client, "at last\n"))
    hang_up(client);
    UNTIL(bed, stats_of(bed).connections == 0)
    assert_int_equal(bed->gone, 0);
}

UNIT_WITH(test_http__a_deferred_reply_that_never_comes_is_taken_back, set_up, tear_down)
{
    struct bed *bed = serve(state, 10 * SHORT_MS);
    (void)expect(bed, GET("/later"), " 503 ");
    assert_int_equal(bed->gone, 1);
}

UNIT_WITH(test_http__a_byte_at_a_time_does_not_put_off_the_deadline, set_up, tear_down)
{
    struct bed *bed = serve(state, SHORT_MS);
    uint64_t began_ns = loop_clock_ns();
    struct client *client = ask(bed, "GET /");
    for (unsigned ms = 0; !is_closed(client); ms++) {
        assert_true(ms < 2 * SHORT_MS);
        say(client, "a");
        turn(bed);
    }
    assert_true(loop_clock_ns() - began_ns >= ms_to_ns(SHORT_MS));
    assert_int_equal(stats_of(bed).dropped, 1);
}

static void on_held(void *ctx, struct http_request *request)
{
    struct bed *bed = ctx;
    if (http_hold(request, &(struct http_callbacks){.ctx = bed, .on_gone = on_gone}, false)) {
        bed->kept = request;
    } else {
        http_reply_text(request, 503, "full");
    }
}

UNIT_WITH(test_http__a_held_call_and_its_connection_do_not_expire, set_up, tear_down)
{
    struct bed *bed = serve(state, 4 * SHORT_MS);
    http_add_route(bed->http, &(struct http_route){"/held", true, on_held, bed});
    struct client *caller = ask(bed, GET("/held"));
    UNTIL(bed, bed->kept != nullptr)
    struct client *stranger = ask(bed, "GET /");
    UNTIL(bed, is_closed(stranger))
    http_reply_text(bed->kept, 200, "at last");
    UNTIL(bed, has(caller, "at last"))
    stranger = ask(bed, "GET /");
    UNTIL(bed, is_closed(stranger))
    assert_false(is_closed(caller));
    for (unsigned i = 0; i < CONNECTIONS; i++) {
        (void)ask(bed, "GET /");
    }
    UNTIL(bed, is_closed(caller))
    assert_int_equal(bed->gone, 0);
}

UNIT_WITH(test_http__held_requests_leave_room_for_a_probe, set_up, tear_down)
{
    struct bed *bed = serve(state, LONG_MS);
    http_add_route(bed->http, &(struct http_route){"/held", true, on_held, bed});
    for (unsigned i = 0; i < CONNECTIONS * 7 / 8; i++) {
        bed->kept = nullptr;
        (void)ask(bed, GET("/held"));
        UNTIL(bed, bed->kept != nullptr)
    }
    for (unsigned i = 0; i < CONNECTIONS; i++) {
        (void)expect(bed, GET("/held"), " 503 ");
    }
    (void)expect(bed, GET("/echo"), "absent");
    assert_int_equal(bed->gone, 0);
}

UNIT_WITH(test_http__a_full_server_drops_its_oldest_for_a_probe, set_up, tear_down)
{
    struct bed *bed = serve(state, LONG_MS);
    struct client *stream = expect(bed, GET("/stream"), " 200 ");
    struct client *oldest = ask(bed, "GET /");
    for (unsigned i = 0; i < 4 * CONNECTIONS; i++) {
        (void)ask(bed, "GET /");
    }
    (void)expect(bed, GET("/echo"), "absent");
    assert_true(stats_of(bed).connections <= CONNECTIONS);
    assert_true(is_closed(oldest));
    assert_false(is_closed(stream));
}

UNIT_WITH(test_http__unread_replies_are_bounded, set_up, tear_down)
{
    struct bed *bed = serve(state, LONG_MS);
    for (unsigned i = 0; i < 6; i++) {
        (void)ask(bed, GET("/big"));
    }
    UNTIL(bed, stats_of(bed).dropped == 2 && stats_of(bed).connections == 4)
}

UNIT_WITH(test_http__routes_give_way_to_the_rest_of_the_loop, set_up, tear_down)
{
    struct bed *bed = serve(state, LONG_MS);
    for (unsigned i = 0; i < 8; i++) {
        (void)ask(bed, GET("/slow"));
    }
    UNTIL(bed, bed->slow_count > 0)
    assert_true(bed->slow_count < 4); /* the bed's timer was due after the first */
    UNTIL(bed, bed->slow_count == 8)
}

UNIT_WITH(test_http__waiting_connections_wake_nobody, set_up, tear_down)
{
    struct bed *bed = serve(state, LONG_MS);
    (void)ask(bed, "GET /");
    (void)ask(bed, GET("/later"));
    (void)expect(bed, GET("/stream"), " 200 ");
    (void)expect(bed, GET("/echo"), "absent");
    run_for(bed, 10);
    bed->turns = 0;
    run_for(bed, 50);
    assert_in_range(bed->turns, 2, 6); /* two calls a turn, and libuv's timer may be early */
}

UNIT_WITH(test_http__a_stream_sends_what_is_written_and_pings, set_up, tear_down)
{
    struct bed *bed = serve(state, 4 * SHORT_MS);
    struct client *client = expect(bed, GET("/stream"), "text/event-stream");
    http_stream_write(bed->kept, slice_text("data: 1\n\n"));
    UNTIL(bed, has(client, "data: 1\n\n") && has(client, "\r\n:\n\n"))
    assert_int_equal(bed->sent_len, 9);
    http_stream_write(bed->kept, slice_text("data: 2\n\n"));
    http_stream_end(bed->kept);
    UNTIL(bed, has(client, "data: 2\n\n\r\n0\r\n\r\n"))
    assert_int_equal(bed->gone, 0);
    assert_int_equal(stats_of(bed).streams, 0);
}

UNIT_WITH(test_http__a_silent_stream_ends_when_its_client_hangs_up, set_up, tear_down)
{
    struct bed *bed = serve(state, 4 * SHORT_MS);
    hang_up(expect(bed, GET("/stream"), " 200 "));
    UNTIL(bed, bed->gone == 1 && stats_of(bed).connections == 0)
}

UNIT_WITH(test_http__a_stream_beyond_its_backlog_is_cut, set_up, tear_down)
{
    struct bed *bed = serve(state, LONG_MS);
    (void)expect(bed, GET("/stream"), " 200 ");
    http_stream_write(bed->kept, slice_from(bed->big, HTTP_BACKLOG_LEN_MAX));
    assert_int_equal(stats_of(bed).streams, 1);
    http_stream_write(bed->kept, slice_from(bed->big, 1));
    http_stream_write(bed->kept, slice_from(bed->big, 1));
    assert_int_equal(bed->gone, 0);
    UNTIL(bed, bed->gone == 1)
}

UNIT_WITH(test_http__a_stream_that_is_not_read_is_cut, set_up, tear_down)
{
    struct bed *bed = serve(state, 4 * SHORT_MS);
    (void)expect(bed, GET("/stream"), " 200 ");
    http_stream_write(bed->kept, slice_from(bed->big, HTTP_BACKLOG_LEN_MAX));
    UNTIL(bed, bed->gone == 1)
    assert_int_equal(stats_of(bed).dropped, 1);
}

UNIT_WITH(test_http__streams_are_few_and_a_dead_one_makes_room, set_up, tear_down)
{
    struct bed *bed = serve(state, LONG_MS);
    for (unsigned i = 0; i < CONNECTIONS / 2; i++) {
        (void)expect(bed, GET("/stream"), " 200 ");
    }
    (void)expect(bed, GET("/stream"), " 503 ");
    hang_up(&bed->clients[0]);
    (void)expect(bed, GET("/stream"), " 200 ");
    UNTIL(bed, bed->gone == 1)
}

UNIT_WITH(test_http__closing_takes_every_request_back_at_once, set_up, tear_down)
{
    struct bed *bed = serve(state, LONG_MS);
    struct client *later = ask(bed, GET("/later"));
    UNTIL(bed, bed->kept != nullptr)
    (void)ask(bed, "GET /");
    (void)expect(bed, GET("/big"), " 200 ");
    struct client *stream = expect(bed, GET("/stream"), " 200 ");
    (void)expect(bed, GET("/stream"), " 200 ");
    http_stream_write(bed->kept, slice_from(bed->big, HTTP_BACKLOG_LEN_MAX + 1));
    say(&bed->clients[1], "echo HTTP/1.1\r\nHost: a\r\n\r\n");
    http_close(bed->http, on_closed, bed);
    assert_int_equal(bed->gone, 3);
    UNTIL(bed, bed->http == nullptr && is_closed(later) && is_closed(stream))
    assert_int_equal(bed->gone, 3);
}

UNIT_WITH(test_http__a_port_that_is_taken_is_named, set_up, tear_down)
{
    struct bed *bed = serve(state, LONG_MS);
    char why[HTTP_WHY_LEN];
    struct http_config config = {
        .listen = http_address(bed->http), .password_file = "", .hosts = ""};
    assert_int_equal(http_check(&config, why), STATUS_IN_USE);
    assert_non_null(strstr(why, http_address(bed->http)));
}
