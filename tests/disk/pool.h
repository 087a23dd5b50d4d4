/* A stand-in for libuv's thread pool, in which the seed decides the order of everything.
 *
 * Each job runs on a stack of its own, in the loop's thread. It may pause before it begins, before
 * each file call and before its completion. Pauses are counted in steps. io_uring is refused, so
 * the writes of the log are jobs too, and libuv's clocks show the world's time. */
#ifndef TESTS_DISK_POOL_H_
#define TESTS_DISK_POOL_H_

/* Call it once, before the first fork. */
void pool_init(void);

/* Lets one step pass. */
void pool_step(void);

/* Runs one job up to its next pause, or completes it. The job is one whose pause is over, or any if
 * `hurry` is true. Returns false if there is none. */
bool pool_run(bool hurry);

bool pool_is_empty(void);

/* Lets the running job pause, if the seed says so. Does nothing on the loop. */
void pool_pause(void);

/* Returns the number by which the trace knows the running job, or 0 on the loop. */
unsigned pool_running(void);

#endif
