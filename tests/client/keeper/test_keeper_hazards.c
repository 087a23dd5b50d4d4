/* What has gone wrong with other people's lease clients, played with ours; each test names its
 * hazard. A real node, whose program is named by the first argument, where a fake one won't do. */
#include <dirent.h>
#include <inttypes.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "client/rpc/client.h"
#include "tests/client/fake_node.h"
#include "tests/client/keeper/keeper_bed.h"
#include "tests/unit.h"

#define HOLDER   "holder" /* the first argument of a process that only holds a lease */
#define SLACK_NS (1000 * NS_PER_MS)

/* What a keeper told. */
struct listener {
    atomic_uint safe;
    atomic_uint lost;
    atomic_uint final;
    _Atomic uint64_t lost_ns;
};

static void on_told(void *ctx, const struct tenure_event *event)
{
    struct listener *listener = ctx;
    if (event->kind == TENURE_EVENT_LOST) {
        atomic_store(&listener->lost_ns, tenure_now_ns());
        (void)atomic_fetch_add(event->final ? &listener->final : &listener->lost, 1);
    } else if (event->kind == TENURE_EVENT_SAFE) {
        (void)atomic_fetch_add(&listener->safe, 1);
    }
}

static struct tenure_keeper *keep(struct tenure_client *client, struct listener *listener)
{
    struct tenure_keeper *keeper = nullptr;
    const struct tenure_keeper_options options = {.on_event = on_told, .ctx = listener};
    assert_int_equal(tenure_keeper_create(client, &options, &keeper, nullptr), TENURE_ERROR_NONE);
    return keeper;
}

static void wait_until_told(atomic_uint *what, unsigned count)
{
    uint64_t end_ns = tenure_now_ns() + WAIT_MS * NS_PER_MS;
    while (atomic_load(what) < count) {
        assert_true(tenure_now_ns() < end_ns);
        sleep_ms(1);
    }
}

static uint64_t acquire(struct tenure_keeper *keeper, const char *key, uint64_t ttl_ms)
{
    struct tenure_reply *reply = nullptr;
    const struct tenure_item item = {.key = key};
    const struct tenure_call call = {.ttl_ms = ttl_ms, .items = &item, .item_count = 1};
    assert_int_equal(tenure_keeper_claim(keeper, &call, &reply, nullptr), TENURE_ERROR_NONE);
    uint64_t token =
        reply->outcomes[0].kind == TENURE_OUTCOME_GRANTED ? reply->outcomes[0].token : 0;
    tenure_reply_free(reply);
    return token;
}

/* --- a node that does what it is told ----------------------------------------------------------
 */

#define SHORT_TTL_MS 300u

static struct fake_step step_of(struct keyed_outcome *outcome, enum outcome_kind kind,
                                uint64_t index)
{
    *outcome = (struct keyed_outcome){
        .outcome = {.kind = kind, .token = 77, .expiry_ms = 1000 + SHORT_TTL_MS},
        .position = {.index = index, .place = 1},
        .clock_ms = 1000};
    return (struct fake_step){.kind = FAKE_STEP_ANSWER,
                              .reply = {.position = outcome->position,
                                        .clock_ms = 1000,
                                        .outcomes = outcome,
                                        .outcome_count = 1}};
}

static void wait_until_asked(struct fake_node *node, unsigned count)
{
    uint64_t end_ns = tenure_now_ns() + WAIT_MS * NS_PER_MS;
    while (fake_node_seen(node).requests < count) {
        assert_true(tenure_now_ns() < end_ns);
        sleep_ms(1);
    }
}

static struct tenure_client *client_of(const struct fake_node *node)
{
    struct tenure_client *client = nullptr;
    const struct tenure_options options = {.socket = fake_node_path(node), .owner = "me"};
    assert_int_equal(tenure_client_create(&options, &client, nullptr), TENURE_ERROR_NONE);
    return client;
}

#define RESTARTS         100u
#define RESTARTED_TTL_MS 40u /* asked again after 2 ms; that it ends meanwhile is no matter */

