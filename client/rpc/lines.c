/* A line exists while a call stands in it. A forked child starts with no lines, and never touches
 * those of its parent, whose mutex may be locked and whose threads are gone. */
#include "client/rpc/lines.h"

#include <limits.h>
#include <poll.h>
#include <pthread.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <time.h>
#include <unistd.h>

#include "client/rpc/base/process.h"
#include "client/rpc/base/sleeper.h"
#include "fsm/base/alloc.h"
#include "fsm/base/hash.h"
#include "fsm/base/tree.h"

struct lines {
    uint64_t stamp;          /* of the process that made them */
    struct lines *inherited; /* those of its parent, or NULL */
    pthread_mutex_t mutex;   /* guards `by_hash` and its lines */
    struct tree by_hash;
};

struct line {
    struct tree_node node;
    uint64_t hash;      /* of the namespace and the key */
    uint32_t front;     /* the number of calls that may wait at the node */
    struct list behind; /* the other calls, oldest first */
};

static struct lines *lines_of(struct tenure_client *client);
static struct line *line_get(struct lines *lines, struct slice ns, struct slice key);
static bool await_turn(struct line_place *place, uint64_t length_ms);

bool line_join(struct tenure_client *client, struct slice ns, struct slice key, int cancel_fd,
               struct line_place *out_place)
{
    struct lines *lines = lines_of(client_root(client));
    (void)pthread_mutex_lock(&lines->mutex);
    struct line *line = line_get(lines, ns, key);
    *out_place =
        (struct line_place){.lines = lines, .line = line, .cancel_fd = cancel_fd, .turn_fd = -1};
    list_init(&out_place->link);
    CHECK(sem_init(&out_place->turn, 0, 0) == 0);
    bool is_at_front = line->front < LINE_FRONT_MAX;
    if (!is_at_front && cancel_fd > 0) {
        out_place->turn_fd = eventfd(0, EFD_CLOEXEC);
        is_at_front = out_place->turn_fd < 0; /* nothing could wake it */
    }
    if (is_at_front) {
        line->front++;
    } else {
        list_append(&line->behind, &out_place->link);
    }
    (void)pthread_mutex_unlock(&lines->mutex);
    return is_at_front;
}

void line_wait(struct line_place *place, const struct io *io, uint64_t until_ns)
{
    uint64_t now_ns;
    while ((now_ns = io->now(io->ctx)) < until_ns &&
           !await_turn(place, min_u64((until_ns - now_ns) / NS_PER_MS + 1, INT_MAX))) {
    }
}

void line_leave(void *ctx)
{
    struct line_place *place = ctx;
    struct line *line = place->line;
    int cancel_state;
    (void)pthread_setcancelstate(PTHREAD_CANCEL_DISABLE, &cancel_state);
    (void)pthread_mutex_lock(&place->lines->mutex);
    if (list_linked(&place->link)) {
        list_remove(&place->link);
    } else {
        line->front--;
    }
    if (line->front < LINE_FRONT_MAX && !list_empty(&line->behind)) {
        line->front++;
        struct line_place *next = CONTAINER_OF(list_pop(&line->behind), struct line_place, link);
        (void)(next->turn_fd >= 0 ? eventfd_write(next->turn_fd, 1) : sem_post(&next->turn));
    }
    if (line->front == 0) {
        tree_remove(&place->lines->by_hash, &line->node);
        free(line);
    }
    (void)pthread_mutex_unlock(&place->lines->mutex);
    (void)sem_destroy(&place->turn);
    if (place->turn_fd >= 0) {
        (void)close(place->turn_fd);
    }
    (void)pthread_setcancelstate(cancel_state, nullptr);
}

void lines_destroy(struct lines *lines)
{
    while (lines != nullptr) {
        struct lines *inherited = lines->inherited;
        free(lines);
        lines = inherited;
    }
}

/* Returns the client's lines in this process, and makes them at the first call. */
static struct lines *lines_of(struct tenure_client *client)
{
    uint64_t stamp = process_stamp();
    struct lines *lines = atomic_load(&client->lines);
    if (lines != nullptr && lines->stamp == stamp) {
        return lines;
    }
    struct lines *made = xcalloc(1, sizeof *made);
    *made = (struct lines){.stamp = stamp, .inherited = lines, .mutex = PTHREAD_MUTEX_INITIALIZER};
    tree_init(&made->by_hash);
    if (atomic_compare_exchange_strong(&client->lines, &lines, made)) {
        return made;
    }
    free(made); /* another thread was faster */
    return lines;
}

static struct line *line_get(struct lines *lines, struct slice ns, struct slice key)
{
    uint64_t hash = hash64(hash64(0, ns.base, ns.len), key.base, key.len);
    struct tree_node *node = tree_find(&lines->by_hash, slice_from(&hash, sizeof hash));
    if (node != nullptr) {
        return CONTAINER_OF(node, struct line, node);
    }
    struct line *line = xcalloc(1, sizeof *line);
    line->hash = hash;
    list_init(&line->behind);
    tree_insert(&lines->by_hash, &line->node, slice_from(&line->hash, sizeof line->hash));
    return line;
}

/* Sleeps for at most `length_ms`. Returns true if the call has moved up or was cancelled. */
static bool await_turn(struct line_place *place, uint64_t length_ms)
{
    if (place->turn_fd >= 0) {
        struct pollfd files[] = {{.fd = place->turn_fd, .events = POLLIN},
                                 {.fd = place->cancel_fd, .events = POLLIN}};
        return poll(files, 2, (int)length_ms) > 0;
    }
    const struct timespec until = monotonic_after(ms_to_ns(length_ms));
    return sem_clockwait(&place->turn, CLOCK_MONOTONIC, &until) == 0;
}
