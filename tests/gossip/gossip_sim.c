/* Plays gossip among many members: `gossip_sim CASE SEEDS [FIRST [MEMBERS]]`.
 *
 *   restart   each stops and starts again, all within 5 s, in any order, with 5 % loss: 10 s
 *             later at most, each knows each other to be alive
 *   mass_restart  the same among 200, as hazard G1 has it
 *   deaths    members die one after the other: each knows it within 2 s in 99 of 100 cases (judged
 *             by ten seeds or more)
 *   lossy     one loses 20 % of its packets: nobody else is ever taken for dead, nor it for
 *             isolated
 *   small     three of them for an hour with 5 % loss: nobody is ever taken for dead
 *   sick      one reaches a single other member: likewise, all see that it is isolated, and no
 *             queue grows (hazard G3)
 *   outage    five start in every order, each knowing the others from before (hazard G9)
 *
 * Some have fewer members where fewer than ten seeds are asked for, see find_play(). A seed that
 * breaks a bound is printed with how many members it had; exit code 1. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "tests/gossip/gossip_world.h"

#define STEP_NS      (50 * NS_PER_MS)
#define SETTLE_NS    (12 * NS_PER_S)
#define ALIVE_MS_MAX 10000u
#define DEATHS       20u
#define FOUND_MS_MAX 2000u
#define UNHEARD_MS   20000u /* who has not heard of a death by then counts as if just then */

/* All restart in so many turns of 10 ms. */
#define RESTART_TURNS 500u

/* Until all know who is isolated. Nearly always that is 15 s: three questions to each in vain, and
 * the time that it has to last. Where the rumour did not come a comparison of tables brings it. */
#define SEEN_NS_MAX (120 * NS_PER_S)

struct tally {
    uint32_t *values; /* milliseconds */
    size_t count;
    size_t cap;
};

static void tally_add(struct tally *tally, uint64_t value)
{
    if (tally->count == tally->cap) {
        tally->cap = tally->cap == 0 ? 1024 : 2 * tally->cap;
        tally->values = realloc(tally->values, tally->cap * sizeof *tally->values);
        CHECK(tally->values != nullptr);
    }
    tally->values[tally->count++] = (uint32_t)value;
}

static int compare(const void *a, const void *b)
{
    const uint32_t *left = a;
    const uint32_t *right = b;
    return *left < *right ? -1 : *left > *right;
}

static uint32_t tally_at(struct tally *tally, unsigned per_mille)
{
    if (tally->count == 0) {
        return 0;
    }
    qsort(tally->values, tally->count, sizeof *tally->values, compare);
    return tally->values[(tally->count - 1) * per_mille / 1000];
}

static void tally_print(struct tally *tally, const char *what)
{
    printf("%s: p50 %u ms, p99 %u ms, max %u ms (%zu)\n", what, tally_at(tally, 500),
           tally_at(tally, 990), tally_at(tally, 1000), tally->count);
}

/* All start within a second, and know each other some time later. */
static void settle(struct world *world)
{
    for (uint32_t i = 0; i < world->count; i++) {
        world_start(world, i);
        world_run(world, 1000 * NS_PER_MS / world->count);
    }
    world_run(world, SETTLE_NS);
    world->deaths_false = 0;
}

/* Until all know all; UINT64_MAX when that takes longer than `ms_max`. */
static uint64_t until_all_alive(struct world *world, uint64_t ms_max)
{
    uint64_t start_ns = world->now_ns;
    while (!world_all_alive(world)) {
        if (world->now_ns - start_ns > ms_to_ns(ms_max)) {
            return UINT64_MAX;
        }
        world_run(world, STEP_NS);
    }
    return ns_to_ms_floor(world->now_ns - start_ns);
}

/* Each at its own time: whoever is there meanwhile remembers its earlier life, and mourns it. */
static bool play_restart(struct world *world, struct tally *tally, struct tally *)
{
    world->loss_per_mille = 50;
    settle(world);
    struct {
        uint64_t stop;
        uint64_t start;
    } *turns = calloc(world->count, sizeof *turns);
    CHECK(turns != nullptr);
    for (uint32_t i = 0; i < world->count; i++) {
        turns[i].start = rng_below(&world->rng, RESTART_TURNS);
        turns[i].stop = rng_below(&world->rng, turns[i].start + 1);
    }
    for (uint64_t turn = 0; turn < RESTART_TURNS; turn++) {
        world_run(world, 10 * NS_PER_MS);
        for (uint32_t i = 0; i < world->count; i++) {
            if (turns[i].stop == turn) {
                world_stop(world, i);
            }
            if (turns[i].start == turn) {
                world_start(world, i);
            }
        }
    }
    free(turns);
    uint64_t took_ms = until_all_alive(world, ALIVE_MS_MAX);
    tally_add(tally, min_u64(took_ms, ALIVE_MS_MAX + 1));
    return took_ms <= ALIVE_MS_MAX;
}

