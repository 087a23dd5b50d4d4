/* The decisions of --bootstrap-expect: single cases, and whole formations in seeded orders of
 * questions, crashes and lost disks. */
#include <string.h>

#include "fsm/base/rng.h"
#include "node/cluster/formation/bootstrap_state.h"
#include "tests/unit.h"

#define SEEDS        20000u
#define STEPS_MAX    400u /* of the disorder; a formation without any takes 50 to 150 */
#define CHARTERS_MAX 256u

struct node {
    bool up;
    bool member;
    bool votes;           /* a founder, or a joiner that has taken its predecessor's seat */
    uint8_t cluster;      /* of a member */
    struct bootstrap_state muster; /* its id, its pledge and the round so far */
    unsigned asked;       /* bits: the reports that it has */
};

struct world {
    struct rng rng;
    struct node nodes[BOOTSTRAP_MEMBERS_MAX];
    unsigned count;
    unsigned charter_count;
    unsigned pledged[CHARTERS_MAX]; /* bits: the seats that have ever stored it */
    uint8_t serving;                /* the cluster that has had a quorum; 0: none */
    unsigned taken[BOOTSTRAP_ACTION_JOIN + 1];
};

static struct bootstrap_acceptance pledge_of(uint8_t cluster, uint64_t first_id)
{
    return (struct bootstrap_acceptance){{cluster}, {first_id, 20, 30}, 3};
}

/* Node 20 of three empty ones. */
static struct bootstrap_state three_waiting(void)
{
    struct bootstrap_state muster = {.self_id = 20, .count = 3};
    for (unsigned i = 0; i < 3; i++) {
        muster.reports[i] = (struct bootstrap_report){.answer = BOOTSTRAP_ANSWER_WAITING,
                                                      .node_id = 10ull * (i + 1)};
    }
    return muster;
}

static void expect_action(const struct bootstrap_state *muster, enum bootstrap_action action,
                          unsigned idx)
{
    struct bootstrap_step step = bootstrap_next(muster);
    assert_int_equal(step.action, action);
    assert_int_equal(step.idx, idx);
}

static void expect_wait(const struct bootstrap_state *muster, enum bootstrap_hindrance why,
                        unsigned idx)
{
    expect_action(muster, BOOTSTRAP_ACTION_WAIT, idx);
    assert_int_equal(bootstrap_next(muster).hindrance, why);
}

UNIT(test_muster__starts_only_when_all_have_stored_one_charter)
{
    struct bootstrap_state muster = three_waiting();
    expect_wait(&muster, BOOTSTRAP_HINDRANCE_NOT_ACCEPTED, 0);
    muster.self_id = 10;
    expect_action(&muster, BOOTSTRAP_ACTION_DRAFT, 0);
    muster.self_id = 20;
    muster.reports[0].acceptance = pledge_of(1, 10);
    expect_action(&muster, BOOTSTRAP_ACTION_ACCEPT, 0);
    muster.acceptance = muster.reports[1].acceptance = pledge_of(1, 10);
    expect_wait(&muster, BOOTSTRAP_HINDRANCE_NOT_ACCEPTED, 2);
    muster.reports[2].acceptance = pledge_of(2, 10);
    expect_wait(&muster, BOOTSTRAP_HINDRANCE_NOT_ACCEPTED, 2);
    muster.reports[2].acceptance = pledge_of(1, 10);
    expect_action(&muster, BOOTSTRAP_ACTION_START, 0);
}

UNIT(test_muster__a_charter_whose_drafter_was_emptied_is_replaced)
{
    struct bootstrap_state muster = three_waiting();
    muster.acceptance = muster.reports[1].acceptance = muster.reports[2].acceptance =
        pledge_of(1, 10);
    muster.reports[0].node_id = 40;
    expect_action(&muster, BOOTSTRAP_ACTION_DRAFT, 1);
}

UNIT(test_muster__nothing_is_founded_beside_a_node_that_is_not_waiting)
{
    for (unsigned answer = 0; answer < BOOTSTRAP_ANSWER_WAITING; answer++) {
        struct bootstrap_state muster = three_waiting();
        muster.self_id = 10;
        muster.reports[2].answer = (enum bootstrap_answer)answer;
        expect_wait(&muster, BOOTSTRAP_HINDRANCE_ABSENT, 2);
        muster.reports[1].answer = BOOTSTRAP_ANSWER_MEMBER;
        expect_wait(&muster, BOOTSTRAP_HINDRANCE_NO_ADMISSION, 1);
        muster.reports[1].answer = BOOTSTRAP_ANSWER_ADMITS;
        expect_action(&muster, BOOTSTRAP_ACTION_JOIN, 1);
    }
}

