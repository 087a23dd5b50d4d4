/* Seeded histories of one owner that renews all its leases through the leader's translation, while
 * its table is replaced by others whose own set versions repeat.
 *
 * After any loss of state, the next renew_all says `list_again`. Otherwise it says that, or names
 * each lease that the owner has lost. tests/search/losses searches the state machine's part. */
#include "fsm/base/rng.h"
#include "node/dispatch/set_versions.h"
#include "tests/fsm/driver.h"
#include "tests/unit.h"

#define SEEDS     200u
#define STEPS     60u
#define KEY_COUNT 3u
#define TTL_MS    60000u /* outlasts a history */

static const char *const keys[KEY_COUNT] = {"a", "b", "c"};

struct history {
    uint64_t seed;
    struct rng rng;
    struct driver *driver;
    uint8_t table_count;
    /* What the owner has been told. */
    uint64_t version;
    uint64_t believed_token[KEY_COUNT];
    bool is_state_lost; /* since its last renew_all */
    unsigned named_count;
};

static void require(const struct history *history, bool is_kept, const char *otherwise)
{
    if (!is_kept) {
        fail_msg("seed %u: %s", (unsigned)history->seed, otherwise);
    }
}

static uint64_t token_in_table(const struct history *history, unsigned key)
{
    struct lease_view lease;
    bool is_ours = driver_owner(history->driver, keys[key], &lease) &&
                   slice_equal(lease.owner, slice_text("A"));
    return is_ours ? lease.token : 0;
}

static void renew_all(struct history *history)
{
    struct key_item item;
    const struct ask ask = {
        .owner = "A", .ttl_ms = TTL_MS, .has_set_version = true, .set_version = history->version};
    struct op op = driver_op(OP_KIND_RENEW_ALL, &ask, &item);
    struct set_translation translation = set_versions_translate(history->driver->fsm, &op);
    struct result result = driver_run(history->driver, &op);
    assert_int_equal(result.status, STATUS_OK);
    set_versions_answer(translation, &result);
    require(history, result.list_again || !history->is_state_lost, "a loss of state is hidden");
    for (unsigned key = 0; key < KEY_COUNT; key++) {
        uint64_t *believed_token = &history->believed_token[key];
        for (uint32_t i = 0; i < result.departure_count; i++) {
            if (result.departures[i].token == *believed_token) {
                *believed_token = 0;
                history->named_count++;
            }
        }
        if (result.list_again) {
            *believed_token = token_in_table(history, key);
        }
        require(history, *believed_token == 0 || token_in_table(history, key) != 0,
                "a lost lease is not named");
    }
    history->version = result.set_version;
    history->is_state_lost = false;
}

/* Goes on from an empty table at time 0, so that only its identity tells it from earlier ones. */
static void replace_table(struct history *history)
{
    uint8_t number = ++history->table_count;
    struct op op = {.kind = OP_KIND_RECOVER, .identity = driver_identity(1, 2)};
    switch (rng_below(&history->rng, 3)) {
    case 0:
        op = (struct op){.kind = OP_KIND_RESTORE, .identity = driver_identity(1 + number, 1)};
        break;
    case 1:
        op.identity.generation += number;
        break;
    default:
        op.identity.generation_random += number;
        break;
    }
    driver_destroy(history->driver);
    struct driver *driver = history->driver = driver_create(nullptr);
    assert_int_equal(driver_run(driver, &op).status, STATUS_OK);
    driver->origin = driver_run(driver, &(struct op){.kind = OP_KIND_OPEN_ORIGIN}).origin;
    history->is_state_lost = true;
}

static void report_loss(struct history *history)
{
    history->driver->clock_ms += 1 + rng_below(&history->rng, 3);
    assert_int_equal(driver_run(history->driver, &(struct op){.kind = OP_KIND_LOSS}).status,
                     STATUS_OK);
    history->is_state_lost = true;
}

static void play_step(struct history *history)
{
    uint64_t key = rng_below(&history->rng, KEY_COUNT);
    uint64_t step = rng_below(&history->rng, 10);
    if (step < 3) {
        history->believed_token[key] =
            TAKE(history->driver, .owner = "A", .key = keys[key], .ttl_ms = TTL_MS).token;
    } else if (step < 5) {
        (void)TAKE(history->driver, .owner = "B", .key = keys[key], .ttl_ms = TTL_MS);
    } else if (step < 8) {
        renew_all(history);
    } else if (step < 9) {
        replace_table(history);
    } else {
        report_loss(history);
    }
}

UNIT(test_set_versions__no_loss_is_hidden_in_seeded_histories)
{
    unsigned named_count = 0;
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        struct history history = {.seed = seed, .driver = driver_create(nullptr)};
        rng_init(&history.rng, seed);
        renew_all(&history);
        for (unsigned step = 0; step < STEPS; step++) {
            play_step(&history);
        }
        named_count += history.named_count;
        driver_destroy(history.driver);
    }
    assert_true(named_count > SEEDS / 2); /* `list_again` is not the answer to everything */
}
