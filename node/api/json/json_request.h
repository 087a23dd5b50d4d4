/* Translates the parameters of an HTTP request into a message of the protocol, which
 * proto_decode_request() then judges. So a value that breaks a rule gets the same error as on the
 * socket. Only what the protocol would not notice is refused here: bad JSON, an unknown or doubled
 * name, and a string that does not hold the digits or bytes that it stands for. */
#ifndef NODE_API_JSON_JSON_REQUEST_H_
#define NODE_API_JSON_JSON_REQUEST_H_

#include "client/protocol/protocol.h"

struct json_t;

/* The parameters of a URL's query, collected one by one. Zero it first. */
struct json_query {
    struct json_t *params; /* owned */
    struct violation violation;
};

/* Adds a percent-decoded pair to the struct json_query `ctx`. Returns false if it is refused. */
bool json_query_add(void *ctx, struct slice name, struct slice value);

/* Sets the query's parameter `from`, in place of any that the URL has. */
void json_query_resume(struct json_query *query, struct slice from);

/* Append the message that calls `method` to `out`, or return INVALID. The first one also frees what
 * the query holds. */
[[nodiscard]] enum status json_request_of_query(enum proto_method method, struct json_query *query,
                                                struct buf *out, struct violation *out_violation);
[[nodiscard]] enum status json_request_of_body(enum proto_method method, struct slice body,
                                               struct buf *out, struct violation *out_violation);

#endif
