/* Synchronizes the members' credentials, with TRUST_ASK and TRUST frames. This module decides from
 * which peers to accept credentials and which peers get the CA's key; the keyring holds the
 * state. */
#ifndef NODE_CLUSTER_TRUST_TRUST_SYNC_H_
#define NODE_CLUSTER_TRUST_TRUST_SYNC_H_

#include "node/cluster/trust/rotation.h"

struct trust_sync;

struct trust_sync *trust_sync_create(struct context *context, struct roster *roster,
                                     struct keyring *keyring, struct rotation *rotation);
void trust_sync_destroy(struct trust_sync *trust_sync);

/* Called on each tick. Runs keyring_tick(); then a follower asks the leader for newer credentials,
 * and a leader continues a rotation. */
void trust_sync_tick(struct trust_sync *trust_sync);

/* Handles a TRUST_ASK frame, in which a peer asks for newer credentials; the next function handles
 * the TRUST frame that carries them. Both ignore a frame that is malformed or whose sender has no
 * right to send it. */
void trust_sync_on_ask(struct trust_sync *trust_sync, uint64_t peer_id, struct slice payload);
void trust_sync_on_trust(struct trust_sync *trust_sync, uint64_t peer_id, struct slice payload);

#endif
