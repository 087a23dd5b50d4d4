/* The keeper's struct and internal functions, shared by the files of this directory. */
#ifndef CLIENT_KEEPER_KEEPER_H_
#define CLIENT_KEEPER_KEEPER_H_

#include <pthread.h>
#include <stdatomic.h>

#include "client/lease/lease_set.h"
#include "client/rpc/client.h"
#include "client/rpc/sleeper.h"
#include "client/tenure.h"

/* A keeper runs three threads. The renewer sends renewals and waits for the node. The teller
 * delivers events to the application and never waits for the node. The watcher follows the node's
 * stream of changes, to detect takeovers. */
#define KEEPER_THREADS 3u

struct tenure_keeper {
    struct tenure_client *client;
    /* A view of `client` (see client_init_view()) that keeps the connection of the latest acquire
     * for renewals. */
    struct tenure_client renewals;
    struct tenure_keeper_options options;
    uint64_t process; /* process_stamp() of the process that runs the threads */
    pthread_t thread[KEEPER_THREADS];
    /* The leases of the renewer's current pass. The keeper owns this array, so that it stays
     * reachable in a forked child, which has no renewer thread. */
    struct lease_set_entry **due;
    struct sleeper renewer_sleeper;
    struct sleeper notifier_sleeper;
    struct sleeper watcher_sleeper;
    /* True while one of the keeper's threads waits for `lock`. keeper_lock.c uses this flag and the
     * next two mutexes to give those threads priority over callers. */
    atomic_bool door_shut;
    pthread_mutex_t door;
    pthread_mutex_t gate;
    pthread_mutex_t lock;   /* protects all the fields below */
    pthread_cond_t changed; /* broadcast when a call, a drop, a renewal or a thread ends */
    struct lease_set lease_set;
    /* True while the watcher follows changes, which it does only if there are leases. If false, an
     * acquire must wake the watcher. */
    bool watches;
    unsigned threads; /* the number of the keeper's threads that are still running */
    bool stopping;
    /* True if the event callback destroyed the keeper. The teller thread then frees the keeper
     * after the callback has returned. */
    bool abandoned;
};

/* Lock and unlock the keeper. Application threads use keeper_lock(). The keeper's own threads use
 * keeper_lock_first(), which goes ahead of every caller that arrives later. */
void keeper_lock(struct tenure_keeper *keeper);
void keeper_lock_first(struct tenure_keeper *keeper);
void keeper_unlock(struct tenure_keeper *keeper);

/* Unlocks and locks again, so that a waiting thread gets its turn. The caller must hold the
 * lock. */
void keeper_yield(struct tenure_keeper *keeper);

/* Tells the keeper's threads to stop, and waits for them until `end_ns`. Returns true if all have
 * ended, not counting the calling thread; the lease set then no longer changes. The keeper must
 * still be destroyed. */
bool keeper_stop(struct tenure_keeper *keeper, uint64_t end_ns);

/* Wakes the renewer and the teller. Call it after any change to the lease set that may have made a
 * renewal or an event due, with the lock held or just released. */
void keeper_wake(struct tenure_keeper *keeper);

/* The time budget of a keeper call, which covers both the wait for busy keys and the request. */
struct keeper_time {
    uint64_t length_ms;
    uint64_t end_ns;
    int cancel_fd;
};

/* Starts the time budget for `call`. Returns INVALID if the call's `deadline_ms` is out of
 * range. */
enum tenure_error keeper_time_of(const struct tenure_keeper *keeper, const struct tenure_call *call,
                                 struct keeper_time *out_time, struct tenure_failure *out_failure);

/* Waits for a change in the lease set, and may return early. The caller holds the lock, which is
 * released during the wait. Returns false if the deadline has passed or the call was cancelled. */
bool keeper_wait(struct tenure_keeper *keeper, const struct keeper_time *time);

/* Returns a copy of `call` whose `deadline_ms` and `wait_ms` are cut to the time that is left. */
struct tenure_call keeper_remaining_call(const struct tenure_call *call,
                                         const struct keeper_time *time);

/* Disable and restore pthread cancellation around a call that marks keys as busy: a thread
 * cancelled there would leave them busy forever. Pass the result of the first to the second. */
int keeper_defer_cancel(void);
void keeper_allow_cancel(int state);

/* The renewer thread's loop, which runs until the keeper stops. The caller holds the lock, which is
 * released during requests and while nothing is due. */
void keeper_renew(struct tenure_keeper *keeper);

/* The watcher thread's loop, which runs until the keeper stops. The caller holds the lock, which is
 * released while the thread waits. */
void keeper_watch(struct tenure_keeper *keeper);

/* Returns `ns`, or the client's namespace if `ns` is NULL. */
struct slice keeper_namespace(const struct tenure_keeper *keeper, const char *ns);

/* Checks the rules that the node cannot check. Returns INVALID in a forked child, for an owner
 * other than the client's, and if `destroy` is set. */
enum tenure_error keeper_check(struct tenure_keeper *keeper, const struct tenure_call *call,
                               struct tenure_failure *out_failure);

#endif
