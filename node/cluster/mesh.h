/* Decides to which peers this node keeps a link.
 *
 * A node with a log links to every peer, since it may become the leader. A node without one links
 * only to the voters and standbys that the leader has announced, and learns from them which other
 * members are alive. So what it costs does not depend on how many others like it there are.
 *
 * Each node decides alone, and accepts every link that a peer dials. Only the end that dialled a
 * link closes it. Two nodes that disagree about their roles therefore keep their link, and neither
 * dials again and again.
 *
 * A node without a log that reaches no voter or standby searches for one: it dials a few of its
 * other peers, and one more each second. Usually a voter dials it first. */
#ifndef NODE_CLUSTER_MESH_H_
#define NODE_CLUSTER_MESH_H_

#include "node/cluster/base/discovery.h"

struct mesh;

struct mesh *mesh_create(struct context *context, struct address_book *book, struct roster *roster,
                         struct discovery *discovery);
void mesh_destroy(struct mesh *mesh);

/* Makes the next mesh_turn() decide again. Call it when peers, roles or links have changed. */
void mesh_invalidate(struct mesh *mesh);

/* Passes the decisions to the links, gossip and the replica. Called at the end of each iteration of
 * the event loop. */
void mesh_turn(struct mesh *mesh);

#endif
