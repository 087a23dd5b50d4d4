/* Only the lengths of the names are checked, since a node merely looks them up among its
 * waiters. */
#include "node/net/wakeup_frame.h"

static_assert(NAMESPACE_LEN_MAX <= UINT8_MAX && OWNER_LEN_MAX <= UINT8_MAX, "one byte of length");

void wakeup_frame_begin(uint64_t index, struct buf *out)
{
    buf_append_u64(out, index);
}

void wakeup_frame_add(const struct wakeup *wakeup, struct buf *out)
{
    buf_append_u8(out, (uint8_t)wakeup->ns.len);
    buf_append(out, wakeup->ns.base, wakeup->ns.len);
    buf_append_u16(out, (uint16_t)wakeup->key.len);
    buf_append(out, wakeup->key.base, wakeup->key.len);
    buf_append_u8(out, (uint8_t)wakeup->owner.len);
    if (wakeup->owner.len > 0) {
        buf_append(out, wakeup->owner.base, wakeup->owner.len);
    }
}

uint64_t wakeup_frame_index(struct byte_cursor *cursor)
{
    return cursor_number(cursor, 8);
}

bool wakeup_frame_next(struct byte_cursor *cursor, struct wakeup *out_wakeup)
{
    if (cursor->rest.len == 0) {
        return false;
    }
    struct slice ns = cursor_bytes(cursor, cursor_number(cursor, 1));
    struct slice key = cursor_bytes(cursor, cursor_number(cursor, 2));
    struct slice owner = cursor_bytes(cursor, cursor_number(cursor, 1));
    if (ns.len == 0 || ns.len > NAMESPACE_LEN_MAX || key.len == 0 || key.len > KEY_LEN_MAX) {
        cursor->failed = true;
    }
    *out_wakeup =
        (struct wakeup){.ns = ns, .key = key, .owner = owner.len > 0 ? owner : (struct slice){0}};
    return !cursor->failed;
}
