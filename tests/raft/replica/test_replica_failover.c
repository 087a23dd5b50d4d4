/* When a leader dies, falls silent, or only loses one of its links; who may lead then; and what
 * callbacks may do. */
#include "tests/raft/replica_world.h"

#include "fsm/base/check.h"
#include "fsm/codec/command_codec.h"
#include "tests/unit.h"

UNIT(test_replica_failover__leader_dies_and_what_was_granted_is_there)
{
    for (uint64_t seed = 1; seed <= 30; seed++) { /* F10 */
        struct world world;
        uint64_t origin = world_begin(&world, 3, seed);
        struct world_call call;
        struct command take = world_take(origin, 1, "k", "a", 60000);
        world_call(&world, &take, &call);
        unsigned leader = (unsigned)world_leader(&world);
        uint64_t died_ns = world.clock.now_ns;
        world_crash(&world, leader);
        assert_true(world_run_until(&world, world_has_leader, 3000));
        /* The broken link, not the timer, starts the election. */
        assert_true(world.clock.now_ns - died_ns < 100 * WORLD_MS);
        struct world_call again;
        world_call(&world, &take, &again);
        assert_int_equal(again.outcome, OUTCOME_KIND_GRANTED);
        assert_int_equal(again.token, call.token);
        world_boot(&world, leader);
        world_run(&world, 1000);
        assert_true(world_agrees(&world));
        world_deinit(&world);
    }
}

/* One round trip each for the pre-vote, the vote, the rejection, and the missing entries. */
UNIT(test_replica_failover__a_follower_that_is_behind_costs_one_round_trip)
{
    struct world world;
    uint64_t origin = world_begin(&world, 3, 1);
    unsigned leader = (unsigned)world_leader(&world);
    for (uint64_t sequence = 1; sequence <= 100; sequence++) {
        world.cut[leader][(leader + 1) % 3] = sequence > 97;
        struct world_call call;
        struct command take = world_take(origin, sequence, "k", "a", 60000);
        world_call(&world, &take, &call);
    }
    world.delay_ms = 100;
    world_crash(&world, leader);
    assert_true(world_run_until(&world, world_has_leader, 9 * (uint64_t)world.delay_ms + 50));
    world_deinit(&world);
}

/* The two others hear that the leader's link broke or fell silent. */
static void tell_silent(struct world *world, unsigned leader)
{
    for (unsigned i = 0; i < world->count; i++) {
        if (i != leader) {
            replica_link_silent(world->nodes[i].replica, world->nodes[leader].node_id,
                                world->clock.now_ns);
            replica_turn(world->nodes[i].replica, world->clock.now_ns);
        }
    }
}

UNIT(test_replica_failover__a_silent_leader_is_replaced_at_once)
{
    for (uint64_t seed = 1; seed <= 30; seed++) {
        struct world world;
        world_init(&world, 3, seed);
        world_form(&world, 3);
        unsigned old = (unsigned)world_leader(&world);
        world_stop(&world, old, true);
        world_run(&world, 300);
        assert_false(world_has_leader(&world));
        uint64_t told_ns = world.clock.now_ns;
        tell_silent(&world, old);
        assert_true(world_run_until(&world, world_has_leader, 5000));
        assert_true(world.clock.now_ns - told_ns < 60 * WORLD_MS);
        /* It goes on, and learns. */
        world_stop(&world, old, false);
        world_run(&world, 500);
        assert_true(world_leader(&world) >= 0 && world_leader(&world) != (int)old);
        assert_false(world.nodes[old].view.leader);
        world_deinit(&world);
    }
}

/* On a busy machine: either may run late, for some ms and at any moment. */
static void stumble(struct world *world, unsigned first, unsigned last)
{
    for (unsigned i = 0; i < 8 && !world_has_leader(world); i++) {
        unsigned late = rng_chance(&world->rng, 500) ? first : last;
        world_stop(world, late, true);
        world_run(world, 1 + rng_below(&world->rng, 12));
        world_stop(world, late, false);
        world_run(world, 1 + rng_below(&world->rng, 3));
    }
}

