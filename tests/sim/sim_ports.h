/* A node's front ends, for writes of one key: its socket, its Redis port and HTTP.
 *
 * The product's hang_up.c and json_order.c decide the order of a write. This module stands in for
 * the code around them, and for the kernel. Each write has a connection of its own. The node's
 * kernel sees a request and a hang-up at once, even while the process is paused. */
#ifndef TESTS_SIM_SIM_PORTS_H_
#define TESTS_SIM_SIM_PORTS_H_

#include "tests/sim/sim.h"

enum sim_port { SIM_PORT_SOCKET, SIM_PORT_REDIS, SIM_PORT_HTTP, SIM_PORT_COUNT };

struct sim_connection;

/* The texts must last until the run ends. */
struct sim_write {
    enum sim_port port;
    enum proto_method method; /* at the Redis port a RENEW also sets a key that is absent */
    const char *key;
    const char *owner;
    uint32_t ttl_ms;
    uint64_t timeout_ms;
    bool has_index; /* only over HTTP */
    uint64_t index;
    /* Called once, unless the caller hangs up before. If the node dies, the status is UNKNOWN. */
    void (*on_reply)(void *ctx, const struct proto_reply *reply);
    /* The Redis port may have skipped its check of this write, as the manual allows. */
    void (*on_unchecked)(void *ctx);
    void *ctx;
};

void sim_ports_create(struct sim *sim);
void sim_ports_destroy(struct sim *sim);

/* The node must be running. The result is valid until the reply or the hang-up. */
struct sim_connection *sim_ports_send(struct sim_node *node, const struct sim_write *write);

/* The node goes on with the write, unless the connection is reset. */
void sim_ports_hang_up(struct sim_connection *connection, bool resets);

/* These do nothing in a run without ports. */
void sim_ports_before_turn(struct sim_node *node);
void sim_ports_after_turn(struct sim_node *node);
void sim_ports_node_died(struct sim_node *node);

#endif
