/* See the header. */
#include "tests/client/protocol/protocol_bed.h"

#include <stdlib.h>
#include <string.h>

#include "fsm/base/check.h"

int bed_set_up(void **state)
{
    struct protocol_bed *bed = calloc(1, sizeof *bed);
    CHECK(bed != nullptr);
    bed->decoder = proto_decoder_create();
    buf_init(&bed->bytes, 2 * MESSAGE_LEN_MAX);
    *state = bed;
    return 0;
}

int bed_tear_down(void **state)
{
    struct protocol_bed *bed = *state;
    proto_decoder_destroy(bed->decoder);
    buf_deinit(&bed->bytes);
    free(bed);
    return 0;
}

msgpack_packer bed_begin(struct protocol_bed *bed, const char *method, size_t pairs)
{
    msgpack_packer packer;
    buf_clear(&bed->bytes);
    msgpack_packer_init(&packer, &bed->bytes, buf_write_cb);
    msgpack_pack_array(&packer, 4);
    msgpack_pack_int(&packer, 0);
    msgpack_pack_int(&packer, 7);
    bed_pack_str(&packer, method);
    msgpack_pack_map(&packer, pairs);
    return packer;
}

void bed_pack_str(msgpack_packer *packer, const char *text)
{
    msgpack_pack_str_with_body(packer, text, strlen(text));
}

enum status bed_decode(struct protocol_bed *bed)
{
    bed->violation = (struct violation){0};
    return proto_decode_request(bed->decoder, buf_slice(&bed->bytes), BED_NOW_NS, &bed->request,
                                &bed->violation);
}

enum status bed_decode_bytes(struct protocol_bed *bed, const void *bytes, size_t len)
{
    buf_clear(&bed->bytes);
    buf_append(&bed->bytes, bytes, len);
    return bed_decode(bed);
}
