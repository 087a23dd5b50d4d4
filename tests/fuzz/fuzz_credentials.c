/* Fuzz target: what another member hands on (node/cluster/trust/credentials), but for the last
 * line, which is made to fit. What is read can be written and read again. */
#include <inttypes.h>
#include <stdio.h>

#include "fsm/base/hash.h"
#include "node/cluster/trust/credentials.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    char line[32];
    struct buf text;
    struct buf again;
    struct credentials credentials;
    buf_init(&text, SIZE_MAX / 2);
    buf_init(&again, SIZE_MAX / 2);
    buf_append(&text, data, len);
    int line_len = snprintf(line, sizeof line, "crc %08" PRIx32 "\n", crc32c(0, data, len));
    buf_append(&text, line, (size_t)line_len);
    credentials_init(&credentials);
    if (credentials_read(buf_slice(&text), &credentials) == STATUS_OK) {
        credentials_write(&credentials, CREDENTIALS_PART_ALL, &again);
        struct credentials other;
        credentials_init(&other);
        CHECK(credentials_read(buf_slice(&again), &other) == STATUS_OK);
        CHECK(other.trust_version == credentials.trust_version);
        credentials_deinit(&other);
    }
    credentials_deinit(&credentials);
    buf_deinit(&text);
    buf_deinit(&again);
    return 0;
}
