/* A socket's share of the send buffers bounds what a stalled client leaves in the kernel, and does
 * not slow a client that reads. A loan is only for what lasts. */
#include "node/os/client_memory.h"

#include <errno.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <unistd.h>

#include "tests/unit.h"

#define PIECE_LEN (1 * KIB)

/* The kernel may fill one more packet, and that of loopback is this long. */
#define PACKET_LEN (64 * KIB)

struct sockets {
    int node;
    int client;
};

static struct sockets connect_by_tcp(int receive_len)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t len = sizeof address;
    int listener = socket(AF_INET, SOCK_STREAM, 0);
    assert_int_equal(bind(listener, (struct sockaddr *)&address, len), 0);
    assert_int_equal(listen(listener, 1), 0);
    assert_int_equal(getsockname(listener, (struct sockaddr *)&address, &len), 0);
    int client = socket(AF_INET, SOCK_STREAM, 0);
    assert_int_equal(setsockopt(client, SOL_SOCKET, SO_RCVBUF, &receive_len, sizeof(int)), 0);
    assert_int_equal(connect(client, (struct sockaddr *)&address, len), 0);
    struct sockets sockets = {.node = accept(listener, nullptr, nullptr), .client = client};
    assert_int_equal(close(listener), 0);
    return sockets;
}

/* Gives the node's socket its share among 1,200 connections, which is 8 KiB. */
static void fit_among_many(struct sockets sockets)
{
    struct client_memory memory;
    client_memory_init(&memory);
    client_memory_set_limit(&memory, 64 * MIB, 0);
    for (unsigned i = 0; i < 1200; i++) {
        client_memory_add_connection(&memory, 0);
    }
    size_t socket_len = 0;
    client_memory_fit_socket(&memory, sockets.node, &socket_len);
    assert_int_equal(socket_len, 8 * KIB);
}

/* Returns how many bytes the node can write without waiting, and closes both ends. */
static size_t write_until_full(struct sockets sockets)
{
    static const uint8_t piece[PIECE_LEN];
    size_t written_len = 0;
    ssize_t len;
    while ((len = send(sockets.node, piece, sizeof piece, MSG_DONTWAIT)) > 0) {
        written_len += (size_t)len;
    }
    assert_int_equal(errno, EAGAIN);
    assert_int_equal(close(sockets.node), 0);
    assert_int_equal(close(sockets.client), 0);
    return written_len;
}

static int send_buffer_len(int fd)
{
    int buffer_len = 0;
    socklen_t len = sizeof buffer_len;
    assert_int_equal(getsockopt(fd, SOL_SOCKET, SO_SNDBUF, &buffer_len, &len), 0);
    return buffer_len;
}

/* With a smaller buffer, a long reply would wait for an acknowledgement after each few packets. */
UNIT(test_client_memory__a_tcp_socket_keeps_its_room_for_bytes_on_their_way)
{
    struct sockets sockets = connect_by_tcp(128 * KIB);
    int usual_len = send_buffer_len(sockets.node);
    fit_among_many(sockets);
    assert_int_equal(send_buffer_len(sockets.node), usual_len);
    assert_true(write_until_full(sockets) >= PACKET_LEN);
}

UNIT(test_client_memory__a_stalled_tcp_client_leaves_little_in_the_kernel)
{
    struct sockets sockets = connect_by_tcp(4 * KIB);
    fit_among_many(sockets);
    assert_in_range(write_until_full(sockets), PIECE_LEN, 8 * KIB + PACKET_LEN);
}

UNIT(test_client_memory__a_stalled_local_client_leaves_little_in_the_kernel)
{
    int fds[2];
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM, 0, fds), 0);
    struct sockets sockets = {.node = fds[0], .client = fds[1]};
    fit_among_many(sockets);
    assert_in_range(write_until_full(sockets), PIECE_LEN, 8 * KIB);
}

UNIT(test_client_memory__a_loan_is_only_for_what_lasts)
{
    struct client_memory memory;
    client_memory_init(&memory);
    client_memory_set_limit(&memory, 16 * MIB, 24 * MIB);
    client_memory_add(&memory, CLIENT_USE_OUTPUT, 8 * MIB);
    assert_false(client_memory_is_plentiful(&memory));
    client_memory_remove(&memory, CLIENT_USE_OUTPUT, 1);
    client_memory_add(&memory, CLIENT_USE_LASTING, 24 * MIB);
    assert_true(client_memory_is_plentiful(&memory));

    client_memory_add(&memory, CLIENT_USE_LASTING, 10 * MIB - 1);
    assert_false(client_memory_is_plentiful(&memory));
    assert_true(client_memory_admits_waiter(&memory, 16 * MIB));
    client_memory_add(&memory, CLIENT_USE_LASTING, 1);
    assert_false(client_memory_admits_waiter(&memory, 16 * MIB));

    client_memory_add(&memory, CLIENT_USE_LASTING, 4 * MIB - 1);
    assert_true(client_memory_admits_connection(&memory, 16 * MIB));
    client_memory_add(&memory, CLIENT_USE_LASTING, 1);
    assert_false(client_memory_admits_connection(&memory, 16 * MIB));
}
