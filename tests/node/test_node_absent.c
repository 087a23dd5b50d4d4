/* Members of whom the cluster decided while they were away. */
#include "tests/sim/sim_seams.h" /* first: node/ is called as the simulator has it */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "node/node_internal.h"
#include "tests/node/dispatch_bed.h"
#include "tests/sim/sim_members.h"
#include "tests/sim/sim_trust.h"

#define REPLACE_MS 2000u
#define SETTLE_MS  10000u /* for a replacement, or an upkeep */

static int set_up(void **state)
{
    struct sim_config config = {
        .seed = 11, .nodes = 6, .keys = 1, .sealed = true, .replace_after_ms = REPLACE_MS};
    struct sim *sim = sim_create(&config);
    assert_string_equal(sim->failure, "");
    bed_run(sim, 3000);
    *state = sim;
    return 0;
}

static void on_rotated(void *call, enum status status, const char *detail)
{
    (void)call;
    (void)detail;
    assert_int_equal(status, STATUS_OK);
}

/* Nobody whom it believes can tell it of its removal. The simulator's people do what its log says:
 * they empty it, and give it a token. */
static void test_node_absent__who_was_removed_before_another_authority_joins_anew(void **state)
{
    struct sim *sim = *state;
    struct sim_node *leader = bed_leader(sim);
    struct sim_node *node = bed_follower(sim);
    uint64_t old_id = node->node_id;
    sim_kill(node);
    bed_run(sim, SETTLE_MS);
    sim_members_remove(leader, old_id);
    const char *detail = "";
    assert_int_equal(node_rotate_authority(leader->self, &detail, on_rotated, NULL), STATUS_OK);
    bed_run(sim, 2 * SETTLE_MS);
    assert_int_equal(leader->self->rotations[ROTATION_KIND_AUTHORITY].wish, ROTATION_WISH_NONE);
    sim_start(node);
    for (unsigned ms = 0; ms < 3 * SETTLE_MS; ms += 100) {
        bed_run(sim, 100);
        sim_trust_look(sim);
    }
    assert_int_not_equal(node->node_id, old_id);
    assert_true(node_is_member(leader->self, node->node_id));
}

#define ABSENT_TEST(name)                                                                          \
    cmocka_unit_test_setup_teardown(test_node_absent__##name, set_up, bed_tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        ABSENT_TEST(who_was_removed_before_another_authority_joins_anew),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
