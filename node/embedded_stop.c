/* A process may stop its nodes one after another on one thread, so they must not wait for each
 * other's announcements. They recognize those by the prefix of the key, and heed them only while
 * some thread is in tenure_client_shutdown(). */
#include "node/embedded_stop.h"

#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/random.h>
#include <unistd.h>

#include "client/rpc/client.h"
#include "client/stop/joint_stop.h"
#include "fsm/base/alloc.h"
#include "fsm/base/check.h"
#include "fsm/base/list.h"

/* Enough for a gateway that needs a minute, and gets its signal later than this one. */
#define LIMIT_NS (90 * NS_PER_S)
#define POLL_MS  50

struct embedded_stop {
    struct client_host host;
    atomic_int users; /* reference count: the node and each attached client */
    pid_t pid;
    char prefix[32]; /* of the keys of this process's announcements */

    pthread_mutex_t mutex; /* guards the fields below, until `finished` */
    bool finished;
    int shutdown_count; /* the reasons to announce */
    struct joint_stop joint;
};

/* Tells this process from one with the same pid on another host or in another container. */
static _Atomic uint64_t process_nonce;
static atomic_uint node_serial;
static atomic_int running_shutdowns; /* calls of tenure_client_shutdown(), on any node */

static void count_shutdown(struct embedded_stop *stop, int change)
{
    if (stop->pid != getpid()) {
        return;
    }
    (void)pthread_mutex_lock(&stop->mutex);
    stop->shutdown_count += change;
    if (!stop->finished && stop->shutdown_count == 0) {
        joint_stop_pause(&stop->joint);
    } else if (!stop->finished && change > 0) {
        joint_stop_begin(&stop->joint);
        (void)joint_stop_announce(&stop->joint);
    }
    (void)pthread_mutex_unlock(&stop->mutex);
}

static void on_shutdown(struct client_host *host, int change)
{
    atomic_fetch_add(&running_shutdowns, change);
    count_shutdown(CONTAINER_OF(host, struct embedded_stop, host), change);
}

static void on_release(struct client_host *host)
{
    struct embedded_stop *stop = CONTAINER_OF(host, struct embedded_stop, host);
    if (atomic_fetch_sub(&stop->users, 1) == 1) {
        (void)pthread_mutex_destroy(&stop->mutex);
        free(stop);
    }
}

struct embedded_stop *embedded_stop_create(const struct io *io, const char *socket)
{
    uint64_t unset = 0;
    uint64_t nonce = 0;
    CHECK(getrandom(&nonce, sizeof nonce, 0) == (ssize_t)sizeof nonce);
    (void)atomic_compare_exchange_strong(&process_nonce, &unset, nonce);

    struct embedded_stop *stop = xcalloc(1, sizeof *stop);
    stop->host = (struct client_host){.on_shutdown = on_shutdown, .on_release = on_release};
    stop->users = 1;
    stop->pid = getpid();
    stop->joint.limit_ns = LIMIT_NS;
    CHECK(pthread_mutex_init(&stop->mutex, nullptr) == 0);
    (void)snprintf(stop->prefix, sizeof stop->prefix,
                   "%016" PRIx64 ":%d:", atomic_load(&process_nonce), (int)stop->pid);
    char owner[sizeof stop->prefix + 16];
    (void)snprintf(owner, sizeof owner, "%s%u", stop->prefix, atomic_fetch_add(&node_serial, 1));
    const struct tenure_options options = {
        .socket = socket, .ns = TENURE_NAMESPACE_DEFAULT, .owner = owner};
    if (client_create_with(io, &options, &stop->joint.client, nullptr) != TENURE_ERROR_NONE) {
        on_release(&stop->host);
        return nullptr;
    }
    return stop;
}

void embedded_stop_attach(struct embedded_stop *stop, struct tenure_client *client)
{
    if (stop != nullptr) {
        atomic_fetch_add(&stop->users, 1);
        client->host = &stop->host;
    }
}

void embedded_stop_announce(struct embedded_stop *stop)
{
    if (stop != nullptr) {
        count_shutdown(stop, 1);
    }
}

static bool is_needed(struct embedded_stop *stop)
{
    stop->joint.ignored_prefix = atomic_load(&running_shutdowns) == 0 ? stop->prefix : nullptr;
    return joint_stop_needs_node(&stop->joint);
}

void embedded_stop_finish(struct embedded_stop *stop)
{
    (void)pthread_mutex_lock(&stop->mutex);
    stop->finished = true;
    (void)pthread_mutex_unlock(&stop->mutex);
    /* A gateway without sandboxes announces nothing, but the others need its vote all the same. */
    joint_stop_begin(&stop->joint);
    joint_stop_withdraw(&stop->joint);
    while (is_needed(stop)) {
        (void)poll(nullptr, 0, POLL_MS);
    }
    tenure_client_destroy(stop->joint.client);
    on_release(&stop->host);
}
