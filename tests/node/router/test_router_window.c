/* How much is under way at once: 1024 numbers and 4 MiB of outcomes of one origin; what waits for
 * room, in which order, and when no more may wait. */
#include "node/router/router.h"

#include <stdio.h>
#include <stdlib.h>

#include "tests/node/router/router_bed.h"
#include "tests/unit.h"

#define TAKES_MAX (UNCONFIRMED_MAX - 128) /* the other numbers are kept for renewals */

UNIT_WITH(test_router__896_takes_are_under_way_and_the_next_waits, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed->keep_replies = true;
    char key[16];
    uint32_t first = bed->call_count;
    for (unsigned i = 0; i < TAKES_MAX + 3; i++) {
        (void)snprintf(key, sizeof key, "k%u", i);
        bed_take(bed, key, "a", 60000);
    }
    assert_int_equal(bed->sending_count, TAKES_MAX);
    assert_int_equal(bed_stats(bed).waiting, 3);
    assert_int_equal(bed_stats(bed).unconfirmed, TAKES_MAX);
    bed_settle_all(bed);
    assert_int_equal(bed->sending_count, TAKES_MAX); /* answered, not confirmed */
    bed_deliver(bed, first + 1, true);               /* out of order: the mark cannot move */
    assert_int_equal(bed->sending_count, TAKES_MAX);
    bed_deliver(bed, first, true);
    assert_int_equal(bed->sending_count, TAKES_MAX + 2);
    assert_int_equal(bed->sendings[TAKES_MAX].confirmed, bed->sendings[0].sequence + 1);
}

/* One reply is not read; what others ask is answered until the numbers that the state machine keeps
 * for it are used up. Returns the call that is not read. */
static uint32_t one_does_not_read(struct bed *bed)
{
    uint32_t before = bed->sending_count;
    bed->keep_replies = true;
    uint32_t deaf = bed_claim(bed, "deaf", "deaf", 5000);
    bed_settle_all(bed);
    assert_int_equal(bed->calls[deaf].outcome, OUTCOME_KIND_GRANTED);
    bed->keep_replies = false;
    char key[16];
    for (unsigned i = 0; i < TAKES_MAX + 3; i++) {
        (void)snprintf(key, sizeof key, "k%u", i);
        bed_take(bed, key, "a", 60000);
        bed_settle_all(bed);
    }
    assert_int_equal(bed->sending_count, before + TAKES_MAX);
    assert_int_equal(bed_stats(bed).waiting, 4);
    assert_int_equal(bed_stats(bed).unconfirmed, TAKES_MAX);
    return deaf;
}

UNIT_WITH(test_router__a_grant_that_is_given_up_is_settled_before_others_go_on, bed_set_up,
          bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    uint32_t deaf = one_does_not_read(bed);
    uint64_t now_ns = bed->now_ns;
    uint32_t sent = bed->sending_count;
    bed_deliver(bed, deaf, false);
    assert_int_equal(bed->sending_count, sent + 1);
    assert_int_equal(bed->sendings[sent].kind, OP_KIND_SETTLE);
    bed_serve(bed, sent);
    assert_int_equal(bed->sending_count, sent + 5);
    assert_int_equal(bed->now_ns, now_ns);
    assert_null(bed_holder(bed, "deaf").base);
    bed_settle_all(bed);
    assert_true(router_idle(bed->router));
    assert_int_equal(bed_stats(bed).unconfirmed, 0);
}

UNIT_WITH(test_router__outcomes_of_4_mib_are_under_way_and_no_more, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    struct proto_request asked = {
        .method = PROTO_METHOD_RENEW_ALL,
        .op = {.kind = OP_KIND_RENEW_ALL,
               .ns = slice_text(NAMESPACE_DEFAULT),
               .owner = slice_text("a"),
               .ttl_ms = 1000},
    };
    size_t fits = UNCONFIRMED_LEN_MAX / result_len_max(&asked.op);
    uint32_t call = 0;
    for (size_t i = 0; i < fits + 2; i++) {
        assert_int_equal(bed_submit(bed, &asked, 60000, &call), STATUS_OK);
    }
    assert_int_equal(bed->sending_count, fits);
    bed_settle_all(bed);
    assert_int_equal(bed->sending_count, fits + 2);
    assert_int_equal(bed->calls[call].replies, 1);
}

