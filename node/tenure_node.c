/* Runs an embedded node on its own thread. Other threads wake the node's loop through `bell`, a
 * libuv async handle, and follow the node's progress through `phase`, which only the node's thread
 * changes.
 *
 *   STARTING ──► RUNNING ──► ENDING ──► ENDED   the thread has finished
 *       └───────────┴───────────┴─────► FAILED  the thread is parked inside a call of libraft */
#include "node/tenure_node.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>
#include <uv.h>

#include "client/rpc/base/reply.h"
#include "client/rpc/base/sleeper.h"
#include "client/rpc/client.h"
#include "fsm/base/alloc.h"
#include "fsm/base/units.h"
#include "node/api/native/inproc.h"
#include "node/cluster/base/context.h"
#include "node/config/options.h"
#include "node/embedded_stop.h"
#include "node/host_log.h"
#include "node/os/exit_hook.h"
#include "node/os/process.h"
#include "node/server/node.h"

static_assert((int)TENURE_LOG_LEVEL_DEBUG == (int)LOG_LEVEL_DEBUG &&
                  (int)TENURE_NODE_END_FAILED == (int)NODE_EXIT_FAILED &&
                  (int)TENURE_NODE_END_REFUSED == (int)NODE_EXIT_REFUSED,
              "what the host is told is what the node says");

/* A node is not ready once its loop has ended no turn for so long. An idle loop ends one every
 * 300 ms. */
#define STUCK_NS (2 * NS_PER_S)

enum phase {
    PHASE_STARTING,
    PHASE_RUNNING,

    /* The node's event loop is ending, so other threads must not try to wake it any more. */
    PHASE_ENDING,

    PHASE_ENDED,
    PHASE_FAILED,
};

struct tenure_node {
    struct tenure_node_options options;
    struct config config;
    pid_t pid;
    pthread_t thread;
    struct host_log *log;
    pthread_mutex_t mutex;
    pthread_cond_t changed; /* broadcast when `phase` or `ready_until_ns` changes */
    enum phase phase;
    enum node_exit exit;
    uint64_t ready_until_ns; /* by loop_clock_ns(); 0 if the node is not ready */
    atomic_bool stops;       /* tenure_node_stop() has been called */

    /* The running node. Only the node's thread writes this field and the ones below it. */
    struct node *core;
    struct inproc *direct;
    struct embedded_stop *joint_stop;
    uv_async_t bell;
    char why[LOG_LINE_LEN_MAX + 1]; /* the last error that was logged */
    enum status why_status;         /* its status; STATUS_OK if it names none */
};

static bool read_arguments(const char *const *arguments, struct config *out_config,
                           struct tenure_failure *out_failure);
static void say_failure(struct tenure_failure *out_failure, enum status status, const char *text);
static void say_start_failure(const struct tenure_node *node, struct tenure_failure *out_failure);
static struct tenure_node *create(const struct tenure_node_options *options);
static void destroy(struct tenure_node *node);
static bool wait_for_start(struct tenure_node *node);
static bool is_ready(const struct tenure_node *node);
static void *run(void *ctx);
static void open_ways_in(struct tenure_node *node);
static void close_ways_in(struct tenure_node *node);
static void enter(struct tenure_node *node, enum phase phase, enum node_exit code);
static void report_end(struct tenure_node *node, enum tenure_node_end end);
static void on_bell(uv_async_t *bell);
static void on_turn_end(void *ctx, uint64_t now_ns);
static bool on_log(void *ctx, enum log_level level, struct slice line);
static void on_error(void *ctx, const struct log_line *line);
static void on_stuck(void *ctx, enum node_exit code);
static void hang_up(uv_handle_t *handle, void *arg);

/* --- the host's side */

