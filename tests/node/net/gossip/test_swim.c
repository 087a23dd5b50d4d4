/* What members believe of each other: few of them, step by step. `gossip_sim` plays hundreds. */
#include "node/net/gossip/swim.h"

#include <stdio.h>

#include "fsm/codec/types.h"
#include "tests/gossip/gossip_world.h"
#include "tests/unit.h"

#define SECOND NS_PER_S

static void start_all(struct world *world, uint32_t count, uint64_t seed)
{
    world_init(world, count, seed);
    for (uint32_t i = 0; i < count; i++) {
        world_start(world, i);
    }
    world_run(world, 3 * SECOND);
    assert_true(world_all_alive(world));
}

static const struct swim_member *seen(const struct world *world, uint32_t from, uint32_t of)
{
    const struct swim_member *member = swim_find(world->members[from].swim, world_id(of));
    assert_non_null(member);
    return member;
}

/* A rumour that arrives in a packet of another member. */
static void whisper(struct world *world, uint32_t to, uint32_t from, struct rumour rumour)
{
    struct buf bytes;
    buf_init(&bytes, PACKET_LEN_MAX);
    const struct packet packet = {.type = PACKET_TYPE_NEWS};
    packet_write(&packet, &bytes);
    assert_true(packet_write_rumour(&rumour, &bytes));
    swim_receive(world->members[to].swim, world_id(from), buf_slice(&bytes), world->now_ns);
    buf_deinit(&bytes);
}

UNIT(test_swim__the_dead_are_found_and_come_back)
{
    struct world world;
    start_all(&world, 4, 1);
    world_stop(&world, 2);
    world_run(&world, 3 * SECOND);
    for (uint32_t i = 0; i < 4; i++) {
        assert_true(i == 2 || world_view(&world, i, 2) == MEMBER_STATE_DEAD);
    }
    uint64_t since_ns = seen(&world, 0, 2)->since_ns;
    assert_true(world.now_ns - since_ns > SECOND && world.now_ns - since_ns < 3 * SECOND);
    world_start(&world, 2);
    world_run(&world, 2 * SECOND);
    assert_true(world_all_alive(&world));
    world_deinit(&world);
}

UNIT(test_swim__a_longer_timeout_gives_a_silent_member_longer)
{
    struct world world;
    start_all(&world, 4, 1);
    for (uint32_t i = 0; i < 4; i++) {
        swim_set_timeout(world.members[i].swim, 6 * SECOND);
    }
    world_stop(&world, 2);
    world_run(&world, 6 * SECOND);
    assert_int_not_equal(world_view(&world, 0, 2), MEMBER_STATE_DEAD);
    world_run(&world, 12 * SECOND);
    assert_int_equal(world_view(&world, 0, 2), MEMBER_STATE_DEAD);
    world_deinit(&world);
}

/* The member that has so many lower ids before it. */
static uint32_t ranked(const struct world *world, uint32_t rank)
{
    for (uint32_t idx = 0;; idx++) {
        uint32_t lower = 0;
        for (uint32_t other = 0; other < world->count; other++) {
            lower += world_id(other) < world_id(idx) ? 1 : 0;
        }
        if (lower == rank) {
            return idx;
        }
    }
}

/* Whatever chance does: past the dead, and around the end of the ids. */
UNIT(test_swim__among_many_each_is_missed_by_its_predecessor)
{
    const uint32_t count = 4 * SWIM_RING_MEMBERS_MIN;
    struct world world;
    start_all(&world, count, 1);
    uint32_t watcher = ranked(&world, count / 2);
    for (uint32_t i = 1; i < count - SWIM_RING_MEMBERS_MIN; i++) {
        uint32_t next = ranked(&world, (count / 2 + i) % count);
        world_stop(&world, next);
        world_run(&world, 2 * SWIM_PERIOD_NS + SWIM_DIRECT_NS + SWIM_INDIRECT_NS);
        assert_int_not_equal(world_view(&world, watcher, next), MEMBER_STATE_ALIVE);
        world_run(&world, 2 * SECOND);
    }
    assert_int_equal(world.deaths_false, 0);
    world_deinit(&world);
}

/* Who is doubted says so with a higher incarnation; nobody believes the doubt for long. */
UNIT(test_swim__a_doubt_is_refuted)
{
    struct world world;
    start_all(&world, 4, 2);
    uint64_t before = seen(&world, 1, 1)->incarnation;
    struct rumour rumour = {
        .state = MEMBER_STATE_DEAD,
        .member_id = world_id(1),
        .incarnation = before,
        .by_id = world_id(3),
    };
    whisper(&world, 1, 3, rumour);
    assert_int_equal(seen(&world, 1, 1)->incarnation, before + 1);
    whisper(&world, 1, 3, rumour); /* outdated now */
    assert_int_equal(seen(&world, 1, 1)->incarnation, before + 1);
    whisper(&world, 0, 3, rumour);
    world_run(&world, SECOND);
    assert_true(world_all_alive(&world));
    assert_int_equal(seen(&world, 0, 1)->incarnation, before + 1);
    assert_int_equal(world.deaths_false, 0);
    world_deinit(&world);
}

