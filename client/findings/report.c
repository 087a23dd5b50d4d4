/* A status has about a hundred fields, so each lookup searches them all. */
#include "client/findings/report.h"

#include <string.h>

enum finding_severity finding_severity(const struct finding *finding)
{
    static const char *const outages[] = {"no_writes",     "cut_off",      "no_cluster",
                                          "states_differ", "two_clusters", "bootstrap_waiting"};
    for (size_t i = 0; i < sizeof outages / sizeof outages[0]; i++) {
        if (strcmp(finding->name, outages[i]) == 0) {
            return FINDING_SEVERITY_OUTAGE;
        }
    }
    if (!finding->problem) {
        return FINDING_SEVERITY_NOTE;
    }
    return strncmp(finding->name, "redis_", strlen("redis_")) == 0 ? FINDING_SEVERITY_CLIENT
                                                                   : FINDING_SEVERITY_FAULT;
}

void findings_add(struct findings_report *report, const struct finding *finding)
{
    if (finding_severity(finding) != report->severity) {
        return;
    }
    report->problems += finding->problem ? 1 : 0;
    if (report->cb != nullptr) {
        report->cb(report->ctx, finding);
    }
}

const struct tenure_field *findings_field(const struct tenure_reply *status, const char *name)
{
    for (size_t i = 0; i < status->field_count; i++) {
        if (strcmp(status->fields[i].name, name) == 0) {
            return &status->fields[i];
        }
    }
    return nullptr;
}

uint64_t findings_number(const struct tenure_reply *status, const char *name)
{
    const struct tenure_field *field = findings_field(status, name);
    return field != nullptr ? field->number : 0;
}

const char *findings_text(const struct tenure_reply *status, const char *name)
{
    const struct tenure_field *field = findings_field(status, name);
    return field != nullptr && field->text != nullptr ? field->text : "";
}

bool findings_is_no(const struct tenure_reply *status, const char *name)
{
    const struct tenure_field *field = findings_field(status, name);
    return field != nullptr && field->is_flag && field->number == 0;
}
