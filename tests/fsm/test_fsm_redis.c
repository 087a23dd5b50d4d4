/* What the state machine does for the Redis port. */
#include <stdio.h>

#include "fsm/fsm_state.h"
#include "fsm/snapshot/invariants.h"
#include "fsm/snapshot/snapshot.h"
#include "tests/fsm/driver.h"
#include "tests/golden/golden.h"
#include "tests/unit.h"

#define DB   "redis:0"
#define PORT .redis = true, .ns = DB, .key = "k"
#define SET_NX(driver, value, nonce)                                                               \
    CLAIM(driver, PORT, .owner = (value), .meta = slice_text(value), .identity = slice_text(nonce))

#define CYCLES          1000000u
#define CYCLES_OF_ENTRY 250u
#define VALUE_LEN       32u

static bool million; /* set by the option --million */

static int set_up(void **state)
{
    *state = driver_create(nullptr);
    return 0;
}

static int tear_down(void **state)
{
    driver_destroy(*state);
    return 0;
}

static struct lease_view lock_of(const struct driver *driver)
{
    struct lease_view view = {0};
    assert_true(
        fsm_query_owner(driver->fsm, slice_text(DB), slice_text("k"), driver->clock_ms, &view));
    return view;
}

static enum status status_of(struct driver *driver, enum op_kind kind, const struct ask *ask)
{
    struct key_item item;
    struct op op = driver_op(kind, ask, &item);
    return driver_run(driver, &op).status;
}

static void reload(struct driver *driver)
{
    struct fsm *loaded = driver_round_trip(driver);
    fsm_destroy(driver->fsm);
    driver->fsm = loaded;
}

UNIT_WITH(test_redis__set_nx_of_an_equal_value_changes_nothing, set_up, tear_down)
{
    struct driver *driver = *state;
    struct outcome first = SET_NX(driver, "1", "nonce-a");
    assert_int_equal(first.kind, OUTCOME_KIND_GRANTED);
    driver_pass(driver, 400);
    assert_int_equal(SET_NX(driver, "1", "nonce-b").kind, OUTCOME_KIND_MISMATCH);
    assert_int_equal(SET_NX(driver, "2", "nonce-c").kind, OUTCOME_KIND_HELD);
    assert_int_equal(lock_of(driver).token, first.token);
    assert_int_equal(lock_of(driver).expiry_ms, first.expiry_ms);
}

UNIT_WITH(test_redis__set_nx_does_not_get_a_lease_without_identity, set_up, tear_down)
{
    struct driver *driver = *state;
    assert_int_equal(TAKE(driver, PORT, .owner = "1").kind, OUTCOME_KIND_GRANTED);
    assert_int_equal(SET_NX(driver, "1", "nonce").kind, OUTCOME_KIND_MISMATCH);
}

UNIT_WITH(test_redis__set_if_absent_or_mine, set_up, tear_down)
{
    struct driver *driver = *state;
    struct outcome first =
        RENEW(driver, PORT, .owner = "a", .reestablish = true, .identity = slice_text("x"));
    assert_int_equal(first.kind, OUTCOME_KIND_REESTABLISHED);
    struct ask ask = {PORT, .owner = "a", .ttl_ms = 70, .reestablish = true,
                      .identity = slice_text("y")};
    assert_int_equal(driver_ask(driver, OP_KIND_RENEW, &ask).kind, OUTCOME_KIND_RENEWED);
    assert_int_equal(lock_of(driver).token, first.token);
    assert_int_equal(lock_of(driver).expiry_ms, 70);
    ask.owner = "b";
    assert_int_equal(driver_ask(driver, OP_KIND_RENEW, &ask).kind, OUTCOME_KIND_LOST);
    (void)RELEASE(driver, PORT, .owner = "a");
    assert_int_equal(driver_ask(driver, OP_KIND_RENEW, &ask).kind, OUTCOME_KIND_REESTABLISHED);
}

UNIT_WITH(test_redis__release_tells_absent_from_another_holder, set_up, tear_down)
{
    struct driver *driver = *state;
    (void)SET_NX(driver, "a", "x");
    struct outcome outcome = RELEASE(driver, PORT, .owner = "b");
    assert_int_equal(outcome.kind, OUTCOME_KIND_NOT_OWNER);
    assert_non_null(outcome.holder.owner.base);
    assert_int_equal(RELEASE(driver, PORT, .owner = "a").kind, OUTCOME_KIND_RELEASED);
    outcome = RELEASE(driver, PORT, .owner = "a");
    assert_int_equal(outcome.kind, OUTCOME_KIND_NOT_OWNER);
    assert_null(outcome.holder.owner.base);
}

