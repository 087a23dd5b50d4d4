/* Whole nodes driven by hand, which are the simulator's without its clients, and calls to them of
 * which the test bed keeps what outlives the reply. */
#ifndef TESTS_NODE_DISPATCH_DISPATCH_BED_H_
#define TESTS_NODE_DISPATCH_DISPATCH_BED_H_

#include "node/dispatch/dispatch.h"
#include "tests/sim/sim.h"

#define BED_SPARE     3u /* the fourth node of four */
#define BED_SHOWN_MAX 8u

struct bed_shown {
    char key[16];
    char owner[16];
};

/* One call, and what of its reply outlives it. */
struct bed_call {
    struct dispatch_call dispatch;
    struct proto_request asked;
    struct key_item item; /* its key, where it has just one */
    struct sim_node *node;
    bool keep;        /* the test delivers it */
    uint64_t cost_ns; /* how long answering takes by the node's own clock */
    unsigned replies;
    uint64_t replied_ns;
    enum status status;
    char detail[256];
    enum outcome_kind outcome;
    enum outcome_kind last_outcome;
    uint32_t outcome_count;
    uint32_t renewed; /* outcomes RENEWED */
    uint64_t token;
    uint64_t count;
    uint64_t waited_ms;
    bool stale;
    bool more;
    uint64_t clock_ms;
    uint64_t expiry_ms; /* of the first lease */
    uint32_t lease_count;
    struct bed_shown shown[BED_SHOWN_MAX];
};

int bed_set_up(void **state);
int bed_tear_down(void **state);

/* Time passes, and the simulator finds nothing wrong. */
void bed_run(struct sim *sim, uint64_t ms);

/* Who serves in the highest term, or NULL; and a voter that does not. */
struct sim_node *bed_leader(struct sim *sim);
struct sim_node *bed_follower(struct sim *sim);

/* The two voters beside this one are paused. If it leads, what it closes stays under way, and what
 * comes next waits for that. */
void bed_hold_up(struct sim *sim, const struct sim_node *but);
void bed_let_go(struct sim *sim);

/* A call on one key, not submitted yet; for 60 s where its method has a TTL. `owner` is NULL where
 * it has none. */
struct bed_call bed_call_of(enum proto_method method, const char *key, const char *owner);

/* What the node says to a call: accepted or not. */
enum status bed_try(struct bed_call *call, struct sim_node *node, uint64_t deadline_ms);

/* It is accepted, and not answered before this returns. */
void bed_submit(struct bed_call *call, struct sim_node *node, uint64_t deadline_ms);

/* Runs until it is answered, once. */
void bed_finish(struct bed_call *call);

/* All of that, within 5 s. */
struct bed_call bed_ask(struct sim_node *node, enum proto_method method, const char *key,
                        const char *owner);

#endif
