/* Implements search.h.
 *
 * Of each state, only its fingerprint and the step that first led to it are kept. To go on from a
 * state, the driver replays those steps. It keeps the states along the last replay, and the next
 * state of a breadth-first search shares most of them. */
#include "tests/search/search.h"

#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include "fsm/base/check.h"
#include "fsm/base/hash.h"

#define STATES_MAX ((size_t)1 << 27)
#define DEPTH_MAX  256u
#define NO_STEP    UINT32_MAX

/* How a state was first reached. States are numbered in that order, and state 0 is the first. */
struct arrival {
    uint32_t parent;
    uint32_t step;
};

struct saved_state {
    uint32_t number;
    size_t len;
    uint8_t *bytes;
};

static struct {
    const struct search_world *world;
    const struct search_row *row;
    struct arrival *arrivals;
    uint32_t state_count;
    uint64_t *seen; /* A hash table of the fingerprints; 0 marks a free slot. */
    size_t seen_cap;
    struct saved_state path[DEPTH_MAX]; /* From state 0 to the one whose steps are being tried. */
    unsigned depth;                     /* The position of that state in `path`. */
    uint32_t step;                      /* The step that is being tried. */
    uint64_t fingerprint;
    bool reached[SEARCH_SITUATIONS_MAX];
    bool is_ending;
} search;