UNIT_WITH(test_redis__a_key_is_free_however_its_lease_ended, set_up, tear_down)
{
    struct driver *driver = *state;
    (void)CLAIM(driver, PORT, .owner = "a", .destroy = true);
    assert_int_equal(SET_NX(driver, "a", "x").kind, OUTCOME_KIND_TEARDOWN);
    (void)RELEASE(driver, PORT, .owner = "a");
    assert_int_equal(SET_NX(driver, "a", "x").kind, OUTCOME_KIND_GRANTED);
    driver->clock_ms += DRIVER_TTL_MS + 1;
    assert_int_equal(SET_NX(driver, "a", "y").kind, OUTCOME_KIND_GRANTED);
    assert_int_equal(PURGE(driver, .ns = DB).count, 1);
    assert_int_equal(SET_NX(driver, "a", "z").kind, OUTCOME_KIND_GRANTED);
}

UNIT_WITH(test_redis__additions_add_up_to_24_hours, set_up, tear_down)
{
    struct driver *driver = *state;
    uint64_t token = SET_NX(driver, "a", "x").token;
    driver_pass(driver, 995);
    struct ask ask = {PORT, .owner = "a", .add = true, .ttl_ms = 1};
    assert_int_equal(driver_ask(driver, OP_KIND_RENEW, &ask).expiry_ms, 1001);
    ask.ttl_ms = TTL_MS_MAX - 5;
    assert_int_equal(status_of(driver, OP_KIND_RENEW, &ask), STATUS_INVALID);
    assert_int_equal(lock_of(driver).expiry_ms, 1001);
    ask.ttl_ms--;
    assert_int_equal(driver_ask(driver, OP_KIND_RENEW, &ask).expiry_ms, 995 + TTL_MS_MAX);
    assert_int_equal(lock_of(driver).token, token);
    ask.owner = "b";
    assert_int_equal(driver_ask(driver, OP_KIND_RENEW, &ask).kind, OUTCOME_KIND_LOST);
    ask.key = "absent";
    assert_int_equal(driver_ask(driver, OP_KIND_RENEW, &ask).kind, OUTCOME_KIND_LAPSED);
}

UNIT_WITH(test_redis__a_settle_voids_but_takes_nothing_back, set_up, tear_down)
{
    struct driver *driver = *state;
    uint64_t token = SET_NX(driver, "a", "x").token;
    reload(driver);
    struct result settled = driver_settle(driver, driver->sequence);
    assert_true(settled.settled_applied && !settled.settled_ended);
    assert_int_equal(lock_of(driver).token, token);
    assert_false(driver_settle(driver, driver->sequence + 1).settled_applied);
    assert_int_equal(status_of(driver, OP_KIND_RELEASE, &(struct ask){PORT, .owner = "a"}),
                     STATUS_VOID);
    assert_int_equal(lock_of(driver).token, token);
}

UNIT_WITH(test_redis__the_first_write_reserves_the_namespaces, set_up, tear_down)
{
    struct driver *driver = *state;
    const struct ask native = {.ns = DB, .key = "k", .owner = "a"};
    assert_int_equal(driver_ask(driver, OP_KIND_TAKE, &native).kind, OUTCOME_KIND_GRANTED);
    (void)TAKE(driver, .ns = DB, .key = "l", .owner = "a");
    (void)TAKE(driver, .ns = DB, .key = "m", .owner = "b");
    assert_int_equal(fsm_format(driver->fsm), 1);
    (void)RELEASE(driver, .redis = true, .ns = "redis:15", .key = "other", .owner = "v");
    assert_int_equal(fsm_format(driver->fsm), 3);
    for (enum op_kind kind = OP_KIND_TAKE; kind <= OP_KIND_HEARTBEAT; kind++) {
        assert_int_equal(status_of(driver, kind, &native), STATUS_DENIED);
    }
    assert_int_equal(status_of(driver, OP_KIND_RENEW_ALL, &(struct ask){.ns = DB, .owner = "a"}),
                     STATUS_DENIED);
    assert_int_equal(TAKE(driver, .ns = "redis:16", .key = "k", .owner = "a").kind,
                     OUTCOME_KIND_GRANTED);
    /* The native leases stay until they end. */
    assert_int_equal(SET_NX(driver, "a", "x").kind, OUTCOME_KIND_MISMATCH);
    assert_int_equal(driver_ask(driver, OP_KIND_RELEASE, &native).kind, OUTCOME_KIND_RELEASED);
    assert_int_equal(RELEASE_ALL(driver, .ns = DB, .owner = "a").count, 1);
    assert_int_equal(PURGE(driver, .ns = DB).count, 1);
}

