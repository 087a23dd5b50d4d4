/* Whoever changes the queue hands out the turns that are due, and wakes their threads. Only the
 * first thread of a lane watches the time for the end of a pause.
 *
 * A thread sleeps on a semaphore. With an eventfd each, a crowd near the process's limit of open
 * files would take every descriptor that becomes free, and no search could open a socket. */
#include "client/rpc/remote/search_queue.h"

#include <poll.h>
#include <time.h>

#include "client/net/fork_lock.h"
#include "client/rpc/base/io.h"
#include "fsm/base/check.h"
#include "fsm/base/units.h"

/* How many searches of a lane run at once: until the client has that many connections, afterwards,
 * and at most. A crowd's handshakes slow each other, and a slow one makes its search dial again. */
#define RUNNING_FIRST 16u
#define RUNNING_MIN   8u
#define RUNNING_MAX   64u

/* A far node needs more connections, and more searches at once, to keep a processor busy: one for
 * each DISTANCE_NS of the round trip. Up to NEAR_NS may be due to a busy machine. A cluster
 * that commits slowly also needs more connections, so its quickest write counts as a distance. */
#define NEAR_NS     (10 * NS_PER_MS)
#define DISTANCE_NS (2 * NS_PER_MS / 5)

#define LOGIN_COUNT_MIN 8u /* of fewer logins, all may have been slowed by a busy node */

/* If no search of a lane has begun for this long, one more may. */
#define HUNG_NS (500 * NS_PER_MS)

/* The pause for each failed dial grows by a step with each. So a lane dials about 25 times in the
 * first second of an outage and 10 times in a later one, however many addresses the URL has. */
#define DIAL_PAUSE_NS_STEP (4 * NS_PER_MS)
#define DIAL_PAUSE_NS_MAX  (100 * NS_PER_MS)
#define PAUSE_NS_MAX       NS_PER_S

/* How long waits and watches let a renewal's search run alone after the client's node has failed. A
 * handshake takes about that long on a starved machine. */
#define YIELD_NS (1500 * NS_PER_MS)

/* With this many connections, and those for the distance, calls rather
 * wait for an idle one. A lane then searches only once for every GIVEN_PER_SEARCH that are passed
 * on, so a client that stays busy still gets a connection for each caller. */
#define AMPLE_CONN_COUNT 32u
#define GIVEN_PER_SEARCH 128u

#define CALL_NS_MAX NS_PER_S /* a call that took longer has met an outage */

/* Handshakes slow a node that hands a key from waiter to waiter. So a connection that goes to a
 * wait puts that lane's searches off for at least the time of one: a faster queue needs none. */
#define HANDSHAKE_NS (10 * NS_PER_MS)

/* A sleeping thread looks at the descriptors that may interrupt it. The pause between two looks
 * grows with the waiting threads, so that all together look at most 4,000 times a second. */
#define LOOK_NS_MIN  (5 * NS_PER_MS)
#define LOOK_NS_STEP (NS_PER_MS / 4)

static void dispatch(struct search_queue *queue, uint64_t now_ns);
static uint64_t turn_due_ns(const struct search_queue *queue, enum search_lane lane);
static uint64_t distance_of(uint64_t ns);
static uint64_t estimate_round_trip_ns(struct search_queue *queue, const struct search_find *find);
static void note_given(struct search_queue *queue, enum search_lane taker, uint64_t now_ns);
static struct search_waiter *waiter_of(struct list *link);
static void end_wait(struct search_queue *queue, struct search_waiter *waiter,
                     enum search_waiter_state state);
static void dequeue(struct search_queue *queue, struct search_waiter *waiter);
static void wake(struct search_waiter *waiter);
static bool sleep_until(struct search_waiter *waiter, uint64_t until_ns, const int interrupt_fds[2],
                        uint64_t look_ns);
static bool await_bell(struct search_waiter *waiter, uint64_t length_ns);

void search_queue_init(struct search_queue *queue)
{
    *queue = (struct search_queue){0};
    for (unsigned i = 0; i < SEARCH_LANE_COUNT; i++) {
        list_init(&queue->lanes[i].waiting);
    }
}

