/* Whole replicas, in orders of events in which libraft's rollback of a change gives two leaders.
 *
 * In each, follower B receives a change before it knows that the previous one is committed, and a
 * new leader replaces that change. Without the workaround "rollback", B returns to the voters from
 * before both, and is elected by them. Each replay ends with a `take` of one key on both sides. */
#include "raft/guard/guard.h"
#include "tests/raft/replica_world.h"
#include "tests/unit.h"

#define SEEDS 40u

enum node { A, B, C, D };

/* Returns false if chance took another way, such as to another leader. Otherwise the two sides are
 * apart, and have had the time to elect. */
typedef bool (*replay_cb)(struct world *world, unsigned *out_follower);

struct tally {
    unsigned staged;
    unsigned two_holders;
};

static struct replica_view view_of(const struct world *world, unsigned idx)
{
    struct replica_view view;
    replica_view(world->nodes[idx].replica, &view);
    return view;
}

static void on_changed(void *, enum status)
{
}

static bool assign(struct world *world, unsigned idx, enum role role)
{
    return replica_assign(world->nodes[A].replica, world->nodes[idx].node_id, role, on_changed,
                          nullptr) == STATUS_OK;
}

static bool change_is_committed(const struct world *world)
{
    return !view_of(world, A).changing;
}

static bool b_has_whole_log(const struct world *world)
{
    return view_of(world, B).last_index == view_of(world, A).last_index;
}

static bool a_serves(const struct world *world)
{
    return world->nodes[A].view.serving;
}

/* From now on, A's next crash loses what it appends. */
static void doom_entries(struct world *world)
{
    fake_disk_starve(world->nodes[A].disk, true);
}

static void restart_leader(struct world *world)
{
    world_crash(world, A);
    fake_disk_starve(world->nodes[A].disk, false);
    world_boot(world, A);
}

/* What A sends to B is lost for a moment, but their link stays. */
static void lose_notice(struct world *world, uint64_t ms)
{
    world->cut[A][B] = true;
    world_run(world, ms);
    world->cut[A][B] = false;
}

/* {A,B,C} becomes {A,B}, and then {A}. B restarts in between, and so forgets the first commit. */
static bool replay_restart(struct world *world, unsigned *out_follower)
{
    world->roles_by_hand = true;
    assert_true(assign(world, C, ROLE_STANDBY));
    world_run(world, 200);
    world_crash(world, B);
    world_run(world, 5);
    world_cut(world, A, C, true);
    doom_entries(world);
    assert_true(assign(world, B, ROLE_STANDBY));
    world_boot(world, B);
    world_run(world, 120);
    restart_leader(world);
    world_run(world, 3000);
    if (world_leader(world) != A) {
        return false;
    }
    world_cut(world, A, B, true);
    world_run(world, 5);
    assert_true(assign(world, B, ROLE_STANDBY));
    world_run(world, 3000);
    *out_follower = B;
    return true;
}

static bool has_shrunk(const struct world *world)
{
    return world_voters(world, A) == 1 ||
           (world_voters(world, A) == 2 && change_is_committed(world));
}

static bool is_voter(const struct world *world, unsigned idx)
{
    struct replica_member members[REPLICA_MEMBERS_MAX];
    unsigned count = replica_members(world->nodes[A].replica, members);
    for (unsigned at = 0; at < count; at++) {
        if (members[at].id == world->nodes[idx].node_id) {
            return members[at].role == ROLE_VOTER;
        }
    }
    return false;
}

/* The same changes, which the leader makes by itself when only one voter is wanted. */
static bool replay_fewer_wanted(struct world *world, unsigned *out_follower)
{
    world->voters_aimed_at = 1;
    assert_true(world_run_until(world, has_shrunk, 5000));
    world_cut(world, A, B, true);
    world_cut(world, A, C, true);
    unsigned follower = is_voter(world, B) ? B : C;
    if (!is_voter(world, follower)) {
        return false;
    }
    doom_entries(world);
    world_run(world, 5);
    world_cut(world, A, follower, false);
    world_run(world, 120);
    if (world_voters(world, A) != 1) {
        return false;
    }
    restart_leader(world);
    if (!world_run_until(world, a_serves, 5000)) {
        return false;
    }
    world_cut(world, A, follower, true);
    world_run(world, 3000);
    *out_follower = follower;
    return true;
}

