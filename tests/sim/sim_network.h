/* The network of the simulator: one connection per pair of nodes that lives and dies as those of
 * node/net/link/links do, and ways between them that can be cut, slow or crowded, each direction
 * for itself.
 *
 * What a node writes arrives in order while its connection lives. Written into a cut it waits, as
 * TCP sends it again, and comes in one go when the cut ends. A node that hears nothing of a peer is
 * told, and gives the connection up, by its own timeouts; both ends then look for each other
 * until a new one can be made. The death of a process is seen at once, unless the way is cut. On a
 * crowded way some frames come once more, never before the first time.
 *
 * Connections are made where one of the two knows the other's address, and where they are sealed
 * (sim_tls.h) only between nodes that believe each other. Datagrams get lost on ways
 * that are cut or crowded, come twice, and overtake each other. */
#ifndef TESTS_SIM_SIM_NETWORK_H_
#define TESTS_SIM_SIM_NETWORK_H_

#include <stdint.h>

#include "fsm/base/list.h"
#include "fsm/base/slice.h"
#include "node/net/transport.h"

#define SIM_NODES_MAX 8u

struct sim;
struct sim_node;

/* From one node to another. */
struct sim_way {
    unsigned cuts;          /* packets vanish while there is one */
    uint64_t delay_ns;      /* more than usual */
    unsigned refuses;       /* per mille of frames that find the queue full */
    unsigned doubles;       /* per mille of frames that come twice */
    uint64_t arrival_ns[2]; /* of the last frame, and of the last bulk one */
    struct list waiting;    /* struct sim_frame, written into a cut */
    bool deaf;              /* the receiver hears nothing */
    uint64_t heard_ns;      /* since when */
    bool silence_told;
    unsigned deaf_number; /* of this silence */
};

/* A newcomer's, whether it may become a member. */
struct sim_question {
    unsigned link;     /* over which it was asked; 0: no answer is awaited */
    unsigned starts;   /* of both nodes: a new process has asked nothing, or heard nothing */
    uint64_t until_ns; /* then it is asked again */
};

struct sim_network {
    struct sim_way ways[SIM_NODES_MAX][SIM_NODES_MAX];
    bool dialling[SIM_NODES_MAX][SIM_NODES_MAX]; /* of the lower number to the higher */
    struct sim_question questions[SIM_NODES_MAX][SIM_NODES_MAX]; /* of the first to the second */
    unsigned last_link;
    unsigned loses;   /* per mille of datagrams, also where all is well */
    unsigned repeats; /* likewise, of those that come twice */
};

enum sim_arrival_kind {
    SIM_ARRIVAL_FRAME,
    SIM_ARRIVAL_UP,
    SIM_ARRIVAL_DOWN,
    SIM_ARRIVAL_SILENT,
    SIM_ARRIVAL_HEARD,
    SIM_ARRIVAL_MET,      /* a node without a cluster has dialled a member */
    SIM_ARRIVAL_ASKED,    /* it asks to be let in, where that takes a certificate */
    SIM_ARRIVAL_ANSWERED, /* and hears */
    SIM_ARRIVAL_DATAGRAM, /* of gossip; like the one before without a connection */
};

struct sim_arrival {
    enum sim_arrival_kind kind;
    unsigned peer;
    unsigned link;
    enum frame_type type;
    uint8_t *bytes; /* taken */
    size_t len;
};

void sim_network_init(struct sim *sim);
void sim_network_deinit(struct sim *sim);

/* As struct transport's send. */
bool sim_network_send(struct sim_node *from, uint64_t peer_id, enum frame_type type, bool bulk,
                      struct slice payload);

/* Answer whoever has asked over that connection; nothing happens if it is gone. */
void sim_network_answer(struct sim_node *from, uint64_t link, struct slice payload);

/* A datagram, to whatever runs on that machine. */
void sim_network_throw(struct sim_node *from, unsigned to, struct slice datagram);

/* A node was started, ended, paused or resumed, or a way was cut or mended. */
void sim_network_changed(struct sim *sim);

/* The node was not running for a while: after a long pause its silences begin again. */
void sim_network_awake(struct sim_node *node);

/* The connection breaks, as by a reset; a new one follows. */
void sim_network_reset(struct sim *sim, unsigned a, unsigned b);

#endif
