/* Hundreds of members of a gossip in one process and in virtual time, from one seed: packets that
 * are lost and late, peer links that break when a node dies, nodes that stop and start again. */
#ifndef TESTS_GOSSIP_GOSSIP_WORLD_H_
#define TESTS_GOSSIP_GOSSIP_WORLD_H_

#include "fsm/base/heap.h"
#include "fsm/base/rng.h"
#include "fsm/base/units.h"
#include "node/net/gossip/swim.h"

struct world_member {
    bool is_too_old;
    struct swim *swim; /* NULL while it is down */
    struct heap_node timer;
    uint64_t timer_ns;
    uint64_t starts;
    uint64_t down_ns;        /* since when it is down */
    unsigned loss_per_mille; /* of packets from it, and of those to it */
    bool sick;               /* in another way, so that its view of others and theirs of it err */
    uint64_t sent_len;       /* bytes, with what sealing, UDP and IP add */
    uint64_t table_len;
};

struct world {
    struct rng rng;
    uint64_t now_ns;
    struct world_member *members;
    uint32_t count;
    unsigned loss_per_mille;
    bool links;    /* every two living members have one */
    bool no_peers; /* who starts from now on knows nobody */
    bool (*cut)(const struct world *world, uint32_t from, uint32_t to); /* NULL: none */
    struct heap timers;
    struct heap events;
    uint64_t event_last;
    uint64_t deaths_false; /* of healthy members, by healthy ones */
    uint32_t queue_max;    /* packets that one member had to send at a time */
};

void world_init(struct world *world, uint32_t count, uint64_t seed);
void world_deinit(struct world *world);

uint64_t world_id(uint32_t idx);

/* A new life; it knows all others by their addresses, as from its peers file. */
void world_start(struct world *world, uint32_t idx);
void world_stop(struct world *world, uint32_t idx);

void world_run(struct world *world, uint64_t duration_ns);

/* What one member thinks of another; DEAD where it does not know it. */
enum member_state world_view(const struct world *world, uint32_t from, uint32_t of);

/* True when each living member thinks that of each other living one. */
bool world_all_alive(const struct world *world);

#endif