/* Two voters notice the loss of their leader up to 50 ms apart. Whoever asks while the other one
 * still hears the leader is refused, and asks again; the other has its turn meanwhile. They never
 * stand against each other, nor against who was just elected: that costs an election's time. */
UNIT(test_replica_failover__who_notices_when_costs_no_second_election)
{
    for (uint64_t seed = 1; seed <= 1400; seed++) {
        struct world world;
        world_init(&world, 3, seed);
        world_form(&world, 3);
        unsigned old = (unsigned)world_leader(&world);
        uint64_t term = world.nodes[old].view.term;
        unsigned first = (old + 1 + (unsigned)(seed % 2)) % 3;
        unsigned last = 3 - old - first;
        world_stop(&world, old, true);
        replica_link_silent(world.nodes[first].replica, world.nodes[old].node_id,
                            world.clock.now_ns);
        replica_turn(world.nodes[first].replica, world.clock.now_ns);
        world_run(&world, seed % 50);
        assert_false(world_has_leader(&world));
        uint64_t told_ns = world.clock.now_ns;
        replica_link_silent(world.nodes[last].replica, world.nodes[old].node_id, told_ns);
        replica_turn(world.nodes[last].replica, told_ns);
        if (seed % 4 != 0) {
            stumble(&world, first, last);
        }
        assert_true(world_run_until(&world, world_has_leader, 5000));
        assert_true(world.clock.now_ns - told_ns < (seed % 4 != 0 ? 150 : 30) * WORLD_MS);
        world_run(&world, 200);
        assert_true(world_has_leader(&world));
        assert_int_equal(world.nodes[first].view.term, term + 1);
        world_deinit(&world);
    }
}

static uint64_t sent_by(const struct world *world, unsigned idx)
{
    struct replica_stats stats;
    replica_stats(world->nodes[idx].replica, &stats);
    return stats.messages_sent;
}

/* Each heartbeat wakes every node twice. */
UNIT(test_replica_failover__a_quiet_leader_speaks_seldom_and_stays)
{
    for (uint64_t seed = 1; seed <= 10; seed++) {
        struct world world;
        uint64_t origin = world_begin(&world, 3, seed);
        unsigned leader = (unsigned)world_leader(&world);
        uint64_t term = world.nodes[leader].view.term;
        world_run(&world, 2000);
        assert_true(replica_quiet(world.nodes[leader].replica));
        uint64_t before = sent_by(&world, leader);
        world_run(&world, 60000);
        uint64_t sent = sent_by(&world, leader) - before;
        assert_in_range(sent, 2 * 60 * 4 - 4, 2 * 60 * 4 + 4); /* to two peers, each 250 ms */
        assert_int_equal(world_leader(&world), leader);
        assert_int_equal(world.nodes[leader].view.term, term);

        struct world_call call;
        struct command take = world_take(origin, 1, "k", "a", 60000);
        world_call(&world, &take, &call);
        assert_int_equal(call.outcome, OUTCOME_KIND_GRANTED);
        for (unsigned i = 0; i < 3; i++) {
            assert_false(replica_quiet(world.nodes[i].replica));
        }
        /* While a lease lives somebody waits for the next leader. */
        before = sent_by(&world, leader);
        world_run(&world, 10000);
        assert_true(sent_by(&world, leader) - before >= 2 * 10 * 15);
        world_deinit(&world);
    }
}

/* With the fewest ticks that an election time-out may have (node/config/config.c). */
UNIT(test_replica_failover__a_quiet_leader_stays_whatever_the_timers_are)
{
    static const unsigned ticks_ms[] = {10, 50, 300, 1000};
    for (unsigned i = 0; i < sizeof ticks_ms / sizeof ticks_ms[0]; i++) {
        struct world world;
        world_init(&world, 3, 1 + i);
        world.tick_ms = ticks_ms[i];
        world.election_ms = 4 * ticks_ms[i];
        world_form(&world, 3);
        world_run(&world, 20000);
        unsigned leader = (unsigned)world_leader(&world);
        uint64_t term = world.nodes[leader].view.term;
        for (unsigned turn = 0; turn < 10000; turn++) {
            world_run(&world, 30);
            /* Something else wakes the nodes, so that their ticks are not in step. */
            for (unsigned node = 0; node < 3; node++) {
                struct replica_view view;
                replica_turn(world.nodes[node].replica, world.clock.now_ns);
                replica_view(world.nodes[node].replica, &view);
                assert_int_equal(view.leader_id, world.nodes[leader].node_id);
            }
        }
        assert_int_equal(world_leader(&world), leader);
        assert_int_equal(world.nodes[leader].view.term, term);
        world_deinit(&world);
    }
}

