/* Which owners a node takes for shared between processes (hazard D18). */
#include "node/api/native/shared_owners.h"
#include "tests/unit.h"

#include <stdio.h>

static int set_up(void **state)
{
    static struct shared_owners owners;
    shared_owners_init(&owners);
    *state = &owners;
    return 0;
}

static int tear_down(void **state)
{
    shared_owners_deinit(*state);
    return 0;
}

/* One write of each of these processes, at time 0. */
static void see(struct shared_owners *owners, const char *owner, int32_t first, int32_t last)
{
    for (int32_t pid = first; pid <= last; pid++) {
        shared_owners_see(owners, slice_text("default"), slice_text(owner), pid, 0);
    }
}

static void expect(struct shared_owners *owners, uint64_t now_ns, unsigned count, const char *name)
{
    const char *owner = nullptr;
    assert_int_equal(shared_owners_count(owners, now_ns, &owner), count);
    assert_string_equal(owner, name);
}

UNIT_WITH(test_shared_owners__processes_that_take_turns_count_for_a_while, set_up, tear_down)
{
    see(*state, "b", 1, 2);
    see(*state, "a", 1, (int32_t)SHARED_OWNERS_PIDS_MAX);
    see(*state, "b", 1, 1);
    expect(*state, 0, 1, "b");
    see(*state, "a", 1, 1);
    expect(*state, SHARED_OWNERS_WINDOW_NS - 1, 2, "a");
    expect(*state, SHARED_OWNERS_WINDOW_NS, 0, "");
}

UNIT_WITH(test_shared_owners__one_process_after_the_other_is_nothing, set_up, tear_down)
{
    see(*state, "a", 1, 100);
    see(*state, "a", 100, 100);
    see(*state, "a", 1, 1); /* the number is used again */
    expect(*state, 0, 0, "");
}

UNIT_WITH(test_shared_owners__other_namespaces_and_unknown_processes_are_nothing, set_up, tear_down)
{
    see(*state, "a", 0, 1);
    shared_owners_see(*state, slice_text("other"), slice_text("a"), 2, 0);
    see(*state, "a", 0, 1);
    expect(*state, 0, 0, "");
}

UNIT_WITH(test_shared_owners__the_longest_silent_one_makes_room, set_up, tear_down)
{
    see(*state, "a", 1, 2);
    see(*state, "older", 1, 1);
    see(*state, "a", 1, 1);
    for (unsigned i = 0; i < SHARED_OWNERS_MAX; i++) {
        char name[16];
        (void)snprintf(name, sizeof name, "%u", i);
        expect(*state, 0, 1, "a");
        see(*state, name, 1, 1);
    }
    expect(*state, 0, 0, "");
}
