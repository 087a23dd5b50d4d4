/* Where the entries of libraft's log lie, and when their pages go back to the kernel. */
#include "raft/wrap/log_memory.h"
#include "tests/unit.h"

#include <raft.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#define ENTRY_LEN (LOG_MEMORY_CHUNK_LEN / 4)
#define KEPT_NS   2000000000u

/* As libraft calls it. */
int copy_entry(const struct raft_entry *entry, struct raft_entry *out_copy) __asm__("entryCopy");

static uint64_t now_ns;

static uint8_t *add(size_t len, uint8_t filler)
{
    static uint8_t bytes[LOG_MEMORY_CHUNK_LEN + 1];
    memset(bytes, filler, len);
    struct raft_entry entry = {7, RAFT_CHANGE, {bytes, len}, bytes};
    struct raft_entry copy;
    assert_int_equal(copy_entry(&entry, &copy), 0);
    assert_true(copy.term == 7 && copy.type == RAFT_CHANGE && copy.batch == nullptr);
    assert_int_equal(copy.buf.len, len);
    assert_int_equal((uintptr_t)copy.buf.base % 8, 0);
    assert_true(memcmp(copy.buf.base, bytes, len) == 0);
    return copy.buf.base;
}

static void drop(uint8_t **entries, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        raft_free(entries[i]);
    }
}

static bool is_resident(uint8_t *entry)
{
    unsigned char state = 0;
    assert_int_equal(mincore(entry - (uintptr_t)entry % (size_t)getpagesize(), 1, &state), 0);
    return (state & 1) != 0;
}

static void wait_ns(uint64_t length_ns)
{
    now_ns += length_ns;
    log_memory_turn(now_ns, KEPT_NS);
}

static int setup(void **)
{
    log_memory_enable();
    for (unsigned i = 0; i < LOG_MEMORY_CHUNK_COUNT; i++) {
        wait_ns(KEPT_NS);
    }
    return 0;
}

UNIT_WITH(test_log_memory__empty_chunks_go_back_later_and_one_at_a_time, setup, nullptr)
{
    uint8_t *entries[12];
    for (size_t i = 0; i < 12; i++) {
        entries[i] = add(ENTRY_LEN, (uint8_t)(i + 1));
    }
    drop(entries, 11);
    wait_ns(KEPT_NS - LOG_MEMORY_PERIOD_NS);
    assert_true(is_resident(entries[0]) && is_resident(entries[4]));
    wait_ns(LOG_MEMORY_PERIOD_NS);
    wait_ns(LOG_MEMORY_PERIOD_NS - 1);
    assert_int_equal(is_resident(entries[0]) + is_resident(entries[4]), 1);
    wait_ns(1);
    assert_false(is_resident(entries[0]) || is_resident(entries[7]));
    wait_ns(KEPT_NS);
    assert_true(entries[11][0] == 12 && entries[11][ENTRY_LEN - 1] == 12);
    raft_free(entries[11]);
}

UNIT_WITH(test_log_memory__a_chunk_with_pages_is_filled_before_one_without, setup, nullptr)
{
    uint8_t *entries[3];
    for (size_t i = 0; i < 3; i++) {
        entries[i] = add(LOG_MEMORY_CHUNK_LEN, 1);
    }
    raft_free(entries[0]);
    wait_ns(KEPT_NS);
    raft_free(entries[1]);
    uint8_t *next[] = {add(3, 2), add(5, 3), entries[2]};
    assert_ptr_equal(next[0], entries[1]);
    assert_ptr_equal(next[1], entries[1] + 8);
    wait_ns(KEPT_NS);
    assert_true(next[0][2] == 2 && next[1][4] == 3);
    drop(next, 3);
}

UNIT_WITH(test_log_memory__what_does_not_fit_comes_from_the_heap, setup, nullptr)
{
    uint8_t *entries[LOG_MEMORY_CHUNK_COUNT + 3] = {add(0, 0), add(LOG_MEMORY_CHUNK_LEN + 1, 1)};
    const size_t count = sizeof entries / sizeof entries[0];
    for (size_t i = 2; i < count; i++) {
        entries[i] = add(LOG_MEMORY_CHUNK_LEN / 2 + 1, (uint8_t)i);
    }
    for (size_t i = 1; i < count; i++) {
        assert_true(entries[i][0] == i && entries[i][LOG_MEMORY_CHUNK_LEN / 2] == i);
    }
    drop(entries, count);
    raft_free(nullptr);
}