/* Nobody tells that it stopped: the timers of the others do. */
UNIT(test_replica_failover__a_quiet_cluster_replaces_its_leader)
{
    for (uint64_t seed = 1; seed <= 30; seed++) {
        struct world world;
        world_init(&world, 3, seed);
        world_form(&world, 3);
        world_run(&world, 3000);
        world_stop(&world, (unsigned)world_leader(&world), true);
        world_run(&world, 1);
        assert_true(world_run_until(&world, world_has_leader, 4000));
        world_deinit(&world);
    }
}

UNIT(test_replica_failover__a_broken_link_to_a_living_leader_changes_no_term)
{
    for (uint64_t seed = 1; seed <= 30; seed++) {
        struct world world;
        world_init(&world, 3, seed);
        world_form(&world, 3);
        unsigned leader = (unsigned)world_leader(&world);
        uint64_t term = world.nodes[leader].view.term;
        unsigned follower = (leader + 1 + (unsigned)(seed % 2)) % 3;
        replica_link_down(world.nodes[follower].replica, world.nodes[leader].node_id,
                          world.clock.now_ns);
        replica_link_down(world.nodes[leader].replica, world.nodes[follower].node_id,
                          world.clock.now_ns);
        world_run(&world, 3000);
        assert_int_equal(world_leader(&world), (int)leader);
        assert_int_equal(world.nodes[leader].view.term, term);
        assert_int_equal(world.nodes[follower].view.leader_id, world.nodes[leader].node_id);
        world_deinit(&world);
    }
}

/* The link to the leader breaks and is there again within one turn: nobody is told of either. */
UNIT(test_replica_failover__a_link_that_broke_for_a_turn_is_not_told)
{
    struct world world;
    world_init(&world, 3, 8);
    world_form(&world, 3);
    unsigned leader = (unsigned)world_leader(&world);
    uint64_t leader_id = world.nodes[leader].node_id;
    struct replica *replica = world.nodes[(leader + 1) % 3].replica;
    struct replica_view view;
    replica_link_down(replica, leader_id, world.clock.now_ns);
    replica_view(replica, &view);
    assert_int_equal(view.leader_id, 0);
    replica_view_reported(replica, &view);
    assert_int_equal(view.leader_id, leader_id);
    replica_link_up(replica, leader_id);
    world_deinit(&world);
}

UNIT(test_replica_failover__only_one_campaign_for_each_broken_link)
{
    struct world world;
    world_init(&world, 3, 5);
    world_form(&world, 3);
    unsigned leader = (unsigned)world_leader(&world);
    unsigned follower = (leader + 1) % 3;
    world_crash(&world, leader);
    world_crash(&world, (leader + 2) % 3);
    world_run(&world, 100);
    uint64_t term = world.nodes[follower].view.term;
    for (unsigned i = 0; i < 50; i++) {
        replica_link_down(world.nodes[follower].replica, world.nodes[leader].node_id,
                          world.clock.now_ns);
        world_run(&world, 1);
    }
    assert_int_equal(world.nodes[follower].view.term, term); /* pre-votes alone */
    assert_false(world_has_leader(&world));
    world_deinit(&world);
}

/* Cuts every link, for so long that the followers' campaigns have ended. */
static unsigned cut_all(struct world *world, uint64_t seed)
{
    world_init(world, 3, seed);
    world_form(world, 3);
    unsigned leader = (unsigned)world_leader(world);
    for (unsigned i = 0; i < 3; i++) {
        world_cut(world, i, (i + 1) % 3, true);
    }
    world_run(world, 4000 + rng_below(&world->rng, 1000));
    assert_false(world_has_leader(world));
    return leader;
}