/* Whatever the node says or does, the keeper asks again; the same handle can take the key again. */
UNIT(test_keeper__no_answer_ends_the_renewals_C1)
{
    struct listener listener = {0};
    struct keyed_outcome outcomes[4];
    struct fake_step granted = step_of(&outcomes[0], OUTCOME_KIND_GRANTED, 1);
    struct fake_node *node = fake_node_start(&granted, 1);
    struct tenure_client *client = client_of(node);
    struct tenure_keeper *keeper = keep(client, &listener);
    assert_int_equal(acquire(keeper, "box", RESTARTED_TTL_MS), 77);
    char path[160];
    (void)snprintf(path, sizeof path, "%s", fake_node_path(node));
    for (unsigned i = 0; i < RESTARTS; i++) {
        const struct fake_step steps[] = {
            {.kind = FAKE_STEP_ANSWER, .reply = {.status = STATUS_INTERNAL}},
            {.kind = i % 2 == 0 ? FAKE_STEP_HANG_UP : FAKE_STEP_GARBAGE},
            {.kind = FAKE_STEP_ANSWER, .reply = {.status = STATUS_INTERNAL}}};
        unsigned before = fake_node_seen(node).requests;
        fake_node_script(node, steps, 3);
        wait_until_asked(node, before + 4);
        fake_node_stop(node, true);
        struct fake_step renewed = step_of(&outcomes[1], OUTCOME_KIND_RENEWED, 2 + i);
        node = fake_node_start_at(path, &renewed, 1);
        wait_until_asked(node, 1);
    }
    /* A renewal with the short TTL may cross the first claim, and shorten that lease. */
    for (unsigned i = 0; i < 2; i++) {
        struct fake_step again = step_of(&outcomes[2 + i], OUTCOME_KIND_GRANTED, 2 + RESTARTS + i);
        fake_node_script(node, &again, 1);
        assert_int_equal(acquire(keeper, "box", 100 * SHORT_TTL_MS), 77);
    }
    assert_true(tenure_keeper_holds(keeper, nullptr, "box"));
    tenure_keeper_destroy(keeper);
    tenure_client_destroy(client);
    fake_node_stop(node, false);
}

/* The node is there and can't reach its cluster: the loss comes from our own clock. */
UNIT(test_keeper__a_cut_cluster_ends_belief_in_time_C3)
{
    struct listener listener = {0};
    struct keyed_outcome outcome;
    const struct fake_step steps[] = {
        step_of(&outcome, OUTCOME_KIND_GRANTED, 1),
        {.kind = FAKE_STEP_ANSWER, .reply = {.status = STATUS_NO_LEADER}}};
    struct fake_node *node = fake_node_start(steps, 2);
    struct tenure_client *client = client_of(node);
    struct tenure_keeper *keeper = keep(client, &listener);
    uint64_t before_ns = tenure_now_ns();
    assert_int_equal(acquire(keeper, "box", SHORT_TTL_MS), 77);
    uint64_t after_ns = tenure_now_ns();
    wait_until_told(&listener.lost, 1);
    assert_in_range(atomic_load(&listener.lost_ns), before_ns + SHORT_TTL_MS * NS_PER_MS * 99 / 100,
                    after_ns + SHORT_TTL_MS * NS_PER_MS + SLACK_NS);
    assert_false(tenure_keeper_holds(keeper, nullptr, "box"));
    assert_int_equal(atomic_load(&listener.final), 0); /* nobody said that it is */
    tenure_keeper_destroy(keeper);
    tenure_client_destroy(client);
    fake_node_stop(node, false);
}

/* It is acquired again with a longer TTL during a renewal, whose answer comes last: by that the
 * lease is as short as before, and has to be renewed as soon. */
