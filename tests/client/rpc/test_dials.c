/* How often a crowd of threads dials a port that never logs anybody in. The port is this program's
 * own, and either closes each connection or leaves it unanswered. */
#include "client/net/token_file.h"
#include "client/rpc/client.h"
#include "client/rpc/remote/remote_internal.h"
#include "tests/unit.h"

#include <arpa/inet.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

#define CROWD      100u
#define PATIENT_MS 60000u

static struct bed {
    int listener;
    int token_fd;
    int cancel_fd;
    struct tenure_client *client;
    uint64_t deadline_ms; /* of the threads' calls */
    uint64_t began_ns;
    pthread_t threads[CROWD];
    unsigned thread_count;
    unsigned dial_count;
} bed;

static int set_up(void **)
{
    bed = (struct bed){.listener = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0),
                       .token_fd = memfd_create("token", 0),
                       .cancel_fd = eventfd(0, 0),
                       .deadline_ms = PATIENT_MS,
                       .began_ns = tenure_now_ns()};
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t len = sizeof address;
    assert_int_equal(bind(bed.listener, (struct sockaddr *)&address, len), 0);
    assert_int_equal(listen(bed.listener, 4096), 0);
    assert_int_equal(getsockname(bed.listener, (struct sockaddr *)&address, &len), 0);
    int digit_count = (int)(TOKEN_FILE_TOKEN_LEN - strlen(TOKEN_FILE_PREFIX));
    assert_true(dprintf(bed.token_fd, "%s%0*d", TOKEN_FILE_PREFIX, digit_count, 0) > 0);
    char url[128];
    (void)snprintf(url, sizeof url, "tenure://127.0.0.1:%u?token_file=/proc/self/fd/%d",
                   (unsigned)ntohs(address.sin_port), bed.token_fd);
    const struct tenure_options options = {.socket = url};
    assert_int_equal(tenure_client_create(&options, &bed.client, nullptr), TENURE_ERROR_NONE);
    return 0;
}

static int tear_down(void **)
{
    assert_int_equal(eventfd_write(bed.cancel_fd, 1), 0);
    for (unsigned i = 0; i < bed.thread_count; i++) {
        assert_int_equal(pthread_join(bed.threads[i], nullptr), 0);
    }
    const struct search_queue *queue = &bed.client->remote->queue;
    for (enum search_lane lane = 0; lane < SEARCH_LANE_COUNT; lane++) {
        assert_int_equal(queue->lanes[lane].running, 0);
        assert_false(search_queue_has_waiters(queue, lane));
    }
    tenure_client_destroy(bed.client);
    return close(bed.listener) | close(bed.token_fd) | close(bed.cancel_fd);
}

static bool is_readable(int fd, int wait_ms)
{
    return poll(&(struct pollfd){.fd = fd, .events = POLLIN}, 1, wait_ms) == 1;
}

static void *call_until_cancelled(void *ctx)
{
    const struct tenure_item item = {.key = "k"};
    const struct tenure_call call = {.ttl_ms = 1000,
                                     .deadline_ms = bed.deadline_ms,
                                     .cancel_fd = bed.cancel_fd,
                                     .items = &item,
                                     .item_count = 1};
    struct tenure_reply *reply = nullptr;
    while (!is_readable(bed.cancel_fd, 0)) {
        CHECK((ctx != nullptr ? tenure_renew : tenure_claim)(bed.client, &call, &reply, nullptr) ==
              TENURE_ERROR_UNAVAILABLE);
    }
    return nullptr;
}

static void start_threads(unsigned count, bool renews)
{
    for (unsigned i = 0; i < count; i++) {
        pthread_t *thread = &bed.threads[bed.thread_count++];
        assert_int_equal(
            pthread_create(thread, nullptr, call_until_cancelled, renews ? &bed : nullptr), 0);
    }
}

/* Counts the connections that have come, and closes them. */
static void close_dials(void)
{
    for (int fd = 0; (fd = accept(bed.listener, nullptr, nullptr)) >= 0; bed.dial_count++) {
        assert_int_equal(close(fd), 0);
    }
}

static uint64_t elapsed_ms(void)
{
    return ns_to_ms_floor(tenure_now_ns() - bed.began_ns);
}

/* Closes each connection, at once or else only at the end, and checks the rate of dials. */
static void expect_few_dials(bool closes_at_once)
{
    assert_true(is_readable(bed.listener, PATIENT_MS));
    for (uint64_t end_ms = elapsed_ms() + 300; elapsed_ms() < end_ms;) {
        (void)poll(nullptr, 0, 1);
        if (closes_at_once) {
            close_dials();
        }
    }
    close_dials();
    assert_in_range(bed.dial_count, 1, elapsed_ms() / 10);
}