/* A claim of as many keys as a request may have; its outcomes take most of an origin's bytes. */
static uint32_t claim_batch(struct bed *bed, struct key_item *keys, const char *owner,
                            uint64_t deadline_ms)
{
    static char names[KEYS_MAX][8];
    for (unsigned i = 0; i < KEYS_MAX; i++) {
        (void)snprintf(names[i], sizeof names[i], "b%04u", i);
        keys[i] = (struct key_item){.key = slice_text(names[i])};
    }
    struct proto_request asked = {
        .method = PROTO_METHOD_CLAIM,
        .op = {.kind = OP_KIND_CLAIM,
               .ns = slice_text(NAMESPACE_DEFAULT),
               .owner = slice_text(owner),
               .ttl_ms = 60000,
               .keys = keys,
               .key_count = KEYS_MAX},
    };
    uint32_t call = 0;
    assert_int_equal(bed_submit(bed, &asked, deadline_ms, &call), STATUS_OK);
    return call;
}

/* As many small ones as find room; the last one waits. Returns how many went. */
static uint32_t fill_with_small(struct bed *bed)
{
    char key[16];
    uint32_t went = 0;
    for (;;) {
        uint32_t sent = bed->sending_count;
        (void)snprintf(key, sizeof key, "s%u", bed->call_count);
        bed_take(bed, key, "small", 60000);
        if (bed->sending_count == sent) {
            return went;
        }
        went++;
    }
}

/* I7: two batches at once do not fit; what others ask goes on meanwhile, and the second batch goes
 * when the first one is done with, however much others ask. */
UNIT_WITH(test_router__small_ones_pass_a_batch_that_waits, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    struct key_item *keys = calloc(3 * KEYS_MAX, sizeof *keys);
    assert_non_null(keys);
    uint32_t batches[3];
    for (unsigned i = 0; i < 3; i++) {
        batches[i] = claim_batch(bed, &keys[i * KEYS_MAX], i == 0 ? "a" : "b", 60000);
    }
    assert_int_equal(bed->sending_count, ROUTER_PARTS_SENDING_MAX);
    assert_int_equal(bed_stats(bed).waiting, 2);
    uint32_t small = bed_take(bed, "k", "small", 5000);
    assert_int_equal(bed->sending_count, ROUTER_PARTS_SENDING_MAX + 1);
    bed_serve(bed, ROUTER_PARTS_SENDING_MAX);
    assert_int_equal(bed->calls[small].outcome, OUTCOME_KIND_GRANTED);

    assert_true(fill_with_small(bed) > 500);
    uint32_t waiting = bed->call_count - 1;
    /* The first batch is answered, of the small ones none. */
    for (uint32_t i = 0; bed->calls[batches[0]].replies == 0; i++) {
        if (bed->sendings[i].kind == OP_KIND_CLAIM) {
            bed_serve(bed, i);
        }
    }
    uint32_t claims = 0;
    for (uint32_t i = 0; i < bed->sending_count; i++) {
        claims += bed->sendings[i].kind == OP_KIND_CLAIM && !bed->sendings[i].applied;
    }
    assert_int_equal(claims, ROUTER_PARTS_SENDING_MAX); /* the second one's */
    bed_settle_all(bed);
    assert_int_equal(bed->calls[batches[1]].outcome, OUTCOME_KIND_HELD);
    assert_int_equal(bed->calls[batches[2]].outcome, OUTCOME_KIND_HELD);
    assert_int_equal(bed->calls[waiting].outcome, OUTCOME_KIND_GRANTED);
    assert_true(router_idle(bed->router));
    assert_int_equal(bed_stats(bed).unconfirmed, 0);
    free(keys);
}

UNIT_WITH(test_router__more_small_parts_go_at_a_time_where_commits_are_slow, bed_set_up,
          bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    struct key_item *keys = calloc(KEYS_MAX, sizeof *keys);
    assert_non_null(keys);
    router_cut_finely(bed->router, true);
    uint32_t batch = claim_batch(bed, keys, "a", 60000);
    bed->now_ns += ROUTER_SLOW_NS - 1;
    bed_serve(bed, 0);
    assert_int_equal(bed->sending_count, 1 + ROUTER_PARTS_SENDING_MAX);
    bed->now_ns += 1;
    bed_serve(bed, 1);
    assert_int_equal(bed->sending_count, 2 + ROUTER_SLOW_PARTS_SENDING_MAX);
    bed_settle_all(bed);
    assert_int_equal(bed->calls[batch].outcome, OUTCOME_KIND_GRANTED);
    free(keys);
}

