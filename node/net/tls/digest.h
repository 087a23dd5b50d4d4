/* SHA-1 and SHA-256 of some bytes. The hexadecimal forms are in lower case, without a NUL. No
 * function here allocates. */
#ifndef NODE_NET_TLS_DIGEST_H_
#define NODE_NET_TLS_DIGEST_H_

#include "fsm/base/slice.h"

#define DIGEST_SHA1_HEX_LEN   40u
#define DIGEST_SHA256_LEN     32u
#define DIGEST_SHA256_HEX_LEN 64u

/* Computes SHA-1 in hexadecimal. Use it only where a protocol requires it, since collisions can be
 * constructed. */
void digest_sha1_hex(struct slice bytes, char out_hex[DIGEST_SHA1_HEX_LEN]);

void digest_sha256(struct slice bytes, uint8_t out_sum[DIGEST_SHA256_LEN]);
void digest_sha256_hex(struct slice bytes, char out_hex[DIGEST_SHA256_HEX_LEN]);

#endif
