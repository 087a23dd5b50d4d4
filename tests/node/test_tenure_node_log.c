/* An embedded node whose host has a slow or blocked on_log, and one whose own thread is stuck. */
#include "node/tenure_node.h"

#include <dlfcn.h>
#include <poll.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <unistd.h>

#include "fsm/base/rng.h"
#include "fsm/base/units.h"
#include "node/host_log.h"
#include "tests/node/host_bed.h"
#include "tests/unit.h"

#define BLOCKED UINT32_MAX

static char folder[64];

static struct listener {
    struct host_node host;
    atomic_uint line_ms; /* how long each call of on_log takes */
    atomic_uint began_count;
    atomic_uint ended_count;
    atomic_bool heard_failure;
    atomic_bool heard_failure_before_end;
    atomic_bool has_ended;
} bed;

static atomic_bool is_loop_held;

static void pause_ms(int ms)
{
    (void)poll(nullptr, 0, ms);
}

/* Replaces the call in which libuv sleeps, to hold the node's thread there. */
[[gnu::visibility("default")]] int epoll_wait(int fd, struct epoll_event *events, int maxevents,
                                              int timeout)
{
    return epoll_pwait(fd, events, maxevents, timeout, nullptr);
}

[[gnu::visibility("default")]] int
epoll_pwait(int fd, struct epoll_event *events, int maxevents, int timeout, const sigset_t *ss)
{
    while (atomic_load(&is_loop_held)) {
        pause_ms(1);
    }
    int (*next)(int, struct epoll_event *, int, int, const sigset_t *) = nullptr;
    void *found = dlsym(RTLD_NEXT, "epoll_pwait");
    memcpy(&next, &found, sizeof next);
    return next(fd, events, maxevents, timeout, ss);
}

static void on_log(void *ctx, enum tenure_log_level level, const char *line)
{
    struct listener *listener = ctx;
    listener->began_count++;
    for (unsigned ms = 0; ms < listener->line_ms; ms += 10) {
        pause_ms(10);
    }
    if (level == TENURE_LOG_LEVEL_ERROR && strstr(line, "event=fail_stop") != nullptr) {
        listener->heard_failure = true;
    }
    listener->ended_count++;
}

static void on_end(void *ctx, enum tenure_node_end end)
{
    struct listener *listener = ctx;
    listener->heard_failure_before_end = listener->heard_failure;
    listener->has_ended = end == TENURE_NODE_END_FAILED;
}

static void start(unsigned line_ms)
{
    struct host_node *host = &bed.host;
    bed.line_ms = line_ms;
    (void)snprintf(host->data, sizeof host->data, "%s/a", folder);
    (void)snprintf(host->socket, sizeof host->socket, "%s/a.sock", folder);
    const char *arguments[] = {"--data",       host->data,    "--socket",  host->socket,
                               "--listen",     "127.0.0.1:0", "--reserve", "1MiB",
                               "--log-leases", "all",         nullptr};
    const struct tenure_node_options options = {
        .arguments = arguments, .ctx = &bed, .on_log = on_log, .on_end = on_end};
    host->node = tenure_node_start(&options, nullptr);
    assert_non_null(host->node);
    host->client = tenure_node_client(host->node, nullptr, nullptr);
}

static bool stop(void)
{
    tenure_client_destroy(bed.host.client);
    return tenure_node_stop(bed.host.node);
}

static void fail_disk(void)
{
    host_take(bed.host.client, "box", "one"); /* so the leader writes its clock unasked */
    host_break_files_below(bed.host.data);
    while (!bed.has_ended) {
        pause_ms(1);
    }
}

static void unblock(void)
{
    bed.line_ms = 0;
    while (bed.ended_count != bed.began_count) {
        pause_ms(1);
    }
}

static int setup(void **)
{
    (void)alarm(2 * HOST_WAIT_MS / 1000);
    bed = (struct listener){0};
    host_open(folder);
    return 0;
}

static int teardown(void **)
{
    host_close_after_failure(folder);
    return 0;
}

UNIT_WITH(test_tenure_node_log__a_blocked_on_log_stops_nothing, setup, teardown)
{
    start(BLOCKED);
    host_found(&bed.host);
    host_take(bed.host.client, "box", "one");
    assert_false(stop()); /* a call still uses `ctx` */
    unblock();
    pause_ms(100);
    assert_int_equal(bed.began_count, 1);

    start(0); /* the directory is free */
    host_expect_owner(bed.host.client, "box", "one");
    assert_true(stop());
}

UNIT_WITH(test_tenure_node_log__lines_wait_for_an_on_log_that_resumes, setup, teardown)
{
    start(BLOCKED);
    host_found(&bed.host);
    assert_int_equal(bed.began_count, 1);
    bed.line_ms = 50;
    assert_true(stop());
    assert_int_equal(bed.ended_count, bed.began_count);
    assert_true(bed.ended_count > 4);
}

static bool on_line(void *ctx, enum log_level level, struct slice line)
{
    return host_log_write(ctx, level, line);
}

