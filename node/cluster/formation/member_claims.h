/* Lets an emptied node learn that a cluster still counts it as a member.
 *
 * An empty node has no certificate, so the members that dial its address never complete a
 * handshake. Voters and standbys therefore put a *claim* into their first message: the id of their
 * cluster (claims_peer in links.h). A node that is claimed does not bootstrap. If it has a cluster
 * of its own already, both ends report that there are two.
 *
 * Anyone can forge a claim. So a claim may delay a bootstrap or raise a warning, and must never
 * stop a cluster. */
#ifndef NODE_CLUSTER_FORMATION_MEMBER_CLAIMS_H_
#define NODE_CLUSTER_FORMATION_MEMBER_CLAIMS_H_

#include "fsm/base/units.h"
#include "node/cluster/base/roster.h"

/* A new node listens this long before it bootstraps. Members dial at least once a second. */
#define MEMBER_CLAIMS_LISTEN_NS (2 * NS_PER_S)

/* A claim counts this long, which bridges a restart of the member that made it. */
#define MEMBER_CLAIMS_VALID_NS (5 * NS_PER_S)

struct member_claims;

struct member_claims *member_claims_create(struct context *context, struct roster *roster);
void member_claims_destroy(struct member_claims *claims);

/* As claims_peer, on_claimed and on_other_cluster of struct link_callbacks. */
bool member_claims_covers(const struct member_claims *claims, uint64_t peer_id);
void member_claims_on_claimed(struct member_claims *claims,
                              const uint8_t cluster_id[CLUSTER_ID_LEN], const char *host);
void member_claims_on_other_cluster(struct member_claims *claims, const char *address);

/* Why this empty node must not bootstrap, while another cluster claims it; else NULL. */
const char *member_claims_why_claimed(const struct member_claims *claims);

/* Counts the time since the last call as spent listening, and returns true once the node has
 * listened for long enough without a claim. The caller repeats it at least every few seconds. */
bool member_claims_listen(struct member_claims *claims);

/* A sentence while this member sees signs of a second cluster; else NULL. */
const char *member_claims_conflict(const struct member_claims *claims);

#endif
