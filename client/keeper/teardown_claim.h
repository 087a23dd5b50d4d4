/* Claims a teardown marker so that no other teardown shares it, even under the same owner name.
 *
 * The cluster grants a claim with `destroy` on the owner's own marker. So each teardown draws a
 * nonce and sends it as the claim's identity. On another teardown's marker the cluster then answers
 * MISMATCH and changes nothing, while a claim that is repeated after a lost reply matches its own
 * marker. A lease that already has an identity also refuses the nonce, and the refusal names its
 * token. The claim is then repeated with that token as `if_token`, which succeeds for one caller
 * only, because the marker gets a new token. A client that sends no identity is not excluded. */
#ifndef CLIENT_KEEPER_TEARDOWN_CLAIM_H_
#define CLIENT_KEEPER_TEARDOWN_CLAIM_H_

#include "client/tenure.h"

/* Like tenure_claim() with `destroy`, for the call's single key. Repeats the claim until the
 * deadline if a reply is lost. The outcome is TEARDOWN if another teardown of this owner holds the
 * marker. `out_failure` must not be NULL. */
enum tenure_error teardown_claim(struct tenure_client *client, const struct tenure_call *call,
                                 struct tenure_reply **out_reply,
                                 struct tenure_failure *out_failure);

#endif
