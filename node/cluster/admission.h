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

/* As on_join of struct link_callbacks. Answers that link once, now or after the invitation's use is
 * committed. Only a node with a valid invitation is told who leads. */
void admission_on_join(struct admission *admission, uint64_t number, struct slice payload);

/* An ADMIT frame. A follower answers with the leader's address. */
void admission_on_admit(struct admission *admission, uint64_t peer_id, struct slice payload);

/* Drops pending JOIN requests without an answer; before the dispatcher is destroyed. */
void admission_abort(struct admission *admission);

#endif
