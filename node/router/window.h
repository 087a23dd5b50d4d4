/* The window of one origin: the sequence numbers whose results the state machine still stores.
 *
 * A node numbers its commands from 1, and confirms a number when it no longer needs the result. The
 * mark is the largest number up to which all are confirmed; it only grows. The state machine keeps
 * the result of every number above the mark, so the window counts all of them, even confirmed ones.
 * It holds at most UNCONFIRMED_MAX numbers, whose results can take at most UNCONFIRMED_LEN_MAX
 * bytes. Pure. */
#ifndef NODE_ROUTER_WINDOW_H_
#define NODE_ROUTER_WINDOW_H_

#include "fsm/types.h"

struct window {
    uint64_t mark; /* every number up to this one is confirmed */
    uint64_t last; /* the last number assigned; mark <= last <= mark + UNCONFIRMED_MAX */
    uint64_t len;  /* sum of the maximum result sizes of mark + 1 .. last, in bytes */
    struct {
        uint32_t len;
        bool confirmed;
    } numbers[UNCONFIRMED_MAX]; /* ring, indexed by number % UNCONFIRMED_MAX */
};

void window_init(struct window *window);

/* Returns true if the window has room for `count` more numbers whose results take up to `len` bytes
 * in total. */
bool window_fits(const struct window *window, uint64_t count, uint64_t len);

/* Assigns and returns the next sequence number, for a command whose result takes at most `len`
 * bytes. The caller must have checked window_fits(). */
uint64_t window_take(struct window *window, uint64_t len);

/* Marks a number as confirmed, and advances the mark if possible. Call it once per number, when its
 * reply was completely written, it is settled, or it certainly was not executed. */
void window_confirm(struct window *window, uint64_t number);

#endif
