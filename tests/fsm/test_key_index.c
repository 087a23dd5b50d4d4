/* The index of keys: what is in is found and nothing else is, at every size on the way up and down;
 * growth and shrinking go in steps of a bucket or two. */
#include "fsm/tables/key_index.h"

#include <stdlib.h>

#include "fsm/base/list.h"
#include "fsm/base/rng.h"
#include "tests/unit.h"

#define ELEMENTS 10000u /* beyond two segments of buckets */

struct element {
    struct key_index_node node;
    uint64_t number; /* the key */
    bool in;
};

static const struct hash_key hash_key = {{1, 2}};

static struct slice key_of(const struct element *element)
{
    return slice_from(&element->number, sizeof element->number);
}

static struct slice key_of_node(const struct key_index_node *node)
{
    return key_of(CONTAINER_OF_CONST(node, struct element, node));
}

static struct element *find(const struct key_index *index, const struct element *wanted)
{
    struct key_index_node *node = key_index_chain(index, key_index_hash(index, key_of(wanted)));
    while (node != nullptr && CONTAINER_OF(node, struct element, node)->number != wanted->number) {
        node = node->next;
    }
    return node == nullptr ? nullptr : CONTAINER_OF(node, struct element, node);
}

static void put(struct key_index *index, struct element *element)
{
    key_index_insert(index, &element->node);
    element->in = true;
}

static void drop(struct key_index *index, struct element *element)
{
    key_index_remove(index, &element->node);
    element->in = false;
}

static struct element *make_elements(void)
{
    struct element *elements = calloc(ELEMENTS, sizeof *elements);
    assert_non_null(elements);
    for (unsigned i = 0; i < ELEMENTS; i++) {
        elements[i].number = i;
    }
    return elements;
}

static void check_all(const struct key_index *index, struct element *elements)
{
    assert_true(key_index_consistent(index));
    for (unsigned i = 0; i < ELEMENTS; i++) {
        assert_ptr_equal(find(index, &elements[i]), elements[i].in ? &elements[i] : nullptr);
    }
}

UNIT(test_key_index__nothing_is_in_an_empty_one)
{
    struct key_index index;
    key_index_init(&index, &hash_key, key_of_node);
    struct element element = {.number = 1};
    assert_null(find(&index, &element));
    assert_true(key_index_consistent(&index));
    put(&index, &element);
    assert_ptr_equal(find(&index, &element), &element);
    drop(&index, &element);
    assert_null(find(&index, &element));
    assert_true(key_index_consistent(&index));
    key_index_deinit(&index);
    assert_null(index.segments);
}

UNIT(test_key_index__an_insertion_adds_one_bucket_at_most)
{
    struct element *elements = make_elements();
    struct key_index index;
    key_index_init(&index, &hash_key, key_of_node);
    put(&index, &elements[0]);
    assert_int_equal(index.bucket_count, 8);
    for (unsigned i = 1; i < ELEMENTS; i++) {
        size_t before = index.bucket_count;
        put(&index, &elements[i]);
        assert_in_range(index.bucket_count, before, before + 1);
        assert_in_range(index.bucket_count, index.count, index.count + 8);
        if (i < 300 || i % 1024 < 2 || i % 97 == 0) {
            assert_true(key_index_consistent(&index));
        }
    }
    check_all(&index, elements);
    key_index_deinit(&index);
    free(elements);
}

UNIT(test_key_index__counts_the_memory_that_it_has)
{
    struct element *elements = make_elements();
    struct key_index index;
    key_index_init(&index, &hash_key, key_of_node);
    assert_int_equal(key_index_memory(&index), 0);
    const struct {
        unsigned elements;
        unsigned segments; /* that there is room for */
        unsigned buckets;
    } steps[] = {{1, 4, 8}, {8, 4, 8}, {9, 4, 16}, {17, 4, 32}, {4096, 4, 4096}, {4097, 4, 8192}};
    unsigned at = 0;
    for (size_t i = 0; i < sizeof steps / sizeof steps[0]; i++) {
        while (at < steps[i].elements) {
            put(&index, &elements[at++]);
        }
        assert_int_equal(key_index_memory(&index), (steps[i].segments + steps[i].buckets) * 8);
    }
    while (at > 0) {
        drop(&index, &elements[--at]);
    }
    assert_int_equal(key_index_memory(&index), (4 + 8) * 8);
    key_index_deinit(&index);
    assert_int_equal(key_index_memory(&index), 0);
    free(elements);
}

