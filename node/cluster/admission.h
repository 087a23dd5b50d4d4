/* The leader's side of joining: signs a certificate for a node with a valid invitation (JOIN), and
 * adds a linked peer to the configuration (ADMIT). join.c has the protocol. */
#ifndef NODE_CLUSTER_ADMISSION_H_
#define NODE_CLUSTER_ADMISSION_H_

#include "node/cluster/trust/rotation.h"

struct admission;

struct admission *admission_create(struct context *context, struct address_book *book,
                                   struct roster *roster, struct keyring *keyring,
                                   struct rotation *rotation);
void admission_destroy(struct admission *admission);

/* Handles a JOIN request, in which a node presents its join token and asks for a certificate.
 * `number` identifies the unauthenticated connection, which is answered once: immediately, or after
 * the use of the token is committed. Only a node with a valid token is told which node is the
 * leader. Implements on_join of struct link_callbacks. */
void admission_on_join(struct admission *admission, uint64_t number, struct slice payload);

/* Handles an ADMIT frame, in which a peer asks to become a member. The leader adds the peer to the
 * configuration; a follower answers with the leader's address. */
void admission_on_admit(struct admission *admission, uint64_t peer_id, struct slice payload);

/* Drops pending JOIN requests without an answer. Call it before the dispatcher is destroyed. */
void admission_abort(struct admission *admission);

#endif