UNIT(test_muster__the_list_must_lead_to_different_nodes_and_this_one)
{
    struct bootstrap_state muster = three_waiting();
    muster.self_id = 5;
    expect_wait(&muster, BOOTSTRAP_HINDRANCE_NOT_LISTED, 0);
    muster.self_id = muster.reports[2].node_id = 10;
    expect_wait(&muster, BOOTSTRAP_HINDRANCE_SAME_NODE, 2);
}

UNIT(test_muster__of_two_clusters_only_the_one_that_serves_is_joined)
{
    struct bootstrap_state muster = three_waiting();
    muster.reports[0] = (struct bootstrap_report){BOOTSTRAP_ANSWER_MEMBER, 10, {1}, {{0}, {0}, 0}};
    muster.reports[2] = (struct bootstrap_report){BOOTSTRAP_ANSWER_ADMITS, 30, {2}, {{0}, {0}, 0}};
    expect_action(&muster, BOOTSTRAP_ACTION_JOIN, 2);
    muster.reports[0].answer = BOOTSTRAP_ANSWER_ADMITS;
    expect_wait(&muster, BOOTSTRAP_HINDRANCE_TWO_CLUSTERS, 2);
    muster.reports[0].cluster_id[0] = 2;
    expect_action(&muster, BOOTSTRAP_ACTION_JOIN, 0);
}

/* --- whole formations */

static bool has_quorum(const struct world *world, uint8_t cluster)
{
    unsigned votes = 0;
    for (unsigned i = 0; i < world->count; i++) {
        const struct node *node = &world->nodes[i];
        votes += node->up && node->votes && node->cluster == cluster ? 1 : 0;
    }
    return votes > world->count / 2;
}

/* As formation_on_inquiry(). */
static struct bootstrap_report report_of(const struct world *world, const struct node *node,
                                      uint64_t asker_id)
{
    if (!node->up) {
        return (struct bootstrap_report){.answer = BOOTSTRAP_ANSWER_SILENT};
    }
    struct bootstrap_report report = {
        .answer = node->member ? BOOTSTRAP_ANSWER_MEMBER : BOOTSTRAP_ANSWER_WAITING,
        .node_id = node->muster.self_id,
        .cluster_id = {node->cluster},
    };
    if (bootstrap_acceptance_includes(&node->muster.acceptance, asker_id)) {
        report.acceptance = node->muster.acceptance;
    } else if (node->member && has_quorum(world, node->cluster)) {
        report.answer = BOOTSTRAP_ANSWER_ADMITS;
    }
    return report;
}

static void take_step(struct world *world, unsigned seat)
{
    struct node *node = &world->nodes[seat];
    struct bootstrap_state *muster = &node->muster;
    struct bootstrap_step step = bootstrap_next(muster);
    const struct bootstrap_report *report = &muster->reports[step.idx];
    world->taken[step.action]++;
    if (step.action == BOOTSTRAP_ACTION_DRAFT) {
        assert_true(++world->charter_count < CHARTERS_MAX);
        muster->acceptance =
            (struct bootstrap_acceptance){{(uint8_t)world->charter_count}, {0}, world->count};
        for (unsigned i = 0; i < world->count; i++) {
            muster->acceptance.ids[i] = muster->reports[i].node_id;
        }
    } else if (step.action == BOOTSTRAP_ACTION_ACCEPT || step.action == BOOTSTRAP_ACTION_RESUME) {
        muster->acceptance = report->acceptance;
    } else if (step.action == BOOTSTRAP_ACTION_JOIN) {
        muster->acceptance = (struct bootstrap_acceptance){0};
        node->member = true;
        node->cluster = report->cluster_id[0];
    }
    uint8_t cluster = muster->acceptance.cluster_id[0];
    if (step.action == BOOTSTRAP_ACTION_START || step.action == BOOTSTRAP_ACTION_RESUME) {
        assert_int_equal(world->pledged[cluster], (1u << world->count) - 1);
        assert_true(bootstrap_acceptance_includes(&muster->acceptance, muster->self_id));
        node->member = node->votes = true;
        node->cluster = cluster;
    }
    world->pledged[cluster] |= 1u << seat;
}

