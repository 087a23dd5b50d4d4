/* Values as the dashboard is sent them. Every lease and change leaves the node through this file,
 * which withholds what is secret.
 *
 * A number travels as a string of digits, since JavaScript rounds above 2^53. Opaque bytes travel
 * in hexadecimal. Each function returns a new reference, never NULL. */
#ifndef NODE_API_DASHBOARD_DASHBOARD_JSON_H_
#define NODE_API_DASHBOARD_DASHBOARD_JSON_H_

#include <jansson.h>

#include "client/protocol/protocol.h"
#include "node/api/http/http.h"

/* True for the namespaces of the Redis port. Owner, metadata and identity there are the value of a
 * lock, and whoever knows that can release it. */
bool dashboard_hides_holders(struct slice ns);

/* Bytes that are not UTF-8 become U+FFFD. */
json_t *dashboard_json_text(struct slice text);
json_t *dashboard_json_u64(uint64_t number);
json_t *dashboard_json_field(const struct proto_field *field);

/* With "hidden": true in place of the holder where dashboard_hides_holders(). */
json_t *dashboard_json_lease(const struct lease_view *lease, uint64_t clock_ms);
json_t *dashboard_json_change(const struct change *change);

/* These take `value`. */
void dashboard_json_set(json_t *object, const char *name, json_t *value);
void dashboard_json_append(json_t *array, json_t *value);
void dashboard_json_write(json_t *value, struct buf *out); /* on one line */
void dashboard_json_reply(struct http_request *request, json_t *value);

#endif
