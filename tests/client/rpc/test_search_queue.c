/* Who gets a turn to search, and when. The time is virtual, except where a thread sleeps. */
#include "client/net/fork_lock.h"
#include "client/rpc/base/io.h"
#include "client/rpc/remote/search_queue.h"
#include "fsm/base/units.h"
#include "tests/unit.h"

#include <poll.h>
#include <pthread.h>

#define CROWD    500u
#define AT_ONCE  16u /* the searches of a lane while the client has few connections */
#define START_NS (100 * NS_PER_S)
#define NEAR_NS  (NS_PER_MS / 10)

static struct search_queue queue;
static struct search_waiter crowd[CROWD];
static uint64_t now_ns;

static int set_up(void **)
{
    search_queue_init(&queue);
    now_ns = START_NS;
    return 0;
}

static void join(struct search_waiter *waiter, enum search_lane lane, uint64_t since_ns)
{
    *waiter = (struct search_waiter){.rank = {lane, since_ns}, .takes_idle = true};
    search_queue_join(&queue, waiter, now_ns);
}

static void join_crowd(enum search_lane lane)
{
    for (unsigned i = 0; i < CROWD; i++) {
        join(&crowd[i], lane, i + 1);
    }
}

static unsigned count_in(enum search_waiter_state wanted)
{
    unsigned count = 0;
    for (unsigned i = 0; i < CROWD; i++) {
        count += crowd[i].state == wanted ? 1 : 0;
    }
    return count;
}

/* Advances the time, and lets the queue notice, as a thread that wakes does. */
static void pass_ms(uint64_t ms)
{
    now_ns += ms_to_ns(ms);
    search_queue_leave(&queue, &(struct search_waiter){0}, now_ns);
}

static void find(uint64_t round_trip_ns, unsigned conn_count)
{
    const struct search_find found = {2, conn_count, round_trip_ns, round_trip_ns};
    search_queue_note_found(&queue, &found, now_ns);
}

/* Fails each search at once for a second, and returns the number of dials. */
static unsigned refuse_for_a_second(unsigned address_count)
{
    unsigned dial_count = 0;
    for (unsigned ms = 0; ms < 1000; ms++) {
        for (unsigned i = 0; i < CROWD; i++) {
            if (crowd[i].state == SEARCH_WAITER_SEARCHING) {
                dial_count += address_count;
                search_queue_note_failure(&queue, &crowd[i], address_count);
                search_queue_leave(&queue, &crowd[i], now_ns);
                search_queue_join(&queue, &crowd[i], now_ns);
            }
        }
        pass_ms(1);
    }
    return dial_count;
}

UNIT_WITH(test_search_queue__the_oldest_calls_search_first, set_up, nullptr)
{
    join_crowd(SEARCH_LANE_WAIT);
    assert_int_equal(count_in(SEARCH_WAITER_SEARCHING), AT_ONCE);
    struct search_waiter older;
    join(&older, SEARCH_LANE_WAIT, 0);
    search_queue_leave(&queue, &crowd[0], now_ns);
    assert_int_equal(older.state, SEARCH_WAITER_SEARCHING);
    assert_int_equal(crowd[AT_ONCE].state, SEARCH_WAITER_WAITING);
    search_queue_leave(&queue, &crowd[1], now_ns);
    assert_int_equal(crowd[AT_ONCE].state, SEARCH_WAITER_SEARCHING);
}

UNIT_WITH(test_search_queue__pauses_grow_and_end_with_an_answer, set_up, nullptr)
{
    join_crowd(SEARCH_LANE_CALL);
    unsigned first = refuse_for_a_second(3);
    unsigned second = refuse_for_a_second(3);
    assert_true(first <= 3 * (AT_ONCE + 1) && second >= 9 && second <= 12);
    find(NEAR_NS, 1);
    assert_int_equal(count_in(SEARCH_WAITER_SEARCHING), AT_ONCE);
}

UNIT_WITH(test_search_queue__more_addresses_mean_longer_pauses, set_up, nullptr)
{
    join_crowd(SEARCH_LANE_CALL);
    (void)refuse_for_a_second(16);
    assert_int_equal(refuse_for_a_second(16), 16);
}