UNIT(test_keeper__a_renewal_counts_by_the_ttl_that_it_asked_for)
{
    struct listener listener = {0};
    struct keyed_outcome outcomes[4];
    struct fake_step steps[] = {step_of(&outcomes[0], OUTCOME_KIND_GRANTED, 1),
                                step_of(&outcomes[1], OUTCOME_KIND_RENEWED, 3),
                                step_of(&outcomes[2], OUTCOME_KIND_GRANTED, 2),
                                step_of(&outcomes[3], OUTCOME_KIND_RENEWED, 4)};
    outcomes[1].outcome.token = outcomes[2].outcome.token = outcomes[3].outcome.token = 78;
    steps[1].kind = FAKE_STEP_BEHIND;
    steps[1].delay_ms = 50; /* for whoever acquires */
    struct fake_node *node = fake_node_start(steps, 4);
    struct tenure_client *client = client_of(node);
    struct tenure_keeper *keeper = keep(client, &listener);
    assert_int_equal(acquire(keeper, "box", TTL_MS), 77);
    wait_until_asked(node, 2);
    assert_int_equal(acquire(keeper, "box", 100 * TTL_MS), 78);
    sleep_ms(TTL_MS);
    assert_true(tenure_keeper_holds(keeper, nullptr, "box"));
    assert_int_equal(atomic_load(&listener.lost), 0);
    tenure_keeper_destroy(keeper);
    tenure_client_destroy(client);
    fake_node_stop(node, false);
}

/* The unanswered claim may have shortened the lease, while the keeper's threads sleep until the
 * times of the long TTL. */
UNIT(test_keeper__a_shorter_ttl_counts_while_its_claim_is_in_flight)
{
    struct listener listener = {0};
    struct keyed_outcome outcome;
    const struct fake_step steps[] = {step_of(&outcome, OUTCOME_KIND_GRANTED, 1),
                                      {.kind = FAKE_STEP_SILENCE}};
    struct fake_node *node = fake_node_start(steps, 2);
    struct tenure_client *client = client_of(node);
    struct tenure_keeper *keeper = keep(client, &listener);
    assert_int_equal(acquire(keeper, "box", 100 * TTL_MS), 77);
    wait_until_told(&listener.safe, 1);
    sleep_ms(50); /* for the threads to fall asleep */
    struct tenure_reply *reply = nullptr;
    const struct tenure_item item = {.key = "box"};
    const struct tenure_call call = {
        .ttl_ms = SHORT_TTL_MS, .deadline_ms = TTL_MS, .items = &item, .item_count = 1};
    assert_int_equal(tenure_keeper_claim(keeper, &call, &reply, nullptr), TENURE_ERROR_UNKNOWN);
    wait_until_told(&listener.lost, 2); /* at the deadline, and again when the claim ends */
    assert_in_range(fake_node_seen(node).requests, 3, UINT32_MAX); /* it has tried to renew */
    tenure_keeper_destroy(keeper);
    tenure_client_destroy(client);
    fake_node_stop(node, false);
}

/* It was established again, which nobody heard of before the deadline: it is lost, and must not
 * keep everybody out. */
UNIT(test_keeper__lets_go_what_came_back_too_late)
{
    struct listener listener = {0};
    struct keyed_outcome outcomes[4];
    const struct fake_step steps[] = {step_of(&outcomes[0], OUTCOME_KIND_GRANTED, 1),
                                      step_of(&outcomes[1], OUTCOME_KIND_LAPSED, 2),
                                      {.kind = FAKE_STEP_HANG_UP}};
    const struct fake_step then[] = {step_of(&outcomes[2], OUTCOME_KIND_STALE, 3),
                                     step_of(&outcomes[3], OUTCOME_KIND_RELEASED, 4)};
    outcomes[2].outcome.holder =
        (struct holder){.owner = slice_text("me"), .state = LEASE_STATE_OWN, .token = 78};
    struct fake_node *node = fake_node_start(steps, 3);
    struct tenure_client *client = client_of(node);
    struct tenure_keeper *keeper = keep(client, &listener);
    assert_int_equal(acquire(keeper, "box", TTL_MS), 77);
    wait_until_told(&listener.lost, 1);
    unsigned before = fake_node_seen(node).requests;
    fake_node_script(node, then, 2);
    wait_until_told(&listener.final, 1);
    wait_until_asked(node, before + 2);
    const struct fake_seen seen = fake_node_seen(node);
    assert_int_equal(seen.method, PROTO_METHOD_RELEASE);
    assert_string_equal(seen.key, "box");
    tenure_keeper_destroy(keeper);
    tenure_client_destroy(client);
    fake_node_stop(node, false);
}

/* --- a paused process --------------------------------------------------------------------------
 */

