/* Reads that wait: shared rounds, other leaders, lost frames, due leases, nodes without a table. */
#include "node/router/read_queue.h"
#include "tests/unit.h"

#include <stdlib.h>

#define S (1000u * NS_PER_MS)
#define MS NS_PER_MS
#define COUNT 8u

struct bed {
    struct read_queue reads;
    struct request requests[COUNT];
    struct proto_request asked;
    struct read_effect effect;
};

static void bed_init(struct bed *bed, enum route_kind kind, bool has_table)
{
    read_queue_init(&bed->reads, 7);
    bed->asked = (struct proto_request){.method = PROTO_METHOD_COUNT};
    for (unsigned i = 0; i < COUNT; i++) {
        request_init(&bed->requests[i]);
        assert_int_equal(request_begin(&bed->requests[i], &bed->asked, 100 * S), STATUS_OK);
    }
    struct route route = {.kind = kind, .peer_id = 2, .term = 1, .has_table = has_table};
    read_queue_set_route(&bed->reads, &route);
}

static void lead_elsewhere(struct bed *bed, uint64_t peer, uint64_t term)
{
    struct route route = {.kind = ROUTE_KIND_PEER,
                          .peer_id = peer,
                          .term = term,
                          .has_table = bed->reads.route.has_table};
    read_queue_set_route(&bed->reads, &route);
}

static bool next(struct bed *bed, uint64_t now_ns)
{
    struct read_effect effect;
    bool there = read_queue_next_effect(&bed->reads, now_ns, &effect);
    if (there) {
        bed->effect = effect;
    }
    return there;
}

/* The next effect is of this kind. */
#define ASSERT_NEXT(bed, now_ns, expected)                \
    do {                                                  \
        assert_true(next((bed), (now_ns)));               \
        assert_int_equal((bed)->effect.kind, (expected)); \
    } while (0)

static void point(struct bed *bed, enum status status, uint64_t index, uint64_t now_ns)
{
    struct read_queue_point_reply reply = {
        .ticket = bed->effect.ticket, .status = status, .index = index, .clock_ms = 50};
    read_queue_point(&bed->reads, &reply, now_ns);
}

UNIT(test_read_queue__one_round_serves_all_that_were_there)
{
    static struct bed bed;
    bed_init(&bed, ROUTE_KIND_SELF, true);
    for (unsigned i = 0; i < 3; i++) {
        read_queue_add(&bed.reads, &bed.requests[i]);
    }
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_ASK_HERE);
    uint32_t round = bed.effect.round;
    assert_false(next(&bed, S));
    read_queue_add(&bed.reads, &bed.requests[3]); /* later: a round of its own */
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_ASK_HERE);
    assert_int_not_equal(bed.effect.round, round);
    assert_int_equal(read_queue_reached(&bed.reads, round, STATUS_OK, 77, S), 1);
    for (unsigned i = 0; i < 3; i++) {
        ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_ANSWER);
        assert_ptr_equal(bed.effect.request, &bed.requests[i]);
        assert_int_equal(bed.requests[i].read_clock_ms, 77);
        assert_false(bed.effect.final);
    }
    assert_false(next(&bed, S));
}

/* While the table rests, rounds and failures go on; nothing is lost and the order stays. */
UNIT(test_read_queue__resting_keeps_answers_and_nothing_else)
{
    static struct bed bed;
    bed_init(&bed, ROUTE_KIND_SELF, true);
    read_queue_add(&bed.reads, &bed.requests[0]);
    read_queue_add(&bed.reads, &bed.requests[1]);
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_ASK_HERE);
    (void)read_queue_reached(&bed.reads, bed.effect.round, STATUS_OK, 77, S);
    assert_false(read_queue_has_waited(&bed.reads)); /* they wait for nothing */
    read_queue_rest(&bed.reads, true);
    assert_true(read_queue_has_waited(&bed.reads));
    assert_int_equal(bed.requests[0].last_status, STATUS_OVERLOADED);
    read_queue_add(&bed.reads, &bed.requests[2]);
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_ASK_HERE);
    uint32_t round = bed.effect.round;
    assert_false(next(&bed, S));
    read_queue_rest(&bed.reads, false);
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_ANSWER);
    assert_ptr_equal(bed.effect.request, &bed.requests[0]);
    read_queue_due(&bed.reads, &bed.requests[0], S);
    assert_int_equal(bed.requests[0].last_status, STATUS_OK);
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_ANSWER);
    assert_ptr_equal(bed.effect.request, &bed.requests[1]);
    read_queue_rest(&bed.reads, true);
    assert_false(read_queue_has_waited(&bed.reads)); /* one is due, one asks for its point */
    (void)read_queue_reached(&bed.reads, round, STATUS_OK, 78, S);
    assert_true(read_queue_has_waited(&bed.reads));
    read_queue_remove(&bed.reads, &bed.requests[2]);
    assert_false(read_queue_has_waited(&bed.reads));
}

