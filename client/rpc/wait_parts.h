/* Splits a remote client's long wait for a short lease into several requests.
 *
 * A node reports 1 % less of a remote caller's wait, to allow for the drift of their clocks. The
 * caller's first deadline comes that much earlier, so after a wait of 100 TTLs the grant would have
 * expired on arrival. Each new request begins that count again. */
#ifndef CLIENT_RPC_WAIT_PARTS_H_
#define CLIENT_RPC_WAIT_PARTS_H_

#include "client/rpc/client.h"

/* Returns the longest that one request of this client may wait for a lease of `ttl_ms`, or
 * UINT64_MAX if drift sets no limit. */
uint64_t wait_part_ms_max(const struct tenure_client *client, uint64_t ttl_ms);

/* Like client_call(), but with further requests if the wait is longer than wait_part_ms_max(). */
enum tenure_error wait_in_parts(struct tenure_client *client, struct proto_request *request,
                                const struct tenure_call *timing, struct tenure_reply **out_reply,
                                struct tenure_failure *out_failure);

#endif
