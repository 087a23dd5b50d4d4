/* A remote client's channel, and the old one that it has yet to close (docs/protocol.md, 3.1).
 *
 * At most one channel waits for its close. If the current one is spoiled meanwhile, it stays in use
 * for renewals, and is replaced when that close is done. So the state stays bounded however long
 * the cluster is down. The module is not thread-safe. */
#ifndef CLIENT_RPC_CHANNEL_STATE_H_
#define CLIENT_RPC_CHANNEL_STATE_H_

#include "fsm/types.h"

/* A zeroed struct has no channel yet. */
struct channel_state {
    struct client_channel current; /* its id is 0 until a write needs one */
    struct client_channel closing; /* its id is 0 if there is nothing to close */
    bool spoiled;                  /* `current` is to be closed after `closing` */
    uint64_t clock_ms;             /* the cluster clock of the latest reply */
};

/* Returns the channel for a write, and draws it if there is none. */
struct client_channel channel_state_use(struct channel_state *state);

/* Records that a write of the channel `id` may still be under way, or that the cluster has refused
 * that channel. */
void channel_state_spoil(struct channel_state *state, uint64_t id);

/* Records that the cluster has closed the channel `id`. */
void channel_state_note_closed(struct channel_state *state, uint64_t id);

#endif
