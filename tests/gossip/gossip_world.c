/* Two heaps: when each member wants to be called, and what is on its way. */
#include "tests/gossip/gossip_world.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "fsm/base/list.h"

#define SEAL_LEN       76u /* header, nonce, sender, counter, tag, UDP and IP */
#define PACKET_NS_MAX  (2 * NS_PER_MS)
#define TABLE_NS_MAX   (10 * NS_PER_MS)
#define LINK_SILENT_NS (300 * NS_PER_MS)

enum event_kind {
    EVENT_KIND_PACKET,
    EVENT_KIND_TABLE, /* answered with the receiver's own */
    EVENT_KIND_TABLE_REPLY,
    EVENT_KIND_LINK,
};

struct event {
    struct heap_node node;
    uint64_t at_ns;
    uint64_t order;
    enum event_kind kind;
    uint32_t from;
    uint32_t to;
    enum swim_link link;
    size_t len;
    uint8_t bytes[];
};

static bool timer_before(const struct heap_node *a, const struct heap_node *b);
static bool event_before(const struct heap_node *a, const struct heap_node *b);
static uint32_t idx_of(uint64_t id);
static void post(struct world *world, struct event like, struct slice bytes, uint64_t delay_ns);
static void post_table(struct world *world, enum event_kind kind, uint32_t from, uint32_t to);
static void post_link(struct world *world, uint32_t from, uint32_t to, enum swim_link link,
                      uint64_t delay_ns);
static void deliver(struct world *world, struct event *event);
static void carry_out(struct world *world, uint32_t idx);
static void send(struct world *world, uint32_t from, const struct swim_effect *effect);
static bool is_healthy(const struct world_member *member);
static void note_change(struct world *world, uint32_t by, const struct swim_member *member);

void world_init(struct world *world, uint32_t count, uint64_t seed)
{
    *world = (struct world){.count = count, .now_ns = 1000 * NS_PER_S};
    rng_init(&world->rng, seed);
    heap_init(&world->timers, timer_before);
    heap_init(&world->events, event_before);
    world->members = calloc(count, sizeof *world->members);
    CHECK(world->members != nullptr);
    for (uint32_t i = 0; i < count; i++) {
        heap_node_init(&world->members[i].timer);
    }
}

void world_deinit(struct world *world)
{
    for (uint32_t i = 0; i < world->count; i++) {
        swim_destroy(world->members[i].swim);
    }
    struct heap_node *node;
    while ((node = heap_min(&world->events)) != nullptr) {
        heap_remove(&world->events, node);
        free(CONTAINER_OF(node, struct event, node));
    }
    heap_deinit(&world->timers);
    heap_deinit(&world->events);
    free(world->members);
}

/* Spread, so that neighbours by index are none by id. */
uint64_t world_id(uint32_t idx)
{
    return ((uint64_t)idx * 2654435761u % 1000003u) << 20 | (idx + 1);
}

void world_start(struct world *world, uint32_t idx)
{
    struct world_member *member = &world->members[idx];
    CHECK(member->swim == nullptr);
    member->starts++;
    struct swim_config config = {
        .self_id = world_id(idx),
        .incarnation = member->starts * SWIM_INCARNATIONS,
        .seed = rng_next(&world->rng),
    };
    (void)snprintf(config.about.address, sizeof config.about.address, "10.0.%u.%u:7420", idx / 256,
                   idx % 256);
    (void)snprintf(config.about.name, sizeof config.about.name, "gateway-%u", idx);
    (void)snprintf(config.about.version, sizeof config.about.version, "%s",
                   member->is_too_old ? "0.14.0" : "0.15.0");
    member->swim = swim_create(&config, world->now_ns);
    for (uint32_t i = 0; i < world->count; i++) {
        struct member_about about = {0};
        (void)snprintf(about.address, sizeof about.address, "10.0.%u.%u:7420", i / 256, i % 256);
        if (!world->no_peers) {
            swim_know(member->swim, world_id(i), &about, 0, world->now_ns);
        }
        if (world->links && i != idx && world->members[i].swim != nullptr) {
            uint64_t delay_ns = rng_below(&world->rng, 1000 * NS_PER_MS);
            post_link(world, i, idx, SWIM_LINK_UP, delay_ns);
            post_link(world, idx, i, SWIM_LINK_UP, delay_ns);
        }
    }
    carry_out(world, idx);
}

