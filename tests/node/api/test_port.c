/* A port in a storm of connections, at a unix socket and over TCP. */
#include "node/api/port/port.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <unistd.h>

#include "node/api/port/listener.h"
#include "tests/node/drive.h"
#include "tests/unit.h"

#define STORM_COUNT 3000u

static struct {
    struct loop *loop;
    struct port *port;
    char folder[32];
    char path[64];
    struct api_socket socket;
    struct sockaddr_storage name;
    socklen_t name_len;
    unsigned storm_count; /* so many more clients come and go, one for each that is accepted */
    unsigned hang_ups;
    unsigned overlooked;
    size_t received_len;
    bool closed;
} bed;

static int dial(void)
{
    int fd = socket(bed.name.ss_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    assert_int_equal(connect(fd, (struct sockaddr *)&bed.name, bed.name_len), 0);
    return fd;
}

static void come_and_go(unsigned count)
{
    for (unsigned i = 0; i < count; i++) {
        (void)close(dial());
    }
}

static bool on_open(void *, struct port_client *)
{
    if (bed.storm_count > 0) {
        bed.storm_count--;
        come_and_go(1);
    }
    return true;
}

static size_t on_bytes(struct port_client *, struct slice bytes)
{
    bed.received_len += bytes.len;
    return bytes.len;
}

static void on_hang_up(struct port_client *client)
{
    bed.hang_ups++;
    bed.overlooked += port_client_was_overlooked(client) ? 1 : 0;
}

static void on_client_closed(struct port_client *)
{
}

static void on_listening(void *)
{
}

static void on_turn_end(void *, uint64_t)
{
    if (bed.port != nullptr) {
        port_turn(bed.port);
    }
}

static void on_port_closed(void *)
{
    bed.closed = true;
}

static void open_port(bool is_tcp, uint32_t connections_max)
{
    static const struct port_callbacks callbacks = {.on_open = on_open,
                                                    .on_bytes = on_bytes,
                                                    .on_hang_up = on_hang_up,
                                                    .on_closed = on_client_closed,
                                                    .on_listening = on_listening};
    struct rlimit files;
    assert_int_equal(getrlimit(RLIMIT_NOFILE, &files), 0);
    files.rlim_cur = files.rlim_max;
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &files), 0);
    bed = (typeof(bed)){.folder = "/tmp/test_port.XXXXXX", .name_len = sizeof bed.name};
    assert_non_null(mkdtemp(bed.folder));
    (void)snprintf(bed.path, sizeof bed.path, "%s/api.sock", bed.folder);
    char why[512];
    int fd = -1;
    if (is_tcp) {
        struct address address;
        assert_int_equal(address_parse(slice_text("127.0.0.1:0"), &address), STATUS_OK);
        assert_int_equal(listener_open(&address, 1, "test", why, &fd), STATUS_OK);
    } else {
        const struct api_socket_config config = {.path = bed.path, .mode = 0600, .gid = -1};
        assert_int_equal(api_socket_bind(&config, &bed.socket, why), STATUS_OK);
        fd = bed.socket.fd;
    }
    assert_int_equal(getsockname(fd, (struct sockaddr *)&bed.name, &bed.name_len), 0);
    assert_int_equal(loop_create(&bed.loop), STATUS_OK);
    loop_add_turn_end(bed.loop, on_turn_end, nullptr);
    bed.port = port_open(&(struct port_config){.loop = bed.loop,
                                               .callbacks = &callbacks,
                                               .client_size = sizeof(struct port_client),
                                               .socket = is_tcp ? nullptr : &bed.socket,
                                               .tcp_fd = fd,
                                               .connections_max = connections_max,
                                               .input_len_max = CONN_READ_LEN});
}

static void close_port(void)
{
    struct port *port = bed.port;
    bed.port = nullptr;
    port_close(port, on_port_closed, nullptr);
    assert_true(drive(bed.loop, drive_flag, &bed.closed));
    loop_close(bed.loop);
    loop_destroy(bed.loop);
    assert_int_equal(rmdir(bed.folder), 0);
}