/* The packets of this member now: whether one of them tells `to` that it is alive. */
static bool says_alive(struct world *world, uint32_t from, uint32_t to)
{
    struct swim *swim = world->members[from].swim;
    struct swim_effect effect;
    bool said = false;
    while (swim_next_effect(swim, world->now_ns, &effect)) {
        struct mp_reader reader = mp_reader_of(effect.bytes);
        struct packet packet;
        struct rumour rumour;
        if (effect.kind != SWIM_EFFECT_KIND_SEND || effect.member->id != world_id(to)) {
            continue;
        }
        assert_int_equal(packet_read(&reader, &packet), STATUS_OK);
        while (packet_read_rumour(&reader, &rumour)) {
            said =
                said || (rumour.member_id == world_id(from) && rumour.state == MEMBER_STATE_ALIVE);
        }
    }
    return said;
}

/* An answer may be lost, and nobody knows: it is given each time. */
UNIT(test_swim__a_refutation_is_repeated)
{
    struct world world;
    start_all(&world, 3, 10);
    struct rumour rumour = {
        .state = MEMBER_STATE_DEAD,
        .member_id = world_id(1),
        .incarnation = seen(&world, 1, 1)->incarnation,
        .by_id = world_id(2),
    };
    for (unsigned i = 0; i < 5; i++) {
        whisper(&world, 1, 2, rumour);
        assert_true(says_alive(&world, 1, 2));
    }
    world_deinit(&world);
}

/* Member 2 tells member 0 that it suspects member 1. */
static void accuse(struct world *world)
{
    struct rumour rumour = {
        .state = MEMBER_STATE_SUSPECT,
        .member_id = world_id(1),
        .incarnation = seen(world, 0, 1)->incarnation,
        .by_id = world_id(2),
    };
    whisper(world, 0, 2, rumour);
}

/* A doubt that is read right after a pause has its time, too. */
UNIT(test_swim__a_pause_shortens_no_suspicion)
{
    struct world world;
    start_all(&world, 4, 11);
    world.now_ns += 700 * NS_PER_MS;
    accuse(&world);
    swim_tick(world.members[0].swim, world.now_ns);
    swim_tick(world.members[0].swim, world.now_ns + NS_PER_MS);
    assert_int_equal(world_view(&world, 0, 1), MEMBER_STATE_SUSPECT);
    world_deinit(&world);
}

/* Nor does a pause end one that had begun before it: the refutation may lie unread. */
UNIT(test_swim__a_pause_ends_no_suspicion)
{
    struct world world;
    start_all(&world, 4, 15);
    world.now_ns += 700 * NS_PER_MS;
    struct swim *swim = world.members[0].swim;
    swim_tick(swim, world.now_ns);
    accuse(&world);
    swim_tick(swim, world.now_ns + 60 * SECOND);
    assert_int_equal(world_view(&world, 0, 1), MEMBER_STATE_SUSPECT);
    world_deinit(&world);
}

/* It restarts without its peers file, and nobody else would introduce it. */
UNIT(test_swim__a_member_without_memory_is_introduced)
{
    struct world world;
    start_all(&world, 2, 12);
    world_run(&world, 20 * SECOND); /* tables are rare from now on */
    world_stop(&world, 1);
    world.no_peers = true;
    world_start(&world, 1);
    world_run(&world, 3 * SECOND);
    assert_int_equal(swim_count(world.members[1].swim), 2);
    assert_true(world_all_alive(&world));
    assert_int_equal(world.deaths_false, 0); /* and in time */
    world_deinit(&world);
}

/* No packets pass, and its link was away for a while: over the link it comes back to life. */
UNIT(test_swim__a_link_brings_back_the_dead)
{
    struct world world;
    world_init(&world, 3, 13);
    world.links = true;
    for (uint32_t i = 0; i < 3; i++) {
        world_start(&world, i);
    }
    world_run(&world, 3 * SECOND);
    world.members[1].loss_per_mille = 1000;
    swim_link(world.members[0].swim, world_id(1), SWIM_LINK_DOWN);
    swim_link(world.members[2].swim, world_id(1), SWIM_LINK_DOWN);
    world_run(&world, 3 * SECOND);
    assert_int_equal(world_view(&world, 0, 1), MEMBER_STATE_DEAD);
    swim_link(world.members[0].swim, world_id(1), SWIM_LINK_UP);
    swim_link(world.members[2].swim, world_id(1), SWIM_LINK_UP);
    world_run(&world, SECOND);
    assert_int_equal(world_view(&world, 0, 1), MEMBER_STATE_ALIVE);
    assert_int_equal(world_view(&world, 2, 1), MEMBER_STATE_ALIVE);
    world_deinit(&world);
}

/* A wrong number must not leave a member without an answer. */
UNIT(test_swim__no_number_is_too_large_to_refute)
{
    struct world world;
    start_all(&world, 3, 14);
    struct rumour rumour = {
        .state = MEMBER_STATE_DEAD,
        .member_id = world_id(1),
        .incarnation = UINT64_MAX - 1,
        .by_id = world_id(2),
    };
    for (unsigned i = 0; i < 64; i++) {
        whisper(&world, 0, 2, rumour);
        whisper(&world, 1, 2, rumour);
        rumour.incarnation /= 2;
    }
    world_run(&world, 2 * SECOND);
    assert_true(world_all_alive(&world));
    world_deinit(&world);
}

