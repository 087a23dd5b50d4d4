/* The keeper's struct and internal functions, shared by the files of this directory. */
#ifndef CLIENT_KEEPER_KEEPER_H_
#define CLIENT_KEEPER_KEEPER_H_

#include <pthread.h>
#include <stdatomic.h>

#include "client/lease/lease_set.h"
#include "client/rpc/base/sleeper.h"
#include "client/rpc/client.h"
#include "client/tenure.h"

/* A keeper runs three threads. The renewer sends renewals and waits for the node. The notifier
 * delivers events to the application and never waits for the node. The watcher follows the node's
 * stream of changes, to detect takeovers. The keeper of a client's locks has only the renewer. */
#define KEEPER_THREADS 3u

struct tenure_keeper {
    struct tenure_client *client;
    /* The client that sends renewals. It is a view of the keeper's client (client_init_view()): it
     * keeps the connection of the latest take or claim to itself, so that renewals do not depend on
     * the shared pool. */
    struct tenure_client renewals;
    struct tenure_keeper_options options;
    /* Identifies the process that runs the keeper's threads (process_stamp()), to detect a fork. */
    uint64_t process;
    pthread_t thread[KEEPER_THREADS];
    unsigned thread_count; /* how many of them were started */
    /* The leases that the renewer thread is currently renewing or releasing. The keeper owns this
     * array, so that it stays reachable in a forked child, which has no renewer thread. */
    struct lease_set_entry **due;
    struct sleeper renewer_sleeper;
    struct sleeper notifier_sleeper;
    struct sleeper watcher_sleeper;
    /* True while one of the keeper's own threads waits for the keeper's lock. Application threads
     * that arrive meanwhile block on the mutex `door`, so that the keeper's thread goes first
     * (keeper_lock.c). */
    atomic_bool door_shut;
    pthread_mutex_t door;
    pthread_mutex_t gate;
    pthread_mutex_t lock; /* protects all the fields below */
    /* Wakes waiting threads when a keeper call, a tenure_keeper_drop(), a renewal or one of the
     * keeper's threads ends. */
    pthread_cond_t changed;
    struct lease_set lease_set;
    /* If not 0, the renewer looks at the leases again by this time. A lock sets it, and it outlasts
     * that lock, so that the following locks need not wake the renewer. */
    uint64_t alarm_ns;
    /* True while the watcher thread follows the node's stream of changes, which it does only if the
     * keeper has leases. If false, a take or claim must wake that thread. */
    bool watches;
    unsigned threads; /* the number of the keeper's threads that are still running */
    bool stopping;
    /* True if the event callback destroyed the keeper. The notifier thread, which runs the
     * callback, then frees the keeper after the callback has returned. */
    bool abandoned;
};

/* Creates a keeper for the leases of kept_lock.h. It reports no events and watches nothing. */
enum tenure_error keeper_create_for_locks(struct tenure_client *client,
                                          struct tenure_keeper **out_keeper,
                                          struct tenure_failure *out_failure);

/* Lock and unlock the keeper. Application threads use keeper_lock(). The keeper's own threads use
 * keeper_lock_first(), which goes ahead of every caller that arrives later. */
void keeper_lock(struct tenure_keeper *keeper);
void keeper_lock_first(struct tenure_keeper *keeper);
void keeper_unlock(struct tenure_keeper *keeper);

/* Releases the keeper's lock and takes it again, so that a waiting thread can run in between. The
 * caller must hold the lock. */
void keeper_yield(struct tenure_keeper *keeper);

/* Tells the keeper's threads to stop, and waits for them until `end_ns`. Returns true if all have
 * ended, not counting the calling thread; the lease set then no longer changes. The keeper must
 * still be destroyed. */
bool keeper_stop(struct tenure_keeper *keeper, uint64_t end_ns);

/* Wakes the threads that send renewals and deliver events. Call it after any change to the keeper's
 * leases that may have made a renewal or an event due, with the lock held or just released. */
void keeper_wake(struct tenure_keeper *keeper);

/* The time budget of a keeper call. It covers both the wait for other threads' operations on the
 * same keys and the request to the node. */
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

/* keeper_defer_cancel() disables pthread cancellation and returns the old state, which
 * keeper_allow_cancel() restores. They surround calls that make other threads wait for a key: if
 * such a call were cancelled, those keys would stay blocked forever. */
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

/* Validates a keeper call. Returns INVALID if it is made in a forked child, names an owner other
 * than the client's, or asks for a teardown marker (`destroy`). The node cannot check these
 * rules. */
enum tenure_error keeper_check(struct tenure_keeper *keeper, const struct tenure_call *call,
                               struct tenure_failure *out_failure);

#endif
