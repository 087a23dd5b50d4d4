/* A node among others: creates the modules of this folder, and passes each event to them in order.
 * This is the only wiring between them; the server and the simulator both run it.
 *
 * The owner calls, in this order: cluster_create(), cluster_check(), cluster_load(),
 * discovery_open(), cluster_open(), address_book_count_start(), cluster_attach(), cluster_start().
 * From any of these points on: cluster_abort(), cluster_close(), cluster_destroy(). */
#ifndef NODE_CLUSTER_CLUSTER_H_
#define NODE_CLUSTER_CLUSTER_H_

#include "node/cluster/admission.h"
#include "node/cluster/bootstrap.h"
#include "node/cluster/formation/formation.h"
#include "node/cluster/formation/rival_check.h"
#include "node/cluster/formation/succession.h"
#include "node/cluster/generation.h"
#include "node/cluster/rejoin.h"
#include "node/cluster/trust/trust_sync.h"
#include "node/cluster/twin_guard.h"

/* Owns the modules, from the lowest up; each calls only those listed before it. The owner may call
 * them, to report on them or to pass on an administrator's request. */
struct cluster {
    struct context *context;
    struct address_book *book;
    struct roster *roster;
    struct discovery *discovery;
    struct keyring *keyring;
    struct rotation *rotation;
    struct trust_sync *trust_sync;
    struct dns *dns;
    struct seeds *seeds;
    struct join *join;
    struct rejoin *rejoin;
    struct admission *admission;
    struct member_claims *claims;
    struct bootstrap *bootstrap;
    struct formation *formation; /* NULL without --bootstrap-expect, as is the next */
    struct rival_check *rival_check;
    struct succession *succession;
    struct generation *generation;
    struct twin_guard *twin_guard;
    unsigned parts_open; /* that cluster_close() waits for */
    void (*on_closed)(void *ctx);
    void *closed_ctx;
};

/* The context has its configuration, loop, log and tick. */
struct cluster *cluster_create(struct context *context);
void cluster_destroy(struct cluster *cluster);

/* What to open the links with. */
struct link_callbacks cluster_link_callbacks(struct cluster *cluster);

/* Reads the join token or the bootstrap secret, as join_check(). Writes nothing. */
NODISCARD enum status cluster_check(struct cluster *cluster, bool is_new, char *out_why,
                                    size_t why_len);

/* The replica is open, and so the data directory is locked: reads peers and membership. */
void cluster_load(struct cluster *cluster);

/* The links are open: reads the credentials and prepares to join. On failure, the name of the log
 * event and a sentence. */
NODISCARD enum status cluster_open(struct cluster *cluster, const char **out_event, char *out_why,
                                   size_t why_len);

/* The dispatcher exists: tells it what was loaded. */
void cluster_attach(struct cluster *cluster);

/* Dials peers and seeds, and schedules the first tick. */
void cluster_start(struct cluster *cluster);

/* The replica's view has changed. Also passes that on to the dispatcher. */
void cluster_on_view(struct cluster *cluster);

/* After each dispatch_turn(). */
void cluster_turn(struct cluster *cluster);

/* The context's tick has fired; schedules the next. Does nothing unless the node is running. */
void cluster_tick(struct cluster *cluster, uint64_t now_ns);

/* A sentence while this node sees a second cluster that may grant the same keys; else NULL. */
const char *cluster_conflict(const struct cluster *cluster);

/* Why this node grants nothing although Raft would allow it; else NULL. */
const char *cluster_why_fenced(const struct cluster *cluster);

/* The phase is CLOSING: ends pending requests, while their callers can still be answered. */
void cluster_abort(struct cluster *cluster);

/* Closes gossip and files, then calls `cb`, possibly before it returns. */
void cluster_close(struct cluster *cluster, void (*cb)(void *ctx), void *ctx);

#endif
