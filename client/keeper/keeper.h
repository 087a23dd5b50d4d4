/* A keeper from the inside, for the files that share it. */
#ifndef CLIENT_KEEPER_KEEPER_H_
#define CLIENT_KEEPER_KEEPER_H_

#include <pthread.h>
#include <stdatomic.h>

#include "client/lease/lease_set.h"
#include "client/rpc/client.h"
#include "client/rpc/sleeper.h"
#include "client/tenure.h"

/* Three threads: one renews, and waits for the node; one tells, and waits for nobody; one watches,
 * and waits for whoever takes a lease away. */
#define KEEPER_THREADS 3u

struct tenure_keeper {
    struct tenure_client *client;
    struct tenure_client renewals; /* a view of it, with the connection of the latest acquire */
    struct tenure_keeper_options options;
    uint64_t process; /* whose threads they are */
    pthread_t thread[KEEPER_THREADS];
    struct lease_set_entry *
        *due; /* the renewer's; a child that inherits the keeper knows whose it was */
    struct sleeper renewer_sleeper;
    struct sleeper teller_sleeper;
    struct sleeper watcher_sleeper;
    atomic_bool door_shut; /* see keeper_lock.c, as for the next two */
    pthread_mutex_t door;
    pthread_mutex_t gate;
    pthread_mutex_t lock;   /* of all that follows */
    pthread_cond_t changed; /* what a call, a drop or a thread did there has ended */
    struct lease_set lease_set;
    bool watches; /* while there is a lease; else its thread has to be woken for the first one */
    unsigned threads; /* that have not ended */
    bool stopping;
    bool abandoned; /* destroyed by its listener: that thread frees it when he returns */
};

/* For callers, and for the keeper's own threads, which go before whoever comes later. */
void keeper_lock(struct tenure_keeper *keeper);
void keeper_lock_first(struct tenure_keeper *keeper);
void keeper_unlock(struct tenure_keeper *keeper);

/* The lock is held. If somebody waits for it, he has it meanwhile. */
void keeper_give_way(struct tenure_keeper *keeper);

/* Let the threads end, and wait for that until `end_ns`. True: they have, but for the caller's
 * own, and the table stands still. It is still to be destroyed. */
bool keeper_stop(struct tenure_keeper *keeper, uint64_t end_ns);

/* After anything that may be due or news now. The lock is held, or just was. */
void keeper_wake(struct tenure_keeper *keeper);

/* How long a call may last that first waits for its keys. */
struct keeper_time {
    uint64_t length_ms;
    uint64_t end_ns;
    int cancel_fd;
};

/* INVALID: it must not last as long as it says. */
enum tenure_error keeper_time_of(const struct tenure_keeper *keeper, const struct tenure_call *call,
                                 struct keeper_time *out_time, struct tenure_failure *out_failure);

/* Until something has changed in the table, or a little less. The lock is held, but meanwhile.
 * False: the time is over. */
bool keeper_wait(struct tenure_keeper *keeper, const struct keeper_time *time);

/* The call for the node, in the time that is left. */
struct tenure_call keeper_rest(const struct tenure_call *call, const struct keeper_time *time);

/* Around a call that has begun something in the table: a thread that pthread_cancel ended there
 * would leave its keys busy for ever. The second takes what the first returned. */
int keeper_defer_cancel(void);
void keeper_allow_cancel(int state);

/* Renew until it is stopped. The lock is held, but for calls and while nothing is due. */
void keeper_renew(struct tenure_keeper *keeper);

/* Watch until it is stopped. The lock is held, but while there is nothing to do. */
void keeper_watch(struct tenure_keeper *keeper);

/* The namespace that is meant by `ns`, which may be NULL. */
struct slice keeper_namespace(const struct tenure_keeper *keeper, const char *ns);

/* Whether this process and this keeper may make that call, as far as the node can't tell. */
enum tenure_error keeper_check(struct tenure_keeper *keeper, const struct tenure_call *call,
                               struct tenure_failure *out_failure);

#endif
