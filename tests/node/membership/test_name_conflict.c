/* Two members with one name. */
#include "node/membership/name_conflict.h"
#include "tests/unit.h"

UNIT(test_name_conflict__one_of_two_has_to_go)
{
    static const struct {
        struct namesake own;
        struct namesake other;
        bool yields;
    } rows[] = {
        {{1, 10, false}, {2, 11, false}, true},
        {{1, 11, false}, {2, 10, false}, false},
        {{1, 10, true}, {2, 11, true}, true},
        {{1, 10, false}, {2, 10, false}, false},
        {{2, 10, false}, {1, 10, false}, true},
        {{1, 10, true}, {2, 9999, false}, false}, /* it took the name while this voter was away */
        {{1, 9999, false}, {2, 10, true}, true},
    };
    for (unsigned i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        assert_int_equal(name_conflict_yields(&rows[i].own, &rows[i].other), rows[i].yields);
        assert_int_equal(name_conflict_yields(&rows[i].other, &rows[i].own), !rows[i].yields);
    }
}

UNIT(test_name_conflict__a_shared_name_is_found)
{
    static const struct member_about a = {.name = "a", .address = "10.0.0.1:1"};
    static const struct member_about a_elsewhere = {.name = "a", .address = "10.0.0.2:1"};
    static const struct member_about b = {.name = "b", .address = "10.0.0.3:1"};
    static const struct member_about ungiven = {.name = "vm:1", .address = "10.0.0.4:1"};
    static const struct member_about ungiven_too = {.name = "vm:1", .address = "10.0.0.5:1"};
    static const struct member_about nameless = {.address = "10.0.0.6:1"};
    static const struct member_about nameless_too = {.address = "10.0.0.7:1"};
    const struct member_about *abouts[] = {
        &a, &b, &ungiven, &ungiven_too, &nameless, &nameless_too, nullptr, &a};
    struct members_row rows[8];
    for (unsigned i = 0; i < 8; i++) {
        rows[i] = (struct members_row){.id = i + 1, .configured = true, .about = abouts[i]};
    }
    assert_string_equal(name_conflict_find(rows, 0), "");
    assert_string_equal(name_conflict_find(rows, 8), "");
    rows[7].about = &a_elsewhere;
    assert_string_equal(name_conflict_find(rows, 7), "");
    assert_string_equal(name_conflict_find(rows, 8), "a");
    rows[0].reach = MEMBERS_REACH_TCP_ONLY;
    assert_string_equal(name_conflict_find(rows, 8), "a");
    rows[0].reach = MEMBERS_REACH_DOWN;
    assert_string_equal(name_conflict_find(rows, 8), "");
    rows[0].reach = MEMBERS_REACH_UP;
    rows[7].configured = false; /* it was taken out, or has not been let in */
    assert_string_equal(name_conflict_find(rows, 8), "");
}
