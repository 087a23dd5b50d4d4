/* Keeps the members' credentials in step, with TRUST_ASK and TRUST frames. It decides whose word
 * counts and who may have the CA's key; the keyring holds the state. */
#ifndef NODE_CLUSTER_TRUST_TRUST_SYNC_H_
#define NODE_CLUSTER_TRUST_TRUST_SYNC_H_

#include "node/cluster/trust/rotation.h"

struct trust_sync;

struct trust_sync *trust_sync_create(struct context *context, struct roster *roster,
                                     struct keyring *keyring, struct rotation *rotation);
void trust_sync_destroy(struct trust_sync *trust_sync);

/* With each tick: ticks the keyring; then a follower asks the leader for what is new, and a leader
 * continues a rotation. */
void trust_sync_tick(struct trust_sync *trust_sync);

/* The two frames. One that is malformed, or from a peer without the right to send it, is ignored.
 */
void trust_sync_on_ask(struct trust_sync *trust_sync, uint64_t peer_id, struct slice payload);
void trust_sync_on_trust(struct trust_sync *trust_sync, uint64_t peer_id, struct slice payload);

#endif