void world_stop(struct world *world, uint32_t idx)
{
    struct world_member *member = &world->members[idx];
    swim_destroy(member->swim);
    member->swim = nullptr;
    member->down_ns = world->now_ns;
    heap_remove(&world->timers, &member->timer);
    for (uint32_t i = 0; i < world->count && world->links; i++) {
        if (world->members[i].swim != nullptr) {
            post_link(world, idx, i, SWIM_LINK_DOWN, rng_below(&world->rng, LINK_SILENT_NS));
        }
    }
}

void world_run(struct world *world, uint64_t duration_ns)
{
    uint64_t end_ns = world->now_ns + duration_ns;
    for (;;) {
        struct heap_node *event_node = heap_min(&world->events);
        struct heap_node *timer_node = heap_min(&world->timers);
        struct event *event =
            event_node == nullptr ? nullptr : CONTAINER_OF(event_node, struct event, node);
        struct world_member *member =
            timer_node == nullptr ? nullptr : CONTAINER_OF(timer_node, struct world_member, timer);
        uint64_t event_ns = event == nullptr ? UINT64_MAX : event->at_ns;
        uint64_t timer_ns = member == nullptr ? UINT64_MAX : member->timer_ns;
        if (min_u64(event_ns, timer_ns) > end_ns) {
            world->now_ns = end_ns;
            return;
        }
        if (event_ns <= timer_ns) {
            world->now_ns = max_u64(world->now_ns, event_ns);
            heap_remove(&world->events, event_node);
            deliver(world, event);
            free(event);
        } else {
            world->now_ns = max_u64(world->now_ns, timer_ns);
            swim_tick(member->swim, world->now_ns);
            carry_out(world, (uint32_t)(member - world->members));
        }
    }
}

enum member_state world_view(const struct world *world, uint32_t from, uint32_t of)
{
    const struct swim_member *member = swim_find(world->members[from].swim, world_id(of));
    return member == nullptr ? MEMBER_STATE_DEAD : member->state;
}

bool world_all_alive(const struct world *world)
{
    for (uint32_t i = 0; i < world->count; i++) {
        for (uint32_t k = 0; k < world->count; k++) {
            if (world->members[i].swim != nullptr && world->members[k].swim != nullptr &&
                world_view(world, i, k) != MEMBER_STATE_ALIVE) {
                return false;
            }
        }
    }
    return true;
}

static bool timer_before(const struct heap_node *a, const struct heap_node *b)
{
    const struct world_member *left = CONTAINER_OF_CONST(a, struct world_member, timer);
    const struct world_member *right = CONTAINER_OF_CONST(b, struct world_member, timer);
    return left->timer_ns != right->timer_ns ? left->timer_ns < right->timer_ns : left < right;
}

static bool event_before(const struct heap_node *a, const struct heap_node *b)
{
    const struct event *left = CONTAINER_OF_CONST(a, struct event, node);
    const struct event *right = CONTAINER_OF_CONST(b, struct event, node);
    return left->at_ns != right->at_ns ? left->at_ns < right->at_ns : left->order < right->order;
}

static uint32_t idx_of(uint64_t id)
{
    return (uint32_t)(id & 0xfffffu) - 1;
}

/* An event of that kind, with these bytes. */
static void post(struct world *world, struct event like, struct slice bytes, uint64_t delay_ns)
{
    struct event *event = malloc(sizeof *event + bytes.len);
    CHECK(event != nullptr);
    *event = like;
    event->at_ns = world->now_ns + delay_ns;
    event->order = ++world->event_last;
    event->len = bytes.len;
    heap_node_init(&event->node);
    if (bytes.len > 0) {
        memcpy(event->bytes, bytes.base, bytes.len);
    }
    heap_insert(&world->events, &event->node);
}

