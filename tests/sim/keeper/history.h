/* What the parts of the keeper's simulator share about the history that is being played: its
 * clock, its random numbers, and the conditions that its seed has drawn. */
#ifndef TESTS_SIM_KEEPER_HISTORY_H_
#define TESTS_SIM_KEEPER_HISTORY_H_

#include <inttypes.h>
#include <stdio.h>
#include <unistd.h>

#include "fsm/base/rng.h"
#include "fsm/codec/types.h"

#define HISTORY_KEYS    2u
#define HISTORY_CALLERS 12u /* enough to exceed HELD_LEASE_OPEN_MAX */
#define SHORT_TTL_MS    1200u
#define LONG_TTL_MS     3600u
#define OUR_OWNER       "me"
#define OUR_META        "meta"
#define OUR_IDENTITY    "identity"
#define OUR_PERMIT      "permit"

struct history {
    struct rng rng;
    uint64_t now_ms;
    unsigned key_count;
    unsigned caller_count;
    unsigned failure_per_mille;   /* how often a step of a call is its failure */
    unsigned short_ttl_per_mille; /* how many calls ask for the short TTL */
    /* What each acquire of the history asks for. */
    bool is_described; /* it has metadata, an identity and, for a single key, a permit */
    bool never_reestablishes;
    /* Calls fail and overtake each other, but nothing happens that may cost a lease. */
    bool is_healthy;
    /* The program bypasses its keeper and reservations, so only the cluster keeps its teardowns of
     * one key apart. */
    bool bypasses_keeper;
    bool is_printed;
};

/* Adds a line to the history. The arguments are evaluated only if it is printed. */
#define NOTE(history, ...)                                                                         \
    do {                                                                                           \
        if ((history)->is_printed) {                                                               \
            (void)printf("%6" PRIu64 " ms  ", (history)->now_ms);                                  \
            (void)printf(__VA_ARGS__);                                                             \
            (void)printf("\n");                                                                    \
        }                                                                                          \
    } while (0)

static inline unsigned history_draw(struct history *history, unsigned bound)
{
    return (unsigned)rng_below(&history->rng, bound);
}

static inline bool history_fails(struct history *history)
{
    return rng_chance(&history->rng, history->failure_per_mille);
}

static inline uint64_t history_now_ns(const struct history *history)
{
    return ms_to_ns(history->now_ms);
}

/* The simulator numbers its keys, which are all in one namespace. */
#define KEY_NAMESPACE slice_text(NAMESPACE_DEFAULT)

static inline const char *key_name(unsigned key)
{
    return key == 0 ? "a" : "b";
}

static inline struct slice key_slice(unsigned key)
{
    return slice_text(key_name(key));
}

static inline unsigned key_number(struct slice name)
{
    return slice_equal(name, key_slice(0)) ? 0 : 1;
}

/* Ends the process with exit code 1 if a promise is not kept. */
static inline void history_require(const struct history *history, bool is_kept, unsigned key,
                                   const char *otherwise)
{
    if (!is_kept) {
        NOTE(history, "BROKEN for %s: %s", key_name(key), otherwise);
        _exit(1);
    }
}

#endif
