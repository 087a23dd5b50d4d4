/* The driver of the exhaustive searches: it tries every order of some steps on real code.
 *
 * A *world* has one current state: the code under test, and what its callers have been told. The
 * driver takes each step in each state, breadth first, so that a counterexample is a shortest one.
 * It visits states with equal fingerprints once. A search that ends has therefore covered runs of
 * any length, within the bounds of its *row*.
 *
 * Fingerprints have 63 bits, since the lowest marks a slot as used. Among ten million states, two
 * collide about once in 180,000 searches. */
#ifndef TESTS_SEARCH_SEARCH_H_
#define TESTS_SEARCH_SEARCH_H_

#include <stddef.h>
#include <stdint.h>

#define SEARCH_STATE_LEN_MAX  ((size_t)2 << 20)
#define SEARCH_SITUATIONS_MAX 12u

struct search_world {
    /* Creates the first state, for a row's `bounds`. Returns how many kinds of step there are. */
    unsigned (*begin)(const void *bounds);
    /* Takes a step, and checks the rules with search_require(). Returns false, and changes nothing,
     * if the step is not possible now. Equal states must give equal results. */
    bool (*step)(unsigned step);
    /* Prints what the step is about to do, without a newline. */
    void (*describe)(unsigned step);
    /* Passes all that a rule or a later step can observe of the state to search_mix(). */
    void (*fingerprint)(void);
    /* Copies the state into at most SEARCH_STATE_LEN_MAX bytes, and returns their number. */
    size_t (*save)(uint8_t *out_bytes);
    /* Replaces the state by a saved one. */
    void (*load)(const uint8_t *bytes, size_t len);
};

enum search_tier {
    SEARCH_TIER_CI,      /* runs in .ci/run, and before a release */
    SEARCH_TIER_RELEASE, /* runs only before a release */
};

struct search_row {
    const char *name;
    enum search_tier tier;
    const void *bounds;
    /* The row fails unless it reaches each of these (search_reach()), so that no rule holds merely
     * because nothing happens. */
    const char *situations[SEARCH_SITUATIONS_MAX];
    /* NULL if all rules must hold. For a limit that the contract states: the rule that this row
     * must find broken. */
    const char *breaks;
};

/* Ends the search with a counterexample unless `holds`. */
void search_require(bool holds, const char *rule);

/* Notes that the search has come to this situation, if `is_reached`. */
void search_reach(bool is_reached, const char *situation);

/* Adds bytes to the fingerprint. They must have no padding and no pointers. */
void search_mix(const void *bytes, size_t len);

#define SEARCH_MIX(...)                                                                            \
    search_mix((const uint64_t[]){__VA_ARGS__}, sizeof((const uint64_t[]){__VA_ARGS__}))

/* The main function of a search: `PROGRAM ci|release|ROW`. It runs each selected row in a child
 * process, and prints one line for it. `rows` ends with one that has no name. The driver uses no
 * malloc(), so a world may keep the whole heap in its state. */
int search_main(int argc, char **argv, const struct search_world *world,
                const struct search_row *rows);

#endif
