/* What it costs libraft to collect many entries for one log write. */
#include "tests/unit.h"

#include <raft.h>
#include <string.h>

#define BLOCK_LEN   4096u
#define ENTRY_LEN   2048u
#define ENTRY_COUNT 1000u

struct segment_buffer {
    size_t block_len;
    struct raft_buffer arena;
    size_t used_len;
};

/* Libraft's functions. The linker replaces `append`, as it does for libraft's own calls. */
void buffer_init(struct segment_buffer *buffer, size_t block_len) __asm__("uvSegmentBufferInit");
void buffer_close(struct segment_buffer *buffer) __asm__("uvSegmentBufferClose");
int append(struct segment_buffer *buffer, const struct raft_entry entries[],
           unsigned count) __asm__("uvSegmentBufferAppend");
int real_append(struct segment_buffer *buffer, const struct raft_entry entries[],
                unsigned count) __asm__("__real_uvSegmentBufferAppend");

/* Appends entries one by one, and returns the sum of all sizes that the buffer has had. */
static size_t fill(struct segment_buffer *buffer, bool is_wrapped)
{
    size_t allocated_len = 0;
    buffer_init(buffer, BLOCK_LEN);
    for (unsigned i = 0; i < ENTRY_COUNT; i++) {
        uint8_t bytes[ENTRY_LEN];
        memset(bytes, (int)(i % 251), sizeof bytes);
        struct raft_entry entry = {.term = 7, .type = RAFT_COMMAND, .buf = {bytes, sizeof bytes}};
        size_t before_len = buffer->arena.len;
        assert_int_equal((is_wrapped ? append : real_append)(buffer, &entry, 1), 0);
        allocated_len += buffer->arena.len != before_len ? buffer->arena.len : 0;
    }
    return allocated_len;
}

UNIT(test_log_buffer__a_long_write_costs_linear_work_and_has_the_same_bytes)
{
    struct segment_buffer ours;
    struct segment_buffer theirs;
    size_t ours_len = fill(&ours, true);
    size_t theirs_len = fill(&theirs, false);
    assert_true(theirs_len > 200 * theirs.used_len); /* the defect is still there */
    assert_true(ours_len < 8 * ours.used_len);
    assert_int_equal(ours.used_len, theirs.used_len);
    assert_memory_equal(ours.arena.base, theirs.arena.base, ours.used_len);
    assert_int_equal((uintptr_t)ours.arena.base % BLOCK_LEN, 0);
    assert_int_equal(ours.arena.len % BLOCK_LEN, 0);
    buffer_close(&ours);
    buffer_close(&theirs);
}
