/* The caller appends to `queue`. The thread takes all of it, and writes without the lock. */
#include "node/log/file_writer.h"

#include <signal.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>
#include <uv.h>

#include "fsm/base/alloc.h"
#include "fsm/base/buf.h"
#include "fsm/base/check.h"
#include "fsm/base/units.h"

#define QUEUE_LEN_MAX MIB
#define FLUSH_NS      NS_PER_S

/* The caller's waits come out of a budget, which regains one part in BUDGET_PART of the time that
 * passes. A full budget is well below the silence after which peers fail over. */
#define BUDGET_NS_MAX (100 * NS_PER_MS)
#define BUDGET_PART   20u
#define WAIT_NS_MIN   NS_PER_MS

struct file_writer {
    int fd;
    uv_thread_t thread;
    uv_mutex_t mutex; /* protects the fields below */
    uv_cond_t changed;
    struct buf queue;
    bool busy; /* the queue has lines, or the thread is writing some */
    bool failed;
    bool closing;
    uint64_t budget_full_ns; /* when the budget will have regained all that was spent */
};

static void run(void *ctx)
{
    struct file_writer *writer = ctx;
    sigset_t all;
    CHECK(sigfillset(&all) == 0 && pthread_sigmask(SIG_BLOCK, &all, NULL) == 0);
    uv_mutex_lock(&writer->mutex);
    while (writer->busy || !writer->closing) {
        if (!writer->busy) {
            uv_cond_wait(&writer->changed, &writer->mutex);
            continue;
        }
        struct buf lines = writer->queue;
        buf_init(&writer->queue, QUEUE_LEN_MAX);
        uv_mutex_unlock(&writer->mutex);
        bool written = write(writer->fd, lines.base, lines.len) == (ssize_t)lines.len;
        buf_deinit(&lines);
        uv_mutex_lock(&writer->mutex);
        writer->failed = writer->failed || !written;
        writer->busy = writer->queue.len > 0;
        uv_cond_broadcast(&writer->changed);
    }
    uv_mutex_unlock(&writer->mutex);
}

/* Waits, with the mutex locked, until all lines are written or no write has ended in `wait_ns`. */
static void await(struct file_writer *writer, uint64_t wait_ns)
{
    while (writer->busy && uv_cond_timedwait(&writer->changed, &writer->mutex, wait_ns) == 0) {
    }
}

/* Like await(), for as long as the budget lasts. */
static void await_within_budget(struct file_writer *writer)
{
    uint64_t began_ns = uv_hrtime();
    uint64_t spent_ns = sub_or_zero_u64(writer->budget_full_ns, began_ns) / BUDGET_PART;
    if (spent_ns + WAIT_NS_MIN > BUDGET_NS_MAX) {
        return;
    }
    await(writer, BUDGET_NS_MAX - spent_ns);
    uint64_t ended_ns = uv_hrtime();
    spent_ns = min_u64(spent_ns + (ended_ns - began_ns), BUDGET_NS_MAX);
    writer->budget_full_ns = ended_ns + spent_ns * BUDGET_PART;
}

static void release(struct file_writer *writer)
{
    uv_cond_destroy(&writer->changed);
    uv_mutex_destroy(&writer->mutex);
    buf_deinit(&writer->queue);
    free(writer);
}

struct file_writer *file_writer_create(int fd)
{
    struct stat about;
    if (fstat(fd, &about) != 0 || !S_ISREG(about.st_mode)) {
        return NULL;
    }
    struct file_writer *writer = xcalloc(1, sizeof *writer);
    writer->fd = fd;
    buf_init(&writer->queue, QUEUE_LEN_MAX);
    CHECK(uv_mutex_init(&writer->mutex) == 0 && uv_cond_init(&writer->changed) == 0);
    if (uv_thread_create(&writer->thread, run, writer) != 0) {
        release(writer);
        return NULL;
    }
    return writer;
}

void file_writer_destroy(struct file_writer *writer)
{
    if (writer == NULL) {
        return;
    }
    uv_mutex_lock(&writer->mutex);
    writer->closing = true;
    uv_cond_broadcast(&writer->changed);
    uv_mutex_unlock(&writer->mutex);
    CHECK(uv_thread_join(&writer->thread) == 0);
    release(writer);
}

bool file_writer_write(struct file_writer *writer, struct slice line)
{
    uv_mutex_lock(&writer->mutex);
    bool caught_up = !writer->busy;
    bool fits = writer->queue.len + line.len <= QUEUE_LEN_MAX;
    if (fits) {
        buf_append(&writer->queue, line.base, line.len);
        writer->busy = true;
        uv_cond_broadcast(&writer->changed);
    }
    if (caught_up) {
        await_within_budget(writer);
    }
    bool written = fits && !writer->failed;
    writer->failed = false;
    uv_mutex_unlock(&writer->mutex);
    return written;
}

void file_writer_flush(struct file_writer *writer)
{
    uv_mutex_lock(&writer->mutex);
    await(writer, FLUSH_NS);
    uv_mutex_unlock(&writer->mutex);
}