void search_queue_join(struct search_queue *queue, struct search_waiter *waiter, uint64_t now_ns)
{
    CHECK(waiter->state == SEARCH_WAITER_OUT);
    struct list *waiting = &queue->lanes[waiter->rank.lane].waiting;
    struct list *before = waiting->prev;
    while (before != waiting && waiter_of(before)->rank.since_ns > waiter->rank.since_ns) {
        before = before->prev;
    }
    list_init(&waiter->link);
    list_prepend(before, &waiter->link);
    queue->waiting_count++;
    queue->silent_count += waiter->silent_epoch != 0 ? 1 : 0;
    CHECK(sem_init(&waiter->bell, 0, 0) == 0);
    waiter->state = SEARCH_WAITER_WAITING;
    waiter->state_ns = now_ns;
    dispatch(queue, now_ns);
}

enum search_waiter_state search_queue_await(struct search_queue *queue,
                                            struct search_waiter *waiter, uint64_t deadline_ns,
                                            const int interrupt_fds[2])
{
    fork_lock_take(FORK_LOCK_REMOTE);
    while (waiter->state == SEARCH_WAITER_WAITING) {
        bool is_first = queue->lanes[waiter->rank.lane].waiting.next == &waiter->link;
        waiter->wake_ns = is_first ? turn_due_ns(queue, waiter->rank.lane) : UINT64_MAX;
        uint64_t until_ns = min_u64(waiter->wake_ns, deadline_ns);
        uint64_t look_ns = LOOK_NS_MIN + queue->waiting_count * LOOK_NS_STEP;
        fork_lock_release(FORK_LOCK_REMOTE);
        bool is_interrupted = sleep_until(waiter, until_ns, interrupt_fds, look_ns);
        fork_lock_take(FORK_LOCK_REMOTE);
        waiter->wake_ns = 0;
        uint64_t now_ns = io_system()->now(nullptr);
        bool gives_up = is_interrupted || now_ns >= deadline_ns;
        if (gives_up && waiter->state != SEARCH_WAITER_GIVEN) {
            search_queue_leave(queue, waiter, now_ns);
        } else {
            dispatch(queue, now_ns);
        }
    }
    enum search_waiter_state state = waiter->state;
    fork_lock_release(FORK_LOCK_REMOTE);
    return state;
}

void search_queue_leave(struct search_queue *queue, struct search_waiter *waiter, uint64_t now_ns)
{
    if (waiter->state == SEARCH_WAITER_WAITING) {
        dequeue(queue, waiter);
    } else if (waiter->state == SEARCH_WAITER_SEARCHING) {
        CHECK(queue->lanes[waiter->rank.lane].running > 0);
        queue->lanes[waiter->rank.lane].running--;
    }
    if (waiter->state != SEARCH_WAITER_OUT) {
        CHECK(sem_destroy(&waiter->bell) == 0);
    }
    waiter->state = SEARCH_WAITER_OUT;
    dispatch(queue, now_ns);
}

bool search_queue_has_waiters(const struct search_queue *queue, enum search_lane lane)
{
    return !list_empty(&queue->lanes[lane].waiting);
}

bool search_queue_give(struct search_queue *queue, int conn, uint64_t call_ns, uint64_t now_ns)
{
    queue->call_ns = call_ns != 0 ? min_u64(call_ns, CALL_NS_MAX) : queue->call_ns;
    for (unsigned i = 0; i < SEARCH_LANE_COUNT; i++) {
        struct search_queue_lane *lane = &queue->lanes[i];
        for (struct list *link = lane->waiting.next; link != &lane->waiting; link = link->next) {
            struct search_waiter *waiter = waiter_of(link);
            if (waiter->takes_idle) {
                waiter->conn = conn;
                end_wait(queue, waiter, SEARCH_WAITER_GIVEN);
                note_given(queue, waiter->rank.lane, now_ns);
                dispatch(queue, now_ns);
                return true;
            }
        }
    }
    return false;
}

void search_queue_note_write(struct search_queue *queue, uint64_t write_ns)
{
    queue->write_ns = queue->write_ns == 0 ? write_ns : min_u64(queue->write_ns, write_ns);
}

void search_queue_note_found(struct search_queue *queue, const struct search_find *find,
                             uint64_t now_ns)
{
    queue->found_ns = now_ns;
    queue->round_trip_ns = estimate_round_trip_ns(queue, find);
    queue->conn_count = find->conn_count;
    for (unsigned i = 0; i < SEARCH_LANE_COUNT; i++) {
        struct search_queue_lane *lane = &queue->lanes[i];
        lane->failed_dials = 0;
        lane->paused_ns = 0;
        struct list *link = nullptr;
        struct list *after = nullptr;
        LIST_FOR_EACH(link, after, &lane->waiting)
        {
            if (queue->silent_count == 0) {
                break; /* a crowd makes many finds, which must not each visit every thread */
            }
            struct search_waiter *waiter = waiter_of(link);
            if (waiter->silent_epoch != 0 && waiter->silent_epoch != find->epoch) {
                waiter->status = STATUS_OK;
                end_wait(queue, waiter, SEARCH_WAITER_ANSWERED);
            }
        }
    }
    dispatch(queue, now_ns);
}

