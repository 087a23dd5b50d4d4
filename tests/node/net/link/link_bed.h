/* A few nodes' links in one loop, on loopback and ports that the system chooses, with what each was
 * told; and a raw socket that can say anything to one of them. */
#ifndef TESTS_NODE_NET_LINK_LINK_BED_H_
#define TESTS_NODE_NET_LINK_LINK_BED_H_

#include "node/net/link/link_frame.h"
#include "node/net/link/links.h"
#include "raft/timing/timeouts.h"
#include "tests/node/drive.h"
#include "tests/node/net/tls/tls_people.h"

#define BED_NODES 4u
#define BED_PEERS 32u /* ids are below this */
#define BED_STRANGER 20u /* the id that a raw socket greets with */

struct link_bed;

struct bed_node {
    struct link_bed *bed;
    struct links *links;
    uint64_t id;
    unsigned up[BED_PEERS];
    unsigned down[BED_PEERS];
    unsigned overdue[BED_PEERS];
    unsigned silent[BED_PEERS];
    unsigned heard[BED_PEERS];
    unsigned frames;
    size_t frame_bytes;
    enum frame_type last_type;
    unsigned query_at; /* the how-manieth frame the last one was that is not bulk */
    uint64_t last_sequence; /* first eight bytes of the last frame */
    bool out_of_order;
    unsigned refused;
    bool refused_dialled; /* the last of them */
    char why[512];
    char refused_address[128];
    unsigned generations; /* others of the same cluster that were met */
    uint64_t generation_met;
    unsigned met;
    struct cluster_identity met_identity;
    uint64_t met_id;
    char met_address[128];
    bool take_over; /* in on_cluster_met: become a member with id `id` */
    unsigned asked; /* JOINs of strangers */
    uint64_t guest;
    char question[64];
    unsigned answered; /* our own JOIN */
    char answer[64];
    unsigned twins; /* on_twin */
    uint64_t twin_id;
    unsigned yields;
    bool closed;
};

struct link_bed {
    struct loop *loop;
    struct timeouts *timeouts;
    bool sealed; /* nodes start with TLS, and certificates of `authority` */
    struct papers authority;
    struct bed_node nodes[BED_NODES];
};

extern const struct cluster_identity bed_identity;
extern const struct cluster_identity bed_foreign;

void bed_open(struct link_bed *bed);

/* The same with TLS. */
void bed_open_sealed(struct link_bed *bed);
void bed_close(struct link_bed *bed);

/* Defines a test that finds a bed in `state`, and runs twice: in plaintext and with TLS. */
#define LINK_UNIT_ALSO_TLS(name)                                                                   \
    static void name(void **state);                                                                \
    UNIT_WITH(name##_sealed, bed_set_up_sealed, bed_tear_down)                                     \
    {                                                                                              \
        name(state);                                                                               \
    }                                                                                              \
    UNIT_WITH(name, bed_set_up, bed_tear_down)

int bed_set_up(void **state);
int bed_set_up_sealed(void **state);
int bed_tear_down(void **state);

/* Start node `idx` under that id; identity NULL: in no cluster. */
struct bed_node *bed_start(struct link_bed *bed, unsigned idx, uint64_t id,
                           const struct cluster_identity *identity);
void bed_stop(struct bed_node *node);

/* Nodes 1 and 2 of one cluster, linked: the first of `nodes`, which is returned, and the second. */
struct bed_node *bed_start_pair(struct link_bed *bed);

struct link_stats bed_stats(const struct bed_node *node);

/* For drive(): this node refused another, or was refused. */
bool bed_was_refused(void *node);

/* What a node proves itself with that has this id, signed at this time by that authority. */
struct tls *bed_tls(const struct papers *authority, uint64_t id, uint64_t made_s);
void bed_introduce(struct bed_node *node, const struct bed_node *peer);

/* Runs until both have exactly one link to each other that is up. */
bool bed_linked(struct bed_node *a, struct bed_node *b);

/* Send a frame with that sequence and length at least 8. */
bool bed_send(struct bed_node *from, const struct bed_node *to, bool bulk, uint64_t sequence,
              size_t len);

/* A blocking socket connected to the node; what it reads ends after a second of nothing. */
int bed_connect(const struct bed_node *node);

/* What node BED_STRANGER of the same cluster says first; and a socket that has said it, is up, and
 * does nothing more. */
struct link_hello bed_greeting(void);
int bed_greet(struct bed_node *node);

/* Write all, run the loop until the other end has closed: everything that it sent is in `out`. */
bool bed_say_until_closed(struct link_bed *bed, int fd, struct slice bytes, struct buf *out);

#endif
