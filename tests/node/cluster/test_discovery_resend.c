/* What nodes say only when it has changed, and a transport that drops a frame or brings an old one
 * again while the link stays: whoever waits for the news hears it with one of the next upkeeps. */
#include "tests/sim/sim_seams.h" /* first: node/ is called as the simulator has it */

#include "node/cluster/cluster.h"
#include "node/net/peer_frame.h"
#include "tests/node/dispatch/dispatch_bed.h"
#include "tests/sim/sim_glue.h"
#include "tests/unit.h"

#define NODES     6u     /* three voters, two standbys, and a spare */
#define YOUNG_MS  10000u /* until then nodes compare their tables often anyway */
#define FULL_MS   100u   /* of a queue: enough for a step, too short to be found silent */
#define UPKEEP_MS 6500u  /* one that comes too soon after the last, and the next */

static int set_up(void **state)
{
    struct sim_config config = {.seed = 11, .nodes = NODES, .keys = 1, .sealed = true};
    struct sim *sim = sim_create(&config);
    assert_string_equal(sim->failure, "");
    bed_run(sim, YOUNG_MS);
    assert_non_null(bed_leader(sim));
    assert_false(sim_keeps_log(&sim->nodes[NODES - 1]));
    *state = sim;
    return 0;
}

static void set_full(const struct sim_node *from, const struct sim_node *to, bool full)
{
    from->sim->network.ways[from->idx][to->idx].refuses = full ? 1000 : 0;
}

static void on_rotated(void *call, enum status status, const char *)
{
    *(enum status *)call = status;
}

/* `out_status` is BUSY until it is over. */
static void rotate(struct sim_node *node, enum rotation_kind kind, enum status *out_status)
{
    const char *detail = "";
    *out_status = STATUS_BUSY;
    assert_int_equal(rotation_request(node->self->rotation, kind, &detail, on_rotated, out_status),
                     STATUS_OK);
    sim_turn_soon(node);
}

static uint64_t trust_of(const struct sim_node *node, const struct sim_node *as_seen_by)
{
    return peer_table_find(address_book_peers(as_seen_by->self->book), node->node_id)
        ->trust_version;
}

static void hear_table(struct sim_node *node, const struct sim_node *from, uint64_t trust_version)
{
    struct buf payload;
    buf_init(&payload, FRAME_LEN_MAX);
    frame_gossip_encode(&(struct frame_gossip){.trust_version = trust_version}, &payload);
    sim_glue_arrive(node, &(struct sim_arrival){.kind = SIM_ARRIVAL_FRAME,
                                                .peer = from->idx,
                                                .type = FRAME_TYPE_GOSSIP,
                                                .bytes = payload.base,
                                                .len = payload.len});
    buf_deinit(&payload);
}

UNIT_WITH(test_node_again__a_rotation_goes_on_after_a_word_was_dropped, set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *leader = bed_leader(sim);
    static enum status status; /* where this fails, the answer comes with the end of the nodes */
    for (unsigned kind = 0; kind < ROTATION_KIND_COUNT; kind++) {
        for (unsigned i = 1; i < NODES; i++) {
            const struct sim_node *member = &sim->nodes[(leader->idx + i) % NODES];
            set_full(member, leader, true);
            rotate(leader, kind, &status);
            bed_run(sim, FULL_MS);
            assert_int_equal(status, STATUS_BUSY);
            set_full(member, leader, false);
            bed_run(sim, UPKEEP_MS);
            assert_int_equal(status, STATUS_OK);
        }
    }
}

/* Its sender knows of nothing amiss. Not only leaders care: `status` names who has old keys. */
UNIT_WITH(test_node_again__a_late_copy_of_an_old_word_is_put_right, set_up, bed_tear_down)
{
    struct sim *sim = *state;
    uint64_t version = discovery_trust_version(bed_leader(sim)->self->discovery);
    for (unsigned i = 0; i < NODES; i++) {
        struct sim_node *node = &sim->nodes[i];
        const struct sim_node *other = &sim->nodes[(i + 1) % NODES];
        hear_table(node, other, version - 1);
        assert_int_equal(trust_of(other, node), version - 1);
        bed_run(sim, UPKEEP_MS);
        assert_int_equal(trust_of(other, node), version);
    }
}

UNIT_WITH(test_node_again__clocks_are_compared_after_a_table_was_dropped, set_up, bed_tear_down)
{
    struct sim *sim = *state;
    for (unsigned i = 0; i < NODES; i++) {
        struct sim_node *node = &sim->nodes[i];
        struct sim_node *other = &sim->nodes[(i + 1) % NODES];
        const struct peer *seen =
            peer_table_find(address_book_peers(node->self->book), other->node_id);
        hear_table(
            node, other,
            discovery_trust_version(other->self->discovery)); /* by a clock that shows 1970 */
        assert_int_equal(seen->wall_at_0_s, 0);
        set_full(other, node, true);
        discovery_exchange_all(other->self->discovery);
        set_full(other, node, false);
        sim_turn_soon(other);
        bed_run(sim, UPKEEP_MS);
        assert_int_not_equal(seen->wall_at_0_s, 0);
    }
}

UNIT_WITH(test_node_again__a_spare_learns_roles_that_were_dropped, set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *leader = bed_leader(sim);
    struct sim_node *spare = &sim->nodes[NODES - 1];
    roster_forget_announced(spare->self->roster); /* as after a start */
    set_full(leader, spare, true);
    roster_announce(leader->self->roster);
    set_full(leader, spare, false);
    sim_turn_soon(leader);
    bed_run(sim, UPKEEP_MS);
    assert_int_equal(
        roster_announced(spare->self->roster, (struct replica_member[REPLICA_MEMBERS_MAX]){{0}}),
        NODES);
}

/* Nothing is said again where nothing was missed: a node at rest stays cheap. */
UNIT_WITH(test_node_again__what_was_heard_is_not_repeated, set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *leader = bed_leader(sim);
    struct sim_node *spare = &sim->nodes[NODES - 1];
    set_full(leader, spare, true);
    roster_announce(leader->self->roster);
    set_full(leader, spare, false);
    sim_turn_soon(leader);
    bed_run(sim, UPKEEP_MS);
    roster_forget_announced(spare->self->roster);
    bed_run(sim, 3 * UPKEEP_MS);
    assert_int_equal(
        roster_announced(spare->self->roster, (struct replica_member[REPLICA_MEMBERS_MAX]){{0}}),
        0);
}
