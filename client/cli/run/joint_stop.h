/* Keeps the quorum while several `tenure run` stop together.
 *
 * A command needs a quorum to tear its sandboxes down, so the voters must outlast the slowest
 * command. Each `tenure run` announces its command's shutdown with a lease in the namespace
 * `tenure.run`, and a voter stays while another such lease exists. No failure of these calls
 * prevents a stop. */
#ifndef CLIENT_CLI_RUN_JOINT_STOP_H_
#define CLIENT_CLI_RUN_JOINT_STOP_H_

#include <pthread.h>

#include "client/cli/cli.h"

/* The caller sets the first three fields, and zeroes the others. Times are of tenure_now_ns(). */
struct joint_stop {
    struct tenure_client *client;
    int cancel_fd;     /* a call to the node ends as soon as this descriptor is readable */
    uint64_t limit_ns; /* the longest that a shutdown is announced, and that a voter stays */
    uint64_t begin_ns; /* when the shutdown began; 0 if it has not */

    pthread_t announcer; /* keeps the lease, while `is_announcing` */
    int end_fd;          /* the announcer ends as soon as this descriptor is readable */
    bool is_announcing;
    bool refused; /* true if the access rules have denied the lease; written by the announcer */

    uint64_t quorum_ns;  /* when the waiting voter last saw a quorum */
    uint64_t barrier_ms; /* the timeout of the next try in pass_barrier() */
    uint64_t index;      /* the barrier's index in the log */
    bool past_barrier;
    bool reported; /* true once the voter has printed that it stays */
};

/* Notes that the command begins to shut down, unless a shutdown is already under way. */
void joint_stop_begin(struct joint_stop *stop);

/* Returns true if a shutdown has begun, and its time limit has not passed. */
bool joint_stop_is_active(const struct joint_stop *stop);

/* Has a thread keep the lease during a shutdown; that thread inherits the caller's blocked signals.
 * Returns the time at which to call again, or UINT64_MAX if there is no need. */
uint64_t joint_stop_announce(struct joint_stop *stop);

/* Releases the lease. Call it once the command has ended. */
void joint_stop_withdraw(struct joint_stop *stop);

/* Returns true if other commands may still need this node's vote. Poll it after the withdrawal. */
bool joint_stop_needs_node(struct joint_stop *stop);

#endif