UNIT(test_replica_failover__a_link_that_restores_the_majority_starts_a_campaign)
{
    for (uint64_t seed = 1; seed <= 30; seed++) {
        struct world world;
        unsigned first = (cut_all(&world, seed) + (unsigned)seed) % 3;
        world_cut(&world, first, (first + 1) % 3, false);
        assert_true(world_run_until(&world, world_has_leader, 100));
        world_deinit(&world);
    }
}

UNIT(test_replica_failover__a_voter_that_returns_to_a_living_leader_changes_no_term)
{
    for (uint64_t seed = 1; seed <= 30; seed++) {
        struct world world;
        world_init(&world, 3, seed);
        world_form(&world, 3);
        unsigned leader = (unsigned)world_leader(&world);
        uint64_t term = world.nodes[leader].view.term;
        unsigned away = (leader + 1 + (unsigned)(seed % 2)) % 3;
        for (unsigned step = 0; step < 4; step++) { /* both links break, and return in turn */
            world_cut(&world, away, (away + 1 + step % 2) % 3, step < 2);
            world_run(&world, rng_below(&world.rng, 2000));
        }
        world_run(&world, 1000);
        assert_int_equal(world.nodes[leader].view.term, term);
        assert_int_equal(world.nodes[away].view.leader_id, world.nodes[leader].node_id);
        world_deinit(&world);
    }
}

UNIT(test_replica_failover__renewals_survive_it_and_the_clock_goes_on)
{
    struct world world;
    world_init(&world, 3, 6);
    world_form(&world, 3);
    uint64_t origin = world_open_origin(&world, 7);
    struct world_call call;
    struct command take = world_take(origin, 1, "k", "a", 2000);
    world_call(&world, &take, &call);
    unsigned leader = (unsigned)world_leader(&world);
    uint64_t before_ms = fsm_clock_ms(replica_fsm(world.nodes[leader].replica));
    world_crash(&world, leader);
    assert_true(world_run_until(&world, world_has_leader, 3000));
    unsigned next = (unsigned)world_leader(&world);
    const struct fsm *fsm = replica_fsm(world.nodes[next].replica);
    assert_true(fsm_clock_ms(fsm) >= before_ms); /* never back */
    uint64_t start_ms = fsm_clock_ms(fsm);
    world_run(&world, 1000);
    uint64_t passed_ms = fsm_clock_ms(fsm) - start_ms;
    assert_true(passed_ms >= 740 && passed_ms <= 1001); /* and never faster than real time */
    struct lease_view lease;
    assert_true(fsm_query_owner(fsm, slice_text(NAMESPACE_DEFAULT), slice_text("k"),
                                fsm_clock_ms(fsm), &lease));
    world_run(&world, 1500);
    assert_false(fsm_query_owner(fsm, slice_text(NAMESPACE_DEFAULT), slice_text("k"),
                                 fsm_clock_ms(fsm), &lease));
    world_deinit(&world);
}

UNIT(test_replica_failover__an_outage_of_the_quorum_lapses_nobody)
{
    struct world world; /* P12 */
    world_init(&world, 3, 7);
    world_form(&world, 3);
    uint64_t origin = world_open_origin(&world, 7);
    struct world_call call;
    struct command take = world_take(origin, 1, "k", "a", 3000);
    world_call(&world, &take, &call);
    world_run(&world, 1500);
    unsigned leader = (unsigned)world_leader(&world);
    world_crash(&world, (leader + 1) % 3);
    world_crash(&world, (leader + 2) % 3);
    world_run(&world, 60000);
    world_boot(&world, (leader + 1) % 3);
    world_boot(&world, (leader + 2) % 3);
    assert_true(world_run_until(&world, world_has_leader, 5000));
    const struct fsm *fsm = replica_fsm(world.nodes[world_leader(&world)].replica);
    struct lease_view lease;
    assert_true(fsm_query_owner(fsm, slice_text(NAMESPACE_DEFAULT), slice_text("k"),
                                fsm_clock_ms(fsm), &lease));
    assert_true(lease.expiry_ms - fsm_clock_ms(fsm) >= 800);
    world_deinit(&world);
}