/* One member, at second 10, and what it believes of number 1, which it was told of. */
static struct swim *start_alone(enum swim_link link)
{
    const struct swim_config config = {
        .self_id = world_id(0), .incarnation = 1, .about = {.address = "10.0.0.1:7420"}};
    const struct member_about about = {.address = "10.0.0.2:7420"};
    struct swim *swim = swim_create(&config, 10 * SECOND);
    swim_know(swim, world_id(1), &about, 0, 10 * SECOND);
    swim_link(swim, world_id(1), link);
    return swim;
}

/* Number 2 says that of number 1. */
static enum member_state told(struct swim *swim, enum member_state state, uint64_t incarnation,
                              uint64_t by_id)
{
    const struct rumour rumour = {
        .state = state, .member_id = world_id(1), .incarnation = incarnation, .by_id = by_id};
    struct buf bytes;
    buf_init(&bytes, PACKET_LEN_MAX);
    packet_write(&(struct packet){.type = PACKET_TYPE_NEWS}, &bytes);
    assert_true(packet_write_rumour(&rumour, &bytes));
    swim_receive(swim, world_id(2), buf_slice(&bytes), 10 * SECOND);
    buf_deinit(&bytes);
    return swim_find(swim, world_id(1))->state;
}

/* G3: who is badly connected finds everybody dead; it takes a second one to be believed. */
UNIT(test_swim__one_witness_makes_nobody_dead)
{
    struct swim *swim = start_alone(SWIM_LINK_NONE);
    assert_int_equal(told(swim, MEMBER_STATE_DEAD, 5, world_id(2)), MEMBER_STATE_SUSPECT);
    assert_int_equal(told(swim, MEMBER_STATE_DEAD, 5, world_id(2)), MEMBER_STATE_SUSPECT);
    assert_int_equal(told(swim, MEMBER_STATE_SUSPECT, 5, world_id(3)), MEMBER_STATE_SUSPECT);
    assert_int_equal(told(swim, MEMBER_STATE_DEAD, 5, world_id(2)), MEMBER_STATE_DEAD);
    swim_destroy(swim);
}

/* A table from `from_id` shows number 1 alive under that name; with NULL, it lacks number 1. */
static void show_in_table(struct swim *swim, uint64_t from_id, const char *name, uint64_t now_ns)
{
    struct rumour rumour = {.state = MEMBER_STATE_ALIVE,
                            .member_id = world_id(1),
                            .incarnation = 5,
                            .by_id = world_id(1),
                            .has_about = true,
                            .about = {.address = "10.0.0.2:7420"}};
    struct buf table;
    buf_init(&table, PACKET_TABLE_LEN_MAX);
    if (name != nullptr) {
        (void)snprintf(rumour.about.name, sizeof rumour.about.name, "%s", name);
        assert_true(packet_write_rumour(&rumour, &table));
    }
    swim_read_table(swim, from_id, buf_slice(&table), now_ns);
    buf_deinit(&table);
}

/* Runs the timers between these two seconds. No packet is answered. */
static const struct swim_member *run_unanswered(struct swim *swim, uint64_t from_s, uint64_t to_s)
{
    for (uint64_t now_ns = from_s * SECOND; now_ns < to_s * SECOND; now_ns += SWIM_DIRECT_NS) {
        swim_tick(swim, now_ns);
    }
    return swim_find(swim, world_id(1));
}

UNIT(test_swim__a_sidecar_leaves_a_member_to_those_that_list_it)
{
    struct swim *swim = start_alone(SWIM_LINK_INDIRECT);
    show_in_table(swim, world_id(2), "one", 10 * SECOND);
    assert_int_equal(run_unanswered(swim, 10, 40)->state, MEMBER_STATE_ALIVE);
    assert_false(swim_find(swim, world_id(0))->about.isolated);
    show_in_table(swim, world_id(2), nullptr, 40 * SECOND);
    assert_int_equal(run_unanswered(swim, 40, 60)->state, MEMBER_STATE_DEAD);
    swim_destroy(swim);
}

UNIT(test_swim__a_table_corrects_a_sidecar_unless_its_sender_is_ephemeral)
{
    struct swim *swim = start_alone(SWIM_LINK_INDIRECT);
    show_in_table(swim, world_id(2), "one", 10 * SECOND);
    assert_int_equal(told(swim, MEMBER_STATE_SUSPECT, 5, world_id(2)), MEMBER_STATE_SUSPECT);
    const struct swim_member *member = run_unanswered(swim, 10, 30);
    show_in_table(swim, node_id_ephemeral(3), "forged", 30 * SECOND);
    assert_int_equal(member->state, MEMBER_STATE_DEAD);
    assert_string_equal(member->about.name, "one");
    show_in_table(swim, world_id(2), "renamed", 30 * SECOND);
    assert_int_equal(member->state, MEMBER_STATE_ALIVE);
    assert_string_equal(member->about.name, "renamed");
    swim_destroy(swim);
}