void search_queue_note_failure(struct search_queue *queue, const struct search_waiter *waiter,
                               unsigned dial_count)
{
    if (waiter->state_ns < queue->found_ns) {
        return; /* another search has done better meanwhile */
    }
    struct search_queue_lane *lane = &queue->lanes[waiter->rank.lane];
    lane->failed_dials += dial_count;
    uint64_t each_ns = min_u64(lane->failed_dials * DIAL_PAUSE_NS_STEP, DIAL_PAUSE_NS_MAX);
    uint64_t end_ns = max_u64(lane->paused_ns, waiter->state_ns) + dial_count * each_ns;
    lane->paused_ns = min_u64(end_ns, lane->begun_ns + PAUSE_NS_MAX);
}

void search_queue_note_refusal(struct search_queue *queue, const struct search_waiter *waiter,
                               enum status status)
{
    for (unsigned i = 0; i < SEARCH_LANE_COUNT; i++) {
        struct list *link = nullptr;
        struct list *after = nullptr;
        LIST_FOR_EACH(link, after, &queue->lanes[i].waiting)
        {
            struct search_waiter *other = waiter_of(link);
            if (other->state_ns <= waiter->state_ns) {
                other->status = status;
                end_wait(queue, other, SEARCH_WAITER_ANSWERED);
            }
        }
    }
}

void search_queue_note_trouble(struct search_queue *queue)
{
    queue->round_trip_ns = 0;
    queue->conn_count = 0;
}

/* Hands out the turns that are due. Wakes a lane's first thread if it would sleep past the next. */
static void dispatch(struct search_queue *queue, uint64_t now_ns)
{
    for (enum search_lane i = 0; i < SEARCH_LANE_COUNT; i++) {
        struct search_queue_lane *lane = &queue->lanes[i];
        while (!list_empty(&lane->waiting)) {
            struct search_waiter *first = waiter_of(lane->waiting.next);
            uint64_t due_ns = turn_due_ns(queue, i);
            if (now_ns < due_ns) {
                if (first->wake_ns > due_ns) {
                    wake(first);
                }
                break;
            }
            first->state_ns = now_ns;
            first->is_alone = lane->running == 0;
            end_wait(queue, first, SEARCH_WAITER_SEARCHING);
            lane->running++;
            lane->begun_ns = now_ns;
            lane->given_count = 0;
        }
    }
}

/* Returns when the first thread of a lane may search, unless something happens before. */
static uint64_t turn_due_ns(const struct search_queue *queue, enum search_lane lane)
{
    const struct search_queue_lane *own = &queue->lanes[lane];
    const struct search_queue_lane *renewals = &queue->lanes[SEARCH_LANE_RENEWAL];
    uint64_t distance = distance_of(queue->round_trip_ns);
    uint64_t ample_count = AMPLE_CONN_COUNT + max_u64(distance, distance_of(queue->write_ns));
    uint64_t near_count = queue->conn_count < RUNNING_FIRST ? RUNNING_FIRST : RUNNING_MIN;
    uint64_t running_max = own->failed_dials > 0 ? 1 : min_u64(near_count + distance, RUNNING_MAX);
    uint64_t due_ns = own->paused_ns;
    if (own->running >= running_max) {
        due_ns = max_u64(due_ns, own->begun_ns + HUNG_NS);
    }
    if (waiter_of(own->waiting.next)->takes_idle && own->given_count < GIVEN_PER_SEARCH &&
        queue->conn_count >= ample_count) {
        due_ns = max_u64(due_ns, own->supplied_ns);
    }
    if (lane == SEARCH_LANE_WAIT && queue->conn_count == 0 && renewals->running > 0) {
        due_ns = max_u64(due_ns, renewals->begun_ns + YIELD_NS);
    }
    return due_ns;
}

static uint64_t distance_of(uint64_t ns)
{
    return sub_or_zero_u64(ns, NEAR_NS) / DISTANCE_NS;
}

/* A busy node must not look far, or it would get even more handshakes. The kernel's measure does
 * not depend on the node's load, but it ends at a proxy, behind which only the logins can tell. */