static uint32_t parts_at_once(struct bed *bed, const struct proto_request *asked)
{
    uint32_t before = bed->sending_count;
    uint32_t call = 0;
    assert_int_equal(bed_submit(bed, asked, 60000, &call), STATUS_OK);
    uint32_t count = bed->sending_count - before;
    bed_settle_all(bed);
    return count;
}

UNIT_WITH(test_router__more_parts_of_a_renewal_go_at_a_time_where_commits_are_fast, bed_set_up,
          bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    static char names[KEYS_MAX][64];
    static struct key_item keys[KEYS_MAX];
    for (unsigned i = 0; i < KEYS_MAX; i++) {
        (void)snprintf(names[i], sizeof names[i], "%060u", i);
        keys[i] = (struct key_item){.key = slice_text(names[i])};
    }
    struct proto_request asked = {
        .method = PROTO_METHOD_RENEW,
        .op = {.kind = OP_KIND_RENEW,
               .ns = slice_text(NAMESPACE_DEFAULT),
               .owner = slice_text("a"),
               .ttl_ms = 60000,
               .keys = keys,
               .key_count = KEYS_MAX},
    };
    uint32_t call = 0;
    assert_int_equal(bed_submit(bed, &asked, 60000, &call), STATUS_OK);
    assert_int_equal(bed->sending_count, 4);
    bed_serve(bed, 0);
    assert_int_equal(bed->sending_count, 1 + 16);
    bed->now_ns += ROUTER_SLOW_NS;
    bed_serve(bed, 1);
    assert_int_equal(bed->sending_count, 1 + 16);
    bed_settle_all(bed);
    assert_int_equal(bed->calls[call].outcome, OUTCOME_KIND_LAPSED);

    /* The last parts were fast, which holds for the next request on that route. */
    assert_int_equal(parts_at_once(bed, &asked), 16);
    router_cut_finely(bed->router, true);
    assert_int_equal(parts_at_once(bed, &asked), 4);
    router_cut_finely(bed->router, false);
    bed_follow(bed, 9, 2);
    assert_int_equal(parts_at_once(bed, &asked), 4);
}

/* A batch that gives up waiting, or is held back, takes its claim to room with it. */
UNIT_WITH(test_router__a_batch_that_ends_makes_room_for_small_ones, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    struct key_item *keys = calloc(2 * KEYS_MAX, sizeof *keys);
    assert_non_null(keys);
    claim_batch(bed, keys, "a", 60000);
    uint32_t second = claim_batch(bed, &keys[KEYS_MAX], "b", 500);
    (void)fill_with_small(bed);
    uint32_t sent = bed->sending_count;
    bed_run(bed, 500);
    assert_int_equal(status_api_error(bed->calls[second].status), API_ERROR_UNAVAILABLE);
    assert_true(bed->sending_count >= sent);
    bed_settle_all(bed);
    assert_true(router_idle(bed->router));
    /* Small ones and batches are numbered in the order of their arrival where both fit. */
    bed_orphan(bed);
    sent = bed->sending_count;
    bed_take(bed, "first", "c", 5000);
    claim_batch(bed, keys, "a", 5000);
    bed_take(bed, "last", "d", 5000);
    bed_lead(bed, 2);
    assert_int_equal(bed->sendings[sent].kind, OP_KIND_TAKE);
    assert_int_equal(bed->sendings[sent + 1].kind, OP_KIND_CLAIM);
    assert_int_equal(bed->sendings[sent + 1].sequence, bed->sendings[sent].sequence + 1);
    assert_int_equal(bed->sendings[sent + 1 + ROUTER_PARTS_SENDING_MAX].kind, OP_KIND_TAKE);
    bed_settle_all(bed);
    assert_true(router_idle(bed->router));
    free(keys);
}

UNIT_WITH(test_router__16384_wait_and_the_next_is_refused, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_orphan(bed);
    uint32_t call = 0;
    struct key_item key = {.key = slice_text("k")};
    struct proto_request asked = {
        .method = PROTO_METHOD_TAKE,
        .op = {.kind = OP_KIND_TAKE,
               .ns = slice_text(NAMESPACE_DEFAULT),
               .owner = slice_text("a"),
               .ttl_ms = 1000,
               .keys = &key,
               .key_count = 1},
    };
    for (unsigned i = 0; i < ROUTER_WAITING_MAX; i++) {
        assert_int_equal(bed_submit(bed, &asked, 1000, &call), STATUS_OK);
    }
    assert_int_equal(bed_submit(bed, &asked, 1000, &call), STATUS_OVERLOADED);
    struct proto_request renewal = bed_request(bed, PROTO_METHOD_RENEW, "held", "b");
    assert_int_equal(bed_submit(bed, &renewal, 1000, &call), STATUS_OK);
    bed_run(bed, 1000);
    assert_int_equal(bed_submit(bed, &asked, 1000, &call), STATUS_OK);
}

