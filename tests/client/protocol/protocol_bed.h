/* Requests of the local API as bytes that a test packs by hand, and what the decoder makes of them:
 * the test bed of client/protocol/protocol. */
#ifndef TESTS_CLIENT_PROTOCOL_PROTOCOL_BED_H_
#define TESTS_CLIENT_PROTOCOL_PROTOCOL_BED_H_

#include <msgpack.h>

#include "client/protocol/protocol.h"

#define BED_NOW_NS 1000000000ull /* when requests are decoded */

/* A decoder, a buffer and what came out, for one test. */
struct protocol_bed {
    struct proto_decoder *decoder;
    struct buf bytes;
    struct proto_request request;
    struct violation violation;
    struct proto_reply reply;
};

int bed_set_up(void **state);
int bed_tear_down(void **state);

/* Starts a request with id 7: [0, 7, method, a map of `pairs`], whose pairs the caller packs. */
msgpack_packer bed_begin(struct protocol_bed *bed, const char *method, size_t pairs);
void bed_pack_str(msgpack_packer *packer, const char *text);

/* What is in `bytes`, or these bytes, as a request. */
enum status bed_decode(struct protocol_bed *bed);
enum status bed_decode_bytes(struct protocol_bed *bed, const void *bytes, size_t len);

#endif
