/* See the header. */
#include "tests/disk/life.h"

#include <unistd.h>

#include "tests/disk/failures.h"
#include "tests/disk/file_calls.h"
#include "tests/disk/followers.h"
#include "tests/disk/leaders.h"
#include "tests/disk/node.h"
#include "tests/disk/world.h"

#ifdef __SANITIZE_ADDRESS__
#include <sanitizer/lsan_interface.h>
size_t __sanitizer_get_current_allocated_bytes(void); /* gcc lacks its header */
#endif

/* A life takes milliseconds. This ends one that spins or blocks. */
#define LIFE_S_MAX 120u

/* A start makes about this many changes of files, and a close fewer. */
#define START_CHANGES 30u
/* A start makes up to about this many file calls of one kind. */
#define START_CALLS 60u

static void step_append(void);
static void step_elect(void);
static void step_campaign(void);
static void step_commit(void);
static void step_change_members(void);
static void step_tick(void);
static void step_wait(void);

/* A seed multiplies each weight by up to 4, or leaves that kind of step out. So some seeds are full
 * of what is rare in others. The first kind is never left out. */
static const struct {
    void (*run)(void);
    unsigned weight;
} steps[] = {
    {step_append, 40},        {step_elect, 10},
    {step_campaign, 4},       {step_commit, 10},
    {step_change_members, 5}, {leaders_send_snapshot, 4},
    {node_take_snapshot, 10}, {node_rewrite_snapshot, 2},
    {node_read_snapshot, 2},  {step_tick, 10},
    {step_wait, 10},          {node_settle, 1},
    {node_change_mark, 2},
};

#define STEP_KINDS (sizeof steps / sizeof steps[0])

static struct {
    unsigned weights[STEP_KINDS];
    unsigned weight_sum;
    bool started;
} life;

/* --- steps ------------------------------------------------------------------------------------ */

static bool node_leads(void)
{
    return node_raft()->state == RAFT_LEADER;
}

static void step_append(void)
{
    if (node_raft()->state == RAFT_FOLLOWER && reference_latest()->leader_id == NODE_ID) {
        leaders_elect(); /* the node has stepped down or restarted, so nobody leads */
    }
    for (uint64_t count = between(0, 3); count > 0; count--) {
        node_propose_command();
    }
    followers_answer();
    /* A deposed leader may go on for some steps before it hears of its successor. */
    if (!node_leads() || chance(300)) {
        leaders_send_entries();
    }
}

/* The node's terms last longer than those of its peers, since it needs time to get anywhere. */
static void step_elect(void)
{
    if (node_raft()->state == RAFT_FOLLOWER || chance(300)) {
        leaders_elect();
    }
}

/* The node campaigns only with its whole log on disk. */
static void step_campaign(void)
{
    if (node_raft()->state == RAFT_FOLLOWER && chance(500)) {
        node_settle();
    }
    followers_nominate();
}

static void step_commit(void)
{
    leaders_commit();
    followers_answer();
}

static void step_change_members(void)
{
    leaders_change_members();
    node_propose_change();
}

static void step_tick(void)
{
    world->now_ms += between(0, 400);
    node_tick();
}

static void step_wait(void)
{
}

static void take_steps(uint64_t count)
{
    for (; count > 0; count--) {
        size_t kind = 0;
        for (uint64_t pick = between(1, life.weight_sum); pick > life.weights[kind]; kind++) {
            pick -= life.weights[kind];
        }
        world->now_ms += between(1, 5);
        steps[kind].run();
        if (chance(world->turn_per_mille)) {
            node_end_turn();
        }
        node_run_pool();
    }
}

/* --- lives ------------------------------------------------------------------------------------ */

[[noreturn]] static void on_kill(void)
{
    say("is killed");
    world->events[life.started ? EVENT_KILL : EVENT_KILL_IN_START]++;
    _exit(0);
}

static size_t allocated_len(void)
{
#ifdef __SANITIZE_ADDRESS__
    return __sanitizer_get_current_allocated_bytes();
#else
    return 0;
#endif
}

/* The search for leaks takes longer than a life, so it runs only if the heap has grown. */
static void check_leaks(size_t len_before)
{
    if (allocated_len() > len_before) {
#ifdef __SANITIZE_ADDRESS__
        expect(__lsan_do_recoverable_leak_check() == 0, "memory is leaked");
#endif
    }
}

static void maybe_plan_failures(unsigned per_mille, unsigned count_max)
{
    if (world->calls_fail && chance(per_mille)) {
        failures_plan(count_max);
    }
}

/* Returns only if the node is to be closed. A planned kill may then hit the close. */
static void approach_end(void)
{
    if (chance(200)) {
        node_settle();
    }
    if (chance(200)) {
        on_kill();
    }
    if (chance(600)) {
        file_calls_kill_before((unsigned)between(1, 40));
        take_steps(chance(750) ? 100 : 0);
    }
}

void life_reset(void)
{
    life.weight_sum = 0;
    for (size_t kind = 0; kind < STEP_KINDS; kind++) {
        life.weights[kind] = steps[kind].weight * (unsigned)between(kind == 0 ? 1 : 0, 4);
        life.weight_sum += life.weights[kind];
    }
}

void life_play(struct life_plan plan)
{
    size_t len_before = allocated_len();
    (void)alarm(LIFE_S_MAX);
    file_calls_intercept(plan.ends_in_power_cut, on_kill);
    say("starts");
    if (!plan.only_starts && chance(300)) {
        file_calls_kill_before((unsigned)between(1, START_CHANGES));
    }
    if (!plan.only_starts) {
        maybe_plan_failures(300, START_CALLS);
    }
    if (node_start(followers_receive)) {
        life.started = true;
        if (plan.only_starts) {
            _exit(0);
        }
        uint64_t count = between(1, chance(500) ? 40 : 160);
        uint64_t calm_count = between(0, count);
        take_steps(calm_count);
        maybe_plan_failures(700, 40);
        take_steps(count - calm_count);
        approach_end();
        maybe_plan_failures(200, 10);
    } else {
        world->events[EVENT_FAILED_START]++;
    }
    say("closes");
    node_close();
    world->events[EVENT_CLOSE]++;
    check_leaks(len_before);
    _exit(0);
}
