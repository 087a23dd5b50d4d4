/* The bits of a recovered identity are stored and sent, so every release must draw the same. */
#include "fsm/base/bytes.h"
#include "fsm/codec/lineage.h"
#include "tests/golden/golden.h"
#include "tests/unit.h"

#define NODE   UINT64_C(0x05336b9927bc94df)
#define OTHER  UINT64_C(0xfc651e6a47e1e818)
#define RANDOM UINT64_C(0x0123456789abcdef)

static const struct cluster_identity first = {
    .id = {0xab}, .generation = 1, .generation_random = UINT64_C(0xa6aebe18de6382a1)};

static void expect(struct golden *golden, const char *name, struct cluster_identity identity)
{
    uint8_t bytes[16];
    bytes_store_u64(bytes, identity.generation);
    bytes_store_u64(bytes + 8, identity.generation_random);
    assert_memory_equal(identity.id, first.id, CLUSTER_ID_LEN);
    assert_true(golden_matches(golden, name, slice_from(bytes, sizeof bytes)));
}

UNIT(test_lineage__golden_identities)
{
    struct golden *golden = golden_open("lineage.hex");
    struct cluster_identity second = lineage_recover(&first, NODE, false, RANDOM);
    expect(golden, "first_recovery", second);
    expect(golden, "first_recovery_alone", lineage_recover(&first, NODE, true, RANDOM));
    expect(golden, "same_node_again", lineage_recover(&second, NODE, false, RANDOM));
    expect(golden, "same_node_again_alone", lineage_recover(&second, NODE, true, RANDOM));
    expect(golden, "other_node", lineage_recover(&second, OTHER, false, RANDOM));
    expect(golden, "other_node_alone", lineage_recover(&second, OTHER, true, RANDOM));
    assert_true(golden_close(golden));
}

UNIT(test_lineage__a_child_names_its_parent_and_its_node)
{
    struct cluster_identity child = lineage_recover(&first, NODE, false, RANDOM);
    assert_true(lineage_is_child(&child, &first));
    assert_false(lineage_is_child(&first, &child));
    assert_true(lineage_is_made_on(&child, NODE));
    assert_false(lineage_is_made_on(&child, OTHER));
    child.generation = 1; /* the same bits, drawn by chance at a bootstrap */
    assert_false(lineage_is_child(&child, &first));
    assert_false(lineage_is_made_on(&child, NODE));
}

UNIT(test_lineage__a_repeated_recovery_keeps_its_parent_only_if_the_node_is_alone)
{
    struct cluster_identity second = lineage_recover(&first, NODE, false, RANDOM);
    struct cluster_identity alone = lineage_recover(&second, NODE, true, RANDOM);
    struct cluster_identity joined = lineage_recover(&second, NODE, false, RANDOM);
    assert_true(lineage_is_child(&alone, &first) && !lineage_is_child(&alone, &second));
    assert_true(lineage_is_child(&joined, &second) && !lineage_is_child(&joined, &first));
}