/* Returns how many threads of a lane search or wait. */
static unsigned count_in_lane(enum search_lane lane)
{
    struct remote *remote = bed.client->remote;
    remote_lock(remote);
    const struct list *waiting = &remote->queue.lanes[lane].waiting;
    unsigned count = remote->queue.lanes[lane].running;
    for (const struct list *link = waiting->next; link != waiting; link = link->next) {
        count++;
    }
    remote_unlock();
    return count;
}

static void await_lane(enum search_lane lane, unsigned count)
{
    while (count_in_lane(lane) != count) {
        assert_true(elapsed_ms() < PATIENT_MS);
        (void)poll(nullptr, 0, 1);
    }
}

/* A thread that waited for another's handshake would need the time of two. */
static void expect_first_round(unsigned thread_count, unsigned search_count)
{
    start_threads(thread_count, false);
    await_lane(SEARCH_LANE_CALL, thread_count);
    remote_lock(bed.client->remote);
    unsigned running = bed.client->remote->queue.lanes[SEARCH_LANE_CALL].running;
    remote_unlock();
    assert_in_range(running, search_count, search_count + elapsed_ms() / 500); /* as they hang */
}

UNIT_WITH(test_dials__ten_threads_of_a_new_client_dial_at_once, set_up, tear_down)
{
    expect_first_round(10, 10);
}

UNIT_WITH(test_dials__a_crowd_of_a_new_client_takes_turns, set_up, tear_down)
{
    expect_first_round(CROWD, 16);
}

UNIT_WITH(test_dials__are_few_while_connections_are_closed, set_up, tear_down)
{
    start_threads(CROWD, false);
    expect_few_dials(true);
}

UNIT_WITH(test_dials__are_few_while_nothing_answers, set_up, tear_down)
{
    start_threads(CROWD, false);
    expect_few_dials(false);
}

UNIT_WITH(test_dials__are_few_for_short_deadlines, set_up, tear_down)
{
    bed.deadline_ms = 20;
    start_threads(CROWD, false);
    expect_few_dials(false);
}

UNIT_WITH(test_dials__are_few_for_a_crowd_of_renewals, set_up, tear_down)
{
    start_threads(CROWD, true);
    expect_few_dials(true);
}

UNIT_WITH(test_dials__a_renewal_does_not_wait_behind_a_crowd, set_up, tear_down)
{
    start_threads(CROWD - 1, false);
    await_lane(SEARCH_LANE_CALL, CROWD - 1);
    start_threads(1, true);
    await_lane(SEARCH_LANE_RENEWAL, 1);
    remote_lock(bed.client->remote);
    unsigned running = bed.client->remote->queue.lanes[SEARCH_LANE_RENEWAL].running;
    remote_unlock();
    assert_int_equal(running, 1);
}

static unsigned count_open_files(void)
{
    unsigned count = 0;
    for (int fd = 0; fd < 1024; fd++) {
        count += fcntl(fd, F_GETFD) >= 0 ? 1 : 0;
    }
    return count;
}

static void *await_connection(void *ctx)
{
    const struct remote_need need = {
        .deadline_ns = UINT64_MAX, .cancel_fd = bed.cancel_fd, .rank = *(struct search_rank *)ctx};
    int conn = -1;
    CHECK(remote_connect(bed.client->remote, &need, &conn) == STATUS_NOT_CONNECTED);
    return nullptr;
}

/* Near the process's limit, they would take the descriptor that the next search needs. */
UNIT_WITH(test_dials__waiting_threads_hold_no_descriptors, set_up, tear_down)
{
    static struct search_rank ranks[CROWD];
    unsigned before = count_open_files();
    remote_lock(bed.client->remote);
    bed.client->remote->queue.lanes[SEARCH_LANE_WAIT].paused_ns = UINT64_MAX;
    remote_unlock();
    for (unsigned i = 0; i < CROWD; i++) {
        ranks[i] = (struct search_rank){SEARCH_LANE_WAIT, CROWD - i};
        assert_int_equal(
            pthread_create(&bed.threads[bed.thread_count++], nullptr, await_connection, &ranks[i]),
            0);
    }
    await_lane(SEARCH_LANE_WAIT, CROWD);
    assert_int_equal(count_open_files(), before);
}