/* One answer of a round, which may get lost, or the step at its end. */
static void advance(struct world *world, unsigned seat, bool lossy)
{
    struct node *node = &world->nodes[seat];
    unsigned idx = (unsigned)rng_below(&world->rng, world->count);
    if (node->member) {
        node->votes = node->votes || has_quorum(world, node->cluster);
    } else if (node->asked == (1u << world->count) - 1) {
        node->asked = 0;
        take_step(world, seat);
    } else {
        while ((node->asked >> idx & 1) != 0) {
            idx = (idx + 1) % world->count;
        }
        node->asked |= 1u << idx;
        node->muster.reports[idx] =
            lossy && rng_chance(&world->rng, 20)
                ? (struct bootstrap_report){.answer = BOOTSTRAP_ANSWER_SILENT}
                : report_of(world, &world->nodes[idx], node->muster.self_id);
    }
    if (node->member && has_quorum(world, node->cluster)) {
        assert_true(world->serving == 0 || world->serving == node->cluster);
        world->serving = node->cluster;
    }
}

/* As bootstrap_store_open(): without a charter, with a new key. */
static void start(struct world *world, struct node *node)
{
    node->up = true;
    node->asked = 0;
    node->muster.count = world->count;
    if (!node->member && node->muster.acceptance.count == 0) {
        node->muster.self_id = rng_next(&world->rng) | 1;
    }
}

/* Some nodes are much faster than others, so that reports grow old. */
static void play_disorder(struct world *world)
{
    unsigned disks_left = world->count / 2;
    unsigned speeds[BOOTSTRAP_MEMBERS_MAX];
    for (unsigned i = 0; i < world->count; i++) {
        speeds[i] = 100 + (unsigned)rng_below(&world->rng, 900);
    }
    for (uint64_t steps = rng_below(&world->rng, STEPS_MAX); steps > 0; steps--) {
        unsigned seat = (unsigned)rng_below(&world->rng, world->count);
        struct node *node = &world->nodes[seat];
        unsigned risk = node->member ? 100 : node->muster.acceptance.count > 0 ? 10 : 1;
        if (!node->up) {
            start(world, node);
        } else if (rng_chance(&world->rng, 10)) {
            node->up = false;
        } else if (disks_left > 0 && rng_chance(&world->rng, risk)) {
            disks_left--;
            *node = (struct node){0};
        } else if (rng_chance(&world->rng, speeds[seat])) {
            advance(world, seat, true);
        }
    }
}

UNIT(test_muster__any_order_ends_in_one_cluster_of_all)
{
    static const unsigned counts[] = {3, 5, 3, 1};
    unsigned redrafted = 0;
    unsigned taken[BOOTSTRAP_ACTION_JOIN + 1] = {0};
    for (unsigned seed = 1; seed <= SEEDS; seed++) {
        struct world world = {.count = counts[seed % 4]};
        rng_init(&world.rng, seed);
        play_disorder(&world);
        for (unsigned i = 0; i < world.count; i++) {
            if (!world.nodes[i].up) {
                start(&world, &world.nodes[i]);
            }
        }
        for (unsigned steps = 0; steps < 8 * (world.count + 1) * world.count; steps++) {
            advance(&world, steps % world.count, false);
        }
        for (unsigned i = 0; i < world.count; i++) {
            if (!world.nodes[i].votes || world.nodes[i].cluster != world.serving) {
                fail_msg("seed %u: node %u is no voter of the cluster that serves", seed, i);
            }
        }
        redrafted += world.charter_count > 1 ? 1 : 0;
        for (unsigned action = 0; action <= BOOTSTRAP_ACTION_JOIN; action++) {
            taken[action] += world.taken[action];
        }
    }
    /* The orders reach what they are for. */
    assert_true(redrafted > SEEDS / 20);
    assert_true(taken[BOOTSTRAP_ACTION_RESUME] > SEEDS / 20 &&
                taken[BOOTSTRAP_ACTION_JOIN] > SEEDS / 20);
}
