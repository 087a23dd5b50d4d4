/* Translates the protocol's replies and changes into JSON, and chooses the HTTP status.
 *
 * Names and structure are the protocol's. A number is a string unless it is known to stay below
 * 2^53. Opaque bytes are a string if they are UTF-8, and otherwise base64 under NAME_base64. */
#ifndef NODE_API_JSON_JSON_REPLY_H_
#define NODE_API_JSON_JSON_REPLY_H_

#include "client/protocol/protocol.h"

/* The status of a write that may have been done. It is no 2xx, which a client would take for a
 * grant, and no 4xx, which it would take for a refusal. Nor is it 500, 502, 503 or 504, after which
 * proxies and `curl --retry` send a request again. */
#define JSON_STATUS_UNKNOWN 520u

/* Returns 200 only if the call succeeded for all of its keys. */
unsigned json_reply_status(const struct proto_reply *reply);

/* Append one line of JSON: the result or {"error": ...}, and a message of a watch. */
void json_reply_write(const struct proto_reply *reply, struct buf *out);
void json_changes_write(const struct proto_changes *changes, struct buf *out);

#endif