static void *map_zeros(size_t len)
{
    void *base = mmap(nullptr, len, PROT_READ | PROT_WRITE,
                      MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    CHECK(base != MAP_FAILED);
    return base;
}

/* --- the states that were seen */

static uint64_t *find_slot(uint64_t fingerprint)
{
    size_t idx = (fingerprint >> 1) & (search.seen_cap - 1);
    while (search.seen[idx] != 0 && search.seen[idx] != fingerprint) {
        idx = (idx + 1) & (search.seen_cap - 1);
    }
    return &search.seen[idx];
}

static void grow_seen(void)
{
    uint64_t *old = search.seen;
    size_t old_cap = search.seen_cap;
    search.seen_cap = old_cap == 0 ? 4096 : 2 * old_cap;
    search.seen = map_zeros(search.seen_cap * sizeof *old);
    for (size_t idx = 0; idx < old_cap; idx++) {
        *find_slot(old[idx]) = old[idx];
    }
    CHECK(old == nullptr || munmap(old, old_cap * sizeof *old) == 0);
}

void search_mix(const void *bytes, size_t len)
{
    search.fingerprint = hash64(search.fingerprint, bytes, len);
}

/* Gives the current state a number, unless an equal one has one. */
static void note_state(struct arrival arrival)
{
    if (2 * (size_t)search.state_count >= search.seen_cap) {
        grow_seen();
    }
    search.fingerprint = 0;
    search.world->fingerprint();
    uint64_t *slot = find_slot(search.fingerprint | 1);
    if (*slot == 0) {
        CHECK(search.state_count < STATES_MAX);
        *slot = search.fingerprint | 1;
        search.arrivals[search.state_count++] = arrival;
    }
}

/* --- the path to a state */

static void save_at(unsigned depth, uint32_t number)
{
    struct saved_state *saved = &search.path[depth];
    saved->bytes = saved->bytes != nullptr ? saved->bytes : map_zeros(SEARCH_STATE_LEN_MAX);
    saved->number = number;
    saved->len = search.world->save(saved->bytes);
    CHECK(saved->len <= SEARCH_STATE_LEN_MAX);
}

static void load_from(unsigned depth)
{
    search.world->load(search.path[depth].bytes, search.path[depth].len);
}

/* Makes the state `number`, which lies search.depth steps from the first, the current one. */
static void replay_to(uint32_t number)
{
    uint32_t numbers[DEPTH_MAX];
    unsigned depth = search.depth;
    for (; search.path[depth].number != number; depth--) {
        numbers[depth] = number;
        number = search.arrivals[number].parent;
    }
    load_from(depth);
    while (depth++ < search.depth) {
        CHECK(search.world->step(search.arrivals[numbers[depth]].step));
        save_at(depth, numbers[depth]);
    }
}

/* --- results */

static void print_result(const char *verdict, const char *detail)
{
    printf("%s %s/%s: %s%s%u states, %u steps deep, %.1f s\n", verdict,
           program_invocation_short_name + strlen("search_"), search.row->name, detail,
           detail[0] != '\0' ? "; " : "", search.state_count, search.depth,
           (double)clock() / CLOCKS_PER_SEC);
}

static void print_counterexample(void)
{
    for (unsigned depth = 0; depth <= search.depth && search.step != NO_STEP; depth++) {
        load_from(depth);
        printf("    %2u. ", depth + 1);
        search.world->describe(
            depth < search.depth ? search.arrivals[search.path[depth + 1].number].step
                                 : search.step);
        printf("\n");
    }
}

void search_require(bool holds, const char *rule)
{
    if (holds || search.is_ending) {
        return;
    }
    search.is_ending = true;
    bool is_expected = search.row->breaks != nullptr && strcmp(search.row->breaks, rule) == 0;
    char detail[256];
    (void)snprintf(detail, sizeof detail, "breaks \"%s\"%s", rule,
                   is_expected ? ", as the contract allows" : "");
    print_result(is_expected ? "ok" : "FAILED", detail);
    if (!is_expected) {
        print_counterexample();
    }
    _exit(is_expected ? 0 : 1);
}

/* This calls what a handler must not, at the risk of a second crash in a search that has failed. */
static void on_crash(int)
{
    search_require(false, "the code does not crash");
    _exit(1);
}

void search_reach(bool is_reached, const char *situation)
{
    const char *const *situations = search.row->situations;
    for (size_t idx = 0; is_reached && idx < SEARCH_SITUATIONS_MAX && situations[idx]; idx++) {
        search.reached[idx] = search.reached[idx] || strcmp(situations[idx], situation) == 0;
    }
}

/* Prints the result of a search that has ended without a counterexample. Returns true if its row
 * expects that. */
static bool conclude(void)
{
    char detail[256] = "";
    if (search.row->breaks != nullptr) {
        (void)snprintf(detail, sizeof detail, "does not break \"%s\"", search.row->breaks);
    }
    for (size_t idx = 0; idx < SEARCH_SITUATIONS_MAX; idx++) {
        if (search.row->situations[idx] != nullptr && !search.reached[idx]) {
            (void)snprintf(detail, sizeof detail, "never reaches \"%s\"",
                           search.row->situations[idx]);
        }
    }
    print_result(detail[0] == '\0' ? "ok" : "FAILED", detail);
    return detail[0] == '\0';
}

/* --- the search */

static void try_all_steps(uint32_t number, unsigned step_count)
{
    replay_to(number);
    for (search.step = 0; search.step < step_count; search.step++) {
        if (search.world->step(search.step)) {
            note_state((struct arrival){.parent = number, .step = search.step});
            load_from(search.depth);
        }
    }
    search.step = NO_STEP;
}

static bool run_row(void)
{
    const int crashes[] = {SIGABRT, SIGILL, SIGSEGV, SIGTRAP};
    for (size_t idx = 0; idx < sizeof crashes / sizeof crashes[0]; idx++) {
        const struct sigaction action = {.sa_handler = on_crash, .sa_flags = (int)SA_RESETHAND};
        CHECK(sigaction(crashes[idx], &action, nullptr) == 0);
    }
    search.arrivals = map_zeros(STATES_MAX * sizeof *search.arrivals);
    search.step = NO_STEP;
    unsigned step_count = search.world->begin(search.row->bounds);
    note_state((struct arrival){0});
    save_at(0, 0);
    uint32_t level_end = 1;
    for (uint32_t number = 0; number < search.state_count; number++) {
        if (number == level_end) {
            level_end = search.state_count;
            CHECK(++search.depth < DEPTH_MAX);
        }
        try_all_steps(number, step_count);
    }
    return conclude();
}

static bool is_selected(const struct search_row *row, const char *selection)
{
    return strcmp(selection, row->name) == 0 || strcmp(selection, "release") == 0 ||
           (strcmp(selection, "ci") == 0 && row->tier == SEARCH_TIER_CI);
}

int search_main(int argc, char **argv, const struct search_world *world,
                const struct search_row *rows)
{
    (void)setvbuf(stdout, nullptr, _IONBF, 0);
    search.world = world;
    unsigned selected = 0;
    unsigned failed = 0;
    for (search.row = rows; argc == 2 && search.row->name != nullptr; search.row++) {
        if (!is_selected(search.row, argv[1])) {
            continue;
        }
        pid_t pid = fork();
        if (pid == 0) {
            _exit(run_row() ? 0 : 1);
        }
        int status;
        CHECK(pid > 0 && waitpid(pid, &status, 0) == pid);
        if (!WIFEXITED(status)) {
            printf("FAILED %s: ended by signal %d\n", search.row->name, WTERMSIG(status));
        }
        selected++;
        failed += status != 0 ? 1 : 0;
    }
    if (selected == 0) {
        (void)fprintf(stderr, "usage: %s ci|release", argv[0]);
        for (; rows->name != nullptr; rows++) {
            (void)fprintf(stderr, "|%s", rows->name);
        }
        (void)fprintf(stderr, "\n");
        return 2;
    }
    return failed > 0 ? 1 : 0;
}
