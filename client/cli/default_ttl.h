/* Renewals without --ttl: each lease gets the default TTL, or its own if that is longer.
 *
 * The protocol has one TTL for each request, and no way to say "keep it". So the leases are read
 * first, and then renewed with one request for each TTL, all within the command's deadline. If the
 * owner changes a TTL between the two steps, the TTL that was read wins. */
#ifndef CLIENT_CLI_DEFAULT_TTL_H_
#define CLIENT_CLI_DEFAULT_TTL_H_

#include "client/cli/cli.h"

struct renewal;

/* Renews the keys of `ask`, each with its own TTL. `verb` is tenure_renew or tenure_heartbeat.
 * Returns NULL if reading the leases or the first renewal fails. If a later renewal fails, the
 * remaining keys get the outcome UNAVAILABLE or UNKNOWN. */
struct renewal *renew_by_own_ttls(const struct cli *cli, lease_verb verb,
                                  const struct tenure_permit_call *ask,
                                  struct tenure_failure *out_failure);

/* Returns the result of renew_by_own_ttls() as one reply, with one outcome for each key in the
 * call's order. It is valid until the renewal is destroyed. */
const struct tenure_reply *renewal_reply(const struct renewal *renewal);

/* Frees the renewal and its reply. Does nothing if `renewal` is NULL. */
void renewal_destroy(struct renewal *renewal);

/* Like tenure_renew_all(), but each lease keeps its own TTL, or gets the default if that is longer.
 * Only a renew_all request returns the `set_version` that the caller needs, and it takes a single
 * TTL. So it is sent with the longest, and the other leases are then renewed with theirs. If that
 * second step fails, the error is UNKNOWN and those leases may keep the longest TTL. */
enum tenure_error renew_all_by_own_ttls(const struct cli *cli, const struct tenure_call *call,
                                        struct tenure_reply **out_reply,
                                        struct tenure_failure *out_failure);

#endif
