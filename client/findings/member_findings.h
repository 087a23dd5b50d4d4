/* Findings about the members and the quorum: one for each cause, with the members' names.
 *
 * A dead voter is down, makes the cluster degraded, and may end its writes. That is one cause, so
 * it is reported once, under the name of its worst effect, with advice that works in that state. */
#ifndef CLIENT_FINDINGS_MEMBER_FINDINGS_H_
#define CLIENT_FINDINGS_MEMBER_FINDINGS_H_

#include "client/findings/report.h"

void member_findings_report(struct findings_report *report);

/* Returns true if a finding of member_findings_report(), or another warning, already covers the
 * node's own warning `name`, which should then not be reported. */
bool member_findings_replace_warning(const struct tenure_reply *status, const char *name);

#endif