UNIT_WITH(test_search_queue__a_failure_from_before_an_answer_pauses_nobody, set_up, nullptr)
{
    join_crowd(SEARCH_LANE_CALL);
    pass_ms(1);
    find(NEAR_NS, 1);
    search_queue_note_failure(&queue, &crowd[0], 3);
    search_queue_leave(&queue, &crowd[0], now_ns);
    assert_int_equal(count_in(SEARCH_WAITER_SEARCHING), AT_ONCE);
}

UNIT_WITH(test_search_queue__searches_that_hang_let_one_more_begin, set_up, nullptr)
{
    join_crowd(SEARCH_LANE_CALL);
    pass_ms(499);
    assert_int_equal(count_in(SEARCH_WAITER_SEARCHING), AT_ONCE);
    pass_ms(1);
    assert_int_equal(count_in(SEARCH_WAITER_SEARCHING), AT_ONCE + 1);
}

UNIT_WITH(test_search_queue__a_far_node_gets_many_at_once_until_it_fails, set_up, nullptr)
{
    find(100 * NS_PER_MS, 1);
    join_crowd(SEARCH_LANE_CALL);
    assert_int_equal(count_in(SEARCH_WAITER_SEARCHING), 64);
    search_queue_note_trouble(&queue);
    for (unsigned i = 0; i < 64; i++) {
        search_queue_leave(&queue, &crowd[i], now_ns);
    }
    assert_int_equal(count_in(SEARCH_WAITER_SEARCHING), AT_ONCE);
}

UNIT_WITH(test_search_queue__a_few_slow_answers_do_not_make_a_node_far, set_up, nullptr)
{
    join_crowd(SEARCH_LANE_CALL);
    find(NEAR_NS, 1);
    find(100 * NS_PER_MS, 7);
    assert_int_equal(count_in(SEARCH_WAITER_SEARCHING), AT_ONCE);
    const struct search_find proxied = {
        .epoch = 2, .conn_count = 8, .login_ns = 100 * NS_PER_MS, .path_ns = NEAR_NS};
    search_queue_note_found(&queue, &proxied, now_ns);
    assert_int_equal(count_in(SEARCH_WAITER_SEARCHING), 64);
}

UNIT_WITH(test_search_queue__no_lane_waits_behind_a_later_one, set_up, nullptr)
{
    join_crowd(SEARCH_LANE_WAIT);
    (void)refuse_for_a_second(3);
    struct search_waiter release;
    struct search_waiter renewal;
    join(&release, SEARCH_LANE_CALL, now_ns);
    join(&renewal, SEARCH_LANE_RENEWAL, now_ns);
    assert_int_equal(release.state, SEARCH_WAITER_SEARCHING);
    assert_int_equal(renewal.state, SEARCH_WAITER_SEARCHING);
}

UNIT_WITH(test_search_queue__a_watch_lets_a_renewal_find_a_node_first, set_up, nullptr)
{
    struct search_waiter renewal;
    join(&renewal, SEARCH_LANE_RENEWAL, now_ns);
    join(&crowd[0], SEARCH_LANE_WAIT, 0);
    pass_ms(1499);
    assert_int_equal(crowd[0].state, SEARCH_WAITER_WAITING);
    pass_ms(1);
    assert_int_equal(crowd[0].state, SEARCH_WAITER_SEARCHING);
}

UNIT_WITH(test_search_queue__an_idle_connection_goes_to_the_first_that_can_use_it, set_up, nullptr)
{
    assert_false(search_queue_give(&queue, 7, 0, now_ns));
    join_crowd(SEARCH_LANE_WAIT);
    crowd[AT_ONCE].takes_idle = false;
    struct search_waiter calls[AT_ONCE + 1];
    for (unsigned i = 0; i <= AT_ONCE; i++) {
        join(&calls[i], SEARCH_LANE_CALL, now_ns);
    }
    assert_true(search_queue_give(&queue, 7, 0, now_ns) && search_queue_give(&queue, 8, 0, now_ns));
    assert_true(calls[AT_ONCE].state == SEARCH_WAITER_GIVEN && calls[AT_ONCE].conn == 7);
    assert_true(crowd[AT_ONCE + 1].state == SEARCH_WAITER_GIVEN && crowd[AT_ONCE + 1].conn == 8);
}

