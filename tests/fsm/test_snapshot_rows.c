/* A snapshot that is written in slices, while commands change the table, has the bytes of one that
 * was written at once at its start. */
#include <inttypes.h>
#include <stdio.h>

#include "fsm/snapshot/snapshot.h"
#include "tests/fsm/driver.h"
#include "tests/fsm/random_ops.h"
#include "tests/unit.h"

#define WRITERS 3u /* at one time, as the log's and a backup's may be */

struct sliced {
    struct snapshot_writer *writer; /* NULL: none is being written */
    struct buf expected;
    struct buf bytes;
};

struct bed {
    struct driver *driver;
    struct rng rng;
    uint64_t seed;
    struct sliced sliced[WRITERS];
    unsigned compared;
};

static void sliced_begin(struct sliced *sliced, const struct fsm *fsm)
{
    buf_init(&sliced->expected, snapshot_len_estimate(fsm));
    buf_init(&sliced->bytes, snapshot_len_estimate(fsm));
    snapshot_encode(fsm, &sliced->expected);
    sliced->writer = snapshot_writer_create(fsm, &sliced->bytes);
}

static void sliced_end(struct sliced *sliced)
{
    snapshot_writer_destroy(sliced->writer);
    sliced->writer = nullptr;
    buf_deinit(&sliced->expected);
    buf_deinit(&sliced->bytes);
}

/* True when it was complete. */
static bool sliced_step(struct sliced *sliced, size_t len, uint64_t seed)
{
    if (!snapshot_writer_step(sliced->writer, len)) {
        return false;
    }
    if (!slice_equal(buf_slice(&sliced->bytes), buf_slice(&sliced->expected))) {
        fail_msg("seed %" PRIu64 ": the slices differ from the snapshot at their start", seed);
    }
    sliced_end(sliced);
    return true;
}

/* Between two entries. Each writer has its own pace, and now and then one is given up. */
static void bed_write(struct bed *bed, size_t len_max)
{
    for (unsigned idx = 0; idx < WRITERS; idx++) {
        struct sliced *sliced = &bed->sliced[idx];
        if (sliced->writer == nullptr) {
            sliced_begin(sliced, bed->driver->fsm);
        } else if (rng_chance(&bed->rng, 1)) {
            sliced_end(sliced);
        } else if (rng_below(&bed->rng, 1 + idx * idx) == 0) {
            bed->compared += sliced_step(sliced, 1 + rng_below(&bed->rng, len_max), bed->seed);
        }
    }
}

static void bed_end(struct bed *bed)
{
    for (unsigned idx = 0; idx < WRITERS; idx++) {
        if (bed->sliced[idx].writer != nullptr) {
            assert_true(sliced_step(&bed->sliced[idx], SIZE_MAX, bed->seed));
        }
    }
    driver_destroy(bed->driver);
}

UNIT(test_snapshot_rows__every_kind_of_command_leaves_the_slices_alone)
{
    for (uint64_t seed = 1; seed <= 24; seed++) {
        struct settings settings = random_settings(1 + seed % 3);
        struct bed bed = {.driver = driver_create(&settings), .seed = seed};
        struct random_ops random;
        random_ops_init(&random, seed);
        random.queues = seed % 2 == 0;
        rng_init(&bed.rng, seed);
        bed.driver->unchecked = true;
        for (unsigned step = 0; step < 2500; step++) {
            random_pass(&random);
            bed.driver->clock_ms = random.clock_ms;
            struct command command = random_command(&random);
            struct result result = driver_apply(bed.driver, &command);
            random_learn(&random, &command, &result);
            bed_write(&bed, 40);
        }
        assert_true(bed.compared > 100);
        bed_end(&bed);
    }
}

/* Of 600 keys and 40 owners in one namespace, and few in five others, which come and go. */
static void change_something(struct bed *bed)
{
    char ns[8];
    char owner[8];
    char key[8];
    bool small = rng_chance(&bed->rng, 50);
    (void)snprintf(ns, sizeof ns, "n%u", small ? (unsigned)rng_below(&bed->rng, 6) : 2u);
    (void)snprintf(owner, sizeof owner, "o%u", (unsigned)rng_below(&bed->rng, 40));
    (void)snprintf(key, sizeof key, "k%u", (unsigned)rng_below(&bed->rng, 600));
    struct ask ask = {.ns = ns, .owner = owner};
    uint64_t dice = rng_below(&bed->rng, 1000);
    if (dice < 850) {
        ask.key = key;
        ask.ttl_ms = TTL_MS_MIN + rng_below(&bed->rng, small ? 10 : 600);
        ask.meta = dice < 100 ? slice_text(key) : slice_from(nullptr, 0);
        (void)driver_ask(bed->driver, OP_KIND_TAKE, &ask);
    } else if (dice < 900) {
        (void)driver_ask_set(bed->driver, OP_KIND_RENEW_ALL, &ask);
    } else if (dice < 930) {
        (void)driver_ask_set(bed->driver, OP_KIND_RELEASE_ALL, &ask);
    } else if (dice < 931) {
        (void)PURGE(bed->driver, .ns = ns);
    } else {
        driver_pass(bed->driver, 15);
    }
    bed->driver->confirmed = bed->driver->sequence;
}

UNIT(test_snapshot_rows__so_do_commands_on_a_table_of_many_runs)
{
    for (uint64_t seed = 1; seed <= 4; seed++) {
        struct settings settings = settings_default();
        settings.tombstone_retention_ms = 200;
        settings.departures_max = 8;
        settings.removal_slice = seed;
        struct bed bed = {.driver = driver_create(&settings), .seed = seed};
        rng_init(&bed.rng, seed);
        bed.driver->unchecked = true;
        for (unsigned step = 0; step < 8000; step++) {
            change_something(&bed);
            bed_write(&bed, 200);
        }
        assert_true(bed.compared > 20);
        bed_end(&bed);
    }
}

UNIT(test_snapshot_rows__a_step_writes_no_more_than_a_record_beyond_its_length)
{
    struct driver *driver = driver_create(nullptr);
    driver->unchecked = true;
    driver_fill(driver, &(struct ask){.owner = "A", .key = "k"}, 5000);
    driver->confirmed = driver->sequence;
    (void)TAKE(driver, .owner = "A", .key = "last");
    struct sliced sliced;
    sliced_begin(&sliced, driver->fsm);
    size_t len = sliced.bytes.len;
    assert_in_range(len, 1, 300);
    for (; !sliced_step(&sliced, 1000, 0); len = sliced.bytes.len) {
        assert_in_range(sliced.bytes.len - len, 1000, 1050);
    }
    assert_true(len > 100000);
    driver_destroy(driver);
}

/* Otherwise a client that takes ascending keys fast enough could keep it from ever ending. */
UNIT(test_snapshot_rows__new_keys_behind_the_last_one_are_not_walked)
{
    struct driver *driver = driver_create(nullptr);
    driver->unchecked = true;
    (void)TAKE(driver, .owner = "A", .key = "a");
    struct sliced sliced;
    sliced_begin(&sliced, driver->fsm);
    driver_fill(driver, &(struct ask){.owner = "A", .key = "k"}, 1000);
    assert_true(sliced_step(&sliced, 100, 0));
    driver_destroy(driver);
}
