/* A list of named values, as status, members and metrics answer them. Owns its texts. */
#ifndef NODE_API_FIELDS_H_
#define NODE_API_FIELDS_H_

#include <stdbool.h>
#include <stdint.h>

#include "client/protocol/protocol.h"
#include "fsm/base/histogram.h"

#define FIELDS_MAX 16384u

struct field_histogram {
    const char *name; /* static */
    struct histogram values;
};

struct fields {
    struct proto_field *items; /* owned */
    uint32_t count;
    uint32_t cap;
    struct field_histogram *histograms; /* owned; for HTTP only, the local API has none */
    uint32_t histogram_count;
};

void fields_init(struct fields *fields);
void fields_deinit(struct fields *fields);

/* Append one; `name` must be static, `text` is copied. */
void fields_add_u64(struct fields *fields, const char *name, uint64_t number);
void fields_add_bool(struct fields *fields, const char *name, bool value);
void fields_add_text(struct fields *fields, const char *name, const char *text);
void fields_add_histogram(struct fields *fields, const char *name, const struct histogram *values);

/* Ids are shown as 16 hex digits everywhere, so that they can be told from counts. */
void fields_add_id(struct fields *fields, const char *name, uint64_t id);

/* The field of that name, which must exist. */
const struct proto_field *fields_find(const struct fields *fields, const char *name);

#endif