UNIT_WITH(test_redis__has_sixteen_namespaces, set_up, tear_down)
{
    char name[24];
    for (unsigned i = 0; i < 120; i++) {
        (void)snprintf(name, sizeof name, "redis:%u", i);
        assert_int_equal(redis_namespace(slice_text(name)), i < 16);
    }
    static const char *const others[] = {"", "redis:", "redis:00", "redis:a", "redis.0"};
    for (size_t i = 0; i < sizeof others / sizeof others[0]; i++) {
        assert_false(redis_namespace(slice_text(others[i])));
    }
}

UNIT_WITH(test_redis__flags_go_with_few_operations, set_up, tear_down)
{
    static const struct {
        enum op_kind kind;
        struct ask ask;
        const char *field;
    } cases[] = {
        {OP_KIND_CLAIM, {.redis = true, .key = "k", .owner = "a"}, "namespace"},
        {OP_KIND_CLAIM, {.redis = true, .ns = DB, .owner = "a"}, "keys"},
        {OP_KIND_CLAIM, {PORT, .owner = "a", .adopt = true}, "adopt"},
        {OP_KIND_CLAIM, {PORT, .owner = "a", .add = true}, "add"},
        {OP_KIND_HEARTBEAT, {PORT, .owner = "a"}, "redis"},
        {OP_KIND_RENEW, {.key = "k", .owner = "a", .add = true}, "add"},
        {OP_KIND_RENEW, {PORT, .owner = "a", .add = true, .reestablish = true}, "add"},
        {OP_KIND_RENEW, {PORT, .owner = "a", .add = true, .ttl_ms = TTL_MS_MAX + 1}, "ttl_ms"},
        {OP_KIND_RENEW, {PORT, .owner = "a", .reestablish = true, .guarded = true}, "if_token"},
    };
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct key_item item;
        struct violation violation;
        struct op op = driver_op(cases[i].kind, &cases[i].ask, &item);
        assert_int_equal(op_validate(&op, &violation), STATUS_INVALID);
        assert_string_equal(violation.field, cases[i].field);
    }
}

/* Else a busy port would keep every orphan of every other namespace in its grace. */
UNIT_WITH(test_redis__ended_locks_restart_no_grace_elsewhere, set_up, tear_down)
{
    struct driver *driver = *state;
    driver_pass(driver, 5000);
    (void)SET_NX(driver, "a", "x");
    driver->clock_ms += 2 * TOMBSTONE_RETENTION_MS_DEFAULT; /* dead, and not removed yet */
    struct ask ask = {
        .key = "k", .owner = "b", .reestablish = true, .guarded = true, .if_token = 1};
    assert_int_equal(driver_ask(driver, OP_KIND_RENEW, &ask).kind, OUTCOME_KIND_REESTABLISHED);
    assert_int_equal(fsm_query_unowned_since(driver->fsm, slice_text("n"), slice_text("k")), 0);
}