/* A counterexample of tests/spin/elections.pml: {A,B,C}, {A,B}, {A}, and {A,B} again. */
static bool replay_three_changes(struct world *world, unsigned *out_follower)
{
    world->roles_by_hand = true;
    assert_true(assign(world, C, ROLE_STANDBY));
    assert_true(world_run_until(world, change_is_committed, 1000));
    lose_notice(world, 2);
    if (!assign(world, B, ROLE_STANDBY)) {
        return false;
    }
    assert_true(world_run_until(world, b_has_whole_log, 1000));
    lose_notice(world, 6);
    doom_entries(world);
    if (!assign(world, B, ROLE_VOTER)) {
        return false;
    }
    world_run(world, 60);
    restart_leader(world);
    world_run(world, 200);
    world_cut(world, A, B, true);
    world_cut(world, A, C, true);
    world_run(world, 3000);
    restart_leader(world);
    world_run(world, 200);
    *out_follower = B;
    return true;
}

static void cut_off(struct world *world, unsigned idx, bool cut)
{
    for (unsigned other = 0; other < world->count; other++) {
        if (other != idx) {
            world_cut(world, idx, other, cut);
        }
    }
}

/* There are never fewer than three voters. C hands its vote to the standby D, as before a graceful
 * stop: {A,B,C} becomes {A,B,C,D}, and then {A,B,D}. */
static bool replay_handover(struct world *world, unsigned *out_follower)
{
    world->roles_by_hand = true;
    assert_true(assign(world, D, ROLE_VOTER));
    assert_true(world_run_until(world, b_has_whole_log, 1000));
    lose_notice(world, 20);
    doom_entries(world);
    world->cut[A][C] = world->cut[A][D] = true;
    assert_true(assign(world, C, ROLE_STANDBY));
    world_run(world, 20);
    world->cut[A][C] = world->cut[A][D] = false;
    cut_off(world, B, true);
    restart_leader(world);
    world_run(world, 3000);
    if (world_leader(world) != A &&
        replica_transfer(world->nodes[world_leader(world)].replica, world->nodes[A].node_id,
                         on_changed, nullptr) != STATUS_OK) {
        return false;
    }
    assert_true(world_run_until(world, a_serves, 3000));
    cut_off(world, B, false);
    world_run(world, 300);
    for (unsigned idx = B; idx <= C; idx++) {
        world_cut(world, idx, A, true);
        world_cut(world, idx, D, true);
    }
    world_run(world, 5);
    assert_true(assign(world, C, ROLE_STANDBY));
    world_run(world, 3000);
    *out_follower = B;
    return true;
}

static bool grants(struct world *world, unsigned idx, const struct command *take,
                   struct world_call *call)
{
    if (world_propose(world, idx, take, call) != STATUS_OK) {
        return false;
    }
    world_run(world, 500);
    return call->completions == 1 && call->outcome == OUTCOME_KIND_GRANTED;
}

static struct tally play(replay_cb replay, unsigned nodes, unsigned workarounds_off)
{
    struct tally tally = {0};
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        struct world world;
        world_init(&world, nodes, seed);
        world.workarounds_off = workarounds_off;
        world_form(&world, 3);
        uint64_t origin = world_open_origin(&world, 7);
        struct world_call calls[2];
        unsigned follower = B;
        if (replay(&world, &follower)) {
            tally.staged++;
            struct command alice = world_take(origin, 1, "key", "alice", 60000);
            struct command bob = world_take(origin, 2, "key", "bob", 60000);
            assert_true(grants(&world, A, &alice, &calls[0]));
            tally.two_holders += grants(&world, follower, &bob, &calls[1]) ? 1 : 0;
        }
        world_deinit(&world);
    }
    return tally;
}

static void expect_one_holder(replay_cb replay, unsigned nodes)
{
    struct tally cured = play(replay, nodes, 0);
    struct tally uncured = play(replay, nodes, GUARD_WORKAROUND_ROLLBACK);
    print_message("two holders in %u of %u seeds; without the workaround in %u of %u\n",
                  cured.two_holders, cured.staged, uncured.two_holders, uncured.staged);
    assert_int_equal(cured.two_holders, 0);
    assert_true(cured.staged >= SEEDS / 2);
    assert_true(uncured.two_holders >= SEEDS / 4);
}

UNIT(test_replica_rollback__a_follower_that_restarted_between_two_changes)
{
    expect_one_holder(replay_restart, 3);
}

UNIT(test_replica_rollback__the_leader_shrinks_the_cluster_by_itself)
{
    expect_one_holder(replay_fewer_wanted, 3);
}

UNIT(test_replica_rollback__a_follower_that_misses_two_notices)
{
    expect_one_holder(replay_three_changes, 3);
}

UNIT(test_replica_rollback__a_voter_hands_its_vote_to_a_standby)
{
    expect_one_holder(replay_handover, 4);
}
