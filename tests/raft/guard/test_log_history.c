/* Which entries have a fingerprint, and what it tells apart. */
#include "raft/guard/log_history.h"
#include "tests/unit.h"

#define ENTRY_LEN 32u
#define STAMP_AT  16u

/* The fingerprint of an entry of zeros in which one byte is set. */
static uint32_t append_one(struct log_history *history, raft_index index, raft_term term,
                           size_t set_at)
{
    uint8_t bytes[ENTRY_LEN] = {0};
    bytes[set_at] = 1;
    const struct raft_entry entry = {.term = term, .buf = {.base = bytes, .len = sizeof bytes}};
    log_history_append(history, index, &entry, 1);
    return log_history_fingerprint(history, index);
}

UNIT(test_log_history__term_and_stamp_count_and_commands_do_not)
{
    struct log_history *history = log_history_create();
    uint32_t first = append_one(history, 1, 2, 0);
    assert_int_not_equal(first, 0);
    assert_int_not_equal(append_one(history, 1, 3, 0), first);
    assert_int_not_equal(append_one(history, 1, 2, STAMP_AT), first);
    assert_int_equal(append_one(history, 1, 2, ENTRY_LEN - 1), first);
    log_history_destroy(history);
}

UNIT(test_log_history__what_is_cut_or_lies_before_a_gap_is_unknown)
{
    struct log_history *history = log_history_create();
    assert_int_equal(log_history_fingerprint(history, 0), 0);
    for (raft_index index = 5; index <= 7; index++) {
        (void)append_one(history, index, 1, 0);
    }
    log_history_append(history, 7, nullptr, 0);
    assert_int_equal(log_history_fingerprint(history, 4), 0);
    assert_int_not_equal(log_history_fingerprint(history, 6), 0);
    assert_int_equal(log_history_fingerprint(history, 7), 0);
    assert_int_not_equal(append_one(history, 8, 1, 0), 0);
    assert_int_equal(log_history_fingerprint(history, 6), 0);
    log_history_destroy(history);
}

UNIT(test_log_history__an_overwritten_place_stays_unknown_after_a_cut)
{
    struct log_history *history = log_history_create();
    for (raft_index index = 1; index <= LOG_HISTORY_ENTRIES; index++) {
        (void)append_one(history, index, 1, 0);
    }
    assert_int_not_equal(log_history_fingerprint(history, 1), 0);
    (void)append_one(history, LOG_HISTORY_ENTRIES + 1, 1, 0);
    log_history_append(history, LOG_HISTORY_ENTRIES, nullptr, 0);
    assert_int_equal(log_history_fingerprint(history, 1), 0);
    assert_int_not_equal(log_history_fingerprint(history, 2), 0);
    log_history_destroy(history);
}
