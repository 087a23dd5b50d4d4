/* The real API of a node on a real loop, with its unix socket and its in-process transport. One
 * thread plays both the node and its callers, so the order of their actions can be chosen.
 *
 * A *pause* is a place at which the node might lose its processor to a caller: before each
 * accept4(), epoll_wait() and recv() of the port, before it locks the mutex of inproc.c, and
 * between the phases of a turn. */
#ifndef TESTS_SEARCH_HANG_UPS_STAGE_H_
#define TESTS_SEARCH_HANG_UPS_STAGE_H_

#include "node/api/native/inproc.h"

struct stage_config {
    struct api_callbacks callbacks;
    uint32_t connections_max;
    void (*on_pause)(void);
    void (*on_dispatch)(void); /* stands for dispatch_turn() */
};

/* The stage lasts until the process ends. */
void stage_open(const struct stage_config *config);

struct api *stage_api(void);

/* Returns a new connection for the functions of stage_io(). */
int stage_connect(bool is_in_process);
const struct io *stage_io(void);

/* Opens in-process connections until one is a socket, and closes them all. */
void stage_overflow(void);

/* Runs one iteration of the loop. Returns true if the node accepted or closed a socket in it. */
bool stage_iterate(void);

/* Pauses, unless a caller is acting already. */
void stage_pause(void);

#endif
