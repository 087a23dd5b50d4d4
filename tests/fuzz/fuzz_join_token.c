/* Fuzz target: a join token as somebody pasted it (node/net/tls/join_token). What is read is
 * written as the same text again. */
#include "node/net/tls/join_token.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    struct join_token token;
    struct certificate_why why;
    if (join_token_read(slice_from(data, len), &token, &why) == STATUS_OK) {
        struct buf again;
        buf_init(&again, JOIN_TOKEN_TEXT_LEN_MAX);
        join_token_write(&token, &again);
        CHECK(!buf_overflown(&again) && again.len <= len);
        CHECK(memmem(data, len, again.base, again.len) != nullptr);
        buf_deinit(&again);
    }
    return 0;
}
