/* Whom to dial and when: order, corrections, seeds, room, and the back-off at both sides of its
 * bounds. */
#include "node/net/link/targets.h"

#include <stdio.h>
#include <stdlib.h>

#include "fsm/base/units.h"
#include "tests/unit.h"

#define NOW 5000000000ull

static struct link_targets *targets;

static int setup(void **)
{
    targets = malloc(sizeof *targets);
    assert_non_null(targets);
    link_targets_init(targets);
    return 0;
}

static int teardown(void **)
{
    link_targets_deinit(targets);
    free(targets);
    return 0;
}

static struct address at(unsigned port)
{
    struct address address;
    char text[32];
    (void)snprintf(text, sizeof text, "127.0.0.1:%u", port);
    assert_int_equal(address_parse(slice_text(text), &address), STATUS_OK);
    return address;
}

static struct link_target *put(uint64_t id, unsigned port, uint64_t now_ns)
{
    struct address address = at(port);
    return link_targets_put(targets, id, &address, now_ns);
}

static void put_seed(unsigned port)
{
    struct address address = at(port);
    link_targets_put_seed(targets, &address, false, NOW);
}

UNIT_WITH(test_targets__are_found_in_the_order_of_their_ids, setup, teardown)
{
    static const uint64_t ids[] = {5, 1, UINT64_MAX, 3, 2};
    for (unsigned i = 0; i < 5; i++) {
        assert_int_equal(put(ids[i], 10 + i, NOW)->id, ids[i]);
    }
    for (unsigned i = 0; i + 1 < targets->peer_count; i++) {
        assert_true(targets->peers[i]->id < targets->peers[i + 1]->id);
    }
    assert_string_equal(link_targets_find(targets, 3)->text, "127.0.0.1:13");
    assert_null(link_targets_find(targets, 4));
    assert_null(link_targets_find(targets, 0));
    link_targets_drop(targets, link_targets_find(targets, 3));
    assert_null(link_targets_find(targets, 3));
    assert_int_equal(targets->peer_count, 4);
}

UNIT_WITH(test_targets__a_new_address_is_dialled_at_once_and_the_same_is_not, setup, teardown)
{
    struct rng rng;
    rng_init(&rng, 1);
    struct link_target *target = put(1, 10, NOW);
    link_target_failed(target, false, &rng, NOW);
    uint64_t due_ns = target->dial_at_ns;
    assert_true(due_ns > NOW);
    assert_ptr_equal(put(1, 10, NOW + 1), target);
    assert_int_equal(target->dial_at_ns, due_ns);
    assert_ptr_equal(put(1, 11, NOW + 1), target);
    assert_int_equal(target->dial_at_ns, NOW + 1);
    assert_int_equal(target->failures, 0);
    assert_string_equal(target->text, "127.0.0.1:11");
}

UNIT_WITH(test_targets__seeds_are_kept_once_and_never_beside_their_peer, setup, teardown)
{
    put_seed(1);
    put_seed(1);
    assert_int_equal(targets->seed_count, 1);
    (void)put(7, 2, NOW);
    put_seed(2);
    assert_int_equal(targets->seed_count, 1);
    for (unsigned port = 3; port < 40; port++) {
        put_seed(port);
    }
    assert_int_equal(targets->seed_count, LINK_SEEDS_MAX);
    link_targets_drop(targets, targets->seeds[0]);
    assert_int_equal(targets->seed_count, LINK_SEEDS_MAX - 1);
    assert_string_equal(targets->seeds[0]->text, "127.0.0.1:3");
}

/* To others the same address may not be dialled sooner either. */
UNIT_WITH(test_targets__a_seed_to_be_tried_once_is_forgotten_when_it_failed, setup, teardown)
{
    struct rng rng;
    rng_init(&rng, 1);
    put_seed(1);
    for (unsigned port = 1; port <= 3; port++) {
        struct address address = at(port);
        link_targets_put_seed(targets, &address, true, NOW);
    }
    link_targets_forget_tried(targets, UINT64_MAX);
    assert_int_equal(targets->seed_count, 3); /* none was tried */
    for (unsigned i = 0; i < 3; i++) {
        link_target_failed(targets->seeds[i], false, &rng, NOW);
    }
    targets->seeds[1]->dial = (struct link *)(void *)targets; /* it is not looked into */
    uint64_t due_ns = targets->seeds[2]->dial_at_ns;
    link_targets_forget_tried(targets, due_ns - 1);
    assert_int_equal(targets->seed_count, 3);
    link_targets_forget_tried(targets, due_ns);
    assert_int_equal(targets->seed_count, 2);
    assert_string_equal(targets->seeds[0]->text, "127.0.0.1:1"); /* it was to be kept as well */
    assert_string_equal(targets->seeds[1]->text, "127.0.0.1:2");
}

