/* A cluster with as many members as it can have: who is let in all the same. Most of them are ids
 * in the configuration that nobody ever starts. */
#include "tests/sim/sim_seams.h" /* first: node/ is called as the simulator has it */

#include "node/cluster/cluster.h"
#include "node/dispatch/dispatch.h"
#include "node/net/peer_frame.h"
#include "tests/node/dispatch/dispatch_bed.h"
#include "tests/sim/sim_glue.h"
#include "tests/unit.h"

#define HOUR_MS 3600000u

static void on_admitted(void *ctx, enum status status)
{
    *(enum status *)ctx = status;
}

static void admit(struct sim *sim, uint64_t id)
{
    struct sim_node *leader = bed_leader(sim);
    enum status status = STATUS_BUSY;
    while (replica_admit(leader->replica, id, on_admitted, &status) == STATUS_BUSY) {
        bed_run(sim, 1);
    }
    while (status == STATUS_BUSY) {
        sim_turn_soon(leader);
        bed_run(sim, 1);
    }
    assert_int_equal(status, STATUS_OK);
}

/* With members 1, 2, 3 and so on. */
static void fill(struct sim *sim)
{
    struct replica_member members[REPLICA_MEMBERS_MAX];
    unsigned count = replica_members(bed_leader(sim)->replica, members);
    for (uint64_t id = 1; count < REPLICA_MEMBERS_MAX; id++, count++) {
        admit(sim, id);
    }
}

static bool is_member(struct sim *sim, uint64_t id)
{
    struct replica_member members[REPLICA_MEMBERS_MAX];
    unsigned count = replica_members(bed_leader(sim)->replica, members);
    for (unsigned i = 0; i < count; i++) {
        if (members[i].id == id) {
            return true;
        }
    }
    return false;
}

/* A leader has said to this node that there are so many members. */
static void tell_members(struct sim_node *node, uint32_t count)
{
    struct frame_peer told[REPLICA_MEMBERS_MAX];
    for (uint32_t i = 0; i < count; i++) {
        told[i] = (struct frame_peer){
            .id = i + 1, .role = ROLE_SPARE, .address = slice_text("nowhere:1")};
    }
    struct buf payload;
    buf_init(&payload, 65536);
    frame_peers_encode(told, count, &payload);
    sim_glue_arrive(node, &(struct sim_arrival){.kind = SIM_ARRIVAL_FRAME,
                                                .type = FRAME_TYPE_PEERS,
                                                .bytes = payload.base,
                                                .len = payload.len});
    buf_deinit(&payload);
    assert_int_equal(
        roster_announced(node->self->roster, (struct replica_member[REPLICA_MEMBERS_MAX]){{0}}),
        count);
}

static struct sim_node *lead_anew(struct sim *sim)
{
    struct sim_node *old = bed_leader(sim);
    sim_kill(old);
    bed_run(sim, 3000);
    struct sim_node *leader = bed_leader(sim);
    assert_ptr_not_equal(leader, old);
    return leader;
}

/* What it was told before it had the log counts no more. */
UNIT_WITH(test_node_membership__a_new_leader_counts_its_own_members, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    for (unsigned i = 0; i < 3; i++) {
        tell_members(&sim->nodes[i], REPLICA_MEMBERS_MAX);
    }
    assert_false(roster_is_full(lead_anew(sim)->self->roster));
    fill(sim);
    struct sim_node *leader = bed_leader(sim);
    tell_members(leader, 4);
    assert_true(roster_is_full(leader->self->roster));
}

/* One that is down for a moment keeps its place, however many newcomers ask for it. */
UNIT_WITH(test_node_membership__who_has_been_dead_the_longest_makes_room, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *newcomer = &sim->nodes[BED_SPARE];
    uint64_t old_id = newcomer->node_id;
    fill(sim);
    sim_kill(newcomer);
    sim_lose_disk(newcomer);
    sim_start(newcomer);
    bed_run(sim, HOUR_MS - 60000);
    assert_int_not_equal(newcomer->node_id, 0);
    assert_false(is_member(sim, newcomer->node_id));
    assert_true(roster_is_excluded(newcomer->self->roster) && is_member(sim, 1));
    bed_run(sim, 120000);
    assert_true(is_member(sim, newcomer->node_id));
    assert_false(roster_is_excluded(newcomer->self->roster) || is_member(sim, 1));
    assert_true(is_member(sim, 2) && is_member(sim, old_id));
}

static const struct swim_member *known_to(const struct sim_node *node, uint64_t id)
{
    return swim_find(gossip_swim(discovery_gossip(node->self->discovery)), id);
}

static uint64_t dispatch_time_ns(const struct sim_node *node)
{
    struct dispatch_view view;
    dispatch_view(node->dispatch, &view);
    return view.now_ns;
}

