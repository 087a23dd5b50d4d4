/* Jobs are sent in one write for each loop turn, and answered in order. While any is under way, one
 * slow timer checks their deadlines and the processes. */
#include "node/api/resp/lua_pool.h"

#include <stdio.h>
#include <stdlib.h>
#include <uv.h>

#include "fsm/base/alloc.h"
#include "fsm/base/units.h"
#include "node/os/child.h"
#include "node/os/conn.h"

#define PROGRAM "tenured-lua"
#define WHY_LEN 256u

/* The most jobs that the first process is sent ahead. The second gets one at a time, so that it
 * does not work on jobs whose deadline has passed. */
#define WINDOW 64u

/* A process that owes an answer is killed after this long without one. It enforces its budget
 * itself, so it has then been stopped, starved or taken over. */
#define SILENCE_NS (1500 * NS_PER_MS)

#define START_NS (10 * NS_PER_S) /* the time that a process has to report READY */
#define RETRY_NS (5 * NS_PER_S)  /* between attempts to start a process that has failed to */
#define TICK_NS  (50 * NS_PER_MS)

struct worker {
    struct lua_pool *pool;
    const char *budget;
    uint32_t window;
    struct child child;
    struct conn *conn; /* NULL while there is no process */
    bool ready;
    uint64_t heard_ns; /* when it was started, failed, last answered, or got work while idle */
    char why[WHY_LEN]; /* why its last start failed; empty if it did not */

    struct list waiting;
    struct lua_job *sent[WINDOW]; /* a ring, oldest first; NULL for a job that has ended */
    uint32_t sent_idx;
    uint32_t sent_count;
};

struct lua_pool {
    struct loop *loop;
    struct log *log;
    struct loop_timer *timer;
    bool ticking;
    struct conn_pool conns;
    unsigned conn_count; /* including those that are closing */
    struct buf encoded;
    struct worker small;
    struct worker large;
    void (*on_closed)(void *ctx);
    void *closed_ctx;
};

static void init_worker(struct lua_pool *pool, struct worker *worker, const char *budget,
                        uint32_t window);
static void flush_worker(struct worker *worker);
static void start_worker(struct worker *worker);
static void stop_worker(struct worker *worker);
static void fail_start(struct worker *worker, struct slice why);
static void lose_worker(struct worker *worker, const char *why, enum lua_kind kind);
static size_t on_bytes(void *ctx, struct slice bytes);
static void receive(struct worker *worker, const struct lua_message *message);
static struct lua_job *pop_sent(struct worker *worker);
static void finish_job(struct worker *worker, struct lua_job *job,
                       const struct lua_message *answer);
static void on_written(void *ctx, uint64_t position);
static void on_end(void *ctx, enum status status);
static void on_conn_closed(void *ctx);
static void on_tick(void *ctx, uint64_t now_ns);
static void tick_worker(struct worker *worker, uint64_t now_ns);
static bool needs_tick(const struct worker *worker);
static void free_if_closed(struct lua_pool *pool);
static void on_close_timer(void *ctx, uint64_t now_ns);

struct lua_pool *lua_pool_open(struct loop *loop, struct log *log)
{
    struct lua_pool *pool = xcalloc(1, sizeof *pool);
    pool->loop = loop;
    pool->log = log;
    pool->timer = loop_timer_create(loop, on_tick, pool);
    conn_pool_init(&pool->conns, loop, 4 * LUA_MESSAGE_LEN_MAX);
    buf_init(&pool->encoded, LUA_MESSAGE_LEN_MAX);
    init_worker(pool, &pool->small, LUA_BUDGET_SMALL, WINDOW);
    init_worker(pool, &pool->large, LUA_BUDGET_LARGE, 1);
    start_worker(&pool->small);
    return pool;
}

void lua_pool_close(struct lua_pool *pool, void (*cb)(void *ctx), void *ctx)
{
    CHECK(list_first(&pool->small.waiting) == nullptr &&
          list_first(&pool->large.waiting) == nullptr);
    pool->on_closed = cb;
    pool->closed_ctx = ctx;
    stop_worker(&pool->small);
    stop_worker(&pool->large);
    child_wait(&pool->small.child);
    child_wait(&pool->large.child);
    loop_timer_destroy(pool->timer);
    pool->timer = loop_timer_create(pool->loop, on_close_timer, pool);
    loop_timer_set(pool->timer, 0);
}

void lua_pool_submit(struct lua_pool *pool, struct lua_job *job)
{
    job->slot = nullptr;
    list_init(&job->link);
    list_append(job->heavy ? &pool->large.waiting : &pool->small.waiting, &job->link);
}

void lua_pool_cancel(struct lua_job *job)
{
    list_remove(&job->link);
    if (job->slot != nullptr) {
        *job->slot = nullptr;
        job->slot = nullptr;
    }
}

void lua_pool_flush(struct lua_pool *pool)
{
    flush_worker(&pool->small);
    flush_worker(&pool->large);
    conn_pool_turn(&pool->conns);
    if (!pool->ticking && (needs_tick(&pool->small) || needs_tick(&pool->large))) {
        pool->ticking = true;
        loop_timer_set(pool->timer, loop_now_ns(pool->loop) + TICK_NS);
    }
}