/* --- a node whose state is wrong */

static void on_transferred(void *ctx, enum status status)
{
    *(bool *)ctx = status == STATUS_OK;
}

UNIT(test_replica_failover__who_is_wrong_lets_others_lead)
{
    for (uint64_t seed = 1; seed <= 20; seed++) {
        struct world world;
        world_init(&world, 3, seed);
        world_form(&world, 3);
        unsigned leader = (unsigned)world_leader(&world);
        unsigned wrong = (leader + 1 + (unsigned)(seed % 2)) % 3;
        replica_set_standing(world.nodes[wrong].replica, REPLICA_STANDING_WRONG);
        if (seed % 4 < 2) {
            world_crash(&world, leader);
        } else {
            world_stop(&world, leader, true); /* its links stay */
        }
        world.nodes[leader].view.serving = false;
        assert_true(world_run_until(&world, world_has_leader, 5000));
        assert_int_equal(world_leader(&world), (int)(3 - leader - wrong));
        assert_false(world.nodes[wrong].view.leader);
        world_deinit(&world);
    }
}

UNIT(test_replica_failover__who_is_wrong_is_given_no_leadership)
{
    struct world world;
    world_init(&world, 3, 4);
    world_form(&world, 3);
    unsigned leader = (unsigned)world_leader(&world);
    unsigned wrong = (leader + 1) % 3;
    replica_set_standing(world.nodes[wrong].replica, REPLICA_STANDING_WRONG);
    uint64_t term = world.nodes[leader].view.term;
    bool done = false;
    assert_int_equal(replica_transfer(world.nodes[leader].replica, world.nodes[wrong].node_id,
                                      on_transferred, &done),
                     STATUS_OK);
    world_run(&world, 2000);
    assert_false(done);
    assert_int_equal(world_leader(&world), (int)leader);
    assert_int_equal(world.nodes[leader].view.term, term);
    /* It is right again. */
    replica_set_standing(world.nodes[wrong].replica, REPLICA_STANDING_CONSISTENT);
    assert_int_equal(replica_transfer(world.nodes[leader].replica, world.nodes[wrong].node_id,
                                      on_transferred, &done),
                     STATUS_OK);
    world_run(&world, 2000);
    assert_true(done);
    assert_int_equal(world_leader(&world), (int)wrong);
    world_deinit(&world);
}

/* Only the wrong one has an entry that was committed: it leads in the end, and serves nobody. */
UNIT(test_replica_failover__who_is_wrong_gives_away_what_it_alone_has)
{
    struct world world;
    world_init(&world, 3, 3);
    world_form(&world, 3);
    unsigned leader = (unsigned)world_leader(&world);
    unsigned wrong = (leader + 1) % 3;
    unsigned behind = (leader + 2) % 3;
    uint64_t origin = world_open_origin(&world, 7);
    world_run(&world, 100);
    world_stop(&world, behind, true);
    struct world_call call;
    struct command take = world_take(origin, 1, "k", "a", 600000);
    world_call(&world, &take, &call);
    assert_int_equal(call.outcome, OUTCOME_KIND_GRANTED);
    uint64_t token = call.token;
    replica_set_standing(world.nodes[wrong].replica, REPLICA_STANDING_WRONG);
    world_crash(&world, leader);
    world_stop(&world, behind, false);
    uint64_t crashed_ns = world.clock.now_ns;
    while (!world.nodes[wrong].view.leader) {
        world_run(&world, 1);
        assert_true(world.clock.now_ns - crashed_ns < 10000 * WORLD_MS);
    }
    assert_true(world.clock.now_ns - crashed_ns > 2000 * WORLD_MS);
    world_run(&world, 200);
    assert_false(world.nodes[wrong].view.serving);
    struct world_read read;
    assert_int_equal(world_read(&world, wrong, &read), STATUS_QUARANTINED);
    assert_int_equal(world_propose(&world, wrong, &take, &call), STATUS_QUARANTINED);
    bool done = false;
    assert_int_equal(replica_transfer(world.nodes[wrong].replica, world.nodes[behind].node_id,
                                      on_transferred, &done),
                     STATUS_OK);
    assert_true(world_run_until(&world, world_has_leader, 2000));
    assert_true(done);
    assert_int_equal(world_leader(&world), (int)behind);
    const struct fsm *fsm = replica_fsm(world.nodes[behind].replica);
    struct lease_view lease;
    assert_true(fsm_query_owner(fsm, slice_text(NAMESPACE_DEFAULT), slice_text("k"),
                                fsm_clock_ms(fsm), &lease));
    assert_int_equal(lease.token, token);
    world_deinit(&world);
}