/* --- urgent writes */

/* Fills the window. One more take, by the owner "small", waits. */
static struct bed *crowd(struct bed *bed)
{
    bed_open(bed);
    for (unsigned i = 0; i < UNCONFIRMED_MAX - 1; i++) {
        (i < TAKES_MAX ? bed_take : bed_renew)(bed, "filler", "filler", 60000);
    }
    /* The last number goes to a take, as its share, so that a new run of urgent writes begins. */
    bed_take(bed, "last", "filler", 60000);
    bed_renew(bed, "filler", "filler", 1);
    bed_run(bed, 1);
    assert_int_equal(fill_with_small(bed), 0);
    assert_int_equal(bed->sending_count, UNCONFIRMED_MAX);
    return bed;
}

/* Checks in which order the waiting writes are sent: t is a take, n a renewal, r a release. */
static void assert_order(struct bed *bed, const char *expected)
{
    bed_settle_all(bed);
    char order[32] = "";
    assert_int_equal(bed->sending_count, UNCONFIRMED_MAX + strlen(expected));
    for (size_t i = 0; expected[i] != 0; i++) {
        enum op_kind kind = bed->sendings[UNCONFIRMED_MAX + i].kind;
        order[i] = (char)(kind == OP_KIND_TAKE ? 't' : kind == OP_KIND_RENEW ? 'n' : 'r');
    }
    assert_string_equal(order, expected);
}

UNIT_WITH(test_router__renewals_and_releases_go_first, bed_set_up, bed_tear_down)
{
    struct bed *bed = crowd(*state);
    bed_take(bed, "contended", "rival", 5000);
    bed_renew(bed, "contended", "holder", 5000);
    bed_begin_release(bed, "another", "small");
    assert_order(bed, "nrtt");
}

UNIT_WITH(test_router__new_work_keeps_a_share, bed_set_up, bed_tear_down)
{
    struct bed *bed = crowd(*state);
    bed_take(bed, "new", "b", 5000);
    for (unsigned i = 0; i < 16; i++) {
        bed_renew(bed, "k", "a", 5000);
    }
    assert_order(bed, "nnnnnnntnnnnnnntnn");
}

UNIT_WITH(test_router__a_release_stays_behind_its_take, bed_set_up, bed_tear_down)
{
    struct bed *bed = crowd(*state);
    bed_take(bed, "k", "a", 5000);
    bed_renew(bed, "k", "a", 5000);
    bed_begin_release(bed, "k", "a");
    assert_order(bed, "ttnr");
}

UNIT_WITH(test_router__a_take_stays_behind_its_release, bed_set_up, bed_tear_down)
{
    struct bed *bed = crowd(*state);
    for (unsigned i = 0; i < 14; i++) {
        bed_renew(bed, "k", "a", 5000);
    }
    bed_begin_release(bed, "k", "a");
    bed_take(bed, "k", "a", 5000);
    assert_order(bed, "nnnnnnntnnnnnnnrt");
}

UNIT_WITH(test_router__a_release_stays_behind_its_held_take, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed_take_unknown(bed);
    bed_take(bed, "next", "a", 5000);
    uint32_t release = bed_begin_release(bed, "next", "a");
    bed_settle_all(bed);
    assert_int_equal(bed->calls[release].outcome, OUTCOME_KIND_RELEASED);
}

UNIT_WITH(test_router__an_expired_take_delays_no_renewal, bed_set_up, bed_tear_down)
{
    struct bed *bed = crowd(*state);
    bed_take(bed, "k", "a", 100);
    bed_renew(bed, "k", "a", 100);
    bed_run(bed, 100);
    bed_renew(bed, "k", "a", 5000);
    assert_order(bed, "nt");
}

UNIT_WITH(test_router__closing_a_channel_goes_first, bed_set_up, bed_tear_down)
{
    struct bed *bed = crowd(*state);
    struct proto_request asked = {
        .method = PROTO_METHOD_CLOSE_CHANNEL,
        .op = {.kind = OP_KIND_CLOSE_CHANNEL, .channel = {.id = 7}},
    };
    uint32_t call = 0;
    assert_int_equal(bed_submit(bed, &asked, 5000, &call), STATUS_OK);
    bed_serve(bed, 0);
    assert_int_equal(bed->sendings[UNCONFIRMED_MAX].kind, OP_KIND_CLOSE_CHANNEL);
}