struct tenure_node *tenure_node_start(const struct tenure_node_options *options,
                                      struct tenure_failure *out_failure)
{
    process_open_standard_files();
    struct tenure_node *node = create(options);
    if (!read_arguments(options->arguments, &node->config, out_failure)) {
        destroy(node);
        return nullptr;
    }
    if (!host_log_create(options, &node->log) || !sleeper_thread(&node->thread, run, node)) {
        (void)host_log_destroy(node->log);
        destroy(node);
        say_failure(out_failure, STATUS_NO_MEMORY, "can't create a thread for the node");
        return nullptr;
    }
    if (wait_for_start(node)) {
        host_log_flush(node->log);
        return node;
    }
    say_start_failure(node, out_failure);
    (void)tenure_node_stop(node);
    return nullptr;
}

bool tenure_node_ready(struct tenure_node *node, uint64_t wait_ms)
{
    if (node->pid != getpid()) {
        return false;
    }
    struct timespec now;
    CHECK(clock_gettime(CLOCK_MONOTONIC, &now) == 0);
    uint64_t ns = (uint64_t)now.tv_nsec + ms_to_ns(min_u64(wait_ms, UINT32_MAX));
    struct timespec until = {.tv_sec = now.tv_sec + (time_t)(ns / NS_PER_S),
                             .tv_nsec = (long)(ns % NS_PER_S)};
    (void)pthread_mutex_lock(&node->mutex);
    int error = 0;
    while (!is_ready(node) && node->phase == PHASE_RUNNING && error == 0) {
        error = pthread_cond_timedwait(&node->changed, &node->mutex, &until);
    }
    bool ready = is_ready(node);
    (void)pthread_mutex_unlock(&node->mutex);
    return ready;
}

struct tenure_client *tenure_node_client(struct tenure_node *node,
                                         const struct tenure_options *options,
                                         struct tenure_failure *out_failure)
{
    struct tenure_options given = options == nullptr ? (struct tenure_options){0} : *options;
    struct tenure_client *client = nullptr;
    given.socket = node->config.socket;
    (void)client_create_with(inproc_io(node->direct), &given, &client, out_failure);
    if (client != nullptr) {
        embedded_stop_attach(node->joint_stop, client);
    }
    return client;
}

void tenure_node_announce_stop(struct tenure_node *node)
{
    if (node != nullptr) {
        embedded_stop_announce(node->joint_stop);
    }
}

bool tenure_node_stop(struct tenure_node *node)
{
    if (node == nullptr || node->pid != getpid()) {
        return true;
    }
    if (atomic_exchange(&node->stops, true)) {
        return false; /* only a node that has failed outlives its stop */
    }
    if (node->joint_stop != nullptr) {
        embedded_stop_finish(node->joint_stop);
        node->joint_stop = nullptr;
    }
    (void)pthread_mutex_lock(&node->mutex);
    if (node->phase == PHASE_RUNNING) {
        (void)uv_async_send(&node->bell);
    }
    while (node->phase == PHASE_RUNNING || node->phase == PHASE_ENDING) {
        (void)pthread_cond_wait(&node->changed, &node->mutex);
    }
    bool failed = node->phase == PHASE_FAILED;
    (void)pthread_mutex_unlock(&node->mutex);
    bool log_ended = host_log_destroy(node->log);
    if (failed) {
        (void)pthread_detach(node->thread);
        return false;
    }
    (void)pthread_join(node->thread, nullptr);
    destroy(node);
    return log_ended;
}

static bool read_arguments(const char *const *arguments, struct config *out_config,
                           struct tenure_failure *out_failure)
{
    int count = 0;
    while (arguments != nullptr && arguments[count] != nullptr) {
        count++;
    }
    char **words = xcalloc((size_t)count + 1, sizeof *words);
    for (int i = 0; i < count; i++) {
        words[i + 1] = (char *)(uintptr_t)arguments[i]; /* options_read() only reads them */
    }
    enum options_mode mode = OPTIONS_MODE_RUN;
    struct config_error error;
    enum status st = options_read(count + 1, words, out_config, &mode, &error);
    free(words);
    if (st != STATUS_OK || mode != OPTIONS_MODE_RUN) {
        say_failure(out_failure, STATUS_INVALID,
                    st != STATUS_OK ? error.text
                                    : "arguments: --help, --version and --check-config are not "
                                      "supported in an embedded node");
        return false;
    }
    out_config->shares_memory = true;
    return true;
}

