/* What was found in files, told on standard output: a line for each value, or one JSON object.
 *
 * For modes of tenured that end by themselves. Texts are shown as printable ASCII. */
#ifndef NODE_SERVER_OFFLINE_REPORT_H_
#define NODE_SERVER_OFFLINE_REPORT_H_

#include "fsm/base/status.h"
#include "node/api/fields.h"

struct offline_report {
    bool json;
    struct fields fields;
    struct fields nodes; /* rows of two: an id, and an address that may be empty */
    const char *nodes_name;
};

void offline_report_init(struct offline_report *report, bool json);
void offline_report_deinit(struct offline_report *report);

/* False where standard output did not take it. */
NODISCARD bool offline_report_print(const struct offline_report *report);

/* The reason on standard error and, for who reads JSON, an object with `error`. */
NODISCARD bool offline_report_refuse(bool json, enum status status, const char *why);

#endif
