/* Remembers the leases that have ended lately, in 4 MiB. A tombstone cannot tell that: the next
 * grant removes it, and takeovers and Redis locks leave none. Releases have a ring of their own, so
 * that they displace no loss. */
#ifndef NODE_WHY_ENDS_H_
#define NODE_WHY_ENDS_H_

#include "fsm/codec/changes.h"
#include "node/why/answer.h"
#include "node/why/lease_log.h"

struct ends;

struct ends *ends_create(uint64_t now_ns);
void ends_destroy(struct ends *ends);

/* Records the ends among the changes of an entry, and logs them unless `log` is NULL. `changes` is
 * NULL if a snapshot has replaced entries, whose ends stay unknown. */
void ends_add(struct ends *ends, const struct changes *changes, struct lease_log *log,
              uint64_t now_ns);

/* Returns true if the lease with this token was released a moment ago. False if `ends` is NULL. */
bool ends_saw_release(const struct ends *ends, uint64_t token);

/* Returns true if a lease of this owner has expired after `since_ns`. False if `ends` is NULL. */
bool ends_saw_expiry(const struct ends *ends, struct slice ns, struct slice owner,
                     uint64_t since_ns);

/* Adds the last ends of the asked key and of permits on it, and how far back this node knows. */
void ends_report(const struct ends *ends, struct answer *answer);

#endif