static void say_failure(struct tenure_failure *out_failure, enum status status, const char *text)
{
    (void)failure_set(out_failure, status, (struct slice){0}, nullptr);
    if (out_failure != nullptr) {
        size_t len = strnlen(text, sizeof out_failure->message - 1);
        memcpy(out_failure->message, text, len);
        out_failure->message[len] = '\0';
    }
}

/* Reports the last error that the node has logged, with its status. Two statuses get another error
 * than in a call: what is in use may become free, and an IO error that is no disk failure means a
 * wrong path, permission or address. */
static void say_start_failure(const struct tenure_node *node, struct tenure_failure *out_failure)
{
    bool disk_failed = node->exit == NODE_EXIT_FAILED;
    enum status status = node->why_status;
    if (status == STATUS_OK) {
        status = disk_failed ? STATUS_IO : STATUS_INVALID;
    }
    const char *event = strstr(node->why, "event=");
    say_failure(out_failure, status, event == nullptr ? "the node did not start" : event);
    if (out_failure != nullptr && status == STATUS_IN_USE) {
        out_failure->error = TENURE_ERROR_UNAVAILABLE;
    } else if (out_failure != nullptr && status == STATUS_IO && !disk_failed) {
        out_failure->error = TENURE_ERROR_INVALID;
    }
}

static struct tenure_node *create(const struct tenure_node_options *options)
{
    struct tenure_node *node = xcalloc(1, sizeof *node);
    exit_hook_begin();
    node->options = *options;
    node->pid = getpid();
    pthread_condattr_t attributes;
    CHECK(pthread_mutex_init(&node->mutex, nullptr) == 0 &&
          pthread_condattr_init(&attributes) == 0 &&
          pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC) == 0 &&
          pthread_cond_init(&node->changed, &attributes) == 0);
    (void)pthread_condattr_destroy(&attributes);
    return node;
}

static void destroy(struct tenure_node *node)
{
    if (node->direct != nullptr) {
        inproc_destroy(node->direct);
    }
    (void)pthread_cond_destroy(&node->changed);
    (void)pthread_mutex_destroy(&node->mutex);
    explicit_bzero(&node->config, sizeof node->config); /* it may hold a join token */
    free(node);
    exit_hook_end();
}

static bool wait_for_start(struct tenure_node *node)
{
    (void)pthread_mutex_lock(&node->mutex);
    while (node->phase == PHASE_STARTING) {
        (void)pthread_cond_wait(&node->changed, &node->mutex);
    }
    bool started = node->phase != PHASE_FAILED && node->core != nullptr;
    (void)pthread_mutex_unlock(&node->mutex);
    return started;
}

/* Call it with the mutex locked. */
static bool is_ready(const struct tenure_node *node)
{
    return node->phase == PHASE_RUNNING && loop_clock_ns() < node->ready_until_ns;
}

/* --- the node's thread */

static void *run(void *ctx)
{
    struct tenure_node *node = ctx;
    struct node_callbacks callbacks = {
        .ctx = node, .on_log = on_log, .on_error = on_error, .on_stuck = on_stuck};
    enum node_exit code = node_create(&node->config, &callbacks, &node->core);
    if (code == NODE_EXIT_STOPPED) {
        open_ways_in(node);
        enter(node, PHASE_RUNNING, code);
        code = node_run(node->core);
        enter(node, PHASE_ENDING, code);
        close_ways_in(node);
        node_destroy(node->core);
        report_end(node, (enum tenure_node_end)code);
    }
    enter(node, PHASE_ENDED, code);
    return nullptr;
}

static void open_ways_in(struct tenure_node *node)
{
    struct loop *loop = node_context(node->core)->loop;
    CHECK(uv_async_init(loop_uv(loop), &node->bell, on_bell) == 0);
    node->bell.data = node;
    loop_add_turn_end(loop, on_turn_end, node);
    node->direct = inproc_create(loop, node_api(node->core));
    node->joint_stop = embedded_stop_create(inproc_io(node->direct), node->config.socket);
}

