/* Two processes with one node id on real links, and the frames about them. */
#include "tests/node/net/link/link_bed.h"
#include "tests/unit.h"

#include <sys/socket.h>
#include <unistd.h>

static bool has_yielded(void *node)
{
    return ((struct bed_node *)node)->yields > 0;
}

static bool has_seen_twin(void *node)
{
    return ((struct bed_node *)node)->twins > 0;
}

static bool has_probed(void *node)
{
    return links_twin_probed(((struct bed_node *)node)->links);
}

/* A process of node 2 that is clearly younger than all so far. */
static struct bed_node *start_later(struct link_bed *bed, unsigned idx)
{
    drive_for(bed->loop, 500);
    return bed_start(bed, idx, 2, &bed_identity);
}

LINK_UNIT_ALSO_TLS(test_link__a_twin_is_told_to_stop_and_costs_no_link)
{
    struct link_bed *bed = *state;
    struct bed_node *peer = bed_start_pair(bed);
    struct bed_node *original = &bed->nodes[1];
    struct bed_node *twin = start_later(bed, 2);
    bed_introduce(twin, peer);
    assert_true(drive(bed->loop, has_yielded, twin));
    assert_true(drive(bed->loop, has_seen_twin, original));
    assert_int_equal(peer->twin_id, 2);
    assert_int_equal(original->twin_id, 2);
    assert_int_equal(peer->down[2] + twin->up[1] + original->yields, 0);
    assert_string_equal(links_peer_address(peer->links, 2), links_address(original->links));
}

UNIT_WITH(test_link__a_twin_that_is_dialled_is_told_as_well, bed_set_up, bed_tear_down)
{
    struct link_bed *bed = *state;
    struct bed_node *peer = bed_start_pair(bed);
    struct bed_node *twin = start_later(bed, 2);
    links_add_seed(peer->links, links_address(twin->links));
    assert_true(drive(bed->loop, has_yielded, twin));
    assert_int_equal(peer->down[2] + bed->nodes[1].yields, 0);
}

UNIT_WITH(test_link__the_original_takes_its_link_back_from_a_twin, bed_set_up, bed_tear_down)
{
    struct link_bed *bed = *state;
    struct bed_node *peer = bed_start(bed, 0, 1, &bed_identity);
    struct bed_node *original = bed_start(bed, 1, 2, &bed_identity);
    struct bed_node *twin = start_later(bed, 2);
    bed_introduce(twin, peer);
    assert_true(bed_linked(twin, peer));
    bed_introduce(original, peer);
    assert_true(drive(bed->loop, has_yielded, twin));
    assert_true(bed_linked(original, peer));
    assert_int_equal(original->yields, 0);
}

LINK_UNIT_ALSO_TLS(test_link__of_two_that_meet_the_later_yields_whoever_probes)
{
    struct link_bed *bed = *state;
    struct bed_node *original = bed_start(bed, 0, 2, &bed_identity);
    struct bed_node *probing = start_later(bed, 1);
    struct bed_node *probed = bed_start(bed, 2, 2, &bed_identity);
    links_probe_twin(probing->links, links_address(original->links));
    assert_true(drive(bed->loop, has_yielded, probing));
    links_probe_twin(original->links, links_address(probed->links));
    assert_true(drive(bed->loop, has_yielded, probed));
    assert_int_equal(original->yields, 0);
    assert_int_equal(original->twin_id, 2);
}

UNIT_WITH(test_link__a_probe_that_finds_another_node_or_itself_ends, bed_set_up, bed_tear_down)
{
    struct link_bed *bed = *state;
    struct bed_node *other = bed_start(bed, 0, 1, &bed_identity);
    struct bed_node *moved = bed_start(bed, 1, 2, &bed_identity);
    links_probe_twin(moved->links, links_address(other->links));
    assert_true(drive(bed->loop, has_probed, moved));
    links_probe_twin(moved->links, links_address(moved->links));
    assert_true(drive(bed->loop, has_probed, moved));
    uint64_t dialled = bed_stats(moved).dialled;
    drive_for(bed->loop, 600);
    assert_int_equal(bed_stats(moved).dialled, dialled);
    assert_int_equal(moved->yields + moved->twins + moved->refused, 0);
    assert_int_equal(other->twins + other->refused + other->up[2], 0);
}

static bool has_hung_up(void *ctx)
{
    struct bed_node *node = ctx;
    return bed_stats(node).malformed > 0;
}

UNIT_WITH(test_link__a_twin_frame_that_is_cut_short_ends_the_link, bed_set_up, bed_tear_down)
{
    struct bed_node *node = bed_start(*state, 0, 1, &bed_identity);
    int fd = bed_greet(node);
    static const uint8_t frame[] = {1, 0, 0, 0, FRAME_TYPE_TWIN, 0, 0, 0, LINK_TWIN_NOTICE};
    assert_int_equal(send(fd, frame, sizeof frame, MSG_NOSIGNAL), sizeof frame);
    assert_true(drive(node->bed->loop, has_hung_up, node));
    assert_int_equal(node->down[BED_STRANGER], 1);
    assert_int_equal(node->twins, 0);
    (void)close(fd);
}