/* Without UDP the member could not refute the suspicion, and the next table may be 45 s away. */
UNIT(test_swim__a_table_ends_a_sidecars_suspicion)
{
    struct swim *swim = start_alone(SWIM_LINK_INDIRECT);
    assert_int_equal(told(swim, MEMBER_STATE_SUSPECT, 5, world_id(2)), MEMBER_STATE_SUSPECT);
    show_in_table(swim, world_id(2), "one", 10 * SECOND);
    assert_int_equal(run_unanswered(swim, 10, 30)->state, MEMBER_STATE_ALIVE);
    swim_destroy(swim);
}

/* Runs the timers between these two seconds, and counts how often it asks for a table. */
static unsigned count_exchanges(struct swim *swim, uint64_t from_s, uint64_t to_s)
{
    unsigned count = 0;
    for (uint64_t now_ns = from_s * SECOND; now_ns < to_s * SECOND; now_ns += SWIM_DIRECT_NS) {
        swim_tick(swim, now_ns);
        for (struct swim_effect effect; swim_next_effect(swim, now_ns, &effect);) {
            count += effect.kind == SWIM_EFFECT_KIND_EXCHANGE ? 1 : 0;
        }
    }
    return count;
}

UNIT(test_swim__a_sidecar_asks_again_for_the_name_of_a_restarted_member)
{
    struct swim *swim = start_alone(SWIM_LINK_INDIRECT);
    const struct member_about voter = {.address = "10.0.0.3:7420"};
    swim_know(swim, world_id(2), &voter, 0, 10 * SECOND);
    swim_link(swim, world_id(2), SWIM_LINK_UP);
    show_in_table(swim, world_id(2), "one", 10 * SECOND);
    assert_true(count_exchanges(swim, 10, 20) > 1); /* the frequent ones after its own start */
    assert_int_equal(told(swim, MEMBER_STATE_ALIVE, SWIM_INCARNATIONS, world_id(1)),
                     MEMBER_STATE_ALIVE);
    assert_int_equal(count_exchanges(swim, 20, 22), 1);
    assert_int_equal(count_exchanges(swim, 22, 26), 1);
    assert_int_equal(count_exchanges(swim, 26, 35), 0);
    swim_destroy(swim);
}

UNIT(test_swim__who_has_a_link_is_there)
{
    struct swim *swim = start_alone(SWIM_LINK_UP);
    assert_int_equal(told(swim, MEMBER_STATE_SUSPECT, 5, world_id(2)), MEMBER_STATE_ALIVE);
    assert_int_equal(told(swim, MEMBER_STATE_DEAD, 5, world_id(3)), MEMBER_STATE_ALIVE);
    swim_destroy(swim);
}

/* G1: of two things that are said the one about the later life counts, in whatever order they come.
 */
UNIT(test_swim__old_rumours_change_nothing)
{
    struct swim *swim = start_alone(SWIM_LINK_NONE);
    const uint64_t life = 7 * SWIM_INCARNATIONS;
    assert_int_equal(told(swim, MEMBER_STATE_ALIVE, life, world_id(1)), MEMBER_STATE_ALIVE);
    assert_int_equal(told(swim, MEMBER_STATE_DEAD, life - 1, world_id(2)), MEMBER_STATE_ALIVE);
    assert_int_equal(told(swim, MEMBER_STATE_SUSPECT, life, world_id(2)), MEMBER_STATE_SUSPECT);
    assert_int_equal(told(swim, MEMBER_STATE_ALIVE, life - 1, world_id(1)), MEMBER_STATE_SUSPECT);
    assert_int_equal(told(swim, MEMBER_STATE_ALIVE, life, world_id(1)), MEMBER_STATE_SUSPECT);
    assert_int_equal(told(swim, MEMBER_STATE_ALIVE, life + 1, world_id(1)), MEMBER_STATE_ALIVE);
    swim_destroy(swim);
}

/* G4, G5: half a way is a way, and it is told which half. */
UNIT(test_swim__one_way_is_enough)
{
    struct world world;
    world_init(&world, 4, 3);
    world.links = true;
    for (uint32_t i = 0; i < 4; i++) {
        world_start(&world, i);
    }
    world_run(&world, 3 * SECOND);
    world.members[1].loss_per_mille = 1000; /* no packets, but links */
    world_run(&world, 20 * SECOND);
    assert_int_equal(seen(&world, 0, 1)->state, MEMBER_STATE_ALIVE);
    assert_int_equal(seen(&world, 0, 1)->link, SWIM_LINK_UP);
    assert_false(seen(&world, 0, 1)->answers);
    world.members[1].loss_per_mille = 0;
    for (uint32_t i = 0; i < 4; i++) { /* no link, but packets */
        if (i != 1) {
            swim_link(world.members[i].swim, world_id(1), SWIM_LINK_DOWN);
        }
    }
    world_run(&world, 20 * SECOND);
    assert_int_equal(seen(&world, 0, 1)->state, MEMBER_STATE_ALIVE);
    assert_int_equal(seen(&world, 0, 1)->link, SWIM_LINK_DOWN);
    assert_true(seen(&world, 0, 1)->answers);
    assert_int_equal(world.deaths_false, 0);
    world_deinit(&world);
}

