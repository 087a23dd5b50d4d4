/* Whole nodes whose table meets its memory budget: what gives way, who is refused, and what always
 * passes. tests/cluster/memory measures real processes. */
#include <stdio.h>
#include <stdlib.h>

#include "fsm/fsm_memory.h"
#include "tests/node/dispatch/dispatch_bed.h"
#include "tests/unit.h"

#define MEMORY_LEN (2 * MIB)
#define BUDGET_LEN (MEMORY_LEN / 2)
#define BULK_COUNT 50u
#define NAME_LEN   24u

static const uint8_t meta[META_LEN_MAX];

static void set_memory(struct sim *sim, uint64_t memory_len)
{
    for (unsigned i = 0; i < sim->config.nodes; i++) {
        dispatch_set_memory(sim->nodes[i].dispatch, memory_len);
    }
    bed_run(sim, 100);
}

static const struct fsm *table_of(struct sim *sim)
{
    return replica_fsm(bed_leader(sim)->replica);
}

static uint64_t percent_used(struct sim *sim)
{
    return fsm_memory_cost(table_of(sim)) * 100 / BUDGET_LEN;
}

static struct bed_call call_in(const char *ns, enum proto_method method, const char *key,
                               const char *owner)
{
    struct bed_call call = bed_call_of(method, key, owner);
    call.asked.op.ns = slice_text(ns);
    return call;
}

static struct bed_call purge_of(const char *ns)
{
    return (struct bed_call){.asked = {.method = PROTO_METHOD_PURGE,
                                       .op = {.kind = OP_KIND_PURGE, .ns = slice_text(ns)}}};
}

static struct bed_call finish(struct sim_node *node, struct bed_call call)
{
    bed_submit(&call, node, 5000);
    bed_finish(&call);
    return call;
}

/* Calls `method` on the keys from number `first` on. */
static struct bed_call in_bulk(struct sim_node *node, struct bed_call call, unsigned first)
{
    struct key_item items[BULK_COUNT] = {0};
    char names[BULK_COUNT][NAME_LEN];
    for (unsigned i = 0; i < BULK_COUNT; i++) {
        (void)snprintf(names[i], NAME_LEN, "key-%u", first + i);
        items[i].key = slice_text(names[i]);
    }
    call.item = (struct key_item){0};
    call.asked.op.keys = items;
    call.asked.op.key_count = BULK_COUNT;
    return finish(node, call);
}

/* Claims keys in `ns` until even one is refused. Returns how many it has claimed in bulk. */
static unsigned leak(struct sim_node *node, const char *ns)
{
    unsigned count = 0;
    struct bed_call claim = call_in(ns, PROTO_METHOD_CLAIM, "", "leaker");
    while (in_bulk(node, claim, count).status == STATUS_OK) {
        count += BULK_COUNT;
        assert_true(count < 100000);
    }
    char key[NAME_LEN];
    for (unsigned i = 0; claim.status == STATUS_OK; i++) {
        (void)snprintf(key, sizeof key, "last-%u", i);
        claim = finish(node, call_in(ns, PROTO_METHOD_CLAIM, key, "leaker"));
    }
    assert_int_equal(claim.status, STATUS_LIMIT);
    return count;
}

static void assert_settings_are_default(struct sim *sim)
{
    struct settings wanted = settings_default();
    assert_int_equal(fsm_settings(table_of(sim))->tombstone_retention_ms,
                     wanted.tombstone_retention_ms);
    assert_int_equal(fsm_settings(table_of(sim))->departures_max, wanted.departures_max);
}

