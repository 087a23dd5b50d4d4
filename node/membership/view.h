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
    struct replica *replica; /* borrowed, as is `outbox` */
    struct outbox *outbox;
    uint64_t (*clock_ns)(void *ctx);
    void *clock_ctx;
    void (*refresh)(void *ctx);
    void *refresh_ctx;
};

/* Creates a view. It starts out stale, so the first view_sync() calls `refresh`. */
struct view *view_create(const struct view_config *config);
void view_destroy(struct view *view);

/* view_advance() moves the view's time forward to `now_ns`, never back. view_now_ns() returns that
 * time, which all deadlines and timers use. */
void view_advance(struct view *view, uint64_t now_ns);
uint64_t view_now_ns(const struct view *view);

/* Reads the clock, to measure how long work takes within a turn. */
uint64_t view_clock_ns(const struct view *view);

void view_invalidate(struct view *view);

/* Calls `refresh` if the view is stale. */
void view_sync(struct view *view);

/* The `refresh` callback calls these two in order. view_load_replica() copies the replica's state.
 * view_update_route() recomputes where requests go, and returns true if the leader or its term has
 * changed. A node that is a `spare`, or is not `consistent`, answers no read from its own table. */
void view_load_replica(struct view *view, bool spare);
bool view_update_route(struct view *view, bool consistent);

/* These two return the replica's state and the route to the leader as of the last refresh. The
 * pointers stay valid, and the next refresh changes their contents. */
const struct replica_view *view_replica(const struct view *view);
const struct route *view_route(const struct view *view);

/* Returns the tracker of the leader and of this node's readiness. Callers use leadership.h on it
 * directly. */
struct leadership *view_leadership(struct view *view);

/* These two set and return the newest log format that all voters and standbys understand; 0 means
 * that one has not reported yet. */
void view_set_format(struct view *view, uint32_t format);
uint32_t view_format(const struct view *view);

/* view_set_gossip() sets the gossip state, which is borrowed until the next call; NULL means that
 * there is no gossip. */
struct swim;
void view_set_gossip(struct view *view, const struct swim *swim);

/* The newest format that this node accepts in a command: view_format() or the format that the state
 * has reached, whichever is newer. On a node without the log, the newest that the leader knows. */
uint32_t view_command_format(const struct view *view);

/* Sends the peer a LEADER frame, unless no leader is known or the peer is the leader. */
void view_send_leader(struct view *view, uint64_t peer_id);

/* Starts a leadership transfer to `target_id` with replica_transfer(), and returns its status. On
 * OK the view is invalidated now, and again when the transfer ends. */
NODISCARD enum status view_transfer_leadership(struct view *view, uint64_t target_id);

/* The role of a node among these members; NONE if it is not one of them. */
enum role view_role_of(const struct replica_member *members, unsigned count, uint64_t id);

#endif
