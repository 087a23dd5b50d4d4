/* Silence: when it is told, when it ends a link, and that neither an idle link nor a stall of our
 * own is one. */
#include "node/net/link/links.h"

#include <sys/socket.h>
#include <unistd.h>

#include "tests/node/net/link/link_bed.h"
#include "tests/unit.h"

static bool is_silent(void *ctx)
{
    const struct bed_node *node = ctx;
    return node->silent[BED_STRANGER] > node->heard[BED_STRANGER];
}

static bool is_heard(void *ctx)
{
    return ((struct bed_node *)ctx)->heard[BED_STRANGER] > 0;
}

static bool is_down(void *ctx)
{
    return ((struct bed_node *)ctx)->down[BED_STRANGER] > 0;
}

UNIT_WITH(test_link__n3_silence_is_told_after_300_ms_and_ends_after_2_s, bed_set_up, bed_tear_down)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start(bed, 0, 1, &bed_identity);
    int fd = bed_greet(a);
    uint64_t start_ns = loop_clock_ns();
    assert_true(drive(bed->loop, is_silent, a));
    uint64_t silent_ns = loop_clock_ns() - start_ns;
    assert_true(silent_ns >= ms_to_ns(250)); /* counted from the greeting */
    assert_true(drive(bed->loop, is_down, a));
    uint64_t down_ns = loop_clock_ns() - start_ns;
    assert_true(down_ns >= ms_to_ns(1900));
    assert_true(down_ns < ms_to_ns(10000));
    assert_int_equal(a->silent[BED_STRANGER], 1);
    (void)close(fd);
}

UNIT_WITH(test_link__bytes_end_a_silence_and_the_next_one_is_told_again, bed_set_up, bed_tear_down)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start(bed, 0, 1, &bed_identity);
    int fd = bed_greet(a);
    assert_true(drive(bed->loop, is_silent, a));
    static const uint8_t ping[8] = {0, 0, 0, 0, FRAME_TYPE_PING};
    assert_int_equal(send(fd, ping, sizeof ping, MSG_NOSIGNAL), (ssize_t)sizeof ping);
    assert_int_equal(a->heard[BED_STRANGER], 0);
    assert_true(drive(bed->loop, is_heard, a));
    assert_true(drive(bed->loop, is_silent, a));
    assert_int_equal(a->silent[BED_STRANGER], 2);
    assert_int_equal(a->heard[BED_STRANGER], 1);
    assert_int_equal(a->down[BED_STRANGER], 0);
    (void)close(fd);
}

static void say(int fd, enum frame_type type)
{
    uint8_t frame[LINK_FRAME_HEADER_LEN] = {0, 0, 0, 0, (uint8_t)type};
    assert_int_equal(send(fd, frame, sizeof frame, MSG_NOSIGNAL), (ssize_t)sizeof frame);
}

UNIT_WITH(test_link__a_peer_that_rests_may_be_silent_for_600_ms, bed_set_up, bed_tear_down)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start(bed, 0, 1, &bed_identity);
    int fd = bed_greet(a);
    uint64_t start_ns = loop_clock_ns();
    say(fd, FRAME_TYPE_REST);
    assert_true(drive(bed->loop, is_silent, a));
    assert_true(loop_clock_ns() - start_ns >= ms_to_ns(600));

    /* Until it says anything else: then it is told as early as ever. On a busy machine that may be
     * late, so one of some times is enough. */
    uint64_t best_ns = UINT64_MAX;
    for (unsigned i = 0; i < 20 && best_ns >= ms_to_ns(500); i++) {
        say(fd, FRAME_TYPE_REST);
        drive_for(bed->loop, 20);
        start_ns = loop_clock_ns();
        say(fd, FRAME_TYPE_PING);
        drive_for(bed->loop, 20);
        assert_true(drive(bed->loop, is_silent, a));
        best_ns = min_u64(best_ns, loop_clock_ns() - start_ns);
    }
    assert_true(best_ns >= ms_to_ns(300));
    assert_true(best_ns < ms_to_ns(500));
    (void)close(fd);
}

static bool is_overdue(void *ctx)
{
    return ((struct bed_node *)ctx)->overdue[BED_STRANGER] > 0;
}