/* --- what callbacks may do */

struct chain {
    struct replica_proposal proposal;
    struct world *world;
    unsigned left;
    bool inside;
};

static void chain_propose(struct chain *chain);

static void on_chain(struct replica_proposal *proposal, enum status status, struct slice result)
{
    struct chain *chain = CONTAINER_OF(proposal, struct chain, proposal);
    CHECK(!chain->inside && status == STATUS_OK && result.len > 0);
    if (--chain->left > 0) {
        chain_propose(chain);
    }
}

static void chain_propose(struct chain *chain)
{
    struct command command = {
        .op = {.kind = OP_KIND_OPEN_ORIGIN, .node_id = 1, .nonce = chain->left},
    };
    struct buf bytes;
    buf_init(&bytes, ENTRY_LEN_MAX);
    command_encode(&command, &bytes);
    chain->inside = true;
    CHECK(replica_propose(chain->world->nodes[0].replica, buf_slice(&bytes), &chain->proposal) ==
          STATUS_OK);
    chain->inside = false;
    buf_deinit(&bytes);
}

UNIT(test_replica_failover__a_completion_may_propose_again)
{
    struct world world;
    world_init(&world, 1, 8);
    world_form(&world, 1);
    struct chain chain = {
        .proposal = {.cb = on_chain, .deadline_ns = UINT64_MAX},
        .world = &world,
        .left = 100,
    };
    chain_propose(&chain);
    world_run(&world, 1000);
    assert_int_equal(chain.left, 0);
    world_deinit(&world);
}

static void on_closed(void *ctx)
{
    unsigned *closed = ctx;
    (*closed)++;
}

struct closer {
    struct replica_proposal proposal;
    struct replica *replica;
    unsigned completions;
    unsigned *closed;
};

static void on_close_it(struct replica_proposal *proposal, enum status status, struct slice)
{
    struct closer *closer = CONTAINER_OF(proposal, struct closer, proposal);
    closer->completions++;
    CHECK(status == STATUS_OK);
    replica_close(closer->replica, on_closed, closer->closed);
    CHECK(*closer->closed == 0); /* not from under a completion's feet */
}

UNIT(test_replica_failover__a_completion_may_close)
{
    struct world world;
    world_init(&world, 1, 9);
    world_form(&world, 1);
    unsigned closed = 0;
    struct closer closer = {
        .proposal = {.cb = on_close_it, .deadline_ns = UINT64_MAX},
        .replica = world.nodes[0].replica,
        .closed = &closed,
    };
    struct command command = {.op = {.kind = OP_KIND_OPEN_ORIGIN, .node_id = 1, .nonce = 3}};
    struct buf bytes;
    buf_init(&bytes, ENTRY_LEN_MAX);
    command_encode(&command, &bytes);
    assert_int_equal(replica_propose(closer.replica, buf_slice(&bytes), &closer.proposal),
                     STATUS_OK);
    buf_deinit(&bytes);
    for (unsigned i = 0; i < 1000 && closed == 0; i++) {
        world_run(&world, 1);
    }
    assert_int_equal(closed, 1);
    assert_int_equal(closer.completions, 1);
    struct replica_view view;
    replica_view(closer.replica, &view);
    assert_int_equal(view.state, REPLICA_STATE_CLOSED);
    assert_null(replica_fsm(closer.replica));
    replica_destroy(closer.replica);
    world.nodes[0].replica = nullptr;
    world.nodes[0].incarnation++;
    world_deinit(&world);
}
