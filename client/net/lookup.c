/* The caller and the thread each hold a reference to a lookup, and the later one frees it. */
#include "client/net/lookup.h"

#include <netdb.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "client/net/fork_lock.h"
#include "client/net/thread.h"
#include "fsm/base/alloc.h"

/* The most threads that wait for a name server at once. Abandoned ones pile up while it is down. */
#define THREADS_MAX 256u

struct lookup {
    struct url_node node;
    struct lookup_result result;
    atomic_bool done;
    _Atomic unsigned references;
    int fd; /* an eventfd; -1 if there is no thread */
};

/* The last addresses of a name. The list has an entry for each name that has ever resolved. */
struct known_name {
    struct known_name *next;
    struct url_node node;
    struct lookup_result result;
};

static _Atomic unsigned thread_count;
static struct known_name *known_names; /* guarded by FORK_LOCK_REMOTE */

static bool start_thread(struct lookup *lookup);
static void *run_thread(void *ctx);
static void resolve(struct lookup *lookup, int flags);
static struct known_name **find_name(const struct url_node *node);

struct lookup *lookup_start(const struct url_node *node)
{
    struct lookup *lookup = xcalloc(1, sizeof *lookup);
    lookup->node = *node;
    lookup->fd = -1;
    atomic_init(&lookup->references, 1);
    resolve(lookup, AI_NUMERICHOST);
    if (lookup->result.count > 0 || !start_thread(lookup)) {
        lookup->result.why = "no thread can be started to resolve the name";
        atomic_store(&lookup->done, true);
    }
    return lookup;
}

const struct lookup_result *lookup_result(const struct lookup *lookup)
{
    return atomic_load(&lookup->done) ? &lookup->result : nullptr;
}

int lookup_fd(const struct lookup *lookup)
{
    return lookup->fd;
}

struct lookup_result lookup_last(const struct url_node *node)
{
    fork_lock_take(FORK_LOCK_REMOTE);
    const struct known_name *known = *find_name(node);
    struct lookup_result result = known != nullptr ? known->result : (struct lookup_result){0};
    fork_lock_release(FORK_LOCK_REMOTE);
    return result;
}

void lookup_abandon(struct lookup *lookup)
{
    if (lookup != nullptr && atomic_fetch_sub(&lookup->references, 1) == 1) {
        if (lookup->fd >= 0) {
            (void)close(lookup->fd);
        }
        free(lookup);
    }
}

static bool start_thread(struct lookup *lookup)
{
    bool allowed = atomic_fetch_add(&thread_count, 1) < THREADS_MAX;
    lookup->fd = allowed ? eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK) : -1;
    atomic_store(&lookup->references, 2);
    pthread_t thread;
    bool started = lookup->fd >= 0 && thread_start(&thread, run_thread, lookup);
    if (started) {
        (void)pthread_detach(thread);
    } else {
        atomic_store(&lookup->references, 1);
        atomic_fetch_sub(&thread_count, 1);
    }
    return started;
}

static void *run_thread(void *ctx)
{
    struct lookup *lookup = ctx;
    resolve(lookup, 0);
    if (lookup->result.count > 0) {
        fork_lock_take(FORK_LOCK_REMOTE);
        struct known_name **known = find_name(&lookup->node);
        *known = *known != nullptr ? *known : xcalloc(1, sizeof **known);
        **known = (struct known_name){(*known)->next, lookup->node, lookup->result};
        fork_lock_release(FORK_LOCK_REMOTE);
    }
    atomic_store(&lookup->done, true);
    (void)eventfd_write(lookup->fd, 1);
    lookup_abandon(lookup);
    atomic_fetch_sub(&thread_count, 1);
    return nullptr;
}

static void resolve(struct lookup *lookup, int flags)
{
    const struct addrinfo hints = {.ai_flags = flags | AI_NUMERICSERV, .ai_socktype = SOCK_STREAM};
    struct lookup_result *result = &lookup->result;
    struct addrinfo *all = nullptr;
    char port[8];
    (void)snprintf(port, sizeof port, "%u", (unsigned)lookup->node.port);
    int error = getaddrinfo(lookup->node.host, port, &hints, &all);
    result->why = error != 0 ? gai_strerror(error) : "the name has no address";
    if (error != 0) {
        return;
    }
    for (const struct addrinfo *at = all; at != nullptr && result->count < LOOKUP_ADDRESSES_MAX;
         at = at->ai_next) {
        if (at->ai_addrlen <= sizeof result->addresses[0]) {
            memcpy(&result->addresses[result->count++], at->ai_addr, at->ai_addrlen);
        }
    }
    freeaddrinfo(all);
}

/* Returns the pointer to the node's entry, or the NULL pointer that ends the list. */
static struct known_name **find_name(const struct url_node *node)
{
    struct known_name **at = &known_names;
    while (*at != nullptr &&
           ((*at)->node.port != node->port || strcmp((*at)->node.host, node->host) != 0)) {
        at = &(*at)->next;
    }
    return at;
}