/* How many living members take that one for dead. */
static uint32_t mourners(const struct world *world, uint32_t dead)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < world->count; i++) {
        count +=
            world->members[i].swim != nullptr && world_view(world, i, dead) == MEMBER_STATE_DEAD
                ? 1
                : 0;
    }
    return count;
}

/* When the first of the living knows of that death, and when each does. */
static void watch_death(struct world *world, uint32_t dead, struct tally *found,
                        struct tally *known)
{
    uint32_t living = 0;
    for (uint32_t i = 0; i < world->count; i++) {
        living += world->members[i].swim != nullptr ? 1 : 0;
    }
    uint32_t before = 0;
    while (before < living) {
        world_run(world, 10 * NS_PER_MS);
        uint64_t took_ms = ns_to_ms_floor(world->now_ns - world->members[dead].down_ns);
        uint32_t now = took_ms < UNHEARD_MS ? mourners(world, dead) : living;
        if (before == 0 && now > 0) {
            tally_add(found, took_ms);
        }
        for (; before < now; before++) {
            tally_add(known, took_ms);
        }
    }
}

static bool play_deaths(struct world *world, struct tally *found, struct tally *known)
{
    settle(world);
    for (uint32_t i = 0; i < DEATHS; i++) {
        uint32_t dead = (uint32_t)rng_below(&world->rng, world->count);
        if (world->members[dead].swim == nullptr) {
            continue;
        }
        world_run(world, rng_below(&world->rng, 1000 * NS_PER_MS));
        world_stop(world, dead);
        watch_death(world, dead, found, known);
    }
    return world->deaths_false == 0;
}

static bool play_lossy(struct world *world, struct tally *, struct tally *)
{
    settle(world);
    world->members[0].loss_per_mille = 200;
    bool isolated = false;
    for (unsigned i = 0; i < 12; i++) {
        world_run(world, 5 * NS_PER_S);
        const struct swim_member *lossy = swim_find(world->members[0].swim, world_id(0));
        isolated = isolated || lossy->about.isolated;
    }
    return world->deaths_false == 0 && !isolated;
}

static bool play_small(struct world *world, struct tally *, struct tally *)
{
    settle(world);
    world->loss_per_mille = 50;
    world_run(world, 3600 * NS_PER_S);
    return world->deaths_false == 0;
}

static bool reaches_one(const struct world *, uint32_t from, uint32_t to)
{
    return (from == 0 && to != 1) || (to == 0 && from != 1);
}

/* Whether nobody takes the sick one for dead, and all say of it, and of nobody else, whether it is
 * isolated. */
static bool agree(const struct world *world, bool isolated)
{
    bool agreed = true;
    for (uint32_t i = 0; i < world->count; i++) {
        for (uint32_t k = 0; k < world->count; k++) {
            const struct swim_member *seen = swim_find(world->members[i].swim, world_id(k));
            bool dead = k == 0 && seen->state == MEMBER_STATE_DEAD;
            agreed = agreed && !dead && seen->about.isolated == (isolated && k == 0);
        }
    }
    return agreed;
}

/* What the sick one thinks of others is its own affair; what others think is not. */
static bool play_sick(struct world *world, struct tally *tally, struct tally *)
{
    settle(world);
    world->cut = reaches_one;
    world->members[0].sick = true;
    world->queue_max = 0;
    uint64_t start_ns = world->now_ns;
    uint64_t wrong_ns = 0;
    while (world->now_ns - start_ns < 600 * NS_PER_S) {
        world_run(world, STEP_NS);
        wrong_ns = agree(world, true) ? wrong_ns : world->now_ns - start_ns;
    }
    tally_add(tally, ns_to_ms_floor(wrong_ns));
    bool grown = world->queue_max > 2 * world->count;
    world->cut = nullptr;
    world_run(world, SEEN_NS_MAX);
    bool healed = agree(world, false);
    if (wrong_ns > SEEN_NS_MAX || grown || !healed) {
        printf("sick: seen as isolated after %" PRIu64 " ms, %s; up to %u packets to send at a "
               "time\n",
               ns_to_ms_floor(wrong_ns), healed ? "and well at last" : "and for ever",
               world->queue_max);
    }
    return world->deaths_false == 0 && wrong_ns <= SEEN_NS_MAX && !grown && healed;
}

