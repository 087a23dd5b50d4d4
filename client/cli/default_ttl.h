/* Renewals without --ttl: each lease gets the default TTL, or its own if that is longer.
 *
 * The protocol has one TTL for each request, and no way to say "keep it". So the leases are read
 * first, and then renewed with one request for each TTL, all within the command's deadline. If the
 * owner changes a TTL between the two steps, the TTL that was read wins. */
#ifndef CLIENT_CLI_DEFAULT_TTL_H_
#define CLIENT_CLI_DEFAULT_TTL_H_

#include "client/cli/cli.h"

struct renewal;

/* Does `call` with `verb`, which is tenure_renew or tenure_heartbeat. NULL: the read or the first
 * request failed. If a later one fails, its keys have the outcome UNAVAILABLE or UNKNOWN. */
struct renewal *renew_by_own_ttls(const struct cli *cli, lease_verb verb,
                                  const struct tenure_call *call,
                                  struct tenure_failure *out_failure);

/* One outcome for each item of the call, in its order. Lives as long as the renewal. */
const struct tenure_reply *renewal_reply(const struct renewal *renewal);

/* NULL is harmless. */
void renewal_destroy(struct renewal *renewal);

/* As tenure_renew_all. That takes one TTL, and its reply is needed for the set version: it is sent
 * with the longest, and the other leases are then set back to theirs. If that fails the error is
 * UNKNOWN, and they may keep the longest. */
enum tenure_error renew_all_by_own_ttls(const struct cli *cli, const struct tenure_call *call,
                                        struct tenure_reply **out_reply,
                                        struct tenure_failure *out_failure);

#endif