UNIT_WITH(test_tenure_node_log__lines_beyond_the_queue_are_counted, setup, teardown)
{
    const struct tenure_node_options options = {.ctx = &bed, .on_log = on_log};
    struct host_log *host_log = nullptr;
    bed.line_ms = BLOCKED;
    assert_true(host_log_create(&options, &host_log));
    struct log *log =
        log_create(&(struct log_config){.level = LOG_LEVEL_INFO, .sink = on_line, .ctx = host_log});
    for (unsigned i = 0; i < MIB / 16; i++) {
        log_write_unlimited(log, "flood", nullptr, 0);
    }
    struct log_stats stats;
    log_stats(log, &stats);
    log_destroy(log);
    bed.line_ms = 0;
    assert_true(host_log_destroy(host_log));
    assert_in_range(stats.dropped, 1, stats.lines - MIB / 128);
    assert_int_equal(bed.ended_count, stats.lines - stats.dropped);
}

#define FIELD_COUNT_MAX 16u
#define VALUE_LEN_MAX   (2 * LOG_VALUE_LEN_MAX)

struct line_audit {
    enum log_format format;
    unsigned count;
    unsigned bad_count;
    size_t len_max;
};

static void on_audited_line(void *ctx, enum tenure_log_level, const char *line)
{
    struct line_audit *audit = ctx;
    size_t len = strlen(line);
    bool is_good = audit->format == LOG_FORMAT_TEXT || line[len - 1] == '}';
    for (size_t i = 0; i < len; i++) {
        is_good = is_good && line[i] >= ' ' && line[i] <= '~';
    }
    audit->count++;
    audit->bad_count += is_good ? 0 : 1;
    audit->len_max = max_u64(audit->len_max, len);
}

/* Logs `plain_len` letters, which need no escapes, and then fields of random bytes. */
static void log_random_fields(struct log *log, struct rng *rng, size_t plain_len)
{
    uint8_t values[FIELD_COUNT_MAX][VALUE_LEN_MAX];
    struct log_field fields[FIELD_COUNT_MAX];
    unsigned count = 0;
    for (size_t left = plain_len; left > 0; count++) {
        size_t len = min_u64(left, LOG_VALUE_LEN_MAX);
        memset(values[count], 'x', len);
        fields[count] = log_bytes("plain", slice_from(values[count], len));
        left -= len;
    }
    for (; count < FIELD_COUNT_MAX; count++) {
        size_t len = rng_below(rng, VALUE_LEN_MAX + 1);
        for (size_t i = 0; i < len; i++) {
            values[count][i] = (uint8_t)rng_next(rng);
        }
        fields[count] = rng_chance(rng, 200) ? log_u64("number", rng_next(rng))
                                             : log_bytes("random", slice_from(values[count], len));
    }
    log_write_unlimited(log, "random", fields, count);
}

UNIT(test_tenure_node_log__a_line_of_any_length_reaches_the_host)
{
    struct rng rng;
    rng_init(&rng, 1);
    for (enum log_format format = LOG_FORMAT_TEXT; format <= LOG_FORMAT_JSON; format++) {
        struct line_audit audit = {.format = format};
        const struct tenure_node_options options = {.ctx = &audit, .on_log = on_audited_line};
        struct host_log *host_log = nullptr;
        assert_true(host_log_create(&options, &host_log));
        struct log *log = log_create(&(struct log_config){
            .level = LOG_LEVEL_INFO, .format = format, .sink = on_line, .ctx = host_log});
        for (size_t plain_len = 0; plain_len <= LOG_LINE_LEN_MAX; plain_len++) {
            log_random_fields(log, &rng, plain_len);
            host_log_flush(host_log);
        }
        log_destroy(log);
        assert_true(host_log_destroy(host_log));
        assert_int_equal(audit.count, LOG_LINE_LEN_MAX + 1);
        assert_int_equal(audit.bad_count, 0);
        assert_int_equal(audit.len_max, LOG_LINE_LEN_MAX - 1); /* the host gets no newline */
    }
}

UNIT_WITH(test_tenure_node_log__a_node_whose_thread_is_stuck_is_not_ready, setup, teardown)
{
    start(0);
    host_found(&bed.host);
    for (unsigned i = 0; i < 30; i++) { /* an idle one stays ready */
        assert_true(tenure_node_ready(bed.host.node, 0));
        pause_ms(100);
    }
    is_loop_held = true;
    pause_ms(3000);
    bool ready = tenure_node_ready(bed.host.node, 0);
    is_loop_held = false;
    assert_false(ready);
    uint64_t began_ns = tenure_now_ns();
    assert_true(tenure_node_ready(bed.host.node, HOST_WAIT_MS));
    assert_true(tenure_now_ns() - began_ns < ms_to_ns(HOST_WAIT_MS / 2));
    assert_true(stop());
}

UNIT_WITH(test_tenure_node_log__a_slow_on_log_hears_of_a_failure_before_on_end, setup, teardown)
{
    start(0);
    bed.line_ms = BLOCKED;
    host_found(&bed.host);
    for (unsigned i = 0; i < 20; i++) { /* each takeover is a line */
        host_take(bed.host.client, "box", i % 2 == 0 ? "one" : "two");
    }
    bed.line_ms = 600;
    fail_disk();
    assert_true(bed.heard_failure_before_end);
    assert_false(stop());
    assert_int_equal(bed.ended_count, bed.began_count);
}

UNIT_WITH(test_tenure_node_log__on_end_comes_while_on_log_is_blocked, setup, teardown)
{
    start(BLOCKED);
    host_found(&bed.host);
    fail_disk();
    bed.line_ms = 0;
    assert_false(stop());
    assert_true(bed.heard_failure);
}
