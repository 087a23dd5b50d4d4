/* The table of recent Redis writes, against a model that forgets nothing. */
#include "node/dispatch/order/recent_writes.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/base/rng.h"
#include "fsm/base/units.h"
#include "tests/unit.h"

#define SOURCES 3u

static struct recent_writes writes;

static int tear_down(void **)
{
    recent_writes_deinit(&writes);
    return 0;
}

/* The result is valid until the next call. */
static const struct op *op_of(enum op_kind kind, uint64_t key, const char *value)
{
    static uint64_t bytes;
    static struct key_item item;
    static struct op op;
    bytes = key;
    item = (struct key_item){.key = slice_from(&bytes, sizeof bytes)};
    op = (struct op){.kind = kind, .owner = slice_text(value), .keys = &item, .key_count = 1};
    return &op;
}

static uint64_t last_of(uint64_t key, uint64_t except)
{
    return recent_writes_last(&writes, op_of(OP_KIND_RELEASE, key, "v"), except);
}

static void add(uint64_t key, uint64_t source, uint64_t count)
{
    recent_writes_add(&writes, op_of(OP_KIND_CLAIM, key, "v"), source, count);
}

UNIT_WITH(test_recent_writes__only_a_replacement_undoes_the_write_of_another_value, nullptr,
          tear_down)
{
    add(1, 7, 100);
    assert_int_equal(last_of(1, 8), 100);
    assert_int_equal(last_of(1, 7), 0);
    assert_int_equal(recent_writes_last(&writes, op_of(OP_KIND_RELEASE, 1, "other"), 8), 0);
    assert_int_equal(recent_writes_last(&writes, op_of(OP_KIND_TAKE, 1, "other"), 8), 100);
}

UNIT_WITH(test_recent_writes__ten_thousand_other_locks_seldom_count, nullptr, tear_down)
{
    for (uint64_t key = 1; key <= 110000; key++) {
        add(key, 7, key);
    }
    unsigned wrong = 0;
    for (uint64_t key = 200000; key < 210000; key++) {
        wrong += last_of(key, 8) > 100000;
        assert_int_equal(last_of(key, 7), 0); /* a source is never in its own way */
    }
    assert_in_range(wrong, 0, 10); /* one in a thousand */
}

UNIT_WITH(test_recent_writes__the_count_is_never_too_low, nullptr, tear_down)
{
    const uint64_t key_count = 50000; /* more than the table keeps */
    uint64_t(*model)[SOURCES] = xcalloc(key_count, sizeof *model);
    struct rng rng;
    rng_init(&rng, 1);
    for (uint64_t count = 1; count <= 300000; count++) {
        uint64_t key = rng_next(&rng) % key_count;
        uint64_t source = rng_next(&rng) % SOURCES;
        uint64_t others =
            max_u64(model[key][(source + 1) % SOURCES], model[key][(source + 2) % SOURCES]);
        assert_in_range(last_of(key, source), others, count - 1);
        assert_in_range(last_of(key, RECENT_WRITES_NOBODY), max_u64(others, model[key][source]),
                        count - 1);
        add(key, source, count);
        model[key][source] = count;
    }
    free(model);
}