static uint64_t estimate_round_trip_ns(struct search_queue *queue, const struct search_find *find)
{
    queue->paths_ns[queue->found_count++ % SEARCH_PATH_COUNT] = find->path_ns;
    uint64_t path_ns = UINT64_MAX;
    for (unsigned i = 0; i < min_u64(queue->found_count, SEARCH_PATH_COUNT); i++) {
        path_ns = min_u64(path_ns, queue->paths_ns[i]);
    }
    return max_u64(path_ns, find->conn_count >= LOGIN_COUNT_MIN ? find->login_ns : 0);
}

/* If no call waits at the node, a connection becomes idle every `call_ns` / `conn_count`. So
 * `supplied_ns` stays ahead of the clock while about an eighth of the connections circulate, on a
 * machine of any speed. It is a few calls ahead at most, since replies come in batches.
 *
 * A connection counts only for the lanes that could have had it: a later one gets none while an
 * earlier one has waiters. A renewal never relies on idle connections. */
static void note_given(struct search_queue *queue, enum search_lane taker, uint64_t now_ns)
{
    const uint64_t conns_per_circulating = 8; /* one in so many must circulate */
    const uint64_t calls_ahead_max = 4;       /* how far `supplied_ns` may lead the clock */
    uint64_t call_ns = max_u64(queue->call_ns, queue->round_trip_ns);
    uint64_t share_ns = conns_per_circulating * call_ns / max_u64(queue->conn_count, 1);
    for (enum search_lane i = SEARCH_LANE_CALL; i <= taker; i++) {
        struct search_queue_lane *lane = &queue->lanes[i];
        uint64_t least_ns = i == SEARCH_LANE_WAIT ? HANDSHAKE_NS : 0;
        lane->supplied_ns = max_u64(lane->supplied_ns, now_ns) + max_u64(share_ns, least_ns);
        lane->supplied_ns =
            min_u64(lane->supplied_ns, now_ns + calls_ahead_max * max_u64(call_ns, least_ns));
        lane->given_count++;
    }
}

static struct search_waiter *waiter_of(struct list *link)
{
    return CONTAINER_OF(link, struct search_waiter, link);
}

static void end_wait(struct search_queue *queue, struct search_waiter *waiter,
                     enum search_waiter_state state)
{
    dequeue(queue, waiter);
    waiter->state = state;
    wake(waiter);
}

static void dequeue(struct search_queue *queue, struct search_waiter *waiter)
{
    list_remove(&waiter->link);
    queue->waiting_count--;
    queue->silent_count -= waiter->silent_epoch != 0 ? 1 : 0;
}

static void wake(struct search_waiter *waiter)
{
    if (waiter->wake_ns != 0) {
        waiter->wake_ns = 0;
        CHECK(sem_post(&waiter->bell) == 0);
    }
}

/* Sleeps until the thread is woken, or until `until_ns`. Returns true if one of `interrupt_fds` is
 * readable, at which it looks after each `look_ns`. */
static bool sleep_until(struct search_waiter *waiter, uint64_t until_ns, const int interrupt_fds[2],
                        uint64_t look_ns)
{
    struct pollfd files[2];
    for (unsigned i = 0; i < 2; i++) {
        files[i] =
            (struct pollfd){.fd = interrupt_fds[i] > 0 ? interrupt_fds[i] : -1, .events = POLLIN};
    }
    bool looks = files[0].fd >= 0 || files[1].fd >= 0;
    for (;;) {
        uint64_t left_ns = sub_or_zero_u64(until_ns, io_system()->now(nullptr));
        uint64_t length_ns = min_u64(left_ns, looks ? look_ns : NS_PER_S);
        bool is_woken = await_bell(waiter, length_ns);
        bool is_interrupted = looks && poll(files, 2, 0) > 0;
        if (is_woken || is_interrupted || length_ns == left_ns) {
            return is_interrupted;
        }
    }
}

/* Returns true if the bell has rung within `length_ns`. A signal also ends the wait. */
static bool await_bell(struct search_waiter *waiter, uint64_t length_ns)
{
    struct timespec until;
    CHECK(clock_gettime(CLOCK_MONOTONIC, &until) == 0);
    uint64_t ns = (uint64_t)until.tv_nsec + length_ns;
    until.tv_sec += (time_t)(ns / NS_PER_S);
    until.tv_nsec = (long)(ns % NS_PER_S);
    return sem_clockwait(&waiter->bell, CLOCK_MONOTONIC, &until) == 0;
}
