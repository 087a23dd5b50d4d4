/* A `claim` or `acquire` by the command of a `hold` that has generated its owner.
 *
 * All calls of that command share the owner, so that they can renew and release what they have
 * claimed. The cluster grants an owner its own lease again, so `tenure claim KEY && job` would run
 * the job every time. Here such a claim is HELD instead, as it is outside `hold`. */
#ifndef CLIENT_CLI_HOLD_INHERITED_CLAIM_H_
#define CLIENT_CLI_HOLD_INHERITED_CLAIM_H_

#include "client/cli/cli.h"

/* `hold` exports an owner that it has generated in this variable too. */
#define GENERATED_OWNER_VARIABLE "TENURE_OWNER_GENERATED"

struct inherited_claim {
    struct tenure_outcome *outcomes; /* one for each key; they borrow from the two replies */
    struct tenure_reply *read;       /* the keys' leases before the claim */
    struct tenure_reply *reply;      /* NULL if no key was left to claim */
    bool is_own;                     /* true if the owner's own lease or ticket has refused a key */
};

/* Returns true if the command's owner is one that `hold` has generated, and the command does not
 * ask for a teardown marker, into which an owner may turn its own lease. */
bool inherited_claim_applies(const struct cli *cli);

/* Claims those keys of `ask` that the owner does not hold yet. A NULL `verb` means `acquire`.
 * Call inherited_claim_deinit() afterwards, even after an error. */
enum tenure_error inherited_claim_run(const struct cli *cli, lease_verb verb,
                                      struct tenure_permit_call ask,
                                      struct inherited_claim *out_claim,
                                      struct tenure_failure *out_failure);

void inherited_claim_deinit(struct inherited_claim *claim);

#endif
