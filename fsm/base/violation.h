/* Which rule an input broke: the field's name, its value as printable text, and the rule in words.
 * The three together are the text of an INVALID error, the same on every path. */
#ifndef FSM_BASE_VIOLATION_H_
#define FSM_BASE_VIOLATION_H_

#include "fsm/base/slice.h"

#define VIOLATION_VALUE_LEN_MAX 96u

struct violation {
    const char *field;                   /* static name of the field, e.g. "ttl_ms" */
    char value[VIOLATION_VALUE_LEN_MAX]; /* NUL-terminated ASCII, escaped, cut with "..." */
    /* The rule as a static string, e.g. "must be a whole number of milliseconds in
     * 10..86400000". */
    const char *rule;
};

/* Fills in a violation whose value is raw bytes. Bytes that are not printable ASCII, and
 * backslashes, are escaped as \xNN. */
void violation_set(struct violation *violation, const char *field, struct slice value,
                   const char *rule);

/* Fills in a violation whose value is a number. */
void violation_set_u64(struct violation *violation, const char *field, uint64_t value,
                       const char *rule);

/* Fills in a violation with a description in place of the value, such as "a float" or "missing".
 * `what` is escaped like any value. */
void violation_set_text(struct violation *violation, const char *field, const char *what,
                        const char *rule);

#endif