UNIT(test_read_queue__other_reads_pass_scans_that_pause)
{
    static struct bed bed;
    static const struct proto_request lookup = {.method = PROTO_METHOD_OWNER, .stale = true};
    bed_init(&bed, ROUTE_KIND_SELF, true);
    bed.asked.stale = true;
    bed.requests[2].asked = &lookup;
    read_queue_pause_scans(&bed.reads, 2 * S);
    for (unsigned i = 0; i < 3; i++) {
        read_queue_add(&bed.reads, &bed.requests[i]);
    }
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_ANSWER);
    assert_ptr_equal(bed.effect.request, &bed.requests[2]);
    read_queue_tick(&bed.reads, S);
    assert_false(next(&bed, S));
    assert_int_equal(read_queue_next_timer_ns(&bed.reads), 2 * S);
    read_queue_tick(&bed.reads, 2 * S);
    for (unsigned i = 0; i < 2; i++) {
        ASSERT_NEXT(&bed, 2 * S, READ_EFFECT_KIND_ANSWER);
        assert_ptr_equal(bed.effect.request, &bed.requests[i]);
    }
}

UNIT(test_read_queue__a_follower_asks_its_leader_for_one_point_at_a_time)
{
    static struct bed bed;
    bed_init(&bed, ROUTE_KIND_PEER, true);
    read_queue_add(&bed.reads, &bed.requests[0]);
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_ASK_PEER);
    assert_true(bed.effect.peer_id == 2 && bed.effect.term == 1);
    read_queue_add(&bed.reads, &bed.requests[1]);
    assert_false(next(&bed, S));
    point(&bed, STATUS_OK, 99, S);
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_WAIT);
    assert_int_equal(bed.effect.index, 99);
    uint32_t round = bed.effect.round;
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_ASK_PEER); /* the second one's */
    assert_int_equal(read_queue_reached(&bed.reads, round, STATUS_OK, 0, S), 1);
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_ANSWER);
    assert_ptr_equal(bed.effect.request, &bed.requests[0]);
    assert_int_equal(bed.requests[0].read_clock_ms, 50); /* the leader's, not ours */
}

UNIT(test_read_queue__another_leader_is_asked_at_once)
{
    static struct bed bed;
    bed_init(&bed, ROUTE_KIND_PEER, true);
    read_queue_add(&bed.reads, &bed.requests[0]);
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_ASK_PEER);
    struct read_effect old = bed.effect;
    lead_elsewhere(&bed, 3, 2);
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_ASK_PEER);
    assert_true(bed.effect.peer_id == 3 && bed.effect.term == 2);
    uint64_t ticket = bed.effect.ticket;
    bed.effect.ticket = old.ticket;
    point(&bed, STATUS_OK, 1, S); /* the old leader's point is worth nothing */
    assert_false(next(&bed, S));
    bed.effect.ticket = ticket;
    point(&bed, STATUS_OK, 2, S);
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_WAIT);
}

