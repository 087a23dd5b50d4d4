/* Keeps the quorum while several programs stop together, each with its own node: an embedded one,
 * or that of `tenure run`.
 *
 * A program needs a quorum to tear its sandboxes down, so the voters must outlast the slowest
 * program. Each shutdown is announced with a lease in the namespace `tenure.run`, and a voter stays
 * while another such lease exists. No failure of these calls prevents a stop. */
#ifndef CLIENT_STOP_JOINT_STOP_H_
#define CLIENT_STOP_JOINT_STOP_H_

#include <pthread.h>

#include "client/tenure.h"

/* The caller sets the first group of fields, and zeroes the others. Times are of tenure_now_ns().
 */
struct joint_stop {
    struct tenure_client *client;
    int cancel_fd;     /* a call to the node ends as soon as this descriptor is readable */
    uint64_t limit_ns; /* the longest that a shutdown is announced, and that a voter stays */
    bool may_restart;  /* true if the node comes back after it has ended */
    /* The voter does not stay for announcements whose keys begin with this. May be NULL. */
    const char *ignored_prefix;
    /* Tells the user something, from any thread. It may be NULL, and so may `detail`. */
    void (*on_notice)(const char *what, const char *detail);

    uint64_t begin_ns; /* when the shutdown began; 0 if it has not */

    pthread_t announcer; /* keeps the lease, while `is_announcing` */
    int end_fd;          /* the announcer ends as soon as this descriptor is readable */
    bool is_announcing;
    bool was_paused; /* the lease may outlast the announcer */
    bool refused;    /* true if the access rules have denied the lease; written by the announcer */

    uint64_t quorum_ns;  /* when the waiting voter last saw a quorum */
    uint64_t barrier_ms; /* the timeout of the next try in pass_barrier() */
    uint64_t index;      /* the barrier's index in the log */
    bool past_barrier;
    bool reported; /* true once the voter has said that it stays */
};

/* Notes that the program begins to shut down, unless a shutdown is already under way. */
void joint_stop_begin(struct joint_stop *stop);

/* Returns true if a shutdown has begun, and its time limit has not passed. */
bool joint_stop_is_active(const struct joint_stop *stop);

/* Has a thread keep the lease during a shutdown. Returns the time at which to call again, or
 * UINT64_MAX if there is no need. */
uint64_t joint_stop_announce(struct joint_stop *stop);

/* Ends the shutdown of a program that may go on running. The lease is left to expire, which bridges
 * the gap if another shutdown follows. */
void joint_stop_pause(struct joint_stop *stop);

/* Releases the lease. Call it once the program needs the cluster no more. */
void joint_stop_withdraw(struct joint_stop *stop);

/* Returns true if other programs may still need this node's vote. Poll it after the withdrawal. */
bool joint_stop_needs_node(struct joint_stop *stop);

#endif
