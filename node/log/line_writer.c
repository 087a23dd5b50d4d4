/* The caller appends to `queue`. The thread takes all of it, and writes without the lock. */
#include "node/log/line_writer.h"

#include <pthread.h>
#include <stdlib.h>
#include <uv.h>

#include "client/net/thread.h"
#include "fsm/base/alloc.h"
#include "fsm/base/buf.h"
#include "fsm/base/check.h"
#include "fsm/base/units.h"

#define QUEUE_LEN_MAX MIB
#define STUCK_NS      NS_PER_S /* a flush gives up on a write that takes so long */
#define FLUSH_NS_MAX  (3 * NS_PER_S)

/* The caller's waits come out of a budget, which regains one part in BUDGET_PART of the time that
 * passes. A full budget is well below the silence after which peers fail over. */
#define BUDGET_NS_MAX (100 * NS_PER_MS)
#define BUDGET_PART   20u
#define WAIT_NS_MIN   NS_PER_MS

struct line_writer {
    line_writer_cb on_lines;
    void *ctx;
    pthread_t thread;
    uv_mutex_t mutex; /* protects the fields below */
    uv_cond_t changed;
    struct buf queue;
    bool busy; /* the queue has lines, or the thread is writing some */
    bool failed;
    bool closing;
    bool drops;              /* no further write may begin */
    bool detached;           /* the thread frees the writer */
    uint64_t budget_full_ns; /* when the budget will have regained all that was spent */
};

static void release(struct line_writer *writer)
{
    uv_cond_destroy(&writer->changed);
    uv_mutex_destroy(&writer->mutex);
    buf_deinit(&writer->queue);
    free(writer->ctx);
    free(writer);
}

/* Takes the queue and writes it. The mutex is locked, except during each write. */
static void write_queue(struct line_writer *writer)
{
    struct buf lines = writer->queue;
    buf_init(&writer->queue, QUEUE_LEN_MAX);
    for (size_t done = 0; done < lines.len && !writer->drops;) {
        uv_mutex_unlock(&writer->mutex);
        size_t len = writer->on_lines(writer->ctx, slice_from(lines.base + done, lines.len - done));
        uv_mutex_lock(&writer->mutex);
        writer->failed = writer->failed || len == 0;
        done = len == 0 ? lines.len : done + len;
        uv_cond_broadcast(&writer->changed);
    }
    buf_deinit(&lines);
}

static void *run(void *ctx)
{
    struct line_writer *writer = ctx;
    uv_mutex_lock(&writer->mutex);
    while (writer->busy || !writer->closing) {
        if (!writer->busy) {
            uv_cond_wait(&writer->changed, &writer->mutex);
            continue;
        }
        write_queue(writer);
        writer->busy = writer->queue.len > 0;
        uv_cond_broadcast(&writer->changed);
    }
    bool detached = writer->detached;
    uv_mutex_unlock(&writer->mutex);
    if (detached) {
        release(writer);
    }
    return nullptr;
}

/* Waits, with the mutex locked, until all lines are written, no write has ended in `wait_ns`, or
 * one ends after FLUSH_NS_MAX. */
static void await(struct line_writer *writer, uint64_t wait_ns)
{
    uint64_t until_ns = uv_hrtime() + FLUSH_NS_MAX;
    while (writer->busy && uv_hrtime() < until_ns &&
           uv_cond_timedwait(&writer->changed, &writer->mutex, wait_ns) == 0) {
    }
}

/* Like await(), for as long as the budget lasts. */
static void await_within_budget(struct line_writer *writer)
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

struct line_writer *line_writer_create(line_writer_cb on_lines, void *ctx)
{
    struct line_writer *writer = xcalloc(1, sizeof *writer);
    writer->on_lines = on_lines;
    writer->ctx = ctx;
    buf_init(&writer->queue, QUEUE_LEN_MAX);
    CHECK(uv_mutex_init(&writer->mutex) == 0 && uv_cond_init(&writer->changed) == 0);
    if (!thread_start(&writer->thread, run, writer)) {
        writer->ctx = nullptr;
        release(writer);
        return nullptr;
    }
    return writer;
}

void line_writer_destroy(struct line_writer *writer)
{
    if (writer == nullptr) {
        return;
    }
    uv_mutex_lock(&writer->mutex);
    writer->closing = true;
    uv_cond_broadcast(&writer->changed);
    uv_mutex_unlock(&writer->mutex);
    CHECK(pthread_join(writer->thread, nullptr) == 0);
    release(writer);
}

bool line_writer_abandon(struct line_writer *writer)
{
    uv_mutex_lock(&writer->mutex);
    writer->drops = true;
    await(writer, STUCK_NS);
    bool stuck = writer->busy;
    if (stuck) {
        writer->closing = true;
        writer->detached = true;
        CHECK(pthread_detach(writer->thread) == 0);
    }
    uv_mutex_unlock(&writer->mutex);
    if (!stuck) {
        line_writer_destroy(writer);
    }
    return !stuck;
}

bool line_writer_write(struct line_writer *writer, struct slice line)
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

void line_writer_flush(struct line_writer *writer)
{
    if (writer == nullptr) {
        return;
    }
    uv_mutex_lock(&writer->mutex);
    await(writer, STUCK_NS);
    uv_mutex_unlock(&writer->mutex);
}