UNIT(test_read_queue__refused_and_lost_points_are_asked_for_again)
{
    static struct bed bed;
    bed_init(&bed, ROUTE_KIND_PEER, true);
    read_queue_add(&bed.reads, &bed.requests[0]);
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_ASK_PEER);
    point(&bed, STATUS_NOT_SERVING, 0, S);
    assert_int_equal(bed.requests[0].last_status, STATUS_NOT_SERVING);
    assert_false(next(&bed, S));
    uint64_t again_ns = read_queue_next_timer_ns(&bed.reads);
    assert_in_range(again_ns, S + MS, S + 100 * MS);
    assert_false(next(&bed, again_ns - 1));
    ASSERT_NEXT(&bed, again_ns, READ_EFFECT_KIND_ASK_PEER);
    assert_int_equal(read_queue_next_timer_ns(&bed.reads), again_ns + READ_QUEUE_SILENCE_NS_MIN);
    read_queue_tick(&bed.reads, again_ns + READ_QUEUE_SILENCE_NS_MIN - 1);
    assert_false(next(&bed, again_ns + READ_QUEUE_SILENCE_NS_MIN - 1));
    read_queue_tick(&bed.reads, again_ns + READ_QUEUE_SILENCE_NS_MIN);
    ASSERT_NEXT(&bed, again_ns + READ_QUEUE_SILENCE_NS_MIN, READ_EFFECT_KIND_ASK_PEER);
    read_queue_peer_down(&bed.reads, 2);
    ASSERT_NEXT(&bed, 3 * S, READ_EFFECT_KIND_ASK_PEER);
}

/* Nobody answers a question of this moment: it is asked again after so long, and not before. */
static void expect_silence(struct bed *bed, uint64_t asked_ns, uint64_t silence_ns,
                           enum read_effect_kind again)
{
    read_queue_tick(&bed->reads, asked_ns + silence_ns - 1);
    assert_false(next(bed, asked_ns + silence_ns - 1));
    assert_int_equal(read_queue_next_timer_ns(&bed->reads), asked_ns + silence_ns);
    read_queue_tick(&bed->reads, asked_ns + silence_ns);
    ASSERT_NEXT(bed, asked_ns + silence_ns, again);
}

/* 260 ms there and back: the first question is given up 10 ms too early, the second is not. */
UNIT(test_read_queue__a_far_leader_is_given_time_to_answer)
{
    static struct bed bed;
    bed_init(&bed, ROUTE_KIND_PEER, true);
    read_queue_add(&bed.reads, &bed.requests[0]);
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_ASK_PEER);
    expect_silence(&bed, S, 250 * MS, READ_EFFECT_KIND_ASK_PEER);
    read_queue_tick(&bed.reads, S + 510 * MS);
    assert_false(next(&bed, S + 510 * MS));
    point(&bed, STATUS_OK, 9, S + 510 * MS);
    ASSERT_NEXT(&bed, S + 510 * MS, READ_EFFECT_KIND_WAIT);

    read_queue_add(&bed.reads, &bed.requests[1]); /* it is known by now how far he is */
    ASSERT_NEXT(&bed, 2 * S, READ_EFFECT_KIND_ASK_PEER);
    expect_silence(&bed, 2 * S, 520 * MS, READ_EFFECT_KIND_ASK_PEER);
    point(&bed, STATUS_OK, 9, 2 * S + 521 * MS); /* and that he came closer */
    ASSERT_NEXT(&bed, 3 * S, READ_EFFECT_KIND_WAIT);
    read_queue_add(&bed.reads, &bed.requests[2]);
    ASSERT_NEXT(&bed, 3 * S, READ_EFFECT_KIND_ASK_PEER);
    expect_silence(&bed, 3 * S, 250 * MS, READ_EFFECT_KIND_ASK_PEER);
}

UNIT(test_read_queue__silence_is_borne_4_s_at_most_and_of_one_leader)
{
    static const unsigned silences_ms[] = {250, 500, 1000, 2000, 4000, 4000};
    static struct bed bed;
    bed_init(&bed, ROUTE_KIND_PEER, true);
    read_queue_add(&bed.reads, &bed.requests[0]);
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_ASK_PEER);
    uint64_t now_ns = S;
    for (unsigned i = 0; i < sizeof silences_ms / sizeof *silences_ms; i++) {
        expect_silence(&bed, now_ns, silences_ms[i] * MS, READ_EFFECT_KIND_ASK_PEER);
        now_ns += silences_ms[i] * MS;
    }
    lead_elsewhere(&bed, 3, 2);
    ASSERT_NEXT(&bed, now_ns, READ_EFFECT_KIND_ASK_PEER);
    expect_silence(&bed, now_ns, 250 * MS, READ_EFFECT_KIND_ASK_PEER);
    read_queue_peer_down(&bed.reads, 3); /* the next link may be a better one */
    ASSERT_NEXT(&bed, now_ns + S, READ_EFFECT_KIND_ASK_PEER);
    expect_silence(&bed, now_ns + S, 250 * MS, READ_EFFECT_KIND_ASK_PEER);
}

