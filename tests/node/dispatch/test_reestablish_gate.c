/* What tests/search/leases and the cluster cases leave out: many grants under way, resent commands,
 * and set versions across a reported loss. */
#include <stdio.h>

#include "node/dispatch/reestablish_gate.h"
#include "node/dispatch/set_versions.h"
#include "tests/fsm/driver.h"
#include "tests/unit.h"

#define KEY_COUNT 100u

static const struct ask renewal = {
    .owner = "A", .key = "k", .reestablish = true, .guarded = true, .if_token = 1};

static bool is_made_plain(const struct reestablish_gate *gate, const struct driver *driver,
                          const struct ask *ask)
{
    struct key_item item;
    struct op op = driver_op(OP_KIND_RENEW, ask, &item);
    struct gated_command gated = {0};
    bool is_plain = reestablish_gate_check(gate, driver->fsm, &op, &gated);
    assert_true(op.reestablish != is_plain);
    gated_command_clear(&gated);
    return is_plain;
}

UNIT(test_reestablish_gate__knows_each_grant_under_way_while_it_grows)
{
    struct driver *driver = driver_create(NULL);
    struct reestablish_gate gate;
    reestablish_gate_init(&gate, 2);
    char keys[KEY_COUNT][8];
    struct gated_command takes[KEY_COUNT] = {0};
    for (unsigned i = 0; i < KEY_COUNT; i++) {
        (void)snprintf(keys[i], sizeof keys[i], "k%u", i);
        struct key_item item;
        struct op op = driver_op(OP_KIND_TAKE, &(struct ask){.owner = "A", .key = keys[i]}, &item);
        reestablish_gate_proposed(&gate, &op, &takes[i]);
        reestablish_gate_applied(&gate, &takes[i / 2]);
        for (unsigned j = 0; j <= i; j++) {
            struct ask ask = renewal;
            ask.key = keys[j];
            assert_int_equal(is_made_plain(&gate, driver, &ask), j > i / 2);
            ask.owner = "B";
            assert_false(is_made_plain(&gate, driver, &ask));
        }
    }
    reestablish_gate_deinit(&gate);
    driver_destroy(driver);
}

UNIT(test_reestablish_gate__does_not_pass_on_the_lapsed_of_an_earlier_plain_attempt)
{
    struct driver *driver = driver_create(NULL);
    struct reestablish_gate gate;
    reestablish_gate_init(&gate, 2);
    struct key_item item;
    struct op op = driver_op(OP_KIND_RENEW, &renewal, &item);
    op.reestablish = false;
    assert_int_equal(driver_run(driver, &op).outcomes[0].kind, OUTCOME_KIND_LAPSED);
    op.reestablish = true;
    struct gated_command gated = {0};
    assert_false(reestablish_gate_check(&gate, driver->fsm, &op, &gated));
    struct result result = driver_repeat(driver, &op, driver->sequence);
    reestablish_gate_answer(&gate, &gated, &result);
    assert_int_equal(result.outcomes[0].kind, OUTCOME_KIND_UNAVAILABLE);
    gated_command_clear(&gated);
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
    if (between != NULL) {
        assert_int_equal(driver_run(driver, between).status, STATUS_OK);
    }
    struct result result = driver_run(driver, &op);
    set_versions_answer(translation, &result);
    return result;
}

UNIT(test_set_versions__a_loss_during_a_renewal_is_reported_by_the_next)
{
    struct driver *driver = driver_create(NULL);
    (void)TAKE(driver, .owner = "A", .key = "k");
    uint64_t version = renew_all(driver, 0, NULL).set_version;
    assert_false(renew_all(driver, version, NULL).list_again);
    driver->clock_ms += 10;
    version = renew_all(driver, version, &(struct op){.kind = OP_KIND_LOSS}).set_version;
    struct result result = renew_all(driver, version, NULL);
    assert_true(result.list_again);
    assert_false(renew_all(driver, result.set_version, NULL).list_again);
    driver_destroy(driver);
}