const char *lua_pool_why_down(const struct lua_pool *pool)
{
    return pool->small.why[0] != '\0' ? pool->small.why : nullptr;
}

static void init_worker(struct lua_pool *pool, struct worker *worker, const char *budget,
                        uint32_t window)
{
    *worker = (struct worker){.pool = pool, .budget = budget, .window = window};
    list_init(&worker->waiting);
}

static void flush_worker(struct worker *worker)
{
    struct lua_pool *pool = worker->pool;
    if (list_first(&worker->waiting) == nullptr) {
        return;
    }
    if (worker->conn == nullptr) {
        start_worker(worker);
    }
    if (!worker->ready) {
        return;
    }
    if (worker->sent_count == 0) {
        worker->heard_ns = loop_now_ns(pool->loop);
    }
    for (struct list *link;
         worker->sent_count < worker->window && (link = list_pop(&worker->waiting)) != nullptr;) {
        struct lua_job *job = CONTAINER_OF(link, struct lua_job, link);
        job->slot = &worker->sent[(worker->sent_idx + worker->sent_count++) % WINDOW];
        *job->slot = job;
        buf_clear(&pool->encoded);
        lua_message_encode(job->message, &pool->encoded);
        CHECK(!buf_overflown(&pool->encoded));
        conn_send(worker->conn, buf_slice(&pool->encoded));
    }
    conn_flush(worker->conn);
}

/* Starts the process, unless its predecessors have yet to exit; a later turn then tries again. */
static void start_worker(struct worker *worker)
{
    static const struct conn_callbacks callbacks = {.on_bytes = on_bytes,
                                                    .on_written = on_written,
                                                    .on_end = on_end,
                                                    .on_closed = on_conn_closed};
    struct lua_pool *pool = worker->pool;
    if (child_reap(&worker->child) == CHILD_DYING_MAX) {
        return;
    }
    int fd = -1;
    int error = child_start(&worker->child, PROGRAM, worker->budget, &fd);
    if (error != 0) {
        char why[WHY_LEN];
        (void)snprintf(why, sizeof why, "%s", strerror(error));
        fail_start(worker, slice_text(why));
        return;
    }
    worker->heard_ns = loop_now_ns(pool->loop);
    worker->conn = conn_create(&pool->conns, CONN_KIND_UNIX, &callbacks, worker);
    pool->conn_count++;
    CHECK(uv_pipe_open((uv_pipe_t *)conn_stream(worker->conn), fd) == 0);
    conn_read(worker->conn);
}

static void stop_worker(struct worker *worker)
{
    if (worker->conn != nullptr) {
        child_kill(&worker->child);
        conn_close(worker->conn);
        worker->conn = nullptr;
        worker->ready = false;
    }
}

/* Notes why the process could not start, and fails the jobs that wait for it. */
static void fail_start(struct worker *worker, struct slice why)
{
    bool is_news = worker->why[0] == '\0';
    (void)snprintf(worker->why, sizeof worker->why, PROGRAM " cannot start: %.*s",
                   (int)min_u64(why.len, WHY_LEN - 32), (const char *)why.base);
    if (is_news) {
        LOG_EVENT(worker->pool->log, LOG_LEVEL_WARN, "redis_lua_unavailable",
                  log_text("why", worker->why));
    }
    stop_worker(worker);
    worker->heard_ns = loop_now_ns(worker->pool->loop);
    for (struct list *link; (link = list_pop(&worker->waiting)) != nullptr;) {
        finish_job(worker, CONTAINER_OF(link, struct lua_job, link),
                   &(struct lua_message){.kind = LUA_KIND_FAILED});
    }
}

/* Gives up a process that has died or misbehaves. The job that it was running gets an answer of
 * this kind. The others are sent again. */
static void lose_worker(struct worker *worker, const char *why, enum lua_kind kind)
{
    if (!worker->ready) {
        fail_start(worker, slice_text(why));
        return;
    }
    LOG_EVENT(worker->pool->log, LOG_LEVEL_WARN, "redis_lua_lost", log_text("why", why),
              log_text("budget", worker->budget));
    stop_worker(worker);
    struct lua_job *running = worker->sent_count > 0 ? pop_sent(worker) : nullptr;
    while (worker->sent_count > 0) {
        struct lua_job *job = pop_sent(worker);
        if (job != nullptr) {
            list_append(&worker->waiting, &job->link);
        }
    }
    finish_job(worker, running, &(struct lua_message){.kind = kind});
}

static size_t on_bytes(void *ctx, struct slice bytes)
{
    struct worker *worker = ctx;
    size_t at = 0;
    while (worker->conn != nullptr) {
        struct lua_message message;
        size_t len = 0;
        enum resp_verdict verdict =
            lua_message_decode(slice_from(bytes.base + at, bytes.len - at), &message, &len);
        if (verdict == RESP_VERDICT_MORE) {
            return at;
        }
        if (verdict == RESP_VERDICT_WHOLE) {
            receive(worker, &message);
        } else if (!worker->ready && bytes.base[bytes.len - 1] == '\n') {
            fail_start(worker, slice_from(bytes.base, bytes.len - 1)); /* the loader's error */
        } else {
            lose_worker(worker, "its messages are malformed, or of another release",
                        LUA_KIND_EXHAUSTED);
        }
        at += len;
    }
    return bytes.len;
}