UNIT_WITH(test_dispatch_memory__largest_namespace_is_refused_first, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    set_memory(sim, MEMORY_LEN);
    assert_true(leak(bed_follower(sim), "leak") > 0);
    assert_in_range(percent_used(sim), 89, 90);
    struct sim_node *nodes[] = {bed_leader(sim), bed_follower(sim), &sim->nodes[BED_SPARE]};
    for (unsigned i = 0; i < 3; i++) {
        uint64_t asked_ns = sim->clock.now_ns;
        struct bed_call refused = finish(nodes[i], call_in("leak", PROTO_METHOD_TAKE, "new", "me"));
        assert_int_equal(refused.status, STATUS_LIMIT);
        assert_non_null(strstr(refused.detail, "leak"));
        assert_true(refused.replied_ns - asked_ns < 100 * SIM_MS);
    }
    assert_true(leak(bed_leader(sim), "other") > 0);
    assert_in_range(percent_used(sim), 98, 100);
}

UNIT_WITH(test_dispatch_memory__a_leak_beside_a_larger_namespace_leaves_room, bed_set_up,
          bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *node = bed_follower(sim);
    set_memory(sim, MEMORY_LEN);
    struct bed_call claim = call_in("steady", PROTO_METHOD_CLAIM, "", "holder");
    for (unsigned count = 0; percent_used(sim) < 55; count += BULK_COUNT) {
        assert_int_equal(in_bulk(node, claim, count).status, STATUS_OK);
    }
    assert_int_equal(finish(node, call_in("tiny", PROTO_METHOD_TAKE, "one", "me")).status,
                     STATUS_OK);
    (void)leak(node, "leak");
    assert_in_range(percent_used(sim), 95, 96);
    assert_int_equal(in_bulk(node, call_in("third", PROTO_METHOD_CLAIM, "", "me"), 0).outcome,
                     OUTCOME_KIND_GRANTED);
    struct sim_node *nodes[] = {bed_leader(sim), node, &sim->nodes[BED_SPARE]};
    for (unsigned i = 0; i < 3; i++) {
        struct bed_call refused = finish(nodes[i], call_in("leak", PROTO_METHOD_TAKE, "new", "me"));
        assert_int_equal(refused.status, STATUS_LIMIT);
        assert_non_null(strstr(refused.detail, "steady,leak"));
        assert_null(strstr(refused.detail, "tiny"));
        assert_null(strstr(refused.detail, "purge"));
    }
}

UNIT_WITH(test_dispatch_memory__holders_go_on_in_a_full_table, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *node = bed_follower(sim);
    set_memory(sim, 2 * MEMORY_LEN);
    (void)leak(node, "leak");
    set_memory(sim, MEMORY_LEN);
    struct bed_call renew = call_in("leak", PROTO_METHOD_RENEW, "key-0", "leaker");
    assert_int_equal(in_bulk(node, renew, 0).renewed, BULK_COUNT);
    struct bed_call claim = call_in("leak", PROTO_METHOD_CLAIM, "key-0", "leaker");
    assert_int_equal(finish(node, claim).outcome, OUTCOME_KIND_GRANTED);
    assert_int_equal(finish(node, call_in("leak", PROTO_METHOD_CLAIM, "key-0", "rival")).outcome,
                     OUTCOME_KIND_HELD);
    struct bed_call larger = claim;
    larger.item.meta = slice_from(meta, sizeof meta);
    assert_int_equal(finish(node, larger).status, STATUS_LIMIT);
    claim.asked.op.destroy = true;
    assert_int_equal(finish(node, claim).outcome, OUTCOME_KIND_GRANTED);
    struct bed_call release = call_in("leak", PROTO_METHOD_RELEASE, "", "leaker");
    assert_int_equal(in_bulk(node, release, 0).outcome, OUTCOME_KIND_RELEASED);
}

UNIT_WITH(test_dispatch_memory__a_renewal_creates_no_lease_without_room, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *node = bed_follower(sim);
    set_memory(sim, MEMORY_LEN);
    unsigned count = leak(node, "leak");
    uint64_t cost_len = fsm_memory_cost(table_of(sim));
    struct bed_call renew = call_in("leak", PROTO_METHOD_RENEW, "", "leaker");
    renew.asked.op.reestablish = true;
    struct bed_call mixed = in_bulk(node, renew, count - 1);
    assert_int_equal(mixed.renewed, 1);
    assert_int_equal(mixed.last_outcome, OUTCOME_KIND_UNAVAILABLE);
    assert_int_equal(in_bulk(node, renew, count).status, STATUS_LIMIT);
    assert_int_equal(fsm_memory_cost(table_of(sim)), cost_len);
}

