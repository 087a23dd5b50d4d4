/* What tests/search/leases and the cluster cases leave out: many writes under way, resent commands,
 * and set versions across a reported loss. */
#include <stdio.h>

#include "node/dispatch/reestablish_gate.h"
#include "node/dispatch/set_versions.h"
#include "tests/fsm/driver.h"
#include "tests/unit.h"

#define KEY_COUNT 100u

static const struct ask renewal = {
    .owner = "A", .key = "k", .reestablish = true, .guarded = true, .if_token = 1};

static enum gate_verdict verdict_on(const struct reestablish_gate *gate,
                                    const struct driver *driver, const struct ask *ask)
{
    struct key_item item;
    struct op op = driver_op(OP_KIND_RENEW, ask, &item);
    struct gated_command gated = {0};
    enum gate_verdict verdict = reestablish_gate_check(gate, driver->fsm, &op, true, &gated);
    assert_true(op.reestablish != (verdict == GATE_VERDICT_PLAIN));
    gated_command_clear(&gated);
    return verdict;
}

static struct gated_command propose_take(struct reestablish_gate *gate, const char *owner,
                                         const char *key)
{
    struct key_item item;
    struct op op = driver_op(OP_KIND_TAKE, &(struct ask){.owner = owner, .key = key}, &item);
    struct gated_command gated = {0};
    reestablish_gate_proposed(gate, &op, &gated);
    return gated;
}

UNIT(test_reestablish_gate__knows_each_write_under_way_while_it_grows)
{
    struct driver *driver = driver_create(nullptr);
    struct reestablish_gate gate;
    reestablish_gate_init(&gate, 2);
    char keys[KEY_COUNT][8];
    struct gated_command takes[KEY_COUNT];
    struct ask ask = renewal;
    for (unsigned i = 0; i < KEY_COUNT; i++) {
        (void)snprintf(keys[i], sizeof keys[i], "k%u", i);
        ask.key = keys[i];
        (void)propose_take(&gate, "A", keys[i]);
        assert_int_equal(verdict_on(&gate, driver, &ask), GATE_VERDICT_PASS);
        takes[i] = propose_take(&gate, "B", keys[i]);
        reestablish_gate_applied(&gate, &takes[i / 2]);
        for (unsigned j = 0; j <= i; j++) {
            ask.key = keys[j];
            assert_int_equal(verdict_on(&gate, driver, &ask),
                             j > i / 2 ? GATE_VERDICT_WAIT : GATE_VERDICT_PASS);
        }
    }
    reestablish_gate_idle(&gate);
    assert_int_equal(verdict_on(&gate, driver, &ask), GATE_VERDICT_PASS);
    reestablish_gate_deinit(&gate);
    driver_destroy(driver);
}

UNIT(test_reestablish_gate__a_live_lease_never_waits)
{
    struct driver *driver = driver_create(nullptr);
    struct reestablish_gate gate;
    reestablish_gate_init(&gate, 2);
    struct ask ask = renewal;
    ask.if_token = TAKE(driver, .owner = "A", .key = "k", .ttl_ms = 100).token;
    (void)propose_take(&gate, "A", "k");
    (void)propose_take(&gate, "B", "k");
    assert_int_equal(verdict_on(&gate, driver, &ask), GATE_VERDICT_PLAIN);
    driver->clock_ms += 200;
    (void)TAKE(driver, .owner = "B", .key = "other");
    assert_int_equal(verdict_on(&gate, driver, &ask), GATE_VERDICT_WAIT);
    reestablish_gate_deinit(&gate);
    driver_destroy(driver);
}

/* Returns the verdict on a lease that expired and was taken again, after so many later grants. */
static enum gate_verdict verdict_after_grants(size_t cap, unsigned grant_count)
{
    struct driver *driver = driver_create(nullptr);
    struct reestablish_gate gate;
    reestablish_gate_init(&gate, cap);
    struct ask ask = renewal;
    ask.if_token = TAKE(driver, .owner = "A", .key = "k", .ttl_ms = 100).token;
    driver->clock_ms += 200;
    for (unsigned i = 0; i <= grant_count; i++) {
        (void)TAKE(driver, .owner = "A", .key = i == 0 ? "k" : "other");
        reestablish_gate_note_changes(&gate, fsm_changes(driver->fsm));
    }
    enum gate_verdict verdict = verdict_on(&gate, driver, &ask);
    reestablish_gate_deinit(&gate);
    driver_destroy(driver);
    return verdict;
}

UNIT(test_reestablish_gate__refuses_a_harmless_grant_only_once_it_is_forgotten)
{
    assert_int_equal(verdict_after_grants(8, 7), GATE_VERDICT_PASS);
    assert_int_equal(verdict_after_grants(8, 8), GATE_VERDICT_PLAIN);
}

/* As after a restore, the table has never had the guarded lease. A lease of `first_owner` expires,
 * and A takes the key. */
static enum gate_verdict verdict_after_lease_of(const char *first_owner)
{
    struct driver *driver = driver_create(nullptr);
    struct reestablish_gate gate;
    reestablish_gate_init(&gate, 8);
    struct ask ask = renewal;
    ask.if_token = TAKE(driver, .owner = "A", .key = "other").token;
    (void)TAKE(driver, .owner = first_owner, .key = "k", .ttl_ms = 100);
    reestablish_gate_note_changes(&gate, fsm_changes(driver->fsm));
    driver->clock_ms += 200;
    (void)TAKE(driver, .owner = "A", .key = "k");
    reestablish_gate_note_changes(&gate, fsm_changes(driver->fsm));
    enum gate_verdict verdict = verdict_on(&gate, driver, &ask);
    reestablish_gate_deinit(&gate);
    driver_destroy(driver);
    return verdict;
}

