/* Counts agreeing clocks instead of taking a median, because the median of two different clocks
 * would be a time that neither shows. */
#include "node/cluster/trust/majority_clock.h"

#include "fsm/base/check.h"

uint64_t majority_clock_s(const uint64_t *clocks_s, unsigned count)
{
    CHECK(count <= MAJORITY_CLOCK_CLOCKS_MAX);
    for (unsigned i = 0; i < count; i++) {
        unsigned agreeing = 0;
        for (unsigned j = 0; j < count; j++) {
            uint64_t apart_s =
                clocks_s[i] > clocks_s[j] ? clocks_s[i] - clocks_s[j] : clocks_s[j] - clocks_s[i];
            agreeing += apart_s <= MAJORITY_CLOCK_SKEW_S ? 1 : 0;
        }
        if (2 * agreeing > count) {
            return clocks_s[i];
        }
    }
    return 0;
}
