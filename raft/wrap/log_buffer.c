/* Doubles the buffer in which libraft collects the entries of one log write.
 *
 * Libraft enlarges that buffer only by what the next entry needs, and each time clears and copies
 * all of it. A leader whose disk was paused has thousands of entries waiting for one write, so its
 * loop would stand still for seconds. The linker substitutes this function for libraft's (`--wrap`,
 * CMakeLists.txt). */
#include <raft.h>
#include <string.h>

/* Libraft's struct uvSegmentBuffer (uv.h), which it does not export. Its uv_buf_t has the layout of
 * a raft_buffer. */
struct segment_buffer {
    size_t block_len;
    struct raft_buffer arena; /* whole blocks, aligned for direct I/O */
    size_t used_len;
};

int on_append(struct segment_buffer *buffer, const struct raft_entry entries[],
              unsigned count) __asm__("__wrap_uvSegmentBufferAppend");
int real_append(struct segment_buffer *buffer, const struct raft_entry entries[],
                unsigned count) __asm__("__real_uvSegmentBufferAppend");

/* Keeps half of the buffer free before each append. Libraft then enlarges it only for entries that
 * are longer than all before them together, so the work is linear in the length of the write. */
[[gnu::used]] int on_append(struct segment_buffer *buffer, const struct raft_entry entries[],
                            unsigned count)
{
    size_t len = buffer->arena.len;
    if (buffer->used_len > len / 2) {
        char *base = raft_aligned_alloc(buffer->block_len, 2 * len);
        if (base == nullptr) {
            return RAFT_NOMEM;
        }
        memcpy(base, buffer->arena.base, len);
        memset(base + len, 0, len); /* libraft skips the padding in a batch's header */
        raft_aligned_free(buffer->block_len, buffer->arena.base);
        buffer->arena = (struct raft_buffer){.base = base, .len = 2 * len};
    }
    return real_append(buffer, entries, count);
}
