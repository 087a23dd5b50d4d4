/* Turns a seed into a history: which thread or fault comes at each step. */
#ifndef TESTS_SIM_KEEPER_SCHEDULE_H_
#define TESTS_SIM_KEEPER_SCHEDULE_H_

#include <stdint.h>

#define SCHEDULE_STEPS 120u

struct schedule {
    uint64_t seed;
    /* Each step draws its own random numbers, so that leaving one out changes no other. */
    bool is_skipped[SCHEDULE_STEPS];
    bool is_printed;
};

/* Plays the history. Returns only if every promise was kept. */
void schedule_play(const struct schedule *schedule);

#endif
