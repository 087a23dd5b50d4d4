/* What a keeper promises to its program. This module records what the program has asked for and
 * what it was told, and ends the process with exit code 1 at the first promise that is broken. */
#ifndef TESTS_SIM_KEEPER_PROMISES_H_
#define TESTS_SIM_KEEPER_PROMISES_H_

#include "client/lease/lease_set.h"
#include "tests/sim/keeper/service.h"

/* What the program knows of one key. */
struct knowledge {
    bool is_wanted;    /* it was granted the key, and has not released or dropped it since */
    bool is_relied_on; /* and the last that it learned was not a loss */
    uint64_t token;    /* the largest that it has seen */
    /* Its token when it last let go. A grant with a smaller one has been released with it. */
    uint64_t released_token;
};

struct promises {
    const struct history *history;
    const struct service *service;
    const struct lease_set *lease_set;
    struct knowledge keys[HISTORY_KEYS];
};

void promises_require(const struct promises *promises, bool is_kept, unsigned key,
                      const char *otherwise);

void promises_on_grant(struct promises *promises, unsigned key, uint64_t token);

/* The program's release has ended, in any way, or it has dropped or torn down the lease. */
void promises_on_let_go(struct promises *promises, unsigned key);

/* No healthy lease is lost. */
void promises_on_event(struct promises *promises, const struct lease_set_event *event);

/* Only a lease that the program wants is renewed. */
void promises_on_renewal(const struct promises *promises, unsigned key);

/* At any time: the keeper believes no longer than the table grants, short of a take, purge or
 * restore, and each loss has been reported or is about to be. */
void promises_check(const struct promises *promises);

/* After two TTLs without a fault: the table has exactly the leases that the program relies on. */
void promises_check_at_rest(const struct promises *promises);

#endif
