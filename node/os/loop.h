/* The libuv event loop of a node, with its clock, its timers and callbacks at the end of each turn.
 * A *turn* is one iteration of the loop.
 *
 * One loop thread runs everything of a node. The clock is read once per wake-up, once per frame
 * from a peer and at the end of a turn, and is passed down as now_ns. It is CLOCK_BOOTTIME in
 * nanoseconds: monotonic, and counting suspend. Only the code that stamps a log entry reads the
 * clock directly (loop_clock_ns). No callback may block for over 10 ms. */
#ifndef NODE_OS_LOOP_H_
#define NODE_OS_LOOP_H_

#include <stdint.h>

#include "fsm/base/status.h"

struct client_memory;
struct uv_loop_s;
struct loop;
struct loop_timer;

[[nodiscard]] enum status loop_create(struct loop **out_loop);

/* Frees the loop. All its handles must be closed and no timer may be set (CHECK). */
void loop_destroy(struct loop *loop);

struct uv_loop_s *loop_uv(struct loop *loop);

/* Returns the count of the memory that is kept for all clients whom this loop serves. */
struct client_memory *loop_client_memory(struct loop *loop);

/* Returns the cached time, as read at this wake-up or by the last loop_refresh_ns. The timers and
 * end-of-iteration callbacks of one loop iteration see the same value. */
uint64_t loop_now_ns(const struct loop *loop);

/* Reads the clock again, updates the cached time and returns it. The time since the wake-up counts
 * as time in which the loop could not react (loop_stall_ns). Call this before handling input whose
 * age matters, because the process may have been suspended in the middle of a loop iteration. */
uint64_t loop_refresh_ns(struct loop *loop);

/* Reads CLOCK_BOOTTIME in nanoseconds, bypassing the loop's cached time. */
uint64_t loop_clock_ns(void);

/* Run until loop_stop. */
void loop_run(struct loop *loop);
void loop_stop(struct loop *loop);

/* Registers a callback that runs at the end of every loop iteration (turn), after input, timers and
 * the handles of libuv and libraft. Callbacks run in the order of registration, and may be called
 * when there is no work. */
void loop_add_turn_end(struct loop *loop, void (*cb)(void *ctx, uint64_t now_ns), void *ctx);

/* Sets the longest time that the loop sleeps without an event: 300 ms if `rests` is true, and
 * otherwise 75 ms. Pass true only while nothing is waiting for this node. */
void loop_rest(struct loop *loop, bool rests);

/* Makes the loop run another iteration without sleeping. For a callback of loop_add_turn_end that
 * has work left. */
void loop_turn_again(struct loop *loop);

/* Returns the longest stall since the last call, and resets it. A stall is the time for which the
 * loop could not react: a long loop iteration, plus the following sleep if that overran its
 * timeout. */
uint64_t loop_stall_ns(struct loop *loop);

/* Like loop_stall_ns, but without the time for which the loop meant to sleep. A stall is the most
 * that input may have waited; an overrun is the least that the loop was held up. */
uint64_t loop_overrun_ns(struct loop *loop);

/* Creates a one-shot timer, which may be set again at any time and never fires early. Timers run
 * after the input of each loop iteration, so that after a pause the node reads waiting messages
 * before it decides that a peer has timed out. */
struct loop_timer *loop_timer_create(struct loop *loop, void (*cb)(void *ctx, uint64_t now_ns),
                                     void *ctx);
/* Sets the timer to fire at the loop time `at_ns`. UINT64_MAX cancels it. */
void loop_timer_set(struct loop_timer *timer, uint64_t at_ns);
/* Cancels and frees the timer. May be called from the timer's own callback. */
void loop_timer_destroy(struct loop_timer *timer);

/* Calls `cb` on the loop thread for each SIGTERM or SIGINT. SIGPIPE is always blocked on that
 * thread. */
void loop_catch_signals(struct loop *loop, void (*cb)(void *ctx, int signal_number), void *ctx);

/* Closes the loop's own handles, then runs the loop until all close callbacks are done. Every other
 * handle must already be closing (CHECK). */
void loop_close(struct loop *loop);

#endif