static bool play_outage(struct world *world, struct tally *tally, struct tally *)
{
    settle(world);
    for (uint32_t i = 0; i < world->count; i++) {
        world_stop(world, i);
        world_run(world, 3 * NS_PER_S); /* the last ones know nobody who lives */
    }
    for (uint32_t i = 0; i < world->count; i++) {
        uint32_t next = (uint32_t)rng_below(&world->rng, world->count);
        while (world->members[next].swim != nullptr) {
            next = (next + 1) % world->count;
        }
        world_start(world, next);
        world_run(world, rng_below(&world->rng, 5 * NS_PER_S));
    }
    uint64_t took_ms = until_all_alive(world, ALIVE_MS_MAX);
    tally_add(tally, min_u64(took_ms, ALIVE_MS_MAX + 1));
    return took_ms <= ALIVE_MS_MAX;
}

static void print_traffic(const struct world *world)
{
    uint64_t sent = 0;
    uint64_t tables = 0;
    for (uint32_t i = 0; i < world->count; i++) {
        sent += world->members[i].sent_len;
        tables += world->members[i].table_len;
    }
    uint64_t seconds = (world->now_ns - 1000 * NS_PER_S) / NS_PER_S;
    printf("bytes per member and second: %" PRIu64 " in packets, %" PRIu64 " in tables\n",
           sent / world->count / seconds, tables / world->count / seconds);
}

/* A case; `run` says whether its bound held, and what it measured. */
struct play {
    const char *name;
    uint32_t members;
    uint32_t members_few; /* for fewer than ten seeds */
    bool (*run)(struct world *world, struct tally *one, struct tally *two);
};

static const struct play *find_play(const char *name)
{
    static const struct play plays[] = {
        {"restart", 500, 100, play_restart}, {"mass_restart", 200, 200, play_restart},
        {"deaths", 500, 100, play_deaths},   {"lossy", 500, 50, play_lossy},
        {"sick", 10, 10, play_sick},         {"outage", 5, 5, play_outage},
        {"small", 3, 3, play_small},
    };
    for (size_t i = 0; i < sizeof plays / sizeof plays[0]; i++) {
        if (strcmp(plays[i].name, name) == 0) {
            return &plays[i];
        }
    }
    return nullptr;
}

int main(int argc, char **argv)
{
    const struct play *play = argc < 3 ? nullptr : find_play(argv[1]);
    if (play == nullptr) {
        (void)fprintf(stderr, "usage: gossip_sim CASE SEEDS [FIRST [MEMBERS [links]]]\n");
        return 2;
    }
    uint64_t first = argc > 3 ? strtoull(argv[3], nullptr, 10) : 1;
    uint64_t seeds = strtoull(argv[2], nullptr, 10);
    uint32_t usual = seeds < 10 ? play->members_few : play->members;
    uint32_t count = argc > 4 ? (uint32_t)strtoul(argv[4], nullptr, 10) : usual;
    struct tally one = {0};
    struct tally two = {0};
    uint64_t bad = 0;
    for (uint64_t seed = first; seed < first + seeds; seed++) {
        struct world world;
        world_init(&world, count, seed);
        world.links = argc > 5;
        bool good = play->run(&world, &one, &two);
        if (!good) {
            bad++;
            printf("%s: seed %" PRIu64 " with %u members failed, %" PRIu64 " false deaths\n",
                   play->name, seed, count, world.deaths_false);
        }
        if (seed + 1 == first + seeds) {
            print_traffic(&world);
        }
        world_deinit(&world);
    }
    if (one.count > 0) {
        tally_print(&one, two.count > 0 ? "found by the first" : "known by all after");
    }
    if (two.count > 0) {
        tally_print(&two, "known by each");
    }
    bool slow = two.count > 0 && seeds >= 10 && tally_at(&two, 990) > FOUND_MS_MAX;
    free(one.values);
    free(two.values);
    printf("%s: %" PRIu64 " seeds, %" PRIu64 " bad\n", play->name, seeds, bad);
    return bad == 0 && !slow ? 0 : 1;
}
