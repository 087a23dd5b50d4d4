/* Diagnoses a cluster from one node's `status` reply: what is wrong, and what to do about it.
 *
 * `tenure doctor`, `tenure status` and the dashboard all use this module, so they never
 * disagree. */
#ifndef CLIENT_FINDINGS_FINDINGS_H_
#define CLIENT_FINDINGS_FINDINGS_H_

#include "client/tenure.h"

struct finding {
    const char *name;
    bool problem; /* true for a problem; false for a note, which is only information */
    const char *what;
    const char *advice;
    const struct tenure_field *shown; /* a status field to show with the finding; may be NULL */
};

/* How bad a finding is, the worst first. */
enum finding_severity {
    FINDING_SEVERITY_OUTAGE, /* calls through this node fail, or a key may have two holders */
    FINDING_SEVERITY_FAULT,  /* of a node, a disk or the network */
    FINDING_SEVERITY_CLIENT, /* only some commands of some clients fail */
    FINDING_SEVERITY_NOTE,
};

enum finding_severity finding_severity(const struct finding *finding);

/* Receives one finding: a problem or a note derived from a node's status. The finding and its
 * strings are valid only during the callback. */
typedef void (*finding_cb)(void *ctx, const struct finding *finding);

/* Diagnoses a node from the fields of its reply to `status`. Calls `cb`, unless it is NULL, for
 * each finding, the worst first. Returns the number of problems. */
unsigned findings_examine(const struct tenure_reply *status, finding_cb cb, void *ctx);

#endif
