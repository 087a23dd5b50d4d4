/* Builds the JSON values that are sent to the dashboard. Every lease and change that the dashboard
 * shows passes through this module, which withholds secrets.
 *
 * A number travels as a string of digits, since JavaScript rounds above 2^53. Opaque bytes travel
 * in hexadecimal. Each function returns a new reference, never NULL. */
#ifndef NODE_API_DASHBOARD_DASHBOARD_JSON_H_
#define NODE_API_DASHBOARD_DASHBOARD_JSON_H_

#include <jansson.h>

#include "client/protocol/protocol.h"
#include "node/api/dashboard/history.h"
#include "node/api/http/http.h"

/* Returns true if the dashboard must hide who holds the leases in `ns`, as it must for the
 * namespaces that store Redis locks. The owner, metadata and identity of such a lease reveal the
 * lock's value, and any Redis client that knows the value can release the lock. */
bool dashboard_hides_holders(struct slice ns);

/* Returns true for the namespace in which `tenure run` keeps its own locks. The activity, the plot
 * of grants and the contended keys leave it out. */
bool dashboard_is_internal(struct slice ns);

/* Returns a JSON string. Bytes that are not valid UTF-8 become U+FFFD. */
json_t *dashboard_json_text(struct slice text);
json_t *dashboard_json_u64(uint64_t number);
json_t *dashboard_json_field(const struct proto_field *field);

/* Returns a lease as a JSON object. If dashboard_hides_holders() is true for its namespace, the
 * object has "hidden": true instead of the holder. dashboard_json_change() hides it too. */
json_t *dashboard_json_lease(const struct lease_view *lease, uint64_t clock_ms);
json_t *dashboard_json_change(const struct change *change);

/* Returns a sample with the names of its struct. A histogram is an array of its buckets' counts. */
json_t *dashboard_json_sample(const struct history_sample *sample);

/* One row of a `queues` reply. */
struct listed_queue {
    struct slice key;
    uint64_t used;
    uint64_t limit;
    uint64_t waiting;
    uint64_t holders; /* of permits */
};

/* Returns the row as a JSON object, without `used` or `limit` where it stands for the whole key. */
json_t *dashboard_json_queue(struct slice ns, const struct listed_queue *queue);

/* Returns a `describe` reply as {"lease", "used", "holding", "waiting", "shares", "why"}. The lease
 * is null if the key has none. A weight or limit is left out where it stands for the whole key. */
json_t *dashboard_json_description(struct slice ns, const struct proto_reply *reply);

/* Sets the member `name` of `object` to `value`. Like the three functions below, it takes over the
 * caller's reference to `value`. */
void dashboard_json_set(json_t *object, const char *name, json_t *value);
void dashboard_json_append(json_t *array, json_t *value);

/* Appends `value` to `out` as one line of JSON. */
void dashboard_json_write(json_t *value, struct buf *out);

void dashboard_json_reply(struct http_request *request, json_t *value);

#endif
