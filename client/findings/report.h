/* What the rules in this directory share: the status that they read, and where findings go. */
#ifndef CLIENT_FINDINGS_REPORT_H_
#define CLIENT_FINDINGS_REPORT_H_

#include "client/findings/findings.h"

struct findings_report {
    const struct tenure_reply *status;
    finding_cb cb; /* receives each finding; may be NULL */
    void *ctx;
    enum finding_severity severity; /* findings of another severity are left out */
    /* The number of problems reported so far. Findings that are only informational do not count. */
    unsigned problems;
};

void findings_add(struct findings_report *report, const struct finding *finding);

/* These four functions look up a field of the status by name. If it is absent, findings_field()
 * returns NULL, findings_number() 0 and findings_text() "". findings_is_no() returns true only for
 * a boolean field whose value is false. */
const struct tenure_field *findings_field(const struct tenure_reply *status, const char *name);
uint64_t findings_number(const struct tenure_reply *status, const char *name);
const char *findings_text(const struct tenure_reply *status, const char *name);
bool findings_is_no(const struct tenure_reply *status, const char *name);

#endif