UNIT_WITH(test_dispatch_memory__begun_work_passes_in_the_leak, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *node = bed_follower(sim);
    set_memory(sim, MEMORY_LEN);
    struct bed_call brief = call_in("leak", PROTO_METHOD_CLAIM, "brief", "keeper");
    brief.asked.op.ttl_ms = 100;
    assert_int_equal(finish(node, brief).outcome, OUTCOME_KIND_GRANTED);
    bed_run(sim, 500);
    (void)leak(node, "leak");
    struct bed_call back = call_in("leak", PROTO_METHOD_RENEW, "brief", "keeper");
    back.asked.op.reestablish = true;
    assert_int_equal(finish(node, back).outcome, OUTCOME_KIND_REESTABLISHED);
    assert_int_equal(finish(node, call_in("leak", PROTO_METHOD_TAKE, "key-0", "next")).outcome,
                     OUTCOME_KIND_GRANTED);
    struct bed_call reap = call_in("leak", PROTO_METHOD_CLAIM, "orphan", "reaper");
    reap.asked.op.destroy = true;
    assert_int_equal(finish(node, reap).outcome, OUTCOME_KIND_GRANTED);
}

UNIT_WITH(test_dispatch_memory__a_purge_makes_room, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *node = bed_follower(sim);
    set_memory(sim, MEMORY_LEN);
    unsigned count = leak(node, "leak");
    assert_int_equal(finish(node, purge_of("leak")).status, STATUS_OK);
    assert_true(leak(node, "again") > count * 9 / 10);
    assert_settings_are_default(sim);
}

/* With one owner the tombstones fill the table. With many, each of which keeps a lease, their
 * departures do, and age removes none of those. Returns the most percent of the budget in use. */
static uint64_t lock_new_keys(struct sim *sim, unsigned owner_count)
{
    char owner[NAME_LEN];
    uint64_t peak = 0;
    for (unsigned i = 0; i < 400; i++) {
        struct sim_node *node = &sim->nodes[i % sim->config.nodes];
        (void)snprintf(owner, sizeof owner, "owner-%u", i % owner_count);
        assert_int_equal(bed_ask(node, PROTO_METHOD_CLAIM, owner, owner).status, STATUS_OK);
        struct bed_call claim = bed_call_of(PROTO_METHOD_CLAIM, "", owner);
        assert_int_equal(in_bulk(node, claim, i * BULK_COUNT).outcome, OUTCOME_KIND_GRANTED);
        struct bed_call release = bed_call_of(PROTO_METHOD_RELEASE, "", owner);
        assert_int_equal(in_bulk(node, release, i * BULK_COUNT).outcome, OUTCOME_KIND_RELEASED);
        peak = max_u64(peak, percent_used(sim));
        assert_settings_are_default(sim);
    }
    return peak;
}

UNIT_WITH(test_dispatch_memory__tombstones_give_way, bed_set_up, bed_tear_down)
{
    set_memory(*state, MEMORY_LEN);
    assert_in_range(lock_new_keys(*state, 1), 33, 42);
}

/* Claims keys until they take so many percent of the budget. */
static void hold_percent(struct sim *sim, uint64_t percent)
{
    set_memory(sim, MEMORY_LEN);
    struct bed_call claim = call_in("held", PROTO_METHOD_CLAIM, "", "holder");
    for (unsigned count = 0; percent_used(sim) < percent; count += BULK_COUNT) {
        assert_int_equal(in_bulk(bed_leader(sim), claim, count).status, STATUS_OK);
    }
}

UNIT_WITH(test_dispatch_memory__tombstones_get_a_third_of_what_leases_leave, bed_set_up,
          bed_tear_down)
{
    hold_percent(*state, 55);
    assert_in_range(lock_new_keys(*state, 1), 70, 77);
}

