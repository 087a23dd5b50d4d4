/* What was found in files, told on standard output: a line for each value, or one JSON object.
 *
 * For modes of tenured that end by themselves. Texts are shown as printable ASCII. */
#ifndef NODE_SERVER_OFFLINE_REPORT_H_
#define NODE_SERVER_OFFLINE_REPORT_H_

#include "fsm/base/status.h"
#include "node/api/fields.h"

struct findings {
    bool json;
    struct fields fields;
    struct fields nodes; /* rows of two: an id, and an address that may be empty */
    const char *nodes_name;
};

void findings_init(struct findings *findings, bool json);
void findings_deinit(struct findings *findings);

/* False where standard output did not take it. */
NODISCARD bool findings_print(const struct findings *findings);

/* The reason on standard error and, for who reads JSON, an object with `error`. */
NODISCARD bool findings_refuse(bool json, enum status status, const char *why);

#endif