static bool zero_reaches_one_only(const struct world *, uint32_t from, uint32_t to)
{
    return (from == 0 && to != 1) || (to == 0 && from != 1);
}

static uint64_t suspicions(const struct world *world)
{
    uint64_t count = 0;
    for (uint32_t i = 0; i < world->count; i++) {
        struct swim_stats stats;
        swim_stats(world->members[i].swim, &stats);
        count += stats.suspected;
    }
    return count;
}

/* G3: one of ten reaches one only, which vouches for it and for the others. */
UNIT(test_swim__who_vouched_for_a_member_is_asked_again)
{
    struct world world;
    start_all(&world, 10, 17);
    world.cut = zero_reaches_one_only;
    world_run(&world, 60 * SECOND);
    uint64_t before = suspicions(&world);
    assert_true(before > 0); /* until they know whom to ask */
    world_run(&world, 60 * SECOND);
    assert_int_equal(suspicions(&world), before);
    assert_true(world_all_alive(&world));
    world_deinit(&world);
}

/* G3: links tell most; packets get through all the time. */
UNIT(test_swim__who_reaches_few_is_isolated)
{
    struct world world;
    world_init(&world, 5, 18);
    world.links = true;
    for (uint32_t i = 0; i < 5; i++) {
        world_start(&world, i);
    }
    world_run(&world, 3 * SECOND);
    struct swim *swim = world.members[0].swim;
    swim_link(swim, world_id(1), SWIM_LINK_DOWN);
    swim_link(swim, world_id(2), SWIM_LINK_DOWN);
    world_run(&world, 30 * SECOND);
    assert_false(seen(&world, 0, 0)->about.isolated); /* half of them are not few */
    swim_link(swim, world_id(3), SWIM_LINK_DOWN);
    world_run(&world, 9 * SECOND);
    assert_false(seen(&world, 0, 0)->about.isolated);
    world_run(&world, 3 * SECOND);
    for (uint32_t i = 0; i < 5; i++) {
        assert_true(seen(&world, i, 0)->about.isolated);
        assert_true(i == 0 || !seen(&world, 0, i)->about.isolated);
    }
    for (uint32_t i = 1; i < 4; i++) { /* from now on members are asked once a second */
        swim_link(swim, world_id(i), SWIM_LINK_UP);
    }
    world_run(&world, 8 * SECOND);
    assert_true(seen(&world, 0, 0)->about.isolated);
    world_run(&world, 6 * SECOND);
    for (uint32_t i = 0; i < 5; i++) {
        assert_false(seen(&world, i, 0)->about.isolated);
    }
    world_deinit(&world);
}

/* The voters were upgraded, and the sidecars forgotten. Their links are refused. */
UNIT(test_swim__old_members_isolate_nobody)
{
    struct world world;
    world_init(&world, 5, 18);
    world.links = true;
    for (uint32_t i = 0; i < 5; i++) {
        world.members[i].is_too_old = i >= 2;
        world_start(&world, i);
    }
    world_run(&world, 3 * SECOND);
    for (uint32_t i = 2; i < 5; i++) {
        swim_link(world.members[0].swim, world_id(i), SWIM_LINK_DOWN);
    }
    world_run(&world, 30 * SECOND);
    assert_false(seen(&world, 0, 0)->about.isolated);
    world_deinit(&world);
}

/* Its links have broken meanwhile, and will be there again at once. */
UNIT(test_swim__a_pause_isolates_nobody)
{
    struct world world;
    start_all(&world, 3, 19);
    struct swim *swim = world.members[0].swim;
    swim_link(swim, world_id(1), SWIM_LINK_DOWN);
    swim_link(swim, world_id(2), SWIM_LINK_DOWN);
    swim_tick(swim, world.now_ns + 60 * SECOND);
    assert_false(seen(&world, 0, 0)->about.isolated);
    world_deinit(&world);
}

/* A node that was stopped and goes on blames nobody for its own absence. */
UNIT(test_swim__a_pause_accuses_nobody)
{
    struct world world;
    start_all(&world, 3, 4);
    struct swim *swim = world.members[0].swim;
    swim_tick(swim, world.now_ns);
    uint64_t late_ns = world.now_ns + 60 * SECOND;
    swim_tick(swim, late_ns);
    swim_tick(swim, late_ns + 50 * NS_PER_MS);
    struct swim_stats stats;
    swim_stats(swim, &stats);
    assert_int_equal(stats.suspected, 0);
    assert_int_equal(world_view(&world, 0, 1), MEMBER_STATE_ALIVE);
    assert_int_equal(world_view(&world, 0, 2), MEMBER_STATE_ALIVE);
    world_deinit(&world);
}

/* M13: the id stays, the address is where it is now. */
UNIT(test_swim__a_member_moves)
{
    struct world world;
    start_all(&world, 5, 5);
    struct member_about about = seen(&world, 2, 2)->about;
    (void)snprintf(about.address, sizeof about.address, "192.0.2.7:7420");
    swim_set_about(world.members[2].swim, &about);
    world_run(&world, SECOND);
    for (uint32_t i = 0; i < 5; i++) {
        assert_string_equal(seen(&world, i, 2)->about.address, "192.0.2.7:7420");
    }
    world_deinit(&world);
}

