/* Translates between the access policy and the texts of the API (docs/protocol.md 2.5). */
#ifndef NODE_API_NATIVE_POLICY_TEXT_H_
#define NODE_API_NATIVE_POLICY_TEXT_H_

#include "node/api/authorize.h"
#include "node/api/fields.h"

struct policy_sync;

#define POLICY_TEXT_ROW_LEN 6u /* fields in each row of a policy's table */

/* Appends the encoded change that an `access_change` request asks for. Returns OK or INVALID. */
[[nodiscard]] enum status policy_text_parse(const struct proto_request *request,
                                            struct buf *out_change,
                                            struct violation *out_violation);

/* Appends the rows of the whole policy, or only those about `caller` unless that is NULL. */
void policy_text_rows(const struct policy_sync *sync, const struct caller *caller,
                      struct fields *out_fields);

#endif