/* Ends the searches of a crowd with 32 connections, after `count` calls of 100 ms have ended. */
static void give_to_crowd(int count)
{
    find(NEAR_NS, 32);
    join_crowd(SEARCH_LANE_CALL);
    for (int conn = 0; conn < count; conn++) {
        assert_true(search_queue_give(&queue, conn, 100 * NS_PER_MS, now_ns));
    }
    for (unsigned i = 0; i < 8; i++) {
        search_queue_leave(&queue, &crowd[i], now_ns);
    }
}

UNIT_WITH(test_search_queue__idle_connections_put_off_new_ones, set_up, nullptr)
{
    give_to_crowd(127);
    pass_ms(399);
    assert_int_equal(count_in(SEARCH_WAITER_SEARCHING), 0);
    pass_ms(1);
    assert_int_equal(count_in(SEARCH_WAITER_SEARCHING), 8);
}

UNIT_WITH(test_search_queue__a_client_that_stays_busy_gets_more_connections, set_up, nullptr)
{
    give_to_crowd(128);
    assert_int_equal(count_in(SEARCH_WAITER_SEARCHING), 1);
}

UNIT_WITH(test_search_queue__slow_commits_get_more_connections_and_a_busy_node_none, set_up,
          nullptr)
{
    search_queue_note_write(&queue, 100 * NS_PER_MS);
    give_to_crowd(100);
    assert_int_equal(count_in(SEARCH_WAITER_SEARCHING), 8);
    search_queue_init(&queue);
    search_queue_note_write(&queue, NS_PER_MS);
    search_queue_note_write(&queue, 100 * NS_PER_MS);
    give_to_crowd(100);
    assert_int_equal(count_in(SEARCH_WAITER_SEARCHING), 0);
}

/* Passes a connection to a crowd of waits after each pause, and counts their new searches. */
static unsigned count_searches_beside_handovers(uint64_t pause_ms)
{
    search_queue_init(&queue);
    find(NEAR_NS, 32);
    join_crowd(SEARCH_LANE_WAIT);
    assert_true(search_queue_give(&queue, 0, NS_PER_MS, now_ns));
    for (unsigned i = 0; i < 8; i++) {
        search_queue_leave(&queue, &crowd[i], now_ns);
    }
    for (int conn = 1; conn < 100; conn++) {
        pass_ms(pause_ms);
        assert_true(search_queue_give(&queue, conn, NS_PER_MS, now_ns));
    }
    return count_in(SEARCH_WAITER_SEARCHING);
}

UNIT_WITH(test_search_queue__waits_dial_only_if_their_queue_drains_slowly, set_up, nullptr)
{
    assert_int_equal(count_searches_beside_handovers(5), 0);
    assert_in_range(count_searches_beside_handovers(20), 8, CROWD);
}

UNIT_WITH(test_search_queue__connections_that_go_to_calls_put_off_no_wait, set_up, nullptr)
{
    give_to_crowd(127);
    struct search_waiter wait;
    join(&wait, SEARCH_LANE_WAIT, now_ns);
    assert_int_equal(wait.state, SEARCH_WAITER_SEARCHING);
}

UNIT_WITH(test_search_queue__idle_connections_put_off_nobody_who_cannot_use_them, set_up, nullptr)
{
    give_to_crowd(127);
    struct search_waiter waiter = {.rank.lane = SEARCH_LANE_CALL};
    search_queue_join(&queue, &waiter, now_ns);
    assert_int_equal(waiter.state, SEARCH_WAITER_SEARCHING);
}

