/* Shows in a cluster's identity which node its recovery was made on, and from which generation.
 *
 * A recovery draws the new `generation_random`, and every node of the new generation names that
 * number in its handshakes. So its upper bits carry a hash of each of the two. Releases before
 * 0.8.0 draw all bits at random. Pure. */
#ifndef FSM_CODEC_LINEAGE_H_
#define FSM_CODEC_LINEAGE_H_

#include "fsm/codec/types.h"

/* Returns the identity that a recovery of `parent` on this node makes. If the node `is_alone`, and
 * has made `parent` by a recovery too, the result counts as a child of the generation before. */
struct cluster_identity lineage_recover(const struct cluster_identity *parent, uint64_t node_id,
                                        bool is_alone, uint64_t random);

/* Each of these is also true by chance, once in a million. */
bool lineage_is_child(const struct cluster_identity *child, const struct cluster_identity *parent);
bool lineage_is_made_on(const struct cluster_identity *child, uint64_t node_id);

#endif