UNIT_WITH(test_dispatch_memory__tombstones_give_way_before_a_refusal, bed_set_up, bed_tear_down)
{
    hold_percent(*state, 80);
    assert_in_range(lock_new_keys(*state, 1), 85, 92);
}

UNIT_WITH(test_dispatch_memory__tombstones_within_their_share_stay, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    hold_percent(sim, 55);
    uint64_t count = 0;
    while (percent_used(sim) < 67) {
        (void)in_bulk(bed_leader(sim), bed_call_of(PROTO_METHOD_CLAIM, "", "me"), (unsigned)count);
        (void)in_bulk(bed_leader(sim), bed_call_of(PROTO_METHOD_RELEASE, "", "me"),
                      (unsigned)count);
        count += BULK_COUNT;
        bed_run(sim, 100);
        struct fsm_stats stats;
        fsm_stats(table_of(sim), &stats);
        assert_int_equal(stats.tombstones, count);
    }
}

/* Ends leases for so long, at a rate that fills about a tenth of the budget in each second. */
static void end_leases_for(struct sim *sim, uint64_t duration_ms, unsigned *count)
{
    uint64_t end_ns = sim->clock.now_ns + duration_ms * SIM_MS;
    for (; sim->clock.now_ns < end_ns; *count += BULK_COUNT) {
        struct bed_call claim = bed_call_of(PROTO_METHOD_CLAIM, "", "me");
        assert_int_equal(in_bulk(bed_leader(sim), claim, *count).outcome, OUTCOME_KIND_GRANTED);
        (void)in_bulk(bed_leader(sim), bed_call_of(PROTO_METHOD_RELEASE, "", "me"), *count);
        bed_run(sim, 100);
    }
}

static enum outcome_kind adopt(struct sim *sim, const char *key, uint64_t grace_ms)
{
    struct bed_call claim = call_in("pool", PROTO_METHOD_CLAIM, key, "gateway");
    claim.asked.op.adopt = true;
    claim.asked.op.grace_ms = grace_ms;
    return finish(&sim->nodes[BED_SPARE], claim).outcome;
}

UNIT_WITH(test_dispatch_memory__tombstones_exceed_their_share_for_a_grace, bed_set_up,
          bed_tear_down)
{
    struct sim *sim = *state;
    unsigned count = 0;
    set_memory(sim, MEMORY_LEN);
    end_leases_for(sim, 10000, &count);
    assert_int_equal(adopt(sim, "orphan", 6000), OUTCOME_KIND_GRACE);
    assert_int_equal(adopt(sim, "other", 100), OUTCOME_KIND_GRANTED);
    end_leases_for(sim, 10000, &count);
    assert_int_equal(adopt(sim, "orphan", 6000), OUTCOME_KIND_GRANTED);
    assert_in_range(percent_used(sim), 43, 85);

    /* A grace that does not fit takes no room from new leases. */
    assert_int_equal(adopt(sim, "third", 600000), OUTCOME_KIND_GRACE);
    end_leases_for(sim, 10000, &count);
    assert_in_range(percent_used(sim), 70, 90);

    bed_run(sim, settings_default().tombstone_retention_ms);
    end_leases_for(sim, 10000, &count);
    assert_in_range(percent_used(sim), 25, 42);
}

UNIT_WITH(test_dispatch_memory__departures_give_way, bed_set_up, bed_tear_down)
{
    set_memory(*state, MEMORY_LEN);
    assert_in_range(lock_new_keys(*state, 16), 33, 55);
}

UNIT_WITH(test_dispatch_memory__departures_by_expiry_give_way, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    set_memory(sim, MEMORY_LEN);
    char owner[NAME_LEN];
    for (unsigned i = 0; i < 400; i++) {
        (void)snprintf(owner, sizeof owner, "owner-%u", i % 16);
        assert_int_equal(bed_ask(bed_leader(sim), PROTO_METHOD_CLAIM, owner, owner).status,
                         STATUS_OK);
        struct bed_call claim = bed_call_of(PROTO_METHOD_CLAIM, "", owner);
        claim.asked.op.ttl_ms = 20;
        assert_int_equal(in_bulk(bed_leader(sim), claim, i * BULK_COUNT).status, STATUS_OK);
    }
    assert_settings_are_default(sim);
}

