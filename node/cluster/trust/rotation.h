/* Replaces the gossip key or the CA while the cluster runs. Any member accepts the request and
 * passes it on (trust_sync.h); the leader takes the steps. */
#ifndef NODE_CLUSTER_TRUST_ROTATION_H_
#define NODE_CLUSTER_TRUST_ROTATION_H_

#include "node/cluster/trust/keyring.h"

enum rotation_kind {
    ROTATION_KIND_GOSSIP_KEY,
    ROTATION_KIND_CA,
};
#define ROTATION_KIND_COUNT 2u

struct rotation;

struct rotation *rotation_create(struct context *context, struct address_book *book,
                                 struct roster *roster, struct discovery *discovery,
                                 struct keyring *keyring);
void rotation_destroy(struct rotation *rotation);

/* An administrator's request. Calls `cb` once, after the last step, unless the status is not OK:
 * NO_TLS, OVERLOADED or HINDERED (the CA is being replaced already), each with *out_detail;
 * UNINITIALISED; CLOSING. */
enum status rotation_request(struct rotation *rotation, enum rotation_kind kind,
                             const char **out_detail, context_done_cb cb, void *call);

/* On the leader: a member has passed a request on. */
void rotation_receive_request(struct rotation *rotation, enum rotation_kind kind);

/* This node has a request whose first step it has not seen yet. */
bool rotation_is_requested(const struct rotation *rotation, enum rotation_kind kind);

/* This node has no unfinished request of either kind. */
bool rotation_is_idle(const struct rotation *rotation);

/* The wait for ephemeral members is not over, and nothing but a tick will end it. */
bool rotation_has_just_stepped(const struct rotation *rotation);

/* A node may just have got a certificate: the CA waits a while for it to become a member. */
void rotation_expect_joiner(struct rotation *rotation);

/* On the leader: takes the next step, if the members are ready for it. */
void rotation_step(struct rotation *rotation, const struct replica_view *view);

/* After each change of the credentials: completes the requests that are done. */
void rotation_on_trust_changed(struct rotation *rotation);

/* Completes pending requests with UNKNOWN; before rotation_destroy(). */
void rotation_abort(struct rotation *rotation);

#endif