static void close_ways_in(struct tenure_node *node)
{
    inproc_end(node->direct, STATUS_NODE_ENDED);
    inproc_detach(node->direct);
    uv_close((uv_handle_t *)&node->bell, nullptr);
}

static void enter(struct tenure_node *node, enum phase phase, enum node_exit code)
{
    (void)pthread_mutex_lock(&node->mutex);
    node->phase = phase;
    node->exit = code;
    (void)pthread_cond_broadcast(&node->changed);
    (void)pthread_mutex_unlock(&node->mutex);
}

/* Calls on_end after the log's last lines, since the host may exit in it. */
static void report_end(struct tenure_node *node, enum tenure_node_end end)
{
    if (!atomic_load(&node->stops) && node->options.on_end != nullptr) {
        host_log_flush_last(node->log);
        node->options.on_end(node->options.ctx, end);
    }
}

static void on_bell(uv_async_t *bell)
{
    struct tenure_node *node = bell->data;
    if (node_context(node->core)->phase == NODE_PHASE_RUNNING) { /* else it is already stopping */
        node_stop(node->core);
    }
}

static void on_turn_end(void *ctx, uint64_t now_ns)
{
    struct tenure_node *node = ctx;
    if (node_context(node->core)->phase == NODE_PHASE_CLOSING) {
        inproc_end(node->direct, STATUS_NODE_ENDED); /* the API is still there */
    }
    uint64_t until_ns = node_is_ready(node->core) ? now_ns + STUCK_NS : 0;
    if (until_ns != node->ready_until_ns) { /* only this thread writes it, so no lock is needed */
        (void)pthread_mutex_lock(&node->mutex);
        node->ready_until_ns = until_ns;
        (void)pthread_cond_broadcast(&node->changed);
        (void)pthread_mutex_unlock(&node->mutex);
    }
}

static bool on_log(void *ctx, enum log_level level, struct slice line)
{
    struct tenure_node *node = ctx;
    return host_log_write(node->log, level, line);
}

/* Keeps the error for say_start_failure(), as text whatever the format of the log. */
static void on_error(void *ctx, const struct log_line *line)
{
    struct tenure_node *node = ctx;
    struct buf text;
    buf_init(&text, LOG_LINE_LEN_MAX);
    log_format(line, &text);
    (void)snprintf(node->why, sizeof node->why, "%.*s", (int)text.len - 1, (const char *)text.base);
    buf_deinit(&text);
    node->why_status = STATUS_OK;
    for (unsigned i = 0; i < line->field_count; i++) {
        const struct log_field *field = &line->fields[i];
        if (strcmp(field->name, "status") != 0) {
            continue;
        }
        for (enum status st = 0; st < STATUS_COUNT; st++) {
            if (slice_equal(field->text, slice_text(status_name(st)))) {
                node->why_status = st;
            }
        }
    }
}

/* Called when the node has failed. Marks it as failed, disconnects all clients and parks this
 * thread permanently: the call comes from inside libraft, which must not run again. */
static void on_stuck(void *ctx, enum node_exit code)
{
    struct tenure_node *node = ctx;
    bool started = node->direct != nullptr;
    if (started) {
        enter(node, PHASE_ENDING, code);
        uv_walk(loop_uv(node_context(node->core)->loop), hang_up, nullptr);
        inproc_end(node->direct, STATUS_NODE_FAILED);
        report_end(node, TENURE_NODE_END_FAILED);
    }
    enter(node, PHASE_FAILED, code);
    for (;;) {
        (void)pause();
    }
}

/* Shuts down the socket of one libuv handle, so that peers and clients in other processes notice
 * the node's failure at once. */
static void hang_up(uv_handle_t *handle, void *)
{
    uv_os_fd_t fd = -1;
    if (uv_fileno(handle, &fd) == 0) {
        (void)shutdown(fd, SHUT_RDWR); /* fails harmlessly if it is not a socket */
    }
}
