/* The description of the JSON API in OpenAPI 3.0, made from the tables of methods and parameters.
 * docs/openapi.json is a copy, which a test compares. */
#ifndef NODE_API_JSON_OPENAPI_H_
#define NODE_API_JSON_OPENAPI_H_

#include "client/protocol/methods.h"
#include "fsm/base/buf.h"

struct json_t;

void openapi_write(struct buf *out);

/* --- openapi_schemas.c */

/* Returns a new object with the schemas of all replies and their parts, by name. */
struct json_t *openapi_schemas(void);

/* Returns the name of the schema for replies of this shape, or "object" if it has none. */
const char *openapi_schema_of(enum proto_shape shape);

/* Returns a new schema for a type: one of JSON's, "digits", a schema's name, or any of those after
 * "[]" for an array. */
struct json_t *openapi_type(const char *type);

/* Sets or appends `value`, and takes over the reference to it. */
void openapi_set(struct json_t *object, const char *name, struct json_t *value);
void openapi_append(struct json_t *object, const char *name, struct json_t *value);

#endif
