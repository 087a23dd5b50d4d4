/* The memory that a node keeps for its clients: one count, which all front ends share.
 *
 * Whoever keeps bytes for a client adds them here under their use. Before it starts work that can
 * wait, it asks client_memory_has_room(). Below half of `len_max` everything goes on. Beyond that,
 * each use still gets an eighth, so that no use can stop another. A use may exceed its room by one
 * message, so the largest message always works.
 *
 * A node without a table lends the table's room to what lasts. The bytes that fit in that loan do
 * not count against `len_max`. The other uses get none of it: they can wait for room. Only the
 * first call of an idle connection cannot, so the loan is smaller by one call for each of those.
 *
 * The kernel charges unread output in a socket to the sender's cgroup. The send buffers of all
 * connections therefore share another quarter of `len_max`. For TCP, that covers only the unsent
 * bytes: those on their way are bounded by the congestion window. */
#ifndef NODE_OS_CLIENT_MEMORY_H_
#define NODE_OS_CLIENT_MEMORY_H_

#include <stddef.h>
#include <stdint.h>

#include "fsm/base/units.h"

/* While output has no room, a client that reads none of its own for this long is disconnected. So
 * is one that stops sending a large message for which others wait. */
#define CLIENT_MEMORY_STALL_NS NS_PER_S

/* About what a small call takes in all modules, until its reply is written. */
#define CLIENT_MEMORY_CALL_LEN (6 * KIB)

enum client_use {
    CLIENT_USE_LASTING,     /* connections, waiting calls, watches and the history of changes */
    CLIENT_USE_INPUT,       /* requests that are incomplete, or wait to be started */
    CLIENT_USE_SMALL_CALLS, /* unanswered calls with a small request */
    CLIENT_USE_LARGE_CALLS,
    CLIENT_USE_URGENT_CALLS, /* large renewals and releases */
    CLIENT_USE_OUTPUT,       /* unwritten replies and changes, with their calls */
    CLIENT_USE_COUNT,
};

/* Other modules may read the fields. */
struct client_memory {
    size_t len_max;
    size_t loan_len_max;
    size_t len; /* the sum of `lens` */
    size_t lens[CLIENT_USE_COUNT];
    size_t connection_count;
    /* The connections with a waiting call or a watch. The front ends keep this count. */
    size_t engaged_count;
    size_t socket_len; /* the send buffer for each connection; 0: its usual size */
};

/* The memory starts without a limit. */
void client_memory_init(struct client_memory *memory);
void client_memory_set_limit(struct client_memory *memory, size_t len_max, size_t loan_len_max);

static inline void client_memory_add(struct client_memory *memory, enum client_use use, size_t len)
{
    memory->len += len;
    memory->lens[use] += len;
}

static inline void client_memory_remove(struct client_memory *memory, enum client_use use,
                                        size_t len)
{
    memory->len -= len;
    memory->lens[use] -= len;
}

/* Replaces the `*counted_len` bytes that were counted before by `len`, and stores that there. */
static inline void client_memory_recount(struct client_memory *memory, enum client_use use,
                                         size_t *counted_len, size_t len)
{
    client_memory_add(memory, use, len - *counted_len); /* wraps around if it has shrunk */
    *counted_len = len;
}

static inline size_t client_memory_loan_len(const struct client_memory *memory)
{
    size_t idle_count = sub_or_zero_u64(memory->connection_count, memory->engaged_count);
    return sub_or_zero_u64(memory->loan_len_max, idle_count * CLIENT_MEMORY_CALL_LEN);
}

static inline bool client_memory_is_plentiful(const struct client_memory *memory)
{
    size_t lent_len = min_u64(memory->lens[CLIENT_USE_LASTING], client_memory_loan_len(memory));
    return memory->len - lent_len < memory->len_max / 2;
}

static inline bool client_memory_has_room(const struct client_memory *memory, enum client_use use)
{
    return client_memory_is_plentiful(memory) || memory->lens[use] < memory->len_max / 8;
}

/* What lasts cannot wait for room, so it is refused: first a call that would wait for a key, and
 * then a connection, which a holder may need. The waiters, and the connections of each port,
 * always get an eighth. The second argument is what they take now. */
bool client_memory_admits_waiter(const struct client_memory *memory, size_t waiters_len);
bool client_memory_admits_connection(const struct client_memory *memory, size_t port_len);

/* Count a connection that takes `len` bytes while it is idle. */
void client_memory_add_connection(struct client_memory *memory, size_t len);
void client_memory_remove_connection(struct client_memory *memory, size_t len);

/* Gives the socket `fd` its share of the send buffers. `*socket_len` remembers the share that it
 * has, and starts at 0. Call it before writing. */
void client_memory_fit_socket(const struct client_memory *memory, int fd, size_t *socket_len);

#endif
