/* Prints the result of an offline command (offline.h) on standard output: one line for each value,
 * or one JSON object. Strings are reduced to printable ASCII. */
#ifndef NODE_SERVER_OFFLINE_REPORT_H_
#define NODE_SERVER_OFFLINE_REPORT_H_

#include "fsm/base/status.h"
#include "node/api/fields.h"

struct offline_report {
    bool json;
    struct fields fields;
    /* Two fields for each other node: its id, and its address (may be empty). */
    struct fields nodes;
    const char *nodes_name;
    bool has_repairs; /* true if the command has repaired a file of the data directory */
};

void offline_report_init(struct offline_report *report, bool json);
void offline_report_deinit(struct offline_report *report);

/* Prints the report. Returns false if writing to standard output failed. */
[[nodiscard]] bool offline_report_print(const struct offline_report *report);

/* Prints the error `why` on standard error and, if `json` is set, an object with the key `error` on
 * standard output. Returns false if writing to standard output failed. */
[[nodiscard]] bool offline_report_refuse(bool json, enum status status, const char *why);

#endif
