/* Short forms for tests of permits and tickets. */
#ifndef TESTS_FSM_PERMIT_VERBS_H_
#define TESTS_FSM_PERMIT_VERBS_H_

#include "tests/fsm/driver.h"

/* One permit; a limit of 0 is none. */
#define PERMIT(name, its_weight, its_limit)                                                        \
    {                                                                                              \
        .key = slice_text(name), .weight = (its_weight), .limit = (its_limit)                      \
    }
#define EXCLUSIVE(name)                                                                            \
    {                                                                                              \
        .key = slice_text(name), .weight = 1, .exclusive = true                                    \
    }

/* The fields of a struct ask that name these permits. */
#define WITH(...)                                                                                  \
    .permits = (const struct permit[]){__VA_ARGS__},                                               \
    .permit_count = sizeof((const struct permit[]){__VA_ARGS__}) / sizeof(struct permit)

/* The fields of a struct ask for a private key, which has the name of its owner. */
#define PRIVATE(name) .owner = (name), .key = (name)

/* An acquire that leaves a ticket if it is refused. */
#define WAIT(driver, ...) ACQUIRE((driver), .ticket = true, __VA_ARGS__)

#define assert_kind(outcome, name) assert_int_equal((outcome).kind, OUTCOME_KIND_##name)
#define assert_text(slice, text)   assert_true(slice_equal((slice), slice_text(text)))

static inline struct key_view describe(const struct driver *driver, const char *key)
{
    struct key_view view;
    fsm_query_describe(driver->fsm, slice_text(NAMESPACE_DEFAULT), slice_text(key),
                       driver->clock_ms, &view);
    return view;
}

#endif