static void receive(struct worker *worker, const struct lua_message *message)
{
    worker->heard_ns = loop_now_ns(worker->pool->loop);
    if (!worker->ready && message->kind == LUA_KIND_READY) {
        worker->ready = true;
        worker->why[0] = '\0';
    } else if (!worker->ready && message->kind == LUA_KIND_FAILED) {
        fail_start(worker, message->body);
    } else if (worker->sent_count > 0 && message->kind >= LUA_KIND_DONE) {
        finish_job(worker, pop_sent(worker), message);
    } else {
        lose_worker(worker, "it sent a message that was not due", LUA_KIND_EXHAUSTED);
    }
}

/* Removes the oldest job that was sent. Returns NULL if that job has ended meanwhile. */
static struct lua_job *pop_sent(struct worker *worker)
{
    struct lua_job *job = worker->sent[worker->sent_idx];
    worker->sent_idx = (worker->sent_idx + 1) % WINDOW;
    worker->sent_count--;
    if (job != nullptr) {
        lua_pool_cancel(job);
    }
    return job;
}

/* Gives a job its answer, or moves it to the larger budget. `job` may be NULL. */
static void finish_job(struct worker *worker, struct lua_job *job, const struct lua_message *answer)
{
    struct lua_pool *pool = worker->pool;
    if (job != nullptr && answer->kind == LUA_KIND_EXHAUSTED && worker == &pool->small) {
        list_append(&pool->large.waiting, &job->link);
    } else if (job != nullptr) {
        job->on_done(job, answer);
    }
    loop_turn_again(pool->loop); /* this may come after the turn's flush */
}

static void on_written(void *, uint64_t)
{
}

static void on_end(void *ctx, enum status)
{
    lose_worker(ctx, "it has exited", LUA_KIND_EXHAUSTED);
}

static void on_conn_closed(void *ctx)
{
    struct lua_pool *pool = ((struct worker *)ctx)->pool;
    pool->conn_count--;
    free_if_closed(pool);
}

static void on_tick(void *ctx, uint64_t now_ns)
{
    struct lua_pool *pool = ctx;
    pool->ticking = false;
    tick_worker(&pool->small, now_ns);
    tick_worker(&pool->large, now_ns);
    if (pool->small.conn == nullptr && lua_pool_why_down(pool) != nullptr &&
        now_ns >= pool->small.heard_ns + RETRY_NS) {
        start_worker(&pool->small);
    }
}

/* Gives up a silent process, and ends the jobs whose deadline has passed. */
static void tick_worker(struct worker *worker, uint64_t now_ns)
{
    (void)child_reap(&worker->child);
    if (worker->conn != nullptr && (!worker->ready || worker->sent_count > 0) &&
        now_ns >= worker->heard_ns + (worker->ready ? SILENCE_NS : START_NS)) {
        /* Silence is no fault of the script. The first process can still pass its job on. */
        lose_worker(worker, "it does not answer",
                    worker == &worker->pool->small ? LUA_KIND_EXHAUSTED : LUA_KIND_LATE);
    }
    struct list late;
    list_init(&late);
    for (uint32_t i = 0; i < WINDOW; i++) {
        struct lua_job *job = worker->sent[i];
        if (job != nullptr && job->deadline_ns <= now_ns) {
            lua_pool_cancel(job);
            list_append(&late, &job->link);
        }
    }
    for (struct list *link = worker->waiting.next; link != &worker->waiting;) {
        struct lua_job *job = CONTAINER_OF(link, struct lua_job, link);
        link = link->next;
        if (job->deadline_ns <= now_ns) {
            lua_pool_cancel(job);
            list_append(&late, &job->link);
        }
    }
    for (struct list *link; (link = list_pop(&late)) != nullptr;) {
        finish_job(worker, CONTAINER_OF(link, struct lua_job, link),
                   &(struct lua_message){.kind = LUA_KIND_LATE});
    }
}

static bool needs_tick(const struct worker *worker)
{
    bool retries = worker == &worker->pool->small && worker->why[0] != '\0';
    return retries || worker->sent_count > 0 || list_first(&worker->waiting) != nullptr ||
           worker->child.dying_count > 0 || (worker->conn != nullptr && !worker->ready);
}

static void free_if_closed(struct lua_pool *pool)
{
    if (pool->timer == nullptr && pool->conn_count == 0) {
        void (*cb)(void *ctx) = pool->on_closed;
        void *ctx = pool->closed_ctx;
        conn_pool_deinit(&pool->conns);
        buf_deinit(&pool->encoded);
        free(pool);
        cb(ctx);
    }
}

static void on_close_timer(void *ctx, uint64_t)
{
    struct lua_pool *pool = ctx;
    loop_timer_destroy(pool->timer);
    pool->timer = nullptr;
    free_if_closed(pool);
}
