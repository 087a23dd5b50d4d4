/* A socket's share is a power of two, so that it seldom changes. */
#include "node/os/client_memory.h"

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>

/* The usual send buffer of a client's socket, and about the least that Linux allows. */
#define SOCKET_LEN_MAX (256 * KIB)
#define SOCKET_LEN_MIN (4 * KIB)

static void share_send_buffers(struct client_memory *memory);

void client_memory_init(struct client_memory *memory)
{
    *memory = (struct client_memory){.len_max = SIZE_MAX};
}

void client_memory_set_limit(struct client_memory *memory, size_t len_max, size_t loan_len_max)
{
    memory->loan_len_max = loan_len_max;
    if (len_max != memory->len_max) {
        memory->len_max = len_max;
        share_send_buffers(memory);
    }
}

bool client_memory_admits_waiter(const struct client_memory *memory, size_t waiters_len)
{
    return waiters_len < memory->len_max / 8 ||
           memory->lens[CLIENT_USE_LASTING] <
               client_memory_loan_len(memory) + memory->len_max / 8 * 5;
}

bool client_memory_admits_connection(const struct client_memory *memory, size_t port_len)
{
    return port_len < memory->len_max / 8 ||
           memory->lens[CLIENT_USE_LASTING] <
               client_memory_loan_len(memory) + memory->len_max / 8 * 7;
}

void client_memory_add_connection(struct client_memory *memory, size_t len)
{
    client_memory_add(memory, CLIENT_USE_LASTING, len);
    memory->connection_count++;
    share_send_buffers(memory);
}

void client_memory_remove_connection(struct client_memory *memory, size_t len)
{
    client_memory_remove(memory, CLIENT_USE_LASTING, len);
    memory->connection_count--;
    share_send_buffers(memory);
}

void client_memory_fit_socket(const struct client_memory *memory, int fd, size_t *socket_len)
{
    if (*socket_len == memory->socket_len) {
        return;
    }
    *socket_len = memory->socket_len;
    int half = (int)((*socket_len != 0 ? *socket_len : SOCKET_LEN_MAX) / 2); /* Linux doubles it */
    /* TCP's send buffer also holds the bytes that await an acknowledgement, so a small one would
     * slow a client that reads. What a stalled client leaves in the kernel is unsent. */
    if (setsockopt(fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, &half, sizeof half) != 0) {
        (void)setsockopt(fd, SOL_SOCKET, SO_SNDBUF, &half, sizeof half); /* a Unix socket */
    }
}

static void share_send_buffers(struct client_memory *memory)
{
    size_t len = SOCKET_LEN_MAX;
    while (len > SOCKET_LEN_MIN && len * memory->connection_count > memory->len_max / 4) {
        len /= 2;
    }
    memory->socket_len = len < SOCKET_LEN_MAX ? len : 0;
}