/* The leader may wait for a due lease on top of that. Two that are lost together count as one. */
UNIT(test_read_queue__a_far_leader_is_given_time_for_whole_reads)
{
    static struct bed bed;
    bed_init(&bed, ROUTE_KIND_PEER, false);
    read_queue_add(&bed.reads, &bed.requests[0]);
    read_queue_add(&bed.reads, &bed.requests[1]);
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_QUERY);
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_QUERY);
    expect_silence(&bed, S, 250 * MS + READ_QUEUE_DUE_NS, READ_EFFECT_KIND_QUERY);
    ASSERT_NEXT(&bed, S + 750 * MS, READ_EFFECT_KIND_QUERY);
    struct request *last = bed.effect.request;
    uint64_t answered_ns = S + 750 * MS + 999 * MS;
    read_queue_tick(&bed.reads, answered_ns);
    assert_ptr_equal(
        read_queue_query_answered(&bed.reads, bed.effect.ticket, STATUS_OK, answered_ns), last);
    expect_silence(&bed, S + 750 * MS, 500 * MS + READ_QUEUE_DUE_NS, READ_EFFECT_KIND_QUERY);
    expect_silence(&bed, S + 1750 * MS, 1998 * MS + READ_QUEUE_DUE_NS, READ_EFFECT_KIND_QUERY);
}

UNIT(test_read_queue__nobody_waits_any_more)
{
    static struct bed bed;
    bed_init(&bed, ROUTE_KIND_SELF, true);
    read_queue_add(&bed.reads, &bed.requests[0]);
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_ASK_HERE);
    read_queue_remove(&bed.reads, &bed.requests[0]);
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_CANCEL);
    assert_false(next(&bed, S));
    read_queue_add(&bed.reads, &bed.requests[1]); /* still wanting */
    read_queue_remove(&bed.reads, &bed.requests[1]);
    assert_false(next(&bed, S));
}

/* A round whose readers left, and which completes before it was cancelled. */
UNIT(test_read_queue__a_completion_that_nobody_wants_is_dropped)
{
    static struct bed bed;
    bed_init(&bed, ROUTE_KIND_SELF, true);
    read_queue_add(&bed.reads, &bed.requests[0]);
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_ASK_HERE);
    uint32_t round = bed.effect.round;
    read_queue_remove(&bed.reads, &bed.requests[0]);
    assert_int_equal(read_queue_reached(&bed.reads, round, STATUS_OK, 5, S), 0);
    assert_false(next(&bed, S));
}

UNIT(test_read_queue__sixteen_rounds_and_no_more)
{
    static struct bed bed;
    static struct request many[READ_QUEUE_ROUNDS_MAX + 1];
    bed_init(&bed, ROUTE_KIND_SELF, true);
    for (unsigned i = 0; i <= READ_QUEUE_ROUNDS_MAX; i++) {
        request_init(&many[i]);
        assert_int_equal(request_begin(&many[i], &bed.asked, 100 * S), STATUS_OK);
        read_queue_add(&bed.reads, &many[i]);
        assert_int_equal(next(&bed, S), i < READ_QUEUE_ROUNDS_MAX);
    }
    assert_int_equal(read_queue_next_timer_ns(&bed.reads), UINT64_MAX);
    assert_int_equal(read_queue_reached(&bed.reads, 3, STATUS_OK, 5, S), 1);
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_ANSWER);
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_ASK_HERE);
    assert_int_equal(bed.effect.round, 3);
}