/* One entry of locks and unlocks, each pair with a value of its own. */
static void cycle(struct driver *driver, uint32_t first, bool one_key)
{
    static char values[CYCLES_OF_ENTRY][VALUE_LEN + 1];
    static struct key_item items[2 * CYCLES_OF_ENTRY];
    static struct command commands[2 * CYCLES_OF_ENTRY];
    uint64_t confirmed = driver->sequence;
    for (uint32_t i = 0; i < 2 * CYCLES_OF_ENTRY; i++) {
        bool lock = i % 2 == 0;
        char *value = values[i / 2];
        struct ask ask = {.redis = true, .ns = DB, .owner = value, .key = one_key ? "k" : value};
        if (lock) {
            uint32_t number = first + i / 2;
            (void)snprintf(value, VALUE_LEN + 1, "%032llx",
                           (unsigned long long)hash64(0, &number, sizeof number));
            ask.meta = ask.identity = slice_text(value);
        }
        commands[i] = (struct command){
            .origin = driver->origin,
            .sequence = ++driver->sequence,
            .confirmed = confirmed,
            .op = driver_op(lock ? OP_KIND_CLAIM : OP_KIND_RELEASE, &ask, &items[i]),
        };
    }
    struct entry entry = {.commands = commands, .command_count = 2 * CYCLES_OF_ENTRY};
    fsm_apply(driver->fsm, ++driver->index, &entry, nullptr, nullptr);
}

/* The clock stands, so that nothing is forgotten by age. */
static void expect_flat_memory(uint32_t cycles, bool one_key)
{
    struct driver *driver = driver_create(nullptr);
    (void)TAKE(driver, .redis = true, .ns = DB, .key = "stays", .owner = "a");
    uint64_t token = fsm_token(driver->fsm);
    struct fsm_stats early = {0};
    struct fsm_stats late;
    for (uint32_t done = 0; done < cycles; done += CYCLES_OF_ENTRY) {
        cycle(driver, done, one_key);
        if (done + CYCLES_OF_ENTRY == 1000) {
            fsm_stats(driver->fsm, &early);
        }
    }
    fsm_stats(driver->fsm, &late);
    print_message("%s: %llu bytes after 1000 cycles, %llu after %u\n",
                  one_key ? "one key" : "random keys", (unsigned long long)early.memory_len,
                  (unsigned long long)late.memory_len, cycles);
    assert_int_equal(fsm_token(driver->fsm), token + cycles); /* each was granted */
    assert_true(late.leases_own == 1 && late.owners == 1 && late.tombstones == 0);
    /* The results that are kept have longer numbers in them by now. */
    assert_in_range(late.memory_len, early.memory_len, early.memory_len + 4096);
    assert_null(invariants_check(driver->fsm));
    driver_destroy(driver);
}

UNIT(test_redis__random_values_leave_memory_flat)
{
    const uint32_t cycles = million ? CYCLES : CYCLES / 50;
    expect_flat_memory(cycles, true);
    expect_flat_memory(cycles, false);
}

UNIT_WITH(test_redis__a_snapshot_has_its_bytes_and_keeps_the_reservation, set_up, tear_down)
{
    struct driver *driver = *state;
    (void)TAKE(driver, .ns = DB, .key = "native", .owner = "a");
    (void)SET_NX(driver, "value", "nonce");
    struct golden *golden = golden_open("snapshots_redis.hex");
    struct buf bytes;
    buf_init(&bytes, MIB);
    snapshot_encode(driver->fsm, &bytes);
    bool fine = golden_matches(golden, "locked", buf_slice(&bytes));
    buf_clear(&bytes);
    buf_append_u64(&bytes, fsm_digest(driver->fsm));
    fine = golden_matches(golden, "locked_digest", buf_slice(&bytes)) && fine;
    buf_deinit(&bytes);
    assert_true(golden_close(golden) && fine);
    reload(driver);
    assert_int_equal(status_of(driver, OP_KIND_RENEW_ALL, &(struct ask){.ns = DB, .owner = "a"}),
                     STATUS_DENIED);
}

UNIT_WITH(test_redis__the_reservation_is_in_digest_and_invariants, set_up, tear_down)
{
    struct driver *driver = *state;
    driver->fsm->redis_token = 1;
    assert_non_null(invariants_check(driver->fsm)); /* of format 1 */
    driver->fsm->redis_token = 0;
    (void)SET_NX(driver, "a", "x");
    uint64_t digest = fsm_digest(driver->fsm);
    driver->fsm->redis_token = fsm_token(driver->fsm) + 1;
    assert_int_not_equal(fsm_digest(driver->fsm), digest);
    assert_non_null(invariants_check(driver->fsm));
}

/* With `--million` the memory test makes a million cycles instead of 20,000. */
int main(int argc, char **argv)
{
    million = argc > 1 && strcmp(argv[1], "--million") == 0;
    return unit_main(million ? 1 : argc, argv);
}
