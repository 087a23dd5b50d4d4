/* Unit tests that register themselves, on top of cmocka. A file defines each test once:
 *
 *     UNIT(test_heap__pops_the_smallest)
 *     {
 *         assert_int_equal(...);
 *     }
 *
 * unit.c has the main(). A program runs its tests in the order of the file. With an argument it
 * runs only those whose name contains it, and with --list it prints the names. */
#ifndef TESTS_UNIT_H_
#define TESTS_UNIT_H_

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

/* cmocka 2 has a macro of this name, which tests use for functions of their own. */
#undef stop

/* Defines a test with cmocka's fixtures, either of which may be NULL. The body sees `state`. */
#define UNIT_WITH(name, set_up, tear_down)                                                         \
    static void name(void **state);                                                                \
    [[gnu::constructor]] static void add_##name(void)                                              \
    {                                                                                              \
        unit_add(__LINE__, (struct CMUnitTest){#name, name, set_up, tear_down, nullptr});          \
    }                                                                                              \
    static void name([[maybe_unused]] void **state)

#define UNIT(name) UNIT_WITH(name, nullptr, nullptr)

/* Registers a test. Tests run in the order of `line`, since constructors have no defined order. */
void unit_add(int line, struct CMUnitTest test);

/* The default main(). A program that must prepare something defines its own and ends with this. */
int unit_main(int argc, char **argv);

/* Return the path of a file in the build directory, such as "tenured", or in the checkout. The
 * string is valid until the thread's next call. */
const char *unit_build_path(const char *name);
const char *unit_source_path(const char *name);

#endif
