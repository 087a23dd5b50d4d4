/* Nodes of other clusters, of other generations of this one, and of none yet: what each learns of
 * the other, and that they are not linked. */
#include "node/net/link/links.h"

#include <string.h>

#include "tests/node/net/link/link_bed.h"
#include "tests/unit.h"

UNIT_WITH(test_link__another_cluster_is_refused_with_both_ids_at_both_ends,
          bed_set_up, bed_tear_down)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start(bed, 0, 1, &bed_identity);
    struct bed_node *b = bed_start(bed, 1, 2, &bed_foreign);
    links_add_seed(a->links, links_address(b->links));
    assert_true(drive(bed->loop, bed_was_refused, a));
    assert_true(drive(bed->loop, bed_was_refused, b));
    static const char expected[] =
        "node 0000000000000001 belongs to cluster "
        "aabb0000000000000000000000000000.1.0000000000000005, "
        "node 0000000000000002 to cluster ccdd0000000000000000000000000000.1.0000000000000006";
    assert_string_equal(a->why, expected);
    assert_string_equal(b->why, expected);
    assert_string_equal(a->refused_address, links_address(b->links));
    assert_string_equal(b->refused_address, links_address(a->links));
    assert_int_equal(a->up[2] + b->up[1], 0);
    assert_null(links_peer_address(b->links, 1)); /* its address is not remembered */
}

static bool has_met_another(void *ctx)
{
    return ((struct bed_node *)ctx)->generations > 0;
}

/* Whoever dials, each hears of the other. */
LINK_UNIT_ALSO_TLS(test_link__two_generations_learn_of_each_other)
{
    struct link_bed *bed = *state;
    for (unsigned dials = 0; dials < 2; dials++) {
        struct cluster_identity recovered = bed_identity;
        recovered.generation = 2;
        recovered.generation_random = 1;
        struct bed_node *old = bed_start(bed, 0, 1, &bed_identity);
        struct bed_node *new = bed_start(bed, 1, 2, &recovered);
        bed_introduce(dials == 0 ? old : new, dials == 0 ? new : old);
        assert_true(drive(bed->loop, has_met_another, old));
        assert_true(drive(bed->loop, has_met_another, new));
        assert_true(drive(bed->loop, bed_was_refused, old));
        assert_true(drive(bed->loop, bed_was_refused, new));
        assert_int_equal(old->generation_met, 2);
        assert_int_equal(new->generation_met, 1);
        assert_non_null(strstr(old->why, ".2.0000000000000001"));
        assert_int_equal(old->up[2] + new->up[1], 0);
        bed_stop(old);
        bed_stop(new);
    }
}

UNIT_WITH(test_link__two_recoveries_of_one_cluster_both_learn_of_it, bed_set_up, bed_tear_down)
{
    struct link_bed *bed = *state;
    struct cluster_identity other = bed_identity;
    other.generation_random++;
    struct bed_node *a = bed_start(bed, 0, 1, &bed_identity);
    struct bed_node *b = bed_start(bed, 1, 2, &other);
    bed_introduce(a, b);
    assert_true(drive(bed->loop, has_met_another, a));
    assert_true(drive(bed->loop, has_met_another, b));
    assert_int_equal(a->up[2] + b->up[1], 0);
}

/* A machine that was put back to what it was before the recovery has the id of the survivor. */
LINK_UNIT_ALSO_TLS(test_link__an_old_copy_of_the_survivor_learns_that_it_is)
{
    struct link_bed *bed = *state;
    struct cluster_identity recovered = bed_identity;
    recovered.generation = 2;
    struct bed_node *copy = bed_start(bed, 0, 1, &bed_identity);
    struct bed_node *survivor = bed_start(bed, 1, 1, &recovered);
    links_add_seed(copy->links, links_address(survivor->links));
    assert_true(drive(bed->loop, has_met_another, copy));
    assert_int_equal(copy->generation_met, 2);
}

static bool has_met(void *ctx)
{
    return ((struct bed_node *)ctx)->met > 0;
}

UNIT_WITH(test_link__a_node_without_a_cluster_meets_one_and_becomes_a_peer,
          bed_set_up, bed_tear_down)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start(bed, 0, 1, &bed_identity);
    struct bed_node *joiner = bed_start(bed, 1, 7, nullptr);
    links_add_seed(joiner->links, links_address(a->links));
    assert_true(drive(bed->loop, has_met, joiner));
    assert_int_equal(joiner->met_id, 1);
    assert_memory_equal(joiner->met_identity.id, bed_identity.id, CLUSTER_ID_LEN);
    assert_int_equal(joiner->met_identity.generation_random, 5);
    assert_string_equal(joiner->met_address, links_address(a->links));
    assert_int_equal(a->up[0] + a->up[7], 0);

    joiner->take_over = true; /* it is met again until the owner takes it over */
    assert_true(bed_linked(joiner, a));
    assert_int_equal(a->up[7], 1);
    assert_string_equal(links_peer_address(a->links, 7), links_address(joiner->links));
    drive_for(bed->loop, 100);
    assert_int_equal(a->up[7], 1);
}

UNIT_WITH(test_link__two_nodes_without_a_cluster_make_none, bed_set_up, bed_tear_down)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start(bed, 0, 1, nullptr);
    struct bed_node *b = bed_start(bed, 1, 2, nullptr);
    links_add_seed(a->links, links_address(b->links));
    assert_true(drive(bed->loop, bed_was_refused, a));
    assert_string_equal(a->why, "the peer belongs to no cluster yet");
    assert_int_equal(a->met + b->met, 0);
}
