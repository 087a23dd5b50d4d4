/* When a node returns freed memory to the kernel. */
#include "node/server/heap_trim.h"
#include "tests/unit.h"

#include "fsm/base/units.h"

UNIT(test_heap_trim__follows_a_table_that_shrinks_by_a_fifth)
{
    struct heap_trim trim = {0};
    assert_false(heap_trim_is_due(&trim, 100000, 100000, NS_PER_S));
    assert_false(heap_trim_is_due(&trim, 80000, 80000, 100 * NS_PER_S));
    assert_true(heap_trim_is_due(&trim, 79000, 80000, 101 * NS_PER_S));
    assert_false(heap_trim_is_due(&trim, 79000, 80000, 102 * NS_PER_S));
    assert_true(heap_trim_is_due(&trim, 79000, 79000, 103 * NS_PER_S));
}

UNIT(test_heap_trim__is_repeated_for_a_late_snapshot_and_then_rests)
{
    struct heap_trim trim = {0};
    assert_false(heap_trim_is_due(&trim, 0, 100000, NS_PER_S));
    assert_true(heap_trim_is_due(&trim, 0, 0, 10 * NS_PER_S));
    for (uint64_t after_s = 1; after_s < 1000; after_s++) {
        assert_int_equal(heap_trim_is_due(&trim, 0, 0, (10 + after_s) * NS_PER_S),
                         after_s == 4 || after_s == 16 || after_s == 64);
    }
}