static uint64_t sent_len(const struct world *world)
{
    uint64_t len = 0;
    for (uint32_t i = 0; i < world->count; i++) {
        len += world->members[i].sent_len;
    }
    return len;
}

/* A cluster at rest costs next to nothing, and a death is found as soon as ever. */
UNIT(test_swim__asks_rarely_while_links_speak)
{
    struct world world;
    world_init(&world, 3, 9);
    world.links = true;
    for (uint32_t i = 0; i < 3; i++) {
        world_start(&world, i);
    }
    world_run(&world, 60 * SECOND);
    uint64_t before = sent_len(&world);
    world_run(&world, 60 * SECOND);
    uint64_t questions = 60 * 3;
    assert_in_range(sent_len(&world) - before, 1, 2 * questions * 128);
    world_stop(&world, 2);
    world_run(&world, 2 * SECOND);
    assert_int_equal(world_view(&world, 0, 2), MEMBER_STATE_DEAD);
    assert_int_equal(world_view(&world, 1, 2), MEMBER_STATE_DEAD);
    world_deinit(&world);
}

/* What a node knew before its start counts, so that starts don't make the dead younger. */
UNIT(test_swim__who_was_gone_before_a_start_stays_so)
{
    struct world world;
    world_init(&world, 3, 4);
    world.no_peers = true;
    world_start(&world, 0);
    struct swim *swim = world.members[0].swim;
    const struct member_about about = {.address = "10.0.0.9:7420"};
    const uint32_t gone_s = SWIM_FORGET_S - 60;
    swim_know(swim, world_id(1), &about, gone_s, world.now_ns);
    swim_know(swim, world_id(2), &about, 0, world.now_ns);
    assert_int_equal(seen(&world, 0, 1)->state, MEMBER_STATE_ALIVE); /* it may be back */
    world_run(&world, 10 * SECOND);
    assert_int_equal(seen(&world, 0, 1)->state, MEMBER_STATE_DEAD);
    assert_true(world.now_ns - seen(&world, 0, 1)->since_ns >= gone_s * SECOND);
    assert_true(world.now_ns - seen(&world, 0, 2)->since_ns < 10 * SECOND);
    world_run(&world, 120 * SECOND);
    assert_null(swim_find(swim, world_id(1)));
    assert_non_null(swim_find(swim, world_id(2)));
    world_deinit(&world);
}

UNIT(test_swim__the_dead_are_remembered_for_three_days)
{
    struct world world;
    start_all(&world, 3, 6);
    world_stop(&world, 2);
    world_run(&world, 60 * SECOND);
    world.now_ns += (SWIM_FORGET_S - 180) * SECOND; /* everybody slept */
    world_run(&world, 60 * SECOND);
    assert_int_equal(swim_count(world.members[0].swim), 3);
    assert_string_equal(seen(&world, 0, 2)->about.name, "gateway-2");
    world_run(&world, 180 * SECOND);
    assert_int_equal(swim_count(world.members[0].swim), 2);
    assert_int_equal(swim_count(world.members[1].swim), 2);
    world_deinit(&world);
}

/* However many names are dropped, there is room for the living. */
UNIT(test_swim__memory_is_that_of_the_members)
{
    struct world world;
    start_all(&world, 2, 7);
    struct rumour rumour = {
        .state = MEMBER_STATE_DEAD,
        .by_id = world_id(1),
        .has_about = true,
        .about = {.address = "10.9.9.9:1"},
    };
    for (uint32_t i = 1; i <= 3 * SWIM_MEMBERS_MAX; i++) {
        rumour.member_id = (uint64_t)i << 40;
        rumour.age_s = i;
        whisper(&world, 0, 1, rumour);
        assert_true(swim_count(world.members[0].swim) <= SWIM_MEMBERS_MAX);
    }
    rumour.state = MEMBER_STATE_ALIVE;
    rumour.member_id = rumour.by_id = 77;
    rumour.incarnation = 1;
    whisper(&world, 0, 1, rumour);
    assert_non_null(swim_find(world.members[0].swim, 77));
    assert_int_equal(world_view(&world, 0, 1), MEMBER_STATE_ALIVE);
    world_deinit(&world);
}

UNIT(test_swim__members_are_listed_by_id)
{
    struct world world;
    start_all(&world, 9, 8);
    for (uint32_t i = 0; i < 9; i++) {
        const struct swim *swim = world.members[i].swim;
        assert_int_equal(swim_count(swim), 9);
        for (uint32_t k = 1; k < 9; k++) {
            assert_true(swim_at(swim, k - 1)->id < swim_at(swim, k)->id);
        }
    }
    world_deinit(&world);
}

UNIT(test_swim__bad_packets_change_nothing)
{
    struct world world;
    start_all(&world, 2, 9);
    struct swim *swim = world.members[0].swim;
    struct swim_stats before;
    swim_stats(swim, &before);
    swim_receive(swim, world_id(1), slice_text("nonsense"), world.now_ns);
    swim_receive(swim, world_id(1), slice_from(nullptr, 0), world.now_ns);
    swim_read_table(swim, world_id(1), slice_text("nonsense"), world.now_ns);
    struct swim_stats after;
    swim_stats(swim, &after);
    assert_int_equal(after.refused, before.refused + 3);
    assert_int_equal(swim_count(swim), 2);
    world_deinit(&world);
}