UNIT_WITH(test_search_queue__one_answer_replaces_the_silent_connections, set_up, nullptr)
{
    join_crowd(SEARCH_LANE_WAIT);
    struct search_waiter silent = {.rank = {SEARCH_LANE_WAIT, 20}, .silent_epoch = 1};
    struct search_waiter not_left = {.rank = silent.rank, .silent_epoch = 2}; /* the same node */
    search_queue_join(&queue, &silent, now_ns);
    search_queue_join(&queue, &not_left, now_ns);
    find(NEAR_NS, 1);
    assert_true(silent.state == SEARCH_WAITER_ANSWERED && silent.status == STATUS_OK);
    assert_int_equal(not_left.state, SEARCH_WAITER_WAITING);
    assert_int_equal(count_in(SEARCH_WAITER_ANSWERED), 0);
}

/* Finds grow with the crowd, so visiting each thread would cost the square of its size. */
UNIT_WITH(test_search_queue__a_find_does_not_visit_the_crowd, set_up, nullptr)
{
    join_crowd(SEARCH_LANE_WAIT);
    struct search_waiter silent = {.rank.lane = SEARCH_LANE_WAIT, .silent_epoch = 1};
    search_queue_join(&queue, &silent, now_ns);
    search_queue_leave(&queue, &silent, now_ns);
    search_queue_join(&queue, &silent, now_ns);
    find(NEAR_NS, 1);
    crowd[CROWD / 2].link.next = nullptr; /* a walk would crash here */
    find(NEAR_NS, 1);
    assert_int_equal(count_in(SEARCH_WAITER_WAITING), CROWD - AT_ONCE);
}

UNIT_WITH(test_search_queue__a_refusal_counts_for_those_who_came_before_it, set_up, nullptr)
{
    join_crowd(SEARCH_LANE_CALL);
    pass_ms(1);
    struct search_waiter later;
    join(&later, SEARCH_LANE_CALL, now_ns);
    search_queue_note_refusal(&queue, &crowd[0], STATUS_DENIED);
    assert_int_equal(count_in(SEARCH_WAITER_ANSWERED), CROWD - AT_ONCE);
    assert_int_equal(crowd[AT_ONCE].status, STATUS_DENIED);
    assert_int_equal(later.state, SEARCH_WAITER_WAITING);
}

/* Ends its turn as soon as it has one. Returns NULL if it got none. */
static void *pass_turn_on(void *ctx)
{
    enum search_waiter_state got = search_queue_await(&queue, ctx, UINT64_MAX, (const int[2]){0});
    fork_lock_take(FORK_LOCK_REMOTE);
    search_queue_leave(&queue, ctx, io_system()->now(nullptr));
    fork_lock_release(FORK_LOCK_REMOTE);
    return got == SEARCH_WAITER_SEARCHING ? ctx : nullptr;
}

static bool is_asleep(const struct search_waiter *waiter)
{
    fork_lock_take(FORK_LOCK_REMOTE);
    bool asleep = waiter->wake_ns != 0 || waiter->state != SEARCH_WAITER_WAITING;
    fork_lock_release(FORK_LOCK_REMOTE);
    return asleep;
}

UNIT_WITH(test_search_queue__each_sleeping_thread_is_woken_for_its_turn, set_up, nullptr)
{
    pthread_t threads[100];
    now_ns = io_system()->now(nullptr);
    for (unsigned i = 0; i < 100; i++) {
        join(&crowd[i], SEARCH_LANE_CALL, i);
    }
    for (unsigned i = AT_ONCE; i < 100; i++) {
        assert_int_equal(pthread_create(&threads[i], nullptr, pass_turn_on, &crowd[i]), 0);
        while (!is_asleep(&crowd[i])) {
            (void)poll(nullptr, 0, 1);
        }
    }
    for (unsigned i = 0; i < AT_ONCE; i++) {
        assert_non_null(pass_turn_on(&crowd[i]));
    }
    for (unsigned i = AT_ONCE; i < 100; i++) {
        void *result = nullptr;
        assert_int_equal(pthread_join(threads[i], &result), 0);
        assert_non_null(result);
    }
    assert_int_equal(queue.lanes[SEARCH_LANE_CALL].running, 0);
}
