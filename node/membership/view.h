/* What this node knows at this moment: the time, its replica's state, who leads, and where requests
 * go. The modules of membership/ and dispatch/ all decide from this one copy.
 *
 * The copy of the replica's state is a cache. The replica's callbacks only invalidate it; a module
 * that needs it current calls view_sync(). Several modules react to a change, so the owner does the
 * refresh: view_load_replica(), then view_update_route(). */
#ifndef NODE_MEMBERSHIP_VIEW_H_
#define NODE_MEMBERSHIP_VIEW_H_

#include "node/net/outbox.h"
#include "node/router/leadership.h"
#include "raft/replica/replica.h"

struct view;

struct view_config {
    struct replica *replica; /* borrowed, like the outbox */
    struct outbox *outbox;
    uint64_t (*clock_ns)(void *ctx);
    void *clock_ctx;
    void (*refresh)(void *ctx);
    void *refresh_ctx;
};

/* A new view is stale. */
struct view *view_create(const struct view_config *config);
void view_destroy(struct view *view);

/* The latest time that was passed in; it never goes back. Deadlines and timers use this. */
void view_advance(struct view *view, uint64_t now_ns);
uint64_t view_now_ns(const struct view *view);

/* Reads the clock, to measure how long work takes within a turn. */
uint64_t view_clock_ns(const struct view *view);

void view_invalidate(struct view *view);

/* Calls `refresh` if the view is stale. */
void view_sync(struct view *view);

/* For `refresh`. A spare, or a node whose state is not consistent, answers no read from its own
 * table. view_update_route() returns true if the leader or its term has changed. */
void view_load_replica(struct view *view, bool spare);
bool view_update_route(struct view *view, bool consistent);

/* As of the last refresh. The pointers stay valid, and the next refresh changes their contents. */
const struct replica_view *view_replica(const struct view *view);
const struct route *view_route(const struct view *view);

/* Events and questions as in leadership.h. */
struct leadership *view_leadership(struct view *view);

/* The newest format that all voters and standbys understand; 0: one has not reported yet. */
void view_set_format(struct view *view, uint32_t format);
uint32_t view_format(const struct view *view);

/* Borrows `swim` until the next call; NULL: there is no gossip. */
struct swim;
void view_set_gossip(struct view *view, const struct swim *swim);

/* The newest format that this node accepts in a command: view_format() or the format that the state
 * has reached, whichever is newer. On a node without the log, the newest that the leader knows. */
uint32_t view_command_format(const struct view *view);

/* Sends the peer a LEADER frame, unless no leader is known or the peer is the leader. */
void view_send_leader(struct view *view, uint64_t peer_id);

/* replica_transfer(). If that accepts, the view is invalidated now and when the transfer ends. */
NODISCARD enum status view_transfer_leadership(struct view *view, uint64_t target_id);

/* The role of a node among these members; NONE if it is not one of them. */
enum role view_role_of(const struct replica_member *members, unsigned count, uint64_t id);

#endif