UNIT_WITH(test_dispatch_memory__records_of_purges_give_way, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    set_memory(sim, MEMORY_LEN);
    char ns[NAME_LEN];
    for (unsigned i = 0; i < 2000; i++) {
        (void)snprintf(ns, sizeof ns, "job-%u", i);
        assert_int_equal(finish(bed_leader(sim), purge_of(ns)).status, STATUS_OK);
    }
    assert_in_range(percent_used(sim), 20, 42);
}

/* Fills the table with one owner of the longest name, and returns a renew_all of that owner. */
static struct bed_call fill_for_renew_all(struct sim *sim, char owner[OWNER_LEN_MAX + 1])
{
    memset(owner, 'o', OWNER_LEN_MAX);
    owner[OWNER_LEN_MAX] = '\0';
    set_memory(sim, 8 * MEMORY_LEN);
    struct bed_call claim = call_in("leak", PROTO_METHOD_CLAIM, "", owner);
    unsigned count = 0;
    while (in_bulk(bed_leader(sim), claim, count).status == STATUS_OK) {
        count += BULK_COUNT;
    }
    struct bed_call renew = call_in("leak", PROTO_METHOD_RENEW_ALL, "", owner);
    renew.item = (struct key_item){0};
    return renew;
}

static void assert_renew_all_fits(struct sim *sim, struct bed_call *renew)
{
    uint64_t peak = 0;
    while (renew->replies == 0 && fake_clock_step(&sim->clock, UINT64_MAX)) {
        peak = max_u64(peak, percent_used(sim) / 8);
    }
    assert_int_equal(renew->status, STATUS_OK);
    assert_in_range(peak, 85, 125);
}

UNIT_WITH(test_dispatch_memory__renew_all_awaits_a_purge, bed_set_up, bed_tear_down)
{
    char owner[OWNER_LEN_MAX + 1];
    struct bed_call renew = fill_for_renew_all(*state, owner);
    struct bed_call purge = purge_of("leak");
    bed_submit(&purge, bed_leader(*state), 5000);
    bed_submit(&renew, bed_leader(*state), 5000);
    assert_renew_all_fits(*state, &renew);
}

UNIT_WITH(test_dispatch_memory__renew_all_awaits_an_expiry, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    char owner[OWNER_LEN_MAX + 1];
    struct bed_call renew = fill_for_renew_all(sim, owner);
    renew.asked.op.ttl_ms = 300;
    assert_int_equal(finish(bed_leader(sim), renew).status, STATUS_OK);
    bed_run(sim, 200);
    struct sim_node *leader = bed_leader(sim);
    sim_pause(leader);
    bed_run(sim, 150);
    bed_submit(&renew, leader, 5000);
    sim_resume(leader);
    assert_renew_all_fits(sim, &renew);
}

UNIT_WITH(test_dispatch_memory__renew_all_awaits_the_expiry_of_later_leases, bed_set_up,
          bed_tear_down)
{
    struct sim *sim = *state;
    char owner[OWNER_LEN_MAX + 1];
    struct bed_call renew = fill_for_renew_all(sim, owner);
    renew.asked.op.ttl_ms = 300;
    assert_int_equal(finish(bed_leader(sim), renew).status, STATUS_OK);
    struct bed_call keep_oldest = call_in("leak", PROTO_METHOD_RENEW, "", owner);
    assert_int_equal(in_bulk(bed_leader(sim), keep_oldest, 0).status, STATUS_OK);
    while (fsm_memory_history(table_of(sim)).aging_count == 0) {
        assert_true(fake_clock_step(&sim->clock, UINT64_MAX));
    }
    bed_submit(&renew, bed_leader(sim), 5000);
    assert_renew_all_fits(sim, &renew);
}