static void turn(unsigned count)
{
    for (unsigned i = 0; i < count; i++) {
        (void)uv_run(loop_uv(bed.loop), UV_RUN_NOWAIT);
    }
}

static uint64_t accepted(void)
{
    return port_stats(bed.port)->accepted;
}

static bool storm_is_over(void *)
{
    return accepted() == STORM_COUNT + 1;
}

UNIT(test_port__a_turn_accepts_only_a_part_of_a_storm)
{
    for (unsigned is_tcp = 0; is_tcp < 2; is_tcp++) {
        open_port(is_tcp, UINT32_MAX);
        bed.storm_count = STORM_COUNT;
        come_and_go(1);
        turn(1);
        assert_in_range(accepted(), 1, 100);
        assert_true(drive(bed.loop, storm_is_over, nullptr));
        close_port();
    }
}

UNIT(test_port__a_search_finds_the_hang_ups_that_a_turn_has_left)
{
    for (unsigned is_tcp = 0; is_tcp < 2; is_tcp++) {
        /* With one of these counts libuv holds the last connection, and the backlog is empty. */
        for (unsigned count = 60; count < 70; count++) {
            open_port(is_tcp, UINT32_MAX);
            struct port *port = bed.port;
            come_and_go(count);
            bed.port = nullptr; /* a node searches before the turn ends */
            turn(1);
            bed.port = port;
            port_find_hang_ups(port);
            assert_int_equal(bed.hang_ups, count);
            close_port();
        }
    }
}

UNIT(test_port__a_search_in_a_storm_ends_and_overlooks_nobody)
{
    for (unsigned is_tcp = 0; is_tcp < 2; is_tcp++) {
        open_port(is_tcp, UINT32_MAX);
        bed.storm_count = STORM_COUNT;
        come_and_go(100);
        port_find_hang_ups(bed.port);
        assert_in_range(bed.hang_ups, 100, 1100);
        port_find_hang_ups(bed.port);
        assert_int_equal(bed.overlooked, 0);
        close_port();
    }
}

/* Has a search find the port full and one client in its backlog, and then makes room. Returns that
 * client's socket. */
static int leave_one_in_the_backlog(void)
{
    open_port(false, 1);
    int first = dial();
    turn(1);
    int left = dial();
    port_find_hang_ups(bed.port);
    port_client_close(CONTAINER_OF(list_first(port_clients(bed.port)), struct port_client, link));
    (void)close(first);
    return left;
}

UNIT(test_port__a_hang_up_in_the_backlog_of_a_full_port_is_overlooked)
{
    (void)close(leave_one_in_the_backlog());
    port_turn(bed.port);
    port_find_hang_ups(bed.port);
    assert_int_equal(bed.overlooked, 1);
    close_port();
}

UNIT(test_port__a_client_that_hangs_up_once_accepted_is_not_overlooked)
{
    int fd = leave_one_in_the_backlog();
    turn(2);
    (void)close(fd);
    port_find_hang_ups(bed.port);
    assert_int_equal(bed.hang_ups, 1);
    assert_int_equal(bed.overlooked, 0);
    close_port();
}

UNIT(test_port__a_client_that_comes_after_the_backlog_was_empty_is_not_overlooked)
{
    (void)close(leave_one_in_the_backlog());
    turn(3);
    come_and_go(1);
    port_find_hang_ups(bed.port);
    assert_int_equal(bed.hang_ups, 1);
    assert_int_equal(bed.overlooked, 0);
    close_port();
}

UNIT(test_port__a_search_reads_a_closed_connection_to_its_end)
{
    static const uint8_t bytes[2 * CONN_READ_LEN + 1];
    open_port(false, 1);
    int fd = dial();
    assert_int_equal(send(fd, bytes, sizeof bytes, MSG_DONTWAIT), sizeof bytes);
    (void)close(fd);
    port_find_hang_ups(bed.port);
    assert_int_equal(bed.received_len, sizeof bytes);
    close_port();
}