static void renew_all(struct bed *bed, const char *owner)
{
    struct proto_request asked = {
        .method = PROTO_METHOD_RENEW_ALL,
        .op = {.kind = OP_KIND_RENEW_ALL,
               .ns = slice_text(NAMESPACE_DEFAULT),
               .owner = slice_text(owner),
               .ttl_ms = 1000},
    };
    uint32_t call = 0;
    assert_int_equal(bed_submit(bed, &asked, 60000, &call), STATUS_OK);
}

/* Counts the sendings of `kind` after crowd() that precede the first one of `until`. */
static uint32_t count_before(const struct bed *bed, enum op_kind kind, enum op_kind until)
{
    uint32_t count = 0;
    for (uint32_t i = UNCONFIRMED_MAX; i < bed->sending_count && bed->sendings[i].kind != until;
         i++) {
        count += bed->sendings[i].kind == kind;
    }
    return count;
}

UNIT_WITH(test_router__renew_all_goes_before_its_owners_takes, bed_set_up, bed_tear_down)
{
    struct bed *bed = crowd(*state);
    renew_all(bed, "small");
    bed_serve(bed, 0);
    assert_int_equal(bed->sendings[UNCONFIRMED_MAX].kind, OP_KIND_RENEW_ALL);
}

/* Its owner takes other keys meanwhile, and a rival wants one of its keys. */
UNIT_WITH(test_router__a_large_renewal_waits_for_one_window_at_most, bed_set_up, bed_tear_down)
{
    struct bed *bed = crowd(*state);
    static char names[5000][8];
    static struct key_item keys[5000];
    for (unsigned i = 0; i < 5000; i++) {
        (void)snprintf(names[i], sizeof names[i], "r%u", i);
        keys[i] = (struct key_item){.key = slice_text(names[i])};
        bed_take(bed, "r0", "rival", 60000);
    }
    router_cut_finely(bed->router, true);
    struct proto_request asked = bed_request(bed, PROTO_METHOD_RENEW, "r0", "small");
    asked.op.keys = keys;
    asked.op.key_count = 5000;
    uint32_t call = 0;
    assert_int_equal(bed_submit(bed, &asked, 60000, &call), STATUS_OK);
    bed_settle_all(bed);
    assert_in_range(count_before(bed, OP_KIND_TAKE, OP_KIND_RENEW), 0, UNCONFIRMED_MAX);
}

UNIT_WITH(test_router__large_renewals_leave_all_others_a_share, bed_set_up, bed_tear_down)
{
    struct bed *bed = crowd(*state);
    static struct key_item keys[KEYS_MAX];
    claim_batch(bed, keys, "b", 60000);
    for (unsigned i = 0; i < 100; i++) {
        renew_all(bed, "a");
    }
    bed_renew(bed, "k", "c", 60000);
    bed_settle_all(bed);
    assert_in_range(count_before(bed, OP_KIND_RENEW_ALL, OP_KIND_RENEW), 1, ROUTER_URGENT_RUN_MAX);
    assert_int_equal(count_before(bed, OP_KIND_RENEW_ALL, OP_KIND_CLAIM), ROUTER_URGENT_RUN_MAX);
}

UNIT_WITH(test_router__new_work_leaves_128_numbers_for_renewals, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    assert_int_equal(fill_with_small(bed), TAKES_MAX);
    uint32_t sent = bed->sending_count;
    bed_renew(bed, "k", "a", 5000);
    renew_all(bed, "a");
    assert_int_equal(bed->sending_count, sent + 2);
    assert_int_equal(bed_stats(bed).waiting, 1);
}

/* Refuses that sending and its repetitions for a second, and serves all later ones. */
static void refuse_for_a_second(struct bed *bed, uint32_t sending)
{
    uint64_t sequence = bed->sendings[sending].sequence;
    for (unsigned ms = 0; ms < 1000; ms++) {
        for (; sending < bed->sending_count; sending++) {
            if (bed->sendings[sending].sequence == sequence) {
                bed_refuse(bed, sending, STATUS_BUSY);
            } else {
                bed_serve(bed, sending);
            }
        }
        bed_run(bed, 1);
    }
}

