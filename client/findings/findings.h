/* What is wrong with a cluster, and what to do about it, judged from the `status` of one node.
 *
 * `tenure doctor`, `tenure status` and the dashboard all ask here, so they never disagree. */
#ifndef CLIENT_FINDINGS_FINDINGS_H_
#define CLIENT_FINDINGS_FINDINGS_H_

#include "client/tenure.h"

struct finding {
    const char *name;
    bool problem; /* or a note: nothing is wrong */
    const char *what;
    const char *advice;
    const struct tenure_field *shown; /* the value that says more; may be NULL */
};

/* The finding and its texts are valid during the call. */
typedef void (*finding_cb)(void *ctx, const struct finding *finding);

/* Calls `cb`, unless it is NULL, for each finding in a reply to `status`, of which only the fields
 * are read. Returns the number of problems; notes do not count. */
unsigned findings_examine(const struct tenure_reply *status, finding_cb cb, void *ctx);

#endif