UNIT_WITH(test_link__a_sidecar_is_overdue_once_by_the_time_it_is_silent, bed_set_up, bed_tear_down)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start(bed, 0, 1, &bed_identity);
    int fd = bed_greet(a);
    links_set_need(a->links, BED_STRANGER, LINK_NEED_WATCHING);
    say(fd, FRAME_TYPE_REST);
    assert_true(drive(bed->loop, is_overdue, a));
    assert_true(drive(bed->loop, is_silent, a));
    assert_int_equal(a->overdue[BED_STRANGER], 1);
    (void)close(fd);
}

static bool has_lost_second(void *ctx)
{
    return ((struct bed_node *)ctx)->down[2] > 0;
}

UNIT_WITH(test_link__only_the_end_that_dialled_closes_an_unneeded_link, bed_set_up, bed_tear_down)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start(bed, 0, 1, &bed_identity);
    struct bed_node *b = bed_start(bed, 1, 2, &bed_identity);
    bed_introduce(b, a);
    links_set_need(b->links, a->id, LINK_NEED_NONE);
    bed_introduce(a, b);
    assert_true(bed_linked(a, b));
    drive_for(bed->loop, 2700);
    assert_int_equal(a->down[b->id], 0);
    links_set_need(a->links, b->id, LINK_NEED_NONE);
    assert_true(drive(bed->loop, has_lost_second, a));
    drive_for(bed->loop, 300);
    assert_int_equal(a->up[b->id], 1);
    assert_int_equal(bed_stats(b).dialled, 0);
}

/* Each ping wakes somebody. */
UNIT_WITH(test_link__nodes_that_rest_speak_seldom_and_are_not_silent, bed_set_up, bed_tear_down)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start_pair(bed);
    struct bed_node *b = &bed->nodes[1];
    loop_rest(bed->loop, true);
    links_rest(a->links, true);
    links_rest(b->links, true);
    drive_for(bed->loop, 100);
    uint64_t start_ns = loop_clock_ns();
    uint64_t before = bed_stats(a).bytes_sent;
    drive_for(bed->loop, 2500);
    uint64_t pings = (bed_stats(a).bytes_sent - before) / LINK_FRAME_HEADER_LEN;
    assert_true(pings > 0);
    assert_true(pings <= 1 + (loop_clock_ns() - start_ns) / ms_to_ns(200));
    assert_int_equal(a->down[2] + b->down[1], 0);
    assert_int_equal(a->silent[2] + b->silent[1], 0);
}

UNIT_WITH(test_link__a_peer_knows_from_the_first_that_a_node_rests, bed_set_up, bed_tear_down)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start(bed, 0, 1, &bed_identity);
    struct bed_node *b = bed_start(bed, 1, 2, &bed_identity);
    loop_rest(bed->loop, true);
    links_rest(a->links, true);
    links_rest(b->links, true);
    bed_introduce(a, b);
    assert_true(bed_linked(a, b));
    drive_for(bed->loop, 1000);
    assert_int_equal(a->silent[2] + b->silent[1], 0);
}

LINK_UNIT_ALSO_TLS(test_link__idle_links_stay_up_and_are_not_silent)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start_pair(bed);
    struct bed_node *b = &bed->nodes[1];
    drive_for(bed->loop, 2500);
    assert_int_equal(a->down[2] + b->down[1], 0);
    assert_int_equal(a->silent[2] + b->silent[1], 0);
}

/* Each one wakes somebody. Load can only make them fewer. */
UNIT_WITH(test_link__an_idle_link_pings_each_60_ms_at_most, bed_set_up, bed_tear_down)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start_pair(bed);
    drive_for(bed->loop, 100);
    uint64_t start_ns = loop_clock_ns();
    uint64_t before = bed_stats(a).bytes_sent;
    drive_for(bed->loop, 2000);
    uint64_t pings = (bed_stats(a).bytes_sent - before) / LINK_FRAME_HEADER_LEN;
    assert_true(pings > 0);
    assert_true(pings <= 1 + (loop_clock_ns() - start_ns) / ms_to_ns(60));
}

/* The whole process stands still for a while: neither end was silent. */
LINK_UNIT_ALSO_TLS(test_link__a_stall_of_our_own_is_no_silence_of_others)
{
    struct link_bed *bed = *state;
    struct bed_node *a = bed_start_pair(bed);
    struct bed_node *b = &bed->nodes[1];
    drive_for(bed->loop, 100);
    uint64_t end_ns = loop_clock_ns() + ms_to_ns(2500);
    while (loop_clock_ns() < end_ns) {
    }
    drive_for(bed->loop, 200);
    assert_int_equal(a->down[2] + b->down[1], 0);
    assert_int_equal(a->silent[2] + b->silent[1], 0);
}