UNIT(test_reestablish_gate__a_lost_lease_is_not_continued_through_another_owner)
{
    assert_int_equal(verdict_after_lease_of("A"), GATE_VERDICT_PASS);
    assert_int_equal(verdict_after_lease_of("B"), GATE_VERDICT_PLAIN);
}

/* Returns the first outcome of a resent command of so many keys, whose first attempt was plain. */
static enum outcome_kind outcome_of_resent(uint32_t key_count)
{
    struct driver *driver = driver_create(nullptr);
    struct reestablish_gate gate;
    reestablish_gate_init(&gate, 2);
    struct key_item items[2] = {{.key = slice_text("unused")}, {.key = slice_text("other")}};
    struct op op = driver_op(OP_KIND_RENEW, &renewal, items);
    op.key_count = key_count;
    op.reestablish = false;
    assert_int_equal(driver_run(driver, &op).outcomes[0].kind, OUTCOME_KIND_LAPSED);
    op.reestablish = true;
    struct gated_command gated = {0};
    assert_int_equal(reestablish_gate_check(&gate, driver->fsm, &op, true, &gated),
                     GATE_VERDICT_PASS);
    struct result result = driver_repeat(driver, &op, driver->sequence);
    reestablish_gate_answer(&gated, &result);
    enum outcome_kind kind = result.outcomes[0].kind;
    gated_command_clear(&gated);
    reestablish_gate_deinit(&gate);
    driver_destroy(driver);
    return kind;
}

UNIT(test_reestablish_gate__passes_on_an_earlier_lapsed_only_for_a_single_key)
{
    assert_int_equal(outcome_of_resent(1), OUTCOME_KIND_LAPSED);
    assert_int_equal(outcome_of_resent(2), OUTCOME_KIND_UNAVAILABLE);
}

UNIT(test_reestablish_gate__corrects_a_copy_that_is_resent_while_a_plain_attempt_is_under_way)
{
    struct driver *driver = driver_create(nullptr);
    struct reestablish_gate gate;
    reestablish_gate_init(&gate, 2);
    uint64_t token = TAKE(driver, .owner = "A", .key = "live").token;
    const struct key_item items[] = {
        {.key = slice_text("absent"), .has_if_token = true, .if_token = token},
        {.key = slice_text("live"), .has_if_token = true, .if_token = token},
    };
    struct key_item unused;
    struct op first = driver_op(OP_KIND_RENEW, &renewal, &unused);
    first.keys = items;
    first.key_count = 2;
    struct op copy = first;
    (void)propose_take(&gate, "A", "live");
    struct gated_command rival = propose_take(&gate, "B", "live");
    struct gated_command gated[2] = {0};
    assert_int_equal(reestablish_gate_check(&gate, driver->fsm, &first, true, &gated[0]),
                     GATE_VERDICT_PLAIN);
    reestablish_gate_proposed(&gate, &first, &gated[0]);
    reestablish_gate_applied(&gate, &rival);
    assert_int_equal(reestablish_gate_check(&gate, driver->fsm, &copy, true, &gated[1]),
                     GATE_VERDICT_PASS);
    (void)driver_run(driver, &first);
    struct result result = driver_repeat(driver, &copy, driver->sequence);
    reestablish_gate_answer(&gated[1], &result);
    assert_int_equal(result.outcomes[0].kind, OUTCOME_KIND_UNAVAILABLE);
    assert_int_equal(result.outcomes[1].kind, OUTCOME_KIND_RENEWED);
    gated_command_clear(&gated[0]);
    gated_command_clear(&gated[1]);
    reestablish_gate_deinit(&gate);
    driver_destroy(driver);
}

/* Runs a renew_all as the leader does. `between`, unless NULL, is applied after its check. */
static struct result renew_all(struct driver *driver, uint64_t version, const struct op *between)
{
    struct key_item item;
    struct ask ask = {.owner = "A", .has_set_version = true, .set_version = version};
    struct op op = driver_op(OP_KIND_RENEW_ALL, &ask, &item);
    struct set_translation translation = set_versions_translate(driver->fsm, &op);
    if (between != nullptr) {
        assert_int_equal(driver_run(driver, between).status, STATUS_OK);
    }
    struct result result = driver_run(driver, &op);
    set_versions_answer(translation, &result);
    return result;
}

UNIT(test_set_versions__a_loss_during_a_renewal_is_reported_by_the_next)
{
    struct driver *driver = driver_create(nullptr);
    (void)TAKE(driver, .owner = "A", .key = "k");
    uint64_t version = renew_all(driver, 0, nullptr).set_version;
    assert_false(renew_all(driver, version, nullptr).list_again);
    driver->clock_ms += 10;
    version = renew_all(driver, version, &(struct op){.kind = OP_KIND_LOSS}).set_version;
    struct result result = renew_all(driver, version, nullptr);
    assert_true(result.list_again);
    assert_false(renew_all(driver, result.set_version, nullptr).list_again);
    driver_destroy(driver);
}