UNIT_WITH(test_dials__a_watch_does_not_dial_beside_a_renewal, set_up, tear_down)
{
    start_threads(1, true);
    assert_true(is_readable(bed.listener, PATIENT_MS));
    int renewal = accept(bed.listener, nullptr, nullptr);
    struct tenure_watch *watch = nullptr;
    const struct tenure_change *change = nullptr;
    assert_int_equal(tenure_watch_create(bed.client, nullptr, &watch, nullptr), TENURE_ERROR_NONE);
    assert_int_equal(tenure_watch_next(watch, 50, &change, nullptr), TENURE_ERROR_UNAVAILABLE);
    tenure_watch_destroy(watch);
    close_dials();
    assert_int_equal(close(renewal), 0);
    assert_in_range(bed.dial_count, 0, elapsed_ms() / 1500 * CROWD); /* it yields for that long */
}

/* A reply can arrive while TCP still waits to send the client's own lost packets again. A write
 * that went behind them would end UNKNOWN. */
UNIT_WITH(test_dials__a_connection_with_an_overdue_probe_is_not_reused, set_up, tear_down)
{
    struct remote *remote = bed.client->remote;
    struct remote_need need = {.deadline_ns = tenure_now_ns() + NS_PER_MS};
    int ends[2];
    assert_int_equal(remote_connect(remote, &need, &ends[0]), STATUS_NOT_CONNECTED);
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM, 0, ends), 0);
    struct remote_link link = {
        .conn = remote_conn_create(ends[0], client_tls_connect(remote->login->tls, "node")),
        .epoch = remote->epoch};
    remote->links = (struct remote_link *[]){&link};
    remote->link_cap = 1;
    link.conn->heard_ns = tenure_now_ns();
    enum status without_probe = remote_reuse(remote, 0, &need);
    link.conn->hello.sent_ns = tenure_now_ns() - 2 * NS_PER_S;
    enum status with_probe = remote_reuse(remote, 0, &need);
    remote->links = nullptr;
    remote->link_cap = 0;
    remote_conn_destroy(link.conn);
    assert_int_equal(close(ends[1]), 0);
    assert_int_equal(without_probe, STATUS_OK);
    assert_int_equal(with_probe, STATUS_DEADLINE);
}

UNIT_WITH(test_dials__a_granted_wait_leaves_its_connection_for_the_release, set_up, tear_down)
{
    struct remote *remote = bed.client->remote;
    struct search_waiter wait = {.rank.lane = SEARCH_LANE_WAIT, .takes_idle = true};
    remote_lock(remote);
    remote->epoch++; /* as after its first connection */
    remote->queue.lanes[SEARCH_LANE_WAIT].paused_ns = UINT64_MAX;
    search_queue_join(&remote->queue, &wait, tenure_now_ns());
    struct remote_link link = {.conn = &(struct remote_conn){.process = remote->process},
                               .epoch = remote->epoch,
                               .rank.lane = SEARCH_LANE_WAIT};
    remote_unlock();
    remote->links = (struct remote_link *[]){&link};
    bool gives_last = remote_give(remote, 0, true);
    link.rank.lane = SEARCH_LANE_CALL;
    bool gives_after_release = remote_give(remote, 0, true);
    remote->links = nullptr;
    search_queue_leave(&remote->queue, &wait, tenure_now_ns());
    assert_false(gives_last);
    assert_true(gives_after_release);
}

/* The sanitizers do not follow a cancellation, nor a fork beside threads. */
#if !defined(__SANITIZE_ADDRESS__) && !defined(__SANITIZE_THREAD__)

UNIT_WITH(test_dials__cancelled_threads_leave_the_queue, set_up, tear_down)
{
    start_threads(CROWD, false);
    await_lane(SEARCH_LANE_CALL, CROWD);
    for (unsigned i = 0; i < CROWD; i++) {
        assert_int_equal(pthread_cancel(bed.threads[i]), 0);
    }
    await_lane(SEARCH_LANE_CALL, 0);
}

UNIT_WITH(test_dials__a_child_does_not_wait_for_its_parents_threads, set_up, tear_down)
{
    start_threads(CROWD, false);
    await_lane(SEARCH_LANE_CALL, CROWD);
    pid_t child = fork();
    if (child == 0) {
        struct tenure_reply *reply = nullptr;
        (void)tenure_status(bed.client, &(struct tenure_call){.deadline_ms = 20}, &reply, nullptr);
        bool has_searched = bed.client->remote->queue.lanes[SEARCH_LANE_CALL].begun_ns != 0;
        _exit(has_searched && count_in_lane(SEARCH_LANE_CALL) == 0 ? 0 : 1);
    }
    int status = -1;
    assert_int_equal(waitpid(child, &status, 0), child);
    assert_int_equal(status, 0);
}

#endif
