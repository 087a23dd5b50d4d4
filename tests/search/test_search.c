/* The driver of the searches, on a world whose states are known: two counters that run up to 9. */
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "fsm/base/check.h"
#include "tests/search/search.h"
#include "tests/unit.h"

struct bounds {
    unsigned sum_max;
    bool crashes; /* in place of breaking the rule */
};

static const struct bounds *bounds;
static uint8_t counters[2];

static unsigned begin(const void *row_bounds)
{
    bounds = row_bounds;
    return 3;
}

/* Steps 0 and 1 add one to that counter, and step 2 adds four to the second. */
static bool step(unsigned kind)
{
    uint8_t *counter = &counters[kind > 0];
    uint8_t more = kind == 2 ? 4 : 1;
    if (*counter + more > 9) {
        return false;
    }
    *counter += more;
    unsigned sum = counters[0] + counters[1];
    CHECK(sum <= bounds->sum_max || !bounds->crashes);
    search_require(sum <= bounds->sum_max, "the sum is small");
    search_reach(sum == 18, "both are full");
    return true;
}

static void describe(unsigned kind)
{
    printf("step %u at %u,%u", kind, counters[0], counters[1]);
}

static void fingerprint(void)
{
    SEARCH_MIX(counters[0], counters[1]);
}

static size_t save(uint8_t *out_bytes)
{
    memcpy(out_bytes, counters, sizeof counters);
    return sizeof counters;
}

static void load(const uint8_t *bytes, size_t len)
{
    memcpy(counters, bytes, len);
}

static void expect(struct search_row row, int code, const char *words)
{
    static const struct search_world world = {begin, step, describe, fingerprint, save, load};
    row.name = "row";
    char *arguments[] = {(char[]){"search_counters"}, (char[]){"ci"}};
    int printed = memfd_create("printed", 0);
    int original = dup(STDOUT_FILENO);
    assert_true(fflush(stdout) == 0 && dup2(printed, STDOUT_FILENO) >= 0);
    int result = search_main(2, arguments, &world, (struct search_row[]){row, {0}});
    char text[1024] = "";
    assert_true(dup2(original, STDOUT_FILENO) >= 0 && pread(printed, text, sizeof text - 1, 0) > 0);
    assert_true(close(original) == 0 && close(printed) == 0);
    if (strstr(text, words) == nullptr) {
        fail_msg("\"%s\" does not say \"%s\"", text, words);
    }
    assert_int_equal(result, code);
}

UNIT(test_search__visits_each_state_once)
{
    expect((struct search_row){.bounds = &(struct bounds){.sum_max = 18},
                               .situations = {"both are full"}},
           0, ": 100 states, 13 steps deep");
}

UNIT(test_search__prints_a_shortest_counterexample)
{
    const char *steps = " 1. step 2 at 0,0\n     2. step 2 at 0,4\n";
    expect((struct search_row){.bounds = &(struct bounds){.sum_max = 7}}, 1, steps);
    expect((struct search_row){.bounds = &(struct bounds){.sum_max = 7, .crashes = true}}, 1,
           steps);
}

UNIT(test_search__fails_for_a_situation_that_it_misses)
{
    expect((struct search_row){.bounds = &(struct bounds){.sum_max = 18}, .situations = {"other"}},
           1, "never reaches \"other\"");
}

UNIT(test_search__a_stated_limit_must_show)
{
    const char *rule = "the sum is small";
    expect((struct search_row){.bounds = &(struct bounds){.sum_max = 7}, .breaks = rule}, 0, rule);
    expect((struct search_row){.bounds = &(struct bounds){.sum_max = 18}, .breaks = rule}, 1,
           "does not break");
}
