/* Frames on a link: the largest, their order, what overtakes bulk, and how much waits for a peer
 * that does not read. */
#include "node/net/link/links.h"

#include <unistd.h>

#include "tests/node/net/link/link_bed.h"
#include "tests/unit.h"

struct wish {
    struct bed_node *node;
    unsigned frames;
};

static bool has_frames(void *ctx)
{
    struct wish *wish = ctx;
    return wish->node->frames >= wish->frames;
}

LINK_UNIT_ALSO_TLS(test_link__carries_the_largest_frame_and_refuses_a_larger_one)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start_pair(bed);
    struct bed_node *b = &bed->nodes[1];
    assert_false(bed_send(a, b, false, 1, FRAME_LEN_MAX + 1));
    assert_true(bed_send(a, b, false, 1, FRAME_LEN_MAX));
    assert_true(bed_send(a, b, false, 2, 8));
    struct wish wish = {.node = b, .frames = 2};
    assert_true(drive(bed->loop, has_frames, &wish));
    assert_int_equal(b->frame_bytes, FRAME_LEN_MAX + 8);
    assert_false(b->out_of_order);
    assert_int_equal(b->last_sequence, 2);
}

LINK_UNIT_ALSO_TLS(test_link__order_is_kept_over_many_frames)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start_pair(bed);
    struct bed_node *b = &bed->nodes[1];
    for (unsigned i = 1; i <= 5000; i++) {
        assert_true(bed_send(a, b, false, i, 8 + i % 700));
        if (i % 500 == 0) {
            (void)uv_run(loop_uv(bed->loop), UV_RUN_ONCE);
        }
    }
    struct wish wish = {.node = b, .frames = 5000};
    assert_true(drive(bed->loop, has_frames, &wish));
    assert_false(b->out_of_order);
    assert_int_equal(a->down[2], 0);
}

LINK_UNIT_ALSO_TLS(test_link__a_small_frame_overtakes_bulk)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start_pair(bed);
    struct bed_node *b = &bed->nodes[1];
    for (unsigned i = 1; i <= 400; i++) {
        assert_true(bed_send(a, b, true, i, 64 * 1024));
    }
    /* A turn in which the first slices go out, then something urgent. */
    (void)uv_run(loop_uv(bed->loop), UV_RUN_ONCE);
    assert_true(bed_send(a, b, false, 0, 8));
    struct wish wish = {.node = b, .frames = 401};
    assert_true(drive(bed->loop, has_frames, &wish));
    assert_true(b->query_at > 0);
    assert_true(b->query_at < 200);
}

/* It speaks, and takes an eighth of what is sent. Where 64 MiB take long to copy, the link would
 * otherwise be closed for its silence, or by the kernel for its closed window. */
UNIT_WITH(test_link__the_queue_of_a_peer_that_does_not_read_is_bounded, bed_set_up, bed_tear_down)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start(bed, 0, 1, &bed_identity);
    int fd = bed_greet(a);
    static const uint8_t ping[8] = {0, 0, 0, 0, FRAME_TYPE_PING};
    static uint8_t taken[128 * 1024];
    struct bed_node deaf = {.id = BED_STRANGER};
    struct transport transport = links_transport(a->links);
    unsigned sent = 0;
    assert_false(transport.waits(transport.ctx, BED_STRANGER));
    assert_false(transport.waits(transport.ctx, BED_STRANGER + 1)); /* no such peer */
    while (bed_send(a, &deaf, sent % 2 == 0, sent, 1024 * 1024)) {
        sent++;
        assert_int_equal(send(fd, ping, sizeof ping, MSG_NOSIGNAL), sizeof ping);
        (void)recv(fd, taken, sizeof taken, 0);
        (void)uv_run(loop_uv(bed->loop), UV_RUN_NOWAIT);
        assert_true(sent < 200);
    }
    assert_true(sent >= 62); /* 64 MiB, less what headers need */
    assert_true(sent <= 90); /* and what the kernel took */
    assert_int_equal(bed_stats(a).dropped, 1);
    assert_int_equal(a->down[BED_STRANGER], 0);
    assert_true(transport.waits(transport.ctx, BED_STRANGER));
    (void)close(fd);
}
