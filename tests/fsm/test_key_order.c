/* The order of keys against a plain array: walks from every place, through splits and joins. */
#include "fsm/tables/key_order.h"

#include <stdio.h>

#include "fsm/base/rng.h"
#include "tests/unit.h"

#define ELEMENTS 1500u
#define KEY_LEN  12u /* longer than the prefix of a tree node */

struct element {
    char key[KEY_LEN + 1];
    bool in;
};

static struct element elements[ELEMENTS]; /* ascending */

static struct slice key_of(const void *element)
{
    return slice_from(((const struct element *)element)->key, KEY_LEN);
}

static void begin(struct key_order *order)
{
    key_order_init(order, key_of);
    for (unsigned idx = 0; idx < ELEMENTS; idx++) {
        (void)snprintf(elements[idx].key, sizeof elements[idx].key, "sandbox-%04u", idx);
        elements[idx].in = false;
    }
}

static void set(struct key_order *order, unsigned idx, bool in)
{
    if (in && !elements[idx].in) {
        key_order_insert(order, &elements[idx]);
    } else if (!in && elements[idx].in) {
        key_order_remove(order, &elements[idx]);
    }
    elements[idx].in = in;
}

static const struct element *first_in_from(unsigned idx)
{
    while (idx < ELEMENTS && !elements[idx].in) {
        idx++;
    }
    return idx < ELEMENTS ? &elements[idx] : nullptr;
}

static void check_all(const struct key_order *order)
{
    assert_true(key_order_consistent(order));
    struct key_order_walk all = key_order_all(order);
    for (unsigned idx = 0; idx < ELEMENTS; idx++) {
        struct key_order_walk from = key_order_from(order, key_of(&elements[idx]));
        struct key_order_walk after = key_order_after(order, key_of(&elements[idx]));
        assert_ptr_equal(key_order_next(&from), first_in_from(idx));
        assert_ptr_equal(key_order_next(&after), first_in_from(idx + 1));
        if (elements[idx].in) {
            assert_ptr_equal(key_order_next(&all), &elements[idx]);
        }
    }
    assert_null(key_order_next(&all));
    assert_null(key_order_next(&all));
}

UNIT(test_key_order__random_changes_match_a_plain_array)
{
    struct key_order order;
    struct rng rng;
    begin(&order);
    rng_init(&rng, 7);
    check_all(&order);
    for (unsigned step = 0; step < 60000; step++) {
        bool growing = step / 10000 % 2 == 0;
        set(&order, (unsigned)rng_below(&rng, ELEMENTS), rng_chance(&rng, growing ? 950 : 10));
        if (step % 1500 == 0) {
            check_all(&order);
        }
    }
    key_order_deinit(&order);
}

UNIT(test_key_order__ascending_keys_fill_their_runs)
{
    struct key_order order;
    begin(&order);
    for (unsigned idx = 0; idx < ELEMENTS; idx++) {
        set(&order, idx, true);
    }
    check_all(&order);
    assert_in_range(order.memory_len, 8 * ELEMENTS, 10 * ELEMENTS);
    key_order_deinit(&order);
    assert_int_equal(order.memory_len, 0);
}

UNIT(test_key_order__memory_follows_removals_in_either_direction)
{
    for (unsigned descending = 0; descending < 2; descending++) {
        struct key_order order;
        begin(&order);
        for (unsigned idx = 0; idx < ELEMENTS; idx++) {
            set(&order, idx, true);
        }
        for (unsigned kept = 50; kept <= ELEMENTS; kept *= 30) {
            for (unsigned step = 0; step < ELEMENTS; step++) {
                unsigned idx = descending ? ELEMENTS - 1 - step : step;
                set(&order, idx, idx % kept == 49);
                assert_true(key_order_consistent(&order));
            }
            check_all(&order);
            assert_in_range(order.bounds.count, 1, 2);
        }
        set(&order, 49, false);
        assert_int_equal(order.memory_len, 0);
    }
}

UNIT(test_key_order__a_misplaced_element_or_a_wrong_count_is_not_sound)
{
    struct key_order order;
    begin(&order);
    for (unsigned idx = 0; idx < 200; idx++) {
        set(&order, idx, true);
    }
    for (unsigned idx = 0; idx < 199; idx++) {
        elements[idx].key[0]++;
        assert_false(key_order_consistent(&order));
        elements[idx].key[0]--;
    }
    order.count++;
    assert_false(key_order_consistent(&order));
    key_order_deinit(&order);
}
