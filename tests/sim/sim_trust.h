/* The people who look after a cluster that speaks TLS. They have invitations made, put the join
 * token where every new node looks for it, and want other keys now and then. */
#ifndef TESTS_SIM_SIM_TRUST_H_
#define TESTS_SIM_SIM_TRUST_H_

#include "fsm/base/slice.h"

struct sim;
struct sim_node;

void sim_trust_create(struct sim *sim);
void sim_trust_destroy(struct sim *sim);

/* Now and then: have made what is missing. */
void sim_trust_look(struct sim *sim);

/* What is in the file with the token; empty: it is not there. */
struct slice sim_trust_token(const struct sim *sim);

/* The date has changed, so the invitation may have expired: the next look has another one made. */
void sim_trust_drop_token(struct sim *sim);

/* A newcomer has met a member that its token does not vouch for: it takes another one. */
void sim_trust_doubt(struct sim_node *newcomer);

/* A handshake of the two has failed. A node that was removed before the authority changed can't be
 * told so, since it believes nobody: people do what its log says, and empty its directory. For a
 * member, or a newcomer that never was one, they do nothing: to shut those out is a fault. The
 * exception is a node that is no member and whose certificate is out of date, or whose join token
 * ended before the CA changed. */
void sim_trust_refused(struct sim_node *node, const struct sim_node *by);

/* Somebody there wants another gossip key, or another authority. False: it can't be asked. */
bool sim_trust_rotate(struct sim_node *node);

/* All nodes are about to be switched off, for days where no certificate ends meanwhile: invitations
 * do. */
void sim_trust_sleep(struct sim *sim);

/* True when no key is being changed any more and all nodes are linked by the same ones. Members
 * that are gone for good hold up another authority, and are removed for that. */
bool sim_trust_settled(struct sim *sim);

/* Then: whoever shows a certificate of an authority that counts no more, or never did, is not let
 * in anywhere. */
void sim_trust_check(struct sim *sim);

/* Its process ends. */
void sim_trust_died(struct sim_node *node);

#endif