UNIT(test_key_index__a_removal_takes_two_buckets_away_at_most)
{
    struct element *elements = make_elements();
    struct key_index index;
    key_index_init(&index, &hash_key, key_of_node);
    for (unsigned i = 0; i < ELEMENTS; i++) {
        put(&index, &elements[i]);
    }
    for (unsigned i = 0; i < ELEMENTS; i++) {
        size_t before = index.bucket_count;
        drop(&index, &elements[i]);
        assert_in_range(index.bucket_count, before - 2, before);
        assert_true(index.bucket_count <= 8 || index.bucket_count <= 2 * index.count);
        if (ELEMENTS - i < 300 || i % 1024 < 2 || i % 97 == 0) {
            assert_true(key_index_consistent(&index));
        }
    }
    assert_int_equal(index.bucket_count, 8);
    check_all(&index, elements);
    key_index_deinit(&index);
    free(elements);
}

UNIT(test_key_index__what_comes_and_goes_moves_nothing)
{
    struct element *elements = make_elements();
    struct key_index index;
    key_index_init(&index, &hash_key, key_of_node);
    for (unsigned i = 0; i < 5000; i++) {
        put(&index, &elements[i]);
        size_t buckets = index.bucket_count;
        for (unsigned again = 0; again < 3; again++) {
            drop(&index, &elements[i]);
            assert_int_equal(index.bucket_count, buckets);
            put(&index, &elements[i]);
            assert_int_equal(index.bucket_count, buckets);
        }
    }
    key_index_deinit(&index);
    free(elements);
}

/* Up and down over powers of two and the edges of segments, removals in the midst of growth. */
UNIT(test_key_index__random_changes_match_a_plain_array)
{
    struct element *elements = make_elements();
    struct rng rng;
    rng_init(&rng, 5);
    struct key_index index;
    key_index_init(&index, &hash_key, key_of_node);
    for (unsigned phase = 0; phase < 12; phase++) {
        unsigned grow = phase % 2 == 0 ? 800 : 200;
        for (unsigned i = 0; i < 12000; i++) {
            struct element *element = &elements[rng_below(&rng, ELEMENTS)];
            assert_ptr_equal(find(&index, element), element->in ? element : nullptr);
            bool want = rng_chance(&rng, grow);
            if (want && !element->in) {
                put(&index, element);
            } else if (!want && element->in) {
                drop(&index, element);
            }
        }
        check_all(&index, elements);
    }
    key_index_deinit(&index);
    free(elements);
}

UNIT(test_key_index__one_that_is_filled_at_once_grows_and_shrinks_like_another)
{
    static struct key_index_node *nodes[ELEMENTS];
    static const unsigned counts[] = {1, 8, 9, 16, 17, 4096, 4097, ELEMENTS - 1};
    for (size_t i = 0; i < sizeof counts / sizeof counts[0]; i++) {
        struct element *elements = make_elements();
        struct key_index index;
        key_index_init(&index, &hash_key, key_of_node);
        for (unsigned at = 0; at < counts[i]; at++) {
            nodes[at] = &elements[at].node;
            elements[at].in = true;
        }
        key_index_fill(&index, nodes, counts[i]);
        assert_int_equal(index.bucket_count, counts[i] < 8 ? 8 : counts[i]);
        check_all(&index, elements);
        put(&index, &elements[counts[i]]);
        for (unsigned at = 0; at < counts[i]; at++) {
            drop(&index, &elements[at]);
        }
        check_all(&index, elements);
        key_index_deinit(&index);
        free(elements);
    }
}

/* The longest chain of what is stored under one key stays short under another. */
UNIT(test_key_index__keys_made_for_one_hash_key_are_scattered_by_another)
{
    struct element *elements = make_elements();
    static const struct hash_key other = {{1, 3}};
    struct key_index index;
    key_index_init(&index, &other, key_of_node);
    unsigned chosen = 0;
    for (unsigned i = 0; chosen < 64; i++) {
        elements[chosen].number = i;
        chosen += (hash64_keyed(&hash_key, &elements[chosen].number, 8) & 127) == 0;
    }
    for (unsigned i = 0; i < chosen; i++) {
        put(&index, &elements[i]);
    }
    assert_int_equal(index.bucket_count, 64);
    unsigned longest = 0;
    for (size_t number = 0; number < index.bucket_count; number++) {
        unsigned len = 0;
        for (const struct key_index_node *node = index.segments[0][number].first; node != nullptr;
             node = node->next) {
            len++;
        }
        longest = len > longest ? len : longest;
    }
    assert_in_range(longest, 1, 8);
    key_index_deinit(&index);
    free(elements);
}

UNIT(test_key_index__a_misplaced_element_or_a_wrong_count_is_not_sound)
{
    struct element elements[20];
    struct key_index index;
    key_index_init(&index, &hash_key, key_of_node);
    for (unsigned i = 0; i < 20; i++) {
        elements[i] = (struct element){.number = i};
        put(&index, &elements[i]);
    }
    elements[3].number += 100; /* another bucket's */
    assert_false(key_index_consistent(&index));
    elements[3].number -= 100;
    index.count++;
    assert_false(key_index_consistent(&index));
    index.count--;
    assert_true(key_index_consistent(&index));
    key_index_deinit(&index);
}
