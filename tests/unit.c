/* Keeps the tests that unit.h registers, and runs those that the command line selects. */
#include "tests/unit.h"

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define TESTS_MAX 256u

static struct CMUnitTest tests[TESTS_MAX];
static int lines[TESTS_MAX];
static size_t count;

static const char *join_path(const char *directory, const char *name)
{
    static thread_local char path[PATH_MAX];
    (void)snprintf(path, sizeof path, "%s/%s", directory, name);
    return path;
}

/* Drops the tests whose name lacks `part`. A whole name selects that test alone. */
static void select_tests(const char *part)
{
    size_t selected = 0;
    for (size_t i = 0; i < count; i++) {
        if (strcmp(tests[i].name, part) == 0) {
            tests[0] = tests[i];
            selected = 1;
            break;
        }
        if (strstr(tests[i].name, part) != nullptr) {
            tests[selected++] = tests[i];
        }
    }
    count = selected;
}

void unit_add(int line, struct CMUnitTest test)
{
    if (count == TESTS_MAX) {
        (void)fprintf(stderr, "a program has at most %u tests\n", TESTS_MAX);
        abort();
    }
    size_t idx = count++;
    for (; idx > 0 && lines[idx - 1] > line; idx--) {
        tests[idx] = tests[idx - 1];
        lines[idx] = lines[idx - 1];
    }
    tests[idx] = test;
    lines[idx] = line;
}

int unit_main(int argc, char **argv)
{
    if (argc > 2) {
        (void)fprintf(stderr, "usage: %s [--list | PART_OF_A_NAME]\n", argv[0]);
        return 2;
    }
    const char *part = argc == 2 ? argv[1] : "";
    if (strcmp(part, "--list") == 0) {
        for (size_t i = 0; i < count; i++) {
            (void)puts(tests[i].name);
        }
        return 0;
    }
    select_tests(part);
    if (count == 0) {
        (void)fprintf(stderr, "no test has \"%s\" in its name; --list prints the names\n", part);
        return 2;
    }
    return _cmocka_run_group_tests("tests", tests, count, nullptr, nullptr) == 0 ? 0 : 1;
}

const char *unit_build_path(const char *name)
{
    return join_path(TENURE_BUILD_DIR, name);
}

const char *unit_source_path(const char *name)
{
    return join_path(TENURE_SOURCE_DIR, name);
}

[[gnu::weak]] int main(int argc, char **argv)
{
    return unit_main(argc, argv);
}
