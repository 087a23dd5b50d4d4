/* Lets an emptied node learn that a cluster still counts it as a member.
 *
 * An empty node has no certificate, so the members that dial its address never complete a
 * handshake. Voters and standbys therefore put a *claim* into their first message: the id of their
 * cluster (claims_peer in links.h). A node that is claimed does not bootstrap. If it has a cluster
 * of its own already, both ends report that there are two.
 *
 * A recovery removes the lost nodes from the members. The recovered cluster goes on claiming them
 * until it has its full number of voters again, and for three days at most.
 *
 * Anyone can forge a claim. So a claim may delay a bootstrap or raise a warning, and must never
 * stop a cluster. */
#ifndef NODE_CLUSTER_FORMATION_MEMBER_CLAIMS_H_
#define NODE_CLUSTER_FORMATION_MEMBER_CLAIMS_H_

#include "fsm/base/units.h"
#include "node/cluster/base/roster.h"

/* How long a new node waits, before it bootstraps, for an existing cluster to dial it and claim it
 * as a member. Members dial at least once a second. */
#define MEMBER_CLAIMS_LISTEN_NS (2 * NS_PER_S)

/* How long a node remembers that an existing cluster claimed it as a member, and so does not
 * bootstrap. This covers a restart of the member that sent the claim. */
#define MEMBER_CLAIMS_VALID_NS (5 * NS_PER_S)

struct member_claims;

struct member_claims *member_claims_create(struct context *context, struct roster *roster);
void member_claims_destroy(struct member_claims *claims);

/* Returns true if this node, when it dials `peer_id`, should claim it as a member of this cluster,
 * which keeps an emptied node from bootstrapping. 0 stands for an address from --join or a join
 * token. This and the next two functions implement claims_peer, on_claimed and on_other_cluster of
 * struct link_callbacks. */
bool member_claims_covers(const struct member_claims *claims, uint64_t peer_id);
void member_claims_on_claimed(struct member_claims *claims,
                              const uint8_t cluster_id[CLUSTER_ID_LEN], const char *host);
void member_claims_on_other_cluster(struct member_claims *claims, const char *address);

/* If this node has no data but an existing cluster still counts it as a member, returns a message
 * that says why it must not bootstrap. Otherwise returns NULL. */
const char *member_claims_why_claimed(const struct member_claims *claims);

/* Returns true once the node has waited for MEMBER_CLAIMS_LISTEN_NS and no existing cluster claims
 * it as a member. Each call counts the time since the previous call, up to one second, so the
 * caller must call it repeatedly. */
bool member_claims_listen(struct member_claims *claims);

/* Returns a warning while this member sees signs of a second cluster, and NULL otherwise. */
const char *member_claims_conflict(const struct member_claims *claims);

#endif