UNIT_WITH(test_router__a_busy_claim_waits_until_it_holds_up_renewals, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    uint32_t claim = bed_claim(bed, "new", "b", 60000);
    refuse_for_a_second(bed, 0);
    assert_int_equal(bed->calls[claim].replies, 0);
    uint32_t repeated = bed->sending_count;
    bed_run(bed, 100);
    uint32_t renewal = 0;
    for (unsigned i = 0; i < UNCONFIRMED_MAX; i++) {
        renewal = bed_renew(bed, "k", "a", 60000);
    }
    refuse_for_a_second(bed, repeated);
    assert_int_equal(bed->calls[renewal].replies, 1);
    assert_int_equal(bed->calls[claim].replies, 1);
    assert_int_equal(bed->calls[claim].status, STATUS_BUSY);
}

/* --- parked origins */

/* Leaves a grant of `key` unread, and fills the window's bytes behind it. One write waits. */
static uint32_t block_window(struct bed *bed, const char *key)
{
    bed->keep_replies = true;
    uint32_t unread = bed_claim(bed, key, "deaf", 5000);
    bed_settle_all(bed);
    bed->keep_replies = false;
    while (bed_stats(bed).waiting == 0) {
        renew_all(bed, "a");
        bed_settle_all(bed);
    }
    return unread;
}

UNIT_WITH(test_router__an_unread_grant_is_passed_and_still_taken_back, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    for (unsigned round = 0; round < 5; round++) {
        uint32_t unread = block_window(bed, "deaf");
        assert_int_equal(router_next_timer_ns(bed->router), bed->now_ns + ROUTER_PARK_NS);
        bed_run(bed, ROUTER_PARK_NS / BED_MS);
        bed_settle_all(bed);
        assert_int_equal(bed->calls[bed->call_count - 1].replies, 1);
        assert_int_equal(bed->calls[bed->call_count - 1].status, STATUS_OK);
        assert_non_null(bed_holder(bed, "deaf").base);
        bed_deliver(bed, unread, false);
        bed_settle_all(bed);
        assert_null(bed_holder(bed, "deaf").base);
    }
    assert_int_equal(bed_stats(bed).origins, 2);
    assert_true(router_idle(bed->router));
}

UNIT_WITH(test_router__parked_origins_are_bounded, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    uint32_t first = bed->call_count;
    for (unsigned i = 0; i < 100; i++) { /* slow readers, beside a holder that renews */
        char key[16];
        (void)snprintf(key, sizeof key, "deaf%u", i);
        bed->keep_replies = true;
        bed_claim(bed, key, "deaf", 600000);
        bed_settle_all(bed);
        bed->keep_replies = false;
        for (unsigned renewal = 0; renewal < 20; renewal++) {
            renew_all(bed, "a");
        }
        bed_settle_all(bed);
        bed_run(bed, 1000);
        bed_settle_all(bed);
        assert_int_equal(bed->calls[bed->call_count - 1].replies, 1);
        assert_int_equal(bed->calls[bed->call_count - 1].status, STATUS_OK);
    }
    assert_int_equal(bed_stats(bed).origins, 31);
    assert_int_equal(bed_stats(bed).waiting, 70);
    bed_deliver(bed, first, false);
    bed_settle_all(bed);
    assert_null(bed_holder(bed, "deaf0").base);
    assert_int_equal(bed_stats(bed).waiting, 0);
}

UNIT_WITH(test_router__an_unread_reply_without_a_grant_keeps_no_number, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    bed_take(bed, "k", "a", 5000);
    bed_settle_all(bed);
    bed->keep_replies = true;
    bed_renew(bed, "k", "a", 5000);
    bed_claim(bed, "k", "b", 5000);
    bed_settle_all(bed);
    assert_int_equal(bed_stats(bed).unconfirmed, 0);
}

UNIT_WITH(test_router__a_steady_slow_reader_does_not_pace_renewals, bed_set_up, bed_tear_down)
{
    struct bed *bed = *state;
    bed_open(bed);
    uint32_t first = bed->call_count;
    bed->keep_replies = true;
    fill_with_small(bed);
    bed_settle_all(bed);
    bed->keep_replies = false;
    for (unsigned i = 0; i < 500; i++) {
        bed_renew(bed, "k", "a", 5000);
    }
    for (uint32_t i = 0; i < 50; i++) { /* each reply that is read frees one number */
        uint32_t sent = bed->sending_count;
        bed_deliver(bed, first + i, true);
        for (uint32_t earlier = 0; earlier < sent; earlier++) {
            if (!bed->sendings[earlier].applied) {
                bed_serve(bed, earlier);
            }
        }
        bed_run(bed, 10);
    }
    assert_int_equal(bed_stats(bed).waiting, 0);
}