static void post_table(struct world *world, enum event_kind kind, uint32_t from, uint32_t to)
{
    struct buf table;
    buf_init(&table, PACKET_TABLE_LEN_MAX);
    swim_write_table(world->members[from].swim, world->now_ns, &table);
    world->members[from].table_len += table.len;
    post(world, (struct event){.kind = kind, .from = from, .to = to}, buf_slice(&table),
         rng_below(&world->rng, TABLE_NS_MAX));
    buf_deinit(&table);
}

static void post_link(struct world *world, uint32_t from, uint32_t to, enum swim_link link,
                      uint64_t delay_ns)
{
    post(world, (struct event){.kind = EVENT_KIND_LINK, .from = from, .to = to, .link = link},
         slice_from(nullptr, 0), delay_ns);
}

static void deliver(struct world *world, struct event *event)
{
    struct swim *swim = world->members[event->to].swim;
    struct swim *sender = world->members[event->from].swim;
    uint64_t from_id = world_id(event->from);
    struct slice bytes = slice_from(event->bytes, event->len);
    bool wanted =
        event->kind != EVENT_KIND_LINK || (event->link == SWIM_LINK_UP) == (sender != nullptr);
    if (swim == nullptr || !wanted) {
        return;
    }
    switch (event->kind) {
    case EVENT_KIND_PACKET:
        swim_receive(swim, from_id, bytes, world->now_ns);
        break;
    case EVENT_KIND_TABLE:
    case EVENT_KIND_TABLE_REPLY:
        swim_read_table(swim, from_id, bytes, world->now_ns);
        if (event->kind == EVENT_KIND_TABLE && sender != nullptr) {
            post_table(world, EVENT_KIND_TABLE_REPLY, event->to, event->from);
        }
        break;
    case EVENT_KIND_LINK:
        swim_link(swim, from_id, event->link);
        break;
    }
    carry_out(world, event->to);
}

static void carry_out(struct world *world, uint32_t idx)
{
    struct world_member *member = &world->members[idx];
    struct swim_effect effect;
    uint32_t packets = 0;
    while (swim_next_effect(member->swim, world->now_ns, &effect)) {
        uint32_t to = idx_of(effect.member->id);
        if (effect.kind == SWIM_EFFECT_KIND_SEND) {
            packets++;
            send(world, idx, &effect);
        } else if (effect.kind == SWIM_EFFECT_KIND_CHANGED) {
            note_change(world, idx, effect.member);
            if (world->links && effect.member->link == SWIM_LINK_NONE &&
                world->members[to].swim != nullptr) {
                swim_link(member->swim, effect.member->id, SWIM_LINK_UP);
            }
        } else if (world->members[to].swim != nullptr &&
                   (world->cut == nullptr || !world->cut(world, idx, to))) {
            post_table(world, EVENT_KIND_TABLE, idx, to);
        }
    }
    world->queue_max = packets > world->queue_max ? packets : world->queue_max;
    if (heap_contains(&member->timer)) {
        heap_remove(&world->timers, &member->timer);
    }
    member->timer_ns = swim_next_timer_ns(member->swim);
    heap_insert(&world->timers, &member->timer);
}

static void send(struct world *world, uint32_t from, const struct swim_effect *effect)
{
    uint32_t to = idx_of(effect->member->id);
    world->members[from].sent_len += effect->bytes.len + SEAL_LEN;
    bool lost = rng_chance(&world->rng, world->loss_per_mille) ||
                rng_chance(&world->rng, world->members[from].loss_per_mille) ||
                rng_chance(&world->rng, world->members[to].loss_per_mille);
    if (!lost && (world->cut == nullptr || !world->cut(world, from, to))) {
        post(world, (struct event){.kind = EVENT_KIND_PACKET, .from = from, .to = to},
             effect->bytes, 100000 + rng_below(&world->rng, PACKET_NS_MAX));
    }
}

static bool is_healthy(const struct world_member *member)
{
    return member->loss_per_mille == 0 && !member->sick;
}

/* What a member that hears badly thinks, and what others think of it, is no mistake. */
static void note_change(struct world *world, uint32_t by, const struct swim_member *member)
{
    uint32_t of = idx_of(member->id);
    if (is_healthy(&world->members[by]) && is_healthy(&world->members[of]) &&
        member->state == MEMBER_STATE_DEAD && world->members[of].swim != nullptr) {
        world->deaths_false++;
    }
}