UNIT(test_read_queue__a_due_lease_is_waited_for_500_ms)
{
    static struct bed bed;
    bed_init(&bed, ROUTE_KIND_SELF, true);
    read_queue_add(&bed.reads, &bed.requests[0]);
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_ASK_HERE);
    (void)read_queue_reached(&bed.reads, bed.effect.round, STATUS_OK, 5, S);
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_ANSWER);
    read_queue_due(&bed.reads, bed.effect.request, S);
    assert_false(next(&bed, S));
    assert_int_equal(read_queue_next_timer_ns(&bed.reads), S + READ_QUEUE_DUE_NS);
    read_queue_applied(&bed.reads); /* something happened: look again */
    ASSERT_NEXT(&bed, S + 100 * MS, READ_EFFECT_KIND_ANSWER);
    assert_false(bed.effect.final);
    read_queue_due(&bed.reads, bed.effect.request, S + 100 * MS);
    assert_int_equal(read_queue_next_timer_ns(&bed.reads),
                     S + READ_QUEUE_DUE_NS); /* not from anew */
    read_queue_tick(&bed.reads, S + READ_QUEUE_DUE_NS - 1);
    assert_false(next(&bed, S + READ_QUEUE_DUE_NS - 1));
    read_queue_tick(&bed.reads, S + READ_QUEUE_DUE_NS);
    ASSERT_NEXT(&bed, S + READ_QUEUE_DUE_NS, READ_EFFECT_KIND_ANSWER);
    assert_true(bed.effect.final);
}

UNIT(test_read_queue__a_node_without_a_table_asks_for_each_read)
{
    static struct bed bed;
    bed_init(&bed, ROUTE_KIND_PEER, false);
    read_queue_add(&bed.reads, &bed.requests[0]);
    bed.asked.stale = true;
    read_queue_add(&bed.reads, &bed.requests[1]); /* stale: there is no table here either */
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_QUERY);
    uint64_t first = bed.effect.ticket;
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_QUERY);
    uint64_t second = bed.effect.ticket;
    assert_false(next(&bed, S));
    assert_null(read_queue_query_answered(&bed.reads, second + 9, STATUS_OK, S));
    assert_ptr_equal(read_queue_query_answered(&bed.reads, second, STATUS_OK, S), &bed.requests[1]);
    assert_null(read_queue_query_answered(&bed.reads, second, STATUS_OK, S)); /* a copy */
    assert_null(read_queue_query_answered(&bed.reads, first, STATUS_WRONG_TERM, S));
    ASSERT_NEXT(&bed, 2 * S, READ_EFFECT_KIND_QUERY); /* the first one again */
    assert_ptr_equal(bed.effect.request, &bed.requests[0]);
    lead_elsewhere(&bed, 4, 9);
    ASSERT_NEXT(&bed, 2 * S, READ_EFFECT_KIND_QUERY);
    assert_int_equal(bed.effect.peer_id, 4);
    assert_ptr_equal(
        read_queue_query_answered(&bed.reads, bed.effect.ticket, STATUS_INVALID, 2 * S),
        &bed.requests[0]); /* an error for good goes to the caller */
}

UNIT(test_read_queue__a_peers_read_is_answered_here_or_refused)
{
    static struct bed bed;
    bed_init(&bed, ROUTE_KIND_PEER, true);
    bed.requests[0].no_hop = true;
    read_queue_add(&bed.reads, &bed.requests[0]);
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_FAIL);
    assert_int_equal(bed.requests[0].last_status, STATUS_NOT_LEADER);

    struct route route = {.kind = ROUTE_KIND_SELF, .term = 2, .has_table = true};
    read_queue_set_route(&bed.reads, &route);
    bed.requests[1].no_hop = true;
    bed.requests[2].no_hop = true;
    read_queue_add(&bed.reads, &bed.requests[1]);
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_ASK_HERE);
    uint32_t round = bed.effect.round;
    read_queue_add(&bed.reads, &bed.requests[2]);
    lead_elsewhere(&bed, 2, 3); /* before the second one got its round */
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_FAIL);
    assert_ptr_equal(bed.effect.request, &bed.requests[2]);
    (void)read_queue_reached(&bed.reads, round, STATUS_NOT_LEADER, 0, S);
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_FAIL);
    assert_ptr_equal(bed.effect.request, &bed.requests[1]);
    assert_false(next(&bed, 9 * S));
}

UNIT(test_read_queue__a_probe_is_a_round_without_readers)
{
    static struct bed bed;
    bed_init(&bed, ROUTE_KIND_PEER, true);
    read_queue_want_probe(&bed.reads);
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_ASK_PEER);
    read_queue_want_probe(&bed.reads); /* one is under way */
    assert_false(next(&bed, S));
    point(&bed, STATUS_OK, 4, S);
    ASSERT_NEXT(&bed, S, READ_EFFECT_KIND_WAIT);
    assert_int_equal(read_queue_reached(&bed.reads, bed.effect.round, STATUS_OK, 0, S), 1);
    assert_false(next(&bed, S));
}