/* Neither the member 1, which these rumours are about, nor another one makes anything of them, in a
 * packet or in a table. */
static void hear_nothing(struct world *world, struct slice rumours)
{
    struct buf packet;
    buf_init(&packet, PACKET_LEN_MAX);
    packet_write(&(struct packet){.type = PACKET_TYPE_NEWS}, &packet);
    buf_append(&packet, rumours.base, rumours.len);
    for (uint32_t to = 1; to < 3; to++) {
        struct swim *swim = world->members[to].swim;
        uint64_t before = seen(world, to, 1)->incarnation;
        struct swim_stats stats;
        swim_stats(swim, &stats);
        uint64_t refused = stats.refused;
        swim_receive(swim, world_id(0), buf_slice(&packet), world->now_ns);
        swim_read_table(swim, world_id(0), rumours, world->now_ns);
        assert_int_equal(seen(world, to, 1)->incarnation, before);
        assert_int_equal(world_view(world, to, 1), MEMBER_STATE_ALIVE);
        swim_stats(swim, &stats);
        assert_int_equal(stats.refused, refused + 2);
    }
    buf_deinit(&packet);
}

/* G11: one bad rumour, and the whole packet is noise. */
UNIT(test_swim__what_is_malformed_changes_no_incarnation_G11)
{
    struct world world;
    start_all(&world, 3, 16);
    uint64_t subject = world_id(1);
    uint64_t now = seen(&world, 1, 1)->incarnation;
    const struct rumour sound = {MEMBER_STATE_SUSPECT, subject, now, .by_id = world_id(2)};
    const struct rumour bad[] = {
        {MEMBER_STATE_SUSPECT, subject, now, .by_id = 0},
        {MEMBER_STATE_DEAD, subject, now, .by_id = 0},
        {MEMBER_STATE_SUSPECT, subject, now, .by_id = subject},
        {MEMBER_STATE_DEAD, subject, now + 1, .by_id = subject},
        {MEMBER_STATE_ALIVE, subject, now + 1, .by_id = world_id(2)},
        {MEMBER_STATE_SUSPECT, subject, UINT64_MAX, .by_id = world_id(2)},
        {(enum member_state)0, subject, now + 1, .by_id = world_id(2)},
        {(enum member_state)4, subject, now + 1, .by_id = world_id(2)},
    };
    struct buf bytes;
    buf_init(&bytes, PACKET_LEN_MAX);
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        buf_clear(&bytes);
        assert_true(packet_write_rumour(&bad[i], &bytes));
        hear_nothing(&world, buf_slice(&bytes));
        buf_clear(&bytes); /* nor does it bring in a sound one */
        assert_true(packet_write_rumour(&sound, &bytes));
        assert_true(packet_write_rumour(&bad[i], &bytes));
        hear_nothing(&world, buf_slice(&bytes));
    }
    buf_clear(&bytes);
    assert_true(packet_write_rumour(&sound, &bytes));
    for (size_t len = 1; len < bytes.len; len++) {
        hear_nothing(&world, slice_from(bytes.base, len));
    }
    whisper(&world, 1, 2, sound); /* which would have been heard */
    assert_int_equal(seen(&world, 1, 1)->incarnation, now + 1);
    buf_deinit(&bytes);
    world_deinit(&world);
}

UNIT(test_swim__only_its_link_changes_what_a_member_wishes)
{
    struct world world;
    start_all(&world, 3, 1);
    struct swim *swim = world.members[0].swim;
    struct rumour rumour = {.state = MEMBER_STATE_ALIVE,
                            .member_id = world_id(1),
                            .incarnation = seen(&world, 0, 1)->incarnation,
                            .by_id = world_id(1),
                            .has_about = true,
                            .about = seen(&world, 0, 1)->about};
    struct buf table;
    buf_init(&table, PACKET_TABLE_LEN_MAX);
    assert_true(packet_write_rumour(&rumour, &table));
    swim_read_table(swim, world_id(1), buf_slice(&table), world.now_ns);
    rumour.incarnation++;
    rumour.about.preference = MEMBER_PREFERENCE_NO_VOTE;
    whisper(&world, 0, 1, rumour);
    rumour.incarnation++;
    buf_clear(&table);
    assert_true(packet_write_rumour(&rumour, &table));
    swim_read_table(swim, world_id(2), buf_slice(&table), world.now_ns);
    assert_int_equal(seen(&world, 0, 1)->about.preference, MEMBER_PREFERENCE_ANY);
    swim_read_table(swim, world_id(1), buf_slice(&table), world.now_ns);
    assert_int_equal(seen(&world, 0, 1)->about.preference, MEMBER_PREFERENCE_NO_VOTE);
    buf_deinit(&table);
    world_deinit(&world);
}

/* Also of one that has been down since this node started: a voter would have it removed as its
 * predecessor. */