/* The other process: says its token, then what it believed first after it was stopped. */
static int hold(const char *socket)
{
    struct listener listener = {0};
    struct tenure_client *client = nullptr;
    const struct tenure_options options = {.socket = socket, .owner = "paused"};
    (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
    assert_int_equal(tenure_client_create(&options, &client, nullptr), TENURE_ERROR_NONE);
    struct tenure_keeper *keeper = keep(client, &listener);
    uint64_t token = acquire(keeper, "box", TTL_MS);
    uint64_t now_ns = tenure_now_ns();
    uint64_t last_ns = now_ns;
    uint64_t end_ns = now_ns + WAIT_MS * NS_PER_MS;
    bool believes = true;
    (void)printf("%" PRIu64 "\n", token); /* from here on it may be stopped at any place */
    (void)fflush(stdout);
    while (now_ns - last_ns < TTL_MS * NS_PER_MS && now_ns < end_ns) {
        last_ns = now_ns;
        sleep_ms(1);
        now_ns = tenure_now_ns();
        believes = tenure_keeper_holds(keeper, nullptr, "box");
    }
    wait_until_told(&listener.final, 1);
    (void)printf("%d %u\n", believes, atomic_load(&listener.final));
    tenure_keeper_destroy(keeper);
    tenure_client_destroy(client);
    return 0;
}

static FILE *start_holder(const struct fixture *fixture, pid_t *out_child)
{
    int ends[2];
    assert_int_equal(pipe(ends), 0);
    *out_child = fork();
    if (*out_child == 0) {
        (void)dup2(ends[1], STDOUT_FILENO);
        (void)close(ends[0]);
        (void)close(ends[1]);
        (void)execl("/proc/self/exe", "test_keeper_hazards", HOLDER, fixture->socket,
                    (char *)nullptr);
        _exit(127);
    }
    (void)close(ends[1]);
    return fdopen(ends[0], "r");
}

static uint64_t token_of(const struct fixture *fixture, const char *key)
{
    struct tenure_reply *reply = nullptr;
    const struct tenure_item item = {.key = key};
    const struct tenure_call call = {.items = &item, .item_count = 1};
    assert_int_equal(tenure_owner(fixture->other, &call, &reply, nullptr), TENURE_ERROR_NONE);
    uint64_t token = reply->leases[0].token;
    tenure_reply_free(reply);
    return token;
}

/* Stopped for twice its TTL, while a peer is granted the key: the first thing that it asks
 * tells it so, and what it guards by its token is refused. */
UNIT_WITH(test_keeper__who_was_paused_does_not_believe_T12, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    pid_t child = 0;
    uint64_t token = 0;
    int believes = -1;
    unsigned told = 0;
    int status = -1;
    FILE *said = start_holder(fixture, &child);
    assert_int_equal(fscanf(said, "%" SCNu64, &token), 1);
    assert_int_equal(kill(child, SIGSTOP), 0);
    sleep_ms(2 * TTL_MS);
    assert_int_equal(claimed_by_other(fixture, "box"), TENURE_OUTCOME_GRANTED);
    assert_true(token_of(fixture, "box") > token);
    assert_int_equal(kill(child, SIGCONT), 0);
    assert_int_equal(fscanf(said, "%d %u", &believes, &told), 2);
    assert_int_equal(believes, 0);
    assert_int_equal(told, 1);
    assert_int_equal(waitpid(child, &status, 0), child);
    assert_int_equal(status, 0);
    (void)fclose(said);
}

/* --- the library from its own callback ---------------------------------------------------------
 */

struct caller {
    struct fixture *fixture;
    struct tenure_client *client;
    struct tenure_keeper *keeper;
    atomic_uint done;
    unsigned failed; /* which of its calls; 0: none */
};

static void count_up(void *ctx)
{
    (*(unsigned *)ctx)++;
}

static unsigned call_everything(struct caller *caller, const struct tenure_event *event)
{
    struct tenure_reply *reply = nullptr;
    struct tenure_teardown *teardown = nullptr;
    unsigned dropped = 0;
    const struct tenure_item items[] = {{.key = "box"}, {.key = "spare"}};
    const struct tenure_call claim_both = {.ttl_ms = TTL_MS, .items = items, .item_count = 2};
    const struct tenure_call release_both = {.items = items, .item_count = 2};
    const struct tenure_call reserved = {.ttl_ms = TTL_MS};
    if (tenure_keeper_claim(caller->keeper, &claim_both, &reply, nullptr) != TENURE_ERROR_NONE ||
        reply->outcomes[0].kind != TENURE_OUTCOME_HELD ||
        reply->outcomes[1].kind != TENURE_OUTCOME_GRANTED) {
        return 1;
    }
    tenure_reply_free(reply);
    if (tenure_keeper_release(caller->keeper, &release_both, &reply, nullptr) !=
        TENURE_ERROR_NONE) {
        return 2;
    }
    tenure_reply_free(reply);
    struct tenure_reservation *reservation =
        tenure_keeper_reserve(caller->keeper, nullptr, "spare", nullptr, nullptr);
    if (reservation == nullptr ||
        tenure_reservation_promote(&reservation, &reserved, &teardown, &reply, nullptr) !=
            TENURE_ERROR_NONE) {
        return 3;
    }
    tenure_reply_free(reply);
    if (tenure_teardown_end(teardown, 0, nullptr) != TENURE_ERROR_NONE) {
        return 4;
    }
    /* The claim above has drawn a new epoch: this verdict is over. */
    bool ran = tenure_keeper_drop(caller->keeper, &event->verdict, count_up, &dropped);
    return ran || dropped > 0 || tenure_keeper_holds(caller->keeper, nullptr, "box") ? 5 : 0;
}

static void on_lost(void *ctx, const struct tenure_event *event)
{
    struct caller *caller = ctx;
    if (event->kind == TENURE_EVENT_LOST && event->final && atomic_load(&caller->done) == 0) {
        caller->failed = call_everything(caller, event);
        atomic_store(&caller->done, 1);
    }
}

UNIT_WITH(test_keeper__everything_can_be_called_from_its_events_C8,
          gateway_set_up, gateway_tear_down)
{
    struct caller caller = {.fixture = *state};
    const struct tenure_keeper_options options = {.on_event = on_lost, .ctx = &caller};
    caller.client = gateway_connect(caller.fixture, "gateway-c");
    assert_int_equal(tenure_keeper_create(caller.client, &options, &caller.keeper, nullptr),
                     TENURE_ERROR_NONE);
    (void)acquire(caller.keeper, "box", TTL_MS);
    take_away(caller.fixture, "box");
    wait_until_told(&caller.done, 1);
    assert_int_equal(caller.failed, 0);
    tenure_keeper_destroy(caller.keeper);
    tenure_client_destroy(caller.client);
}

/* --- a child process ---------------------------------------------------------------------------
 */

/* All that a child may try with what its parent has; returns which of it went wrong. */
static int try_everything(struct fixture *fixture, struct tenure_teardown *teardown,
                          struct tenure_reservation *reservation)
{
    const struct tenure_call call = {.ttl_ms = TTL_MS};
    const struct tenure_shutdown how = {0};
    struct tenure_teardown *promoted = nullptr;
    struct tenure_reply *reply = nullptr;
    if (tenure_reservation_promote(&reservation, &call, &promoted, &reply, nullptr) !=
        TENURE_ERROR_INVALID) {
        return 1;
    }
    tenure_reservation_end(reservation);
    if (tenure_keeper_reserve(fixture->keeper, nullptr, "box", nullptr, nullptr) != nullptr ||
        tenure_keeper_reusable(fixture->keeper, nullptr, "box") || holds(fixture, "box")) {
        return 2;
    }
    if (tenure_teardown_holds(teardown) ||
        tenure_teardown_end(teardown, 0, nullptr) != TENURE_ERROR_NONE) {
        return 3;
    }
    if (tenure_client_shutdown(&fixture->client, &fixture->keeper, &how) != 0) {
        return 4;
    }
/* The thread sanitizer allows no thread after the fork of a process that had some. The address
 * sanitizer keeps its allocator locked if another thread was in it: whoever allocates then waits
 * for ever. */
#if !defined(__SANITIZE_THREAD__) && !defined(__SANITIZE_ADDRESS__)
    struct listener listener = {0};
    struct tenure_client *client = gateway_connect(fixture, nullptr);
    struct tenure_keeper *keeper = keep(client, &listener);
    bool own = acquire(keeper, "child", TTL_MS) != 0 && acquire(keeper, "box", TTL_MS) == 0;
    fixture->client = client;
    fixture->keeper = keeper;
    if (!own || tenure_client_shutdown(&fixture->client, &fixture->keeper, &how) != 0) {
        return 5;
    }
#endif
    return 0;
}

/* It inherits no lease, no marker and no thread; it can have its own, and ends as any process
 * does. Its parent notices nothing. */
UNIT_WITH(test_keeper__a_child_process_costs_its_parent_nothing_C7,
          gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    struct tenure_reply *reply = nullptr;
    struct tenure_teardown *teardown = nullptr;
    const struct tenure_item item = {.key = "dying"};
    const struct tenure_call call = {.ttl_ms = TTL_MS, .items = &item, .item_count = 1};
    (void)claim(fixture, "box");
    assert_int_equal(tenure_teardown_begin(fixture->client, &call, &teardown, &reply, nullptr),
                     TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    struct tenure_reservation *reservation =
        tenure_keeper_reserve(fixture->keeper, nullptr, "idle", nullptr, nullptr);
    (void)fflush(nullptr); /* or the child writes it again */
    for (unsigned i = 0; i < 4; i++) {
        int status = -1;
        pid_t child = fork();
        if (child == 0) {
            (void)alarm(WAIT_MS / 1000); /* one that hangs fails, and does not stop the whole run */
            int code = try_everything(fixture, teardown, reservation);
#ifdef __SANITIZE_ADDRESS__ /* to which what its parent's threads had in hand is a leak */
            _exit(code);
#endif
            exit(code);
        }
        assert_int_equal(waitpid(child, &status, 0), child);
        assert_int_equal(status, 0);
    }
    sleep_ms(TTL_MS + TTL_MS / 5); /* its threads go on */
    assert_true(holds(fixture, "box") && tenure_teardown_holds(teardown));
    assert_int_equal(claimed_by_other(fixture, "box"), TENURE_OUTCOME_HELD);
    assert_int_equal(claimed_by_other(fixture, "dying"), TENURE_OUTCOME_HELD);
    assert_null(tenure_keeper_reserve(fixture->keeper, nullptr, "idle", nullptr, nullptr));
    tenure_reservation_end(reservation);
    assert_int_equal(tenure_teardown_end(teardown, 0, nullptr), TENURE_ERROR_NONE);
}

/* --- leaks, electors, crowds -------------------------------------------------------------------
 */

/* Of /proc/self: descriptors or threads. */
static unsigned entries_of(const char *path)
{
    unsigned count = 0;
    DIR *folder = opendir(path);
    assert_non_null(folder);
    while (readdir(folder) != nullptr) {
        count++;
    }
    (void)closedir(folder);
    return count;
}

UNIT_WITH(test_keeper__keepers_and_teardowns_leave_nothing_behind_C10,
          gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    struct listener listener = {0};
    unsigned descriptors = entries_of("/proc/self/fd");
    unsigned threads = entries_of("/proc/self/task");
    for (unsigned i = 0; i < 30; i++) {
        struct tenure_reply *reply = nullptr;
        struct tenure_teardown *teardown = nullptr;
        const struct tenure_item item = {.key = "dying"};
        const struct tenure_call call = {.ttl_ms = TTL_MS, .items = &item, .item_count = 1};
        struct tenure_client *client = gateway_connect(fixture, "gateway-c");
        struct tenure_keeper *keeper = keep(client, &listener);
        assert_int_not_equal(acquire(keeper, "box", TTL_MS), 0);
        assert_int_equal(tenure_teardown_begin(client, &call, &teardown, &reply, nullptr),
                         TENURE_ERROR_NONE);
        tenure_reply_free(reply);
        assert_int_equal(tenure_teardown_end(teardown, 0, nullptr), TENURE_ERROR_NONE);
        tenure_keeper_destroy(keeper);
        tenure_client_destroy(client);
    }
    assert_int_equal(entries_of("/proc/self/fd"), descriptors);
    uint64_t end_ns = tenure_now_ns() + WAIT_MS * NS_PER_MS;
    while (entries_of("/proc/self/task") > threads) { /* joined, and still on its way out */
        assert_true(tenure_now_ns() < end_ns);
        sleep_ms(1);
    }
}

/* A peer takes the key and lets it go at once: the loser is told once, and tries nothing by itself;
 * who wants the key again gets it as a new lease. */
UNIT_WITH(test_keeper__a_loser_stops_and_may_come_back_C11_C12, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    uint64_t token = claim(fixture, "box");
    expect_event(fixture, TENURE_EVENT_SAFE, "box");
    take_away(fixture, "box");
    released_by_other(fixture, "box");
    struct told told = next_event(fixture);
    if (told.kind == TENURE_EVENT_JEOPARDY) {
        told = next_event(fixture);
    }
    assert_true(told.kind == TENURE_EVENT_LOST && told.final);
    sleep_ms(TTL_MS);
    assert_int_equal(fixture->seen, fixture->told_count);
    take_away(fixture, "box"); /* it was nobody's all the time */
    released_by_other(fixture, "box");
    assert_true(claim(fixture, "box") > token);
    struct told again = next_event(fixture);
    assert_int_equal(again.kind, TENURE_EVENT_SAFE);
    assert_true(again.epoch > told.epoch);
}

#ifdef __SANITIZE_THREAD__ /* with which a node takes seconds for them */
#define MANY 1000u
#else
#define MANY 10000u
#endif
#define MANY_PER_CALL 500u
#define MANY_TTL_MS   4500u /* three renewals in that time */

static enum status count_and_send(void *ctx, int conn, struct slice bytes, uint64_t deadline_ns,
                                  int cancel_fd)
{
    (void)atomic_fetch_add((atomic_uint *)ctx, 1);
    return io_system()->send(nullptr, conn, bytes, deadline_ns, cancel_fd);
}

/* W8: a loss that is seen costs no call, behind which it would wait while thousands are renewed. */
UNIT_WITH(test_keeper__a_takeover_is_believed_unasked, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    struct listener listener = {0};
    atomic_uint sent = 0;
    struct io io = *io_system();
    io.ctx = &sent;
    io.send = count_and_send;
    struct tenure_client *client = nullptr;
    const struct tenure_options options = {.socket = fixture->socket, .owner = "gateway-c"};
    assert_int_equal(client_create_with(&io, &options, &client, nullptr), TENURE_ERROR_NONE);
    struct tenure_keeper *keeper = keep(client, &listener);
    static const char *const keys[] = {"stays", "first", "box"};
    const struct tenure_item items[] = {{.key = keys[0]}, {.key = keys[1]}, {.key = keys[2]}};
    struct tenure_reply *reply = nullptr;
    const struct tenure_call call = {.ttl_ms = 30 * WAIT_MS, .items = items, .item_count = 3};
    assert_int_equal(tenure_keeper_claim(keeper, &call, &reply, nullptr), TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    wait_until_told(&sent, 3); /* claim, watch, the renewal that a watch begins with */
    take_away(fixture, keys[1]);
    wait_until_told(&listener.final, 1); /* so it watches */
    unsigned before = atomic_load(&sent);
    take_away(fixture, keys[2]);
    wait_until_told(&listener.final, 2);
    unsigned after = atomic_load(&sent);
    bool stays = tenure_keeper_holds(keeper, nullptr, keys[0]);
    tenure_keeper_destroy(keeper);
    tenure_client_destroy(client);
    assert_int_equal(after, before);
    assert_true(stays);
}

/* The short form: a fifth of the leases, for two of their lives. */
UNIT_WITH(test_keeper__many_leases_cost_few_calls_C13, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    struct listener listener = {0};
    atomic_uint sent = 0;
    struct io io = *io_system();
    io.ctx = &sent;
    io.send = count_and_send;
    struct tenure_client *client = nullptr;
    const struct tenure_options options = {.socket = fixture->socket, .owner = "gateway-c"};
    assert_int_equal(client_create_with(&io, &options, &client, nullptr), TENURE_ERROR_NONE);
    struct tenure_keeper *keeper = keep(client, &listener);
    static char keys[MANY][12];
    struct tenure_item items[MANY_PER_CALL] = {{0}};
    for (unsigned i = 0; i < MANY; i++) {
        (void)snprintf(keys[i], sizeof keys[i], "box-%u", i);
        items[i % MANY_PER_CALL].key = keys[i];
        if ((i + 1) % MANY_PER_CALL == 0) {
            struct tenure_reply *reply = nullptr;
            const struct tenure_call call = {
                .ttl_ms = MANY_TTL_MS, .items = items, .item_count = MANY_PER_CALL};
            assert_int_equal(tenure_keeper_claim(keeper, &call, &reply, nullptr),
                             TENURE_ERROR_NONE);
            tenure_reply_free(reply);
        }
    }
    wait_until_told(&listener.safe, MANY);
    unsigned before = atomic_load(&sent);
    sleep_ms(2 * MANY_TTL_MS);
    assert_in_range(atomic_load(&sent) - before, 4, 6 * 15); /* 15 each third of the TTL */
    for (unsigned i = 0; i < MANY; i++) {
        assert_true(tenure_keeper_holds(keeper, nullptr, keys[i]));
    }
    assert_int_equal(atomic_load(&listener.lost) + atomic_load(&listener.final), 0);
    tenure_keeper_destroy(keeper);
    tenure_client_destroy(client);
}

#define CROWD        64u
#define CROWD_ROUNDS 5u

struct member {
    struct fixture *fixture;
    uint64_t tokens[CROWD_ROUNDS];
    bool failed;
};

static void *take_and_release(void *ctx)
{
    struct member *member = ctx;
    struct tenure_keeper *keeper = member->fixture->keeper;
    const struct tenure_item item = {.key = "box"};
    const struct tenure_call take = {
        .ttl_ms = 10 * TTL_MS, .deadline_ms = WAIT_MS, .items = &item, .item_count = 1};
    const struct tenure_call release = {.deadline_ms = WAIT_MS, .items = &item, .item_count = 1};
    for (unsigned i = 0; i < CROWD_ROUNDS && !member->failed; i++) {
        struct tenure_reply *reply = nullptr;
        member->failed = tenure_keeper_take(keeper, &take, &reply, nullptr) != TENURE_ERROR_NONE;
        member->tokens[i] = member->failed ? 0 : reply->outcomes[0].token;
        tenure_reply_free(reply);
        reply = nullptr;
        member->failed = member->failed || tenure_keeper_release(keeper, &release, &reply,
                                                                 nullptr) != TENURE_ERROR_NONE;
        tenure_reply_free(reply);
    }
    return nullptr;
}

static int compare_tokens(const void *a, const void *b)
{
    uint64_t first = *(const uint64_t *)a;
    uint64_t second = *(const uint64_t *)b;
    return first < second ? -1 : first > second ? 1 : 0;
}

/* A lease is the process's: each take of a thread is a grant of its own, and in the end nothing is
 * held that the table has not. */
UNIT_WITH(test_keeper__a_crowd_shares_one_key_C16, gateway_set_up, gateway_tear_down)
{
    struct fixture *fixture = *state;
    struct member *members = calloc(CROWD, sizeof *members);
    pthread_t threads[CROWD];
    uint64_t tokens[CROWD * CROWD_ROUNDS];
    assert_non_null(members);
    for (unsigned i = 0; i < CROWD; i++) {
        members[i].fixture = fixture;
        assert_int_equal(pthread_create(&threads[i], nullptr, take_and_release, &members[i]), 0);
    }
    for (unsigned i = 0; i < CROWD; i++) {
        assert_int_equal(pthread_join(threads[i], nullptr), 0);
        assert_false(members[i].failed);
        for (unsigned round = 0; round < CROWD_ROUNDS; round++) {
            assert_true(round == 0 || members[i].tokens[round] > members[i].tokens[round - 1]);
            tokens[i * CROWD_ROUNDS + round] = members[i].tokens[round];
        }
    }
    qsort(tokens, CROWD * CROWD_ROUNDS, sizeof *tokens, compare_tokens);
    for (unsigned i = 1; i < CROWD * CROWD_ROUNDS; i++) {
        assert_true(tokens[i] > tokens[i - 1]);
    }
    assert_false(holds(fixture, "box"));
    assert_int_equal(claimed_by_other(fixture, "box"), TENURE_OUTCOME_GRANTED);
    free(members);
}

int main(int argc, char **argv)
{
    if (argc > 2 && strcmp(argv[1], HOLDER) == 0) {
        return hold(argv[2]);
    }
    return unit_main(argc, argv);
}