static void hear(struct sim_node *node, const struct sim_node *from, enum frame_type type,
                 struct buf *payload)
{
    struct sim_arrival arrival = {.kind = SIM_ARRIVAL_FRAME,
                                  .peer = from->idx,
                                  .type = type,
                                  .bytes = payload->base,
                                  .len = payload->len};
    sim_glue_arrive(node, &arrival);
    buf_deinit(payload);
}

/* By somebody's gossip. */
static void hear_of_death(struct sim_node *node, const struct sim_node *from, uint64_t id)
{
    struct rumour rumour = {.state = MEMBER_STATE_DEAD,
                            .member_id = id,
                            .incarnation = known_to(node, id)->incarnation,
                            .by_id = from->node_id};
    struct buf table = {.len_max = 4096};
    struct buf payload = {.len_max = 8192};
    assert_true(packet_write_rumour(&rumour, &table));
    frame_gossip_encode(&(struct frame_gossip){.table = buf_slice(&table)}, &payload);
    buf_deinit(&table);
    hear(node, from, FRAME_TYPE_GOSSIP, &payload);
    assert_int_equal(known_to(node, id)->state, MEMBER_STATE_DEAD);
}

/* One turn of the leader reads that it is dead, and then that somebody wants to join. */
UNIT(test_node_membership__who_has_just_died_keeps_its_place)
{
    struct sim_config config = {.seed = 14, .nodes = 7, .keys = 1};
    struct sim *sim = sim_create(&config);
    bed_run(sim, 3000);
    struct sim_node *spare = &sim->nodes[0];
    while (spare->view.role != ROLE_NONE) {
        assert_ptr_not_equal(++spare, &sim->nodes[config.nodes]);
    }
    uint64_t id = spare->node_id;
    fill(sim);
    bed_run(sim, 2000);
    sim_kill(spare);
    bed_run(sim, 510); /* a node believes no rumour about a member that it has just heard from */
    struct sim_node *leader = bed_leader(sim);
    while (known_to(leader, id)->state == MEMBER_STATE_ALIVE ||
           dispatch_time_ns(leader) >= sim_local_ns(leader)) {
        bed_run(sim, 1);
    }
    assert_int_equal(known_to(leader, id)->state, MEMBER_STATE_SUSPECT);
    hear_of_death(leader, bed_follower(sim), id);
    leader->peer_ids[spare->idx] = 999; /* a newcomer, on its machine */
    struct buf payload = {.len_max = 1024};
    frame_admit_encode(
        &(struct frame_admit){.node_id = 999, .address = slice_text("10.0.0.9:7420")}, &payload);
    hear(leader, spare, FRAME_TYPE_ADMIT, &payload);
    sim_turn_soon(leader);
    bed_run(sim, 100);
    assert_true(is_member(sim, id));
    sim_destroy(sim);
}

/* While another change is under way nobody can be removed. */
UNIT_WITH(test_node_membership__a_removal_is_told_once_it_is_done, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    fill(sim);
    bed_run(sim, HOUR_MS + 60000);
    struct sim_node *leader = bed_leader(sim);
    sim->log_event = "dead_member_removed";
    bed_hold_up(sim, leader);
    enum status status = STATUS_BUSY;
    assert_int_equal(replica_assign(leader->replica, sim->nodes[BED_SPARE].node_id,
                                    ROLE_SPARE, on_admitted, &status),
                     STATUS_OK);
    assert_int_equal(roster_make_room(leader->self->roster, 999), STATUS_BUSY);
    bed_let_go(sim);
    bed_run(sim, 1000);
    assert_int_equal(status, STATUS_OK);
    assert_true(is_member(sim, 1));
    assert_int_equal(sim->log_events, 0);

    assert_int_equal(roster_make_room(leader->self->roster, 999), STATUS_BUSY);
    assert_int_equal(sim->log_events, 0);
    sim_turn_soon(leader);
    bed_run(sim, 1000);
    assert_false(is_member(sim, 1));
    assert_int_equal(sim->log_events, 1);
}

/* Anybody may come to a newcomer and be refused, which must not pass for the cluster's word. */
UNIT_WITH(test_node_membership__strangers_do_not_say_why_nobody_lets_it_in,
          bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *newcomer = &sim->nodes[BED_SPARE];
    sim_kill(newcomer);
    sim_lose_disk(newcomer);
    sim_start(newcomer);
    assert_int_equal(newcomer->node_id, 0);
    struct link_callbacks on = cluster_link_callbacks(newcomer->self);
    on.on_refused(on.ctx, "10.0.0.9:40000", "it speaks with TLS only", false);
    assert_null(join_why_refused(newcomer->self->join));
    on.on_refused(on.ctx, "10.0.0.1:7420", "another cluster", true);
    on.on_refused(on.ctx, "10.0.0.9:40000", "it speaks with TLS only", false);
    assert_string_equal(join_why_refused(newcomer->self->join), "another cluster");
}