UNIT_WITH(test_dispatch_memory__renew_all_awaits_no_other_owner, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    char healthy[OWNER_LEN_MAX + 1] = {0};
    memset(healthy, 'h', OWNER_LEN_MAX);
    struct bed_call claim = call_in("leak", PROTO_METHOD_CLAIM, "", healthy);
    const unsigned healthy_count = 40 * BULK_COUNT;
    for (unsigned i = 0; i < healthy_count; i += BULK_COUNT) {
        assert_int_equal(in_bulk(bed_leader(sim), claim, 1000000 + i).status, STATUS_OK);
    }
    char owner[OWNER_LEN_MAX + 1];
    struct bed_call renew = fill_for_renew_all(sim, owner);
    renew.asked.op.ttl_ms = 300;
    assert_int_equal(finish(bed_leader(sim), renew).status, STATUS_OK);
    while (fsm_memory_history(table_of(sim)).aging_count == 0) {
        assert_true(fake_clock_step(&sim->clock, UINT64_MAX));
    }
    renew.asked.op.owner = slice_text(healthy);
    uint64_t index = fsm_index(table_of(sim));
    assert_int_equal(finish(bed_leader(sim), renew).status, STATUS_OK);
    assert_in_range(fsm_index(table_of(sim)) - index, 1, 3); /* entries that remove go between */
}

/* Such a claim may have been granted, so its node can only ask the next leader again. */
UNIT_WITH(test_dispatch_memory__a_resent_claim_is_refused_at_once, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *node = bed_follower(sim);
    set_memory(sim, MEMORY_LEN);
    (void)leak(node, "leak");
    sim_pause(bed_leader(sim));
    struct bed_call claim = call_in("leak", PROTO_METHOD_CLAIM, "new", "leaker");
    bed_submit(&claim, node, 30000);
    bed_run(sim, 5000);
    assert_int_equal(claim.replies, 1);
    assert_int_equal(claim.status, STATUS_LIMIT);
    bed_let_go(sim);
}

UNIT_WITH(test_dispatch_memory__the_manuals_rule_holds_with_metadata, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    set_memory(sim, 4 * MEMORY_LEN);
    char key[41];
    char owner[71];
    for (unsigned i = 0; i < 4 * BUDGET_LEN / (700 + 2 * sizeof meta); i++) {
        (void)snprintf(key, sizeof key, "%040u", i);
        (void)snprintf(owner, sizeof owner, "%070u", i);
        struct bed_call claim = bed_call_of(PROTO_METHOD_CLAIM, key, owner);
        claim.item.meta = slice_from(meta, sizeof meta);
        assert_int_equal(finish(bed_leader(sim), claim).status, STATUS_OK);
    }
}

UNIT_WITH(test_dispatch_memory__a_small_leader_hands_over, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    struct sim_node *small = bed_leader(sim);
    set_memory(sim, MEMORY_LEN);
    dispatch_set_memory(small->dispatch, MEMORY_LEN / 2);
    (void)leak(bed_follower(sim), "leak");
    assert_in_range(percent_used(sim), 89, 90);
    assert_ptr_not_equal(bed_leader(sim), small);
}

UNIT_WITH(test_dispatch_memory__a_large_leader_follows_the_majority, bed_set_up, bed_tear_down)
{
    struct sim *sim = *state;
    set_memory(sim, MEMORY_LEN);
    dispatch_set_memory(bed_leader(sim)->dispatch, 100 * MEMORY_LEN);
    (void)leak(bed_leader(sim), "leak");
    assert_in_range(percent_used(sim), 89, 90);
}

UNIT(test_dispatch_memory__majority_budget)
{
    assert_int_equal(memory_majority_budget((uint64_t[]){7}, 1), 7);
    assert_int_equal(memory_majority_budget((uint64_t[]){9, 1}, 2), 1);
    assert_int_equal(memory_majority_budget((uint64_t[]){9, 1, 5}, 3), 5);
    assert_int_equal(memory_majority_budget((uint64_t[]){9, 1, 5, 7}, 4), 5);
}
