/* What the tests of a keeper's table share. */
#ifndef TESTS_CLIENT_LEASE_LEASE_SET_BED_H_
#define TESTS_CLIENT_LEASE_LEASE_SET_BED_H_

#include "client/lease/lease_set.h"

/* A batch that is gathered in one go; returns how many are in it. */
static inline unsigned gather_due(struct lease_set *keeping, uint64_t now_ns,
                                  struct lease_set_entry **out_kept, unsigned entries_max,
                                  bool *out_reestablish)
{
    struct lease_set_batch batch = {.entries = out_kept};
    unsigned count = lease_set_due(keeping, now_ns, entries_max, &batch);
    *out_reestablish = batch.reestablish;
    return count;
}

#endif