UNIT_WITH(test_targets__have_a_bound, setup, teardown)
{
    for (unsigned i = 1; i <= LINK_TARGETS_MAX; i++) {
        assert_non_null(put(i, i, NOW));
    }
    assert_null(put(LINK_TARGETS_MAX + 1, 1, NOW));
    assert_non_null(put(5, 6, NOW)); /* who is known may still be corrected */
}

/* Bounds that docs and tests of fail-over rest on: within a second after a heal, dial included. */
UNIT_WITH(test_targets__back_off_doubles_up_to_its_maximum, setup, teardown)
{
    struct rng rng;
    rng_init(&rng, 42);
    for (unsigned round = 0; round < 200; round++) {
        struct link_target *target = put(1, 1, NOW);
        target->failures = 0;
        uint64_t most_ms = LINK_RETRY_MS_FIRST;
        for (unsigned i = 0; i < 10; i++) {
            link_target_failed(target, false, &rng, NOW);
            uint64_t wait_ns = target->dial_at_ns - NOW;
            assert_true(wait_ns >= ms_to_ns(most_ms) / 2);
            assert_true(wait_ns <= ms_to_ns(most_ms));
            most_ms = min_u64(most_ms * 2, LINK_RETRY_MS_MAX);
        }
        link_target_failed(target, true, &rng, NOW);
        assert_true(target->dial_at_ns - NOW >= ms_to_ns(LINK_RETRY_MS_REFUSED) / 2);
        assert_true(target->dial_at_ns - NOW <= ms_to_ns(LINK_RETRY_MS_REFUSED));
    }
}

/* M7: who is linked and told a wrong address must not cost handshakes for good; and once its link
 * breaks it is missed like anybody. */
UNIT_WITH(test_targets__who_is_linked_is_looked_for_ever_less_often, setup, teardown)
{
    struct rng rng;
    rng_init(&rng, 42);
    for (unsigned refused = 0; refused < 2; refused++) {
        struct link_target *target = put(1, 10 + refused, NOW);
        target->up = (struct link *)(void *)targets; /* it is not looked into */
        uint64_t now_ns = NOW;
        unsigned tries = 0;
        for (; now_ns < NOW + 600 * NS_PER_S; now_ns = target->dial_at_ns) {
            link_target_failed(target, refused != 0, &rng, now_ns);
            assert_true(target->dial_at_ns - now_ns <= ms_to_ns(LINK_RETRY_MS_LINKED));
            tries++;
        }
        assert_in_range(tries, 20, 60);
        target->up = nullptr;
        link_target_failed(target, false, &rng, now_ns);
        assert_true(target->dial_at_ns - now_ns <= ms_to_ns(LINK_RETRY_MS_MAX));
    }
}

/* M7: what was found at one address says nothing about another. */
UNIT_WITH(test_targets__are_reached_where_they_say_they_are, setup, teardown)
{
    struct rng rng;
    rng_init(&rng, 1);
    struct link_target *target = put(1, 10, NOW);
    struct address there = at(10);
    struct address elsewhere = at(11);
    link_target_failed(target, false, &rng, NOW);
    link_target_found(target, &elsewhere);
    assert_false(target->reached);
    assert_int_equal(target->failures, 1);
    link_target_found(target, &there);
    assert_true(target->reached);
    assert_int_equal(target->failures, 0);
    (void)put(1, 10, NOW);
    assert_true(target->reached);
    (void)put(1, 11, NOW);
    assert_false(target->reached);
    link_target_found(target, &there); /* it has moved while we looked */
    assert_false(target->reached);
}
