/* Implements stage.h. The linker sends the calls that are pauses to the wrappers at the end. */
#include "tests/search/hang_ups/stage.h"

#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>
#include <uv.h>

#include "node/api/native/api_internal.h"

int __real_accept4(int fd, struct sockaddr *address, socklen_t *len, int flags);
int __wrap_accept4(int fd, struct sockaddr *address, socklen_t *len, int flags);
int __real_epoll_wait(int fd, struct epoll_event *events, int count, int timeout_ms);
int __wrap_epoll_wait(int fd, struct epoll_event *events, int count, int timeout_ms);
ssize_t __real_recv(int fd, void *bytes, size_t len, int flags);
ssize_t __wrap_recv(int fd, void *bytes, size_t len, int flags);
int __real_pthread_mutex_lock(pthread_mutex_t *mutex);
int __wrap_pthread_mutex_lock(pthread_mutex_t *mutex);
int __wrap_sched_getcpu(void);
bool __wrap_api_socket_restore(struct api_socket *socket, struct log *log);

static struct {
    struct stage_config config;
    struct loop *loop;
    struct api *api;
    const struct io *io;
    char path[64];
    bool node_runs;
} stage;

/* The order is that of on_turn_end() in node/server/node.c. */
static void on_node_turn(void *, uint64_t)
{
    stage_pause();
    api_find_hang_ups(stage.api);
    stage.config.on_dispatch();
    api_flush(stage.api);
}

static void on_turn_over(void *, uint64_t)
{
    stage_pause();
}

/* A search may end anywhere. So the socket's file is removed at once, and callers reach it through
 * a descriptor. */
static void open_api(void)
{
    char directory[] = "/tmp/tenure-search-XXXXXX";
    CHECK(mkdtemp(directory) != nullptr);
    (void)snprintf(stage.path, sizeof stage.path, "%s/api.sock", directory);
    const struct api_config config = {.socket = {.path = stage.path, .mode = 0600, .gid = -1},
                                      .connections_max = stage.config.connections_max};
    char why[256];
    CHECK(api_open(stage.loop, &config, &stage.config.callbacks, why, &stage.api) == STATUS_OK);
    int fd = open(stage.path, O_PATH | O_CLOEXEC);
    CHECK(fd >= 0 && unlink(stage.path) == 0 && rmdir(directory) == 0);
    (void)snprintf(stage.path, sizeof stage.path, "/proc/self/fd/%d", fd);
}

void stage_open(const struct stage_config *config)
{
    stage.config = *config;
    CHECK(loop_create(&stage.loop) == STATUS_OK);
    open_api();
    loop_add_turn_end(stage.loop, on_node_turn, nullptr);
    stage.io = inproc_io(inproc_create(stage.loop, stage.api));
    loop_add_turn_end(stage.loop, on_turn_over, nullptr);
}

struct api *stage_api(void)
{
    return stage.api;
}

int stage_connect(bool is_in_process)
{
    const struct io *io = is_in_process ? stage.io : io_system();
    int conn = -1;
    CHECK(io->connect(io->ctx, stage.path, &conn) == STATUS_OK);
    return conn;
}

const struct io *stage_io(void)
{
    return stage.io;
}

void stage_overflow(void)
{
    int conns[INPROC_CONNS_MAX + 1];
    for (unsigned i = 0; i <= INPROC_CONNS_MAX; i++) {
        conns[i] = stage_connect(true);
    }
    for (unsigned i = 0; i <= INPROC_CONNS_MAX; i++) {
        stage.io->close(stage.io->ctx, conns[i], true);
    }
}

bool stage_iterate(void)
{
    const struct port_stats *stats = port_stats(stage.api->port);
    const struct port_stats before = *stats;
    stage.node_runs = true;
    (void)uv_run(loop_uv(stage.loop), UV_RUN_NOWAIT);
    stage.node_runs = false;
    return stats->connections != before.connections || stats->accepted != before.accepted ||
           stats->refused != before.refused;
}

void stage_pause(void)
{
    if (stage.node_runs) {
        stage.node_runs = false;
        stage.config.on_pause();
        stage.node_runs = true;
    }
}

int __wrap_accept4(int fd, struct sockaddr *address, socklen_t *len, int flags)
{
    stage_pause();
    return __real_accept4(fd, address, len, flags);
}

int __wrap_epoll_wait(int fd, struct epoll_event *events, int count, int timeout_ms)
{
    stage_pause();
    return __real_epoll_wait(fd, events, count, timeout_ms);
}

ssize_t __wrap_recv(int fd, void *bytes, size_t len, int flags)
{
    stage_pause();
    return __real_recv(fd, bytes, len, flags);
}

int __wrap_pthread_mutex_lock(pthread_mutex_t *mutex)
{
    stage_pause();
    return __real_pthread_mutex_lock(mutex);
}

/* With everybody on one core, inproc.c never spins, so the clock decides nothing. */
int __wrap_sched_getcpu(void)
{
    return 0;
}

/* The port must not replace the socket whose file open_api() has removed. */
bool __wrap_api_socket_restore(struct api_socket *, struct log *)
{
    return false;
}
