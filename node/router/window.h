/* The window of one origin: the sequence numbers whose results the state machine still stores.
 *
 * A node numbers its commands from 1, and confirms a number when it no longer needs the result. The
 * mark is the largest number up to which all are confirmed; it only grows. The state machine keeps
 * the result of every number above the mark, so the window counts all of them, even confirmed ones.
 * It holds at most UNCONFIRMED_MAX numbers, whose results can take at most UNCONFIRMED_LEN_MAX
 * bytes. Pure. */
#ifndef NODE_ROUTER_WINDOW_H_
#define NODE_ROUTER_WINDOW_H_

#include "fsm/codec/types.h"

struct window {
    /* Every sequence number up to this one is confirmed: this node no longer needs the results of
     * those commands, so the state machine may drop them. */
    uint64_t mark;
    /* The last sequence number given to a command. It is at most UNCONFIRMED_MAX above `mark`, the
     * number up to which the state machine may drop results. */
    uint64_t last;
    /* Most bytes that the results can take which the state machine has to keep: those of the
     * sequence numbers from mark + 1 to last. */
    uint64_t len;
    struct {
        uint32_t len;
        bool confirmed;
    } numbers[UNCONFIRMED_MAX]; /* ring, indexed by number % UNCONFIRMED_MAX */
};

void window_init(struct window *window);

/* Initializes the window of an origin whose numbers up to `last` are all used and confirmed. */
void window_resume(struct window *window, uint64_t last);

uint32_t window_count_unconfirmed(const struct window *window);

/* Returns true if this node may send `count` more commands, whose results take up to `len` bytes in
 * total, without exceeding what the state machine stores for it. */
bool window_fits(const struct window *window, uint64_t count, uint64_t len);

/* Assigns and returns the next sequence number, for a command whose result takes at most `len`
 * bytes. The caller must have checked window_fits(). */
uint64_t window_take(struct window *window, uint64_t len);

/* Records that this node no longer needs the result of the command with this sequence number, and
 * advances window->mark, up to which the state machine may drop results. Call it once per number:
 * when no grant of it can be lost any more, the command was voided or taken back, or it certainly
 * was not executed. */
void window_confirm(struct window *window, uint64_t number);

#endif
