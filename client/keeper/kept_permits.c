/* The bytes never leave the process: each permit is its struct, then its key with a NUL. */
#include "client/keeper/kept_permits.h"

#include "fsm/base/alloc.h"

struct buf kept_permits_encode(const struct tenure_permit *permits, size_t count)
{
    struct buf bytes;
    buf_init(&bytes, SIZE_MAX / 2);
    for (size_t i = 0; i < count && i < TENURE_PERMITS_MAX; i++) {
        const struct tenure_permit kept = {.weight = permits[i].weight,
                                           .exclusive = permits[i].exclusive};
        const char *key = permits[i].key != nullptr ? permits[i].key : "";
        buf_append(&bytes, &kept, sizeof kept);
        buf_append(&bytes, key, strlen(key) + 1);
    }
    return bytes;
}

struct tenure_permit *kept_permits_decode(struct slice bytes, size_t *out_count)
{
    struct tenure_permit *permits = xmalloc(TENURE_PERMITS_MAX * sizeof *permits + bytes.len);
    const char *copy = memcpy(permits + TENURE_PERMITS_MAX, bytes.base, bytes.len);
    size_t count = 0;
    for (size_t at = 0; at < bytes.len; count++) {
        CHECK(count < TENURE_PERMITS_MAX);
        memcpy(&permits[count], copy + at, sizeof *permits);
        permits[count].key = copy + at + sizeof *permits;
        at += sizeof *permits + strlen(permits[count].key) + 1;
    }
    *out_count = count;
    return permits;
}
