/* One life of the node: a start, random steps, and a close or a kill. */
#ifndef TESTS_DISK_LIFE_H_
#define TESTS_DISK_LIFE_H_

struct life_plan {
    bool only_starts; /* True for the last life, which checks what the others have left. */
    bool ends_in_power_cut;
};

/* Draws how often each kind of step occurs in this seed. Call it in the parent. */
void life_reset(void);

/* Plays a life in this process, and exits. Any status but 0 fails the seed. */
[[noreturn]] void life_play(struct life_plan plan);

#endif