UNIT(test_swim__only_its_link_renames_a_member)
{
    struct swim_config config = {
        .self_id = 1,
        .incarnation = 1,
        .about = {.address = "127.0.0.1:1", .name = "one", .format_min = 1, .format_max = 1},
    };
    struct swim *swim = swim_create(&config, SECOND);
    swim_know(swim, 2, &(struct member_about){.address = "127.0.0.1:2", .name = "two"}, 0, SECOND);
    struct rumour rumour = {.state = MEMBER_STATE_ALIVE,
                            .member_id = 2,
                            .incarnation = 1,
                            .by_id = 2,
                            .has_about = true,
                            .about = config.about};
    struct buf table;
    buf_init(&table, PACKET_TABLE_LEN_MAX);
    assert_true(packet_write_rumour(&rumour, &table));
    swim_read_table(swim, node_id_ephemeral(3), buf_slice(&table), SECOND);
    assert_string_equal(swim_find(swim, 2)->about.name, "two");
    swim_read_table(swim, 2, buf_slice(&table), SECOND);
    assert_string_equal(swim_find(swim, 2)->about.name, "one");
    buf_deinit(&table);
    swim_destroy(swim);
}

static void hear_table(struct swim *swim, uint64_t id, enum member_state state, uint64_t now_ns)
{
    struct rumour rumour = {.state = state,
                            .member_id = id,
                            .incarnation = 1,
                            .by_id = id,
                            .has_about = true,
                            .about = {.address = "127.0.0.1:1", .format_min = 1, .format_max = 1}};
    struct buf table;
    buf_init(&table, PACKET_TABLE_LEN_MAX);
    assert_true(packet_write_rumour(&rumour, &table));
    swim_read_table(swim, 9, buf_slice(&table), now_ns);
    buf_deinit(&table);
}

UNIT(test_swim__a_dead_ephemeral_node_is_soon_forgotten)
{
    struct swim_config config = {
        .self_id = 1,
        .incarnation = 1,
        .about = {.address = "127.0.0.1:2", .format_min = 1, .format_max = 1},
    };
    uint64_t now_ns = SECOND;
    struct swim *swim = swim_create(&config, now_ns);
    uint64_t id = node_id_ephemeral(5);
    hear_table(swim, 5, MEMBER_STATE_ALIVE, now_ns);
    hear_table(swim, id, MEMBER_STATE_ALIVE, now_ns);
    assert_non_null(swim_find(swim, id));
    for (; now_ns < 120 * SECOND; now_ns += SECOND / 20) {
        struct swim_effect effect;
        swim_tick(swim, now_ns);
        while (swim_next_effect(swim, now_ns, &effect)) {
        }
    }
    hear_table(swim, id, MEMBER_STATE_DEAD, now_ns);
    assert_null(swim_find(swim, id));
    assert_int_equal(swim_find(swim, 5)->state, MEMBER_STATE_DEAD);
    swim_destroy(swim);
}

/* Passes a packet in which the sender introduces itself, as it does to a node that was silent. */
static void hear_packet(struct swim *swim, uint64_t from_id, struct packet packet)
{
    struct rumour rumour = {.state = MEMBER_STATE_ALIVE,
                            .member_id = from_id,
                            .incarnation = 1,
                            .by_id = from_id,
                            .has_about = true,
                            .about = {.address = "127.0.0.1:1", .format_min = 1, .format_max = 1}};
    struct buf bytes;
    buf_init(&bytes, PACKET_LEN_MAX);
    packet_write(&packet, &bytes);
    assert_true(packet_write_rumour(&rumour, &bytes));
    swim_receive(swim, from_id, buf_slice(&bytes), SECOND);
    buf_deinit(&bytes);
}

/* Starts a node that knows member 5, and returns the answer that its first probe waits for. */
static struct swim *start_probing(uint64_t seed, struct packet *out_answer)
{
    struct swim_config config = {
        .self_id = 1,
        .incarnation = 1,
        .about = {.address = "127.0.0.1:2", .format_min = 1, .format_max = 1},
        .seed = seed,
    };
    struct swim *swim = swim_create(&config, 0);
    hear_table(swim, 5, MEMBER_STATE_ALIVE, 0);
    swim_tick(swim, SWIM_PERIOD_NS);
    struct swim_effect effect;
    assert_true(swim_next_effect(swim, SWIM_PERIOD_NS, &effect));
    struct mp_reader reader = mp_reader_of(effect.bytes);
    assert_int_equal(packet_read(&reader, out_answer), STATUS_OK);
    assert_int_equal(out_answer->type, PACKET_TYPE_PING);
    out_answer->type = PACKET_TYPE_ACK;
    return swim;
}

UNIT(test_swim__old_packets_prove_nothing_after_a_restart)
{
    struct packet old_answer;
    struct packet answer;
    swim_destroy(start_probing(1000, &old_answer));
    struct swim *swim = start_probing(2000, &answer);
    hear_packet(swim, node_id_ephemeral(7), (struct packet){.type = PACKET_TYPE_NEWS});
    assert_null(swim_find(swim, node_id_ephemeral(7)));
    hear_packet(swim, 5, old_answer);
    assert_false(swim_find(swim, 5)->confirmed);
    hear_packet(swim, 5, answer);
    assert_true(swim_find(swim, 5)->confirmed);
    swim_destroy(swim);
}
