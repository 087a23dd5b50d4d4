/* Claims the marker of a teardown so that no other teardown shares it, also under the same owner.
 *
 * The cluster grants `claim` destroy of one's own marker. So each teardown draws a nonce and sends
 * it as the identity of its claim: on the marker of another teardown the cluster answers MISMATCH
 * and changes nothing, and a claim that is repeated after a lost answer finds its own. A lease that
 * has an identity already refuses the nonce and names its token. It is then claimed with that token
 * as the guard, which succeeds once, since the marker draws a new one. */
#ifndef CLIENT_KEEPER_TEARDOWN_CLAIM_H_
#define CLIENT_KEEPER_TEARDOWN_CLAIM_H_

#include "client/tenure.h"

/* As tenure_claim with `destroy` for the call's one item. Where an answer is lost it asks again
 * until the deadline. The outcome is TEARDOWN where another teardown of this owner has the marker.
 * `out_failure` must not be NULL. */
enum tenure_error teardown_claim(struct tenure_client *client, const struct tenure_call *call,
                                 struct tenure_reply **out_reply,
                                 struct tenure_failure *out_failure);

#endif
