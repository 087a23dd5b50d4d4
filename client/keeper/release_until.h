/* The release of a lease that no keeper's call covers: a teardown marker's, or a lock's. */
#ifndef CLIENT_KEEPER_RELEASE_UNTIL_H_
#define CLIENT_KEEPER_RELEASE_UNTIL_H_

#include "client/tenure.h"

/* Sends the release of one key, whose item names its token, and repeats it until `end_ns` while its
 * reply is lost. Once an attempt has ended UNKNOWN, a later error is reported as UNKNOWN too. So is
 * the outcome of a later refusal, which that attempt may have caused. `out_failure` must not be
 * NULL. */
enum tenure_error release_until(struct tenure_client *client, const struct tenure_call *given,
                                uint64_t end_ns, struct tenure_reply **out_reply,
                                struct tenure_failure *out_failure);

#endif
