/* The sums of a tally against plain counting, through random insertions and removals. */
#include "fsm/base/rng.h"
#include "fsm/codec/types.h"
#include "fsm/tables/tally.h"
#include "tests/unit.h"

#define NODES 100u

UNIT(test_tally__sums_equal_those_of_a_count)
{
    static struct tally_node nodes[NODES];
    struct tally tally = {0};
    struct rng rng;
    rng_init(&rng, 1);
    for (unsigned step = 0; step < 5000; step++) {
        uint64_t number = rng_below(&rng, NODES);
        struct tally_node *node = &nodes[number];
        if (!tally_contains(&tally, number)) {
            node->number = number;
            node->own = (struct tally_sum){1, 1 + rng_below(&rng, 9), rng_below(&rng, 1000),
                                           rng_below(&rng, 1000)};
            tally_insert(&tally, node);
        } else if (rng_chance(&rng, 300)) {
            tally_set_expiry(node, rng_below(&rng, 1000));
        } else {
            tally_remove(&tally, node);
        }
        assert_true(tally_consistent(&tally));
        uint64_t before = rng_below(&rng, NODES + 1);
        uint64_t now_ms = rng_below(&rng, 100);
        struct tally_sum expected = {.limit = PERMIT_ALL, .expiry_ms = UINT64_MAX};
        const struct tally_node *expired = nullptr;
        for (uint64_t i = 0; i < NODES; i++) {
            const struct tally_sum *own = &nodes[i].own;
            if (tally_contains(&tally, i) && i < before) {
                expected.count++;
                expected.weight += own->weight;
                expected.limit = min_u64(expected.limit, own->limit);
                expected.expiry_ms = min_u64(expected.expiry_ms, own->expiry_ms);
            }
            if (tally_contains(&tally, i) && expired == nullptr && own->expiry_ms < now_ms) {
                expired = &nodes[i];
            }
        }
        struct tally_sum sum = tally_before(&tally, before);
        assert_memory_equal(&sum, &expected, sizeof sum);
        assert_ptr_equal(tally_first_expired(&tally, now_ms), expired);
    }
}
