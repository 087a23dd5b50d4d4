/* A list of named values: the reply to `status`, `members` or `metrics`. The list owns its string
 * values. */
#ifndef NODE_API_FIELDS_H_
#define NODE_API_FIELDS_H_

#include <stdint.h>

#include "client/protocol/protocol.h"
#include "fsm/base/histogram.h"

#define FIELDS_MAX 32768u

struct field_histogram {
    const char *name; /* the metric's name; a static string */
    struct histogram values;
};

struct fields {
    struct proto_field *items; /* the fields, in an array that the list owns */
    uint32_t count;
    uint32_t cap;

    /* An owned array of histogram metrics. They are served over HTTP only, never on the unix
     * socket. */
    struct field_histogram *histograms;

    uint32_t histogram_count;
};

void fields_init(struct fields *fields);
void fields_deinit(struct fields *fields);

/* Appends a named number to the list. In all fields_add_*() functions, `name` must be a static
 * string; a string value is copied. */
void fields_add_u64(struct fields *fields, const char *name, uint64_t number);
void fields_add_bool(struct fields *fields, const char *name, bool value);
void fields_add_text(struct fields *fields, const char *name, const char *text);
void fields_add_histogram(struct fields *fields, const char *name, const struct histogram *values);

/* Appends an id as a string of 16 hex digits. Ids are shown that way everywhere, so that they are
 * not mistaken for counts. */
void fields_add_id(struct fields *fields, const char *name, uint64_t id);

/* Returns the string of the field with this name, or "" if there is no such field. */
const char *fields_text(const struct fields *fields, const char *name);

/* Ends the string of the field with this name before `part`, if that field exists and has it. */
void fields_cut_text(struct fields *fields, const char *name, const char *part);

/* Returns the field with this name. Aborts if there is none. */
const struct proto_field *fields_find(const struct fields *fields, const char *name);

#endif
