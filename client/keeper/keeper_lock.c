/* Fair locking for the keeper. A mutex is not fair: a thread that unlocks and locks again gets it
 * back before a waiter wakes. That suits short queries but starves the other threads, so two more
 * mutexes stand in front of the lock:
 *
 *   door ──► gate ──► lock
 *
 * The first waiter holds the gate, so a renewer that yields the lock queues behind that waiter. A
 * keeper thread shuts the door while it waits, so that only callers already past the door go before
 * it. However many callers query in a loop, leases are renewed and losses are reported. */
#include "client/keeper/keeper.h"

static void queue(struct tenure_keeper *keeper)
{
    pthread_mutex_lock(&keeper->gate);
    pthread_mutex_lock(&keeper->lock);
    pthread_mutex_unlock(&keeper->gate);
}

void keeper_lock(struct tenure_keeper *keeper)
{
    if (atomic_load(&keeper->door_shut)) {
        pthread_mutex_lock(&keeper->door);
        pthread_mutex_unlock(&keeper->door);
    }
    if (pthread_mutex_trylock(&keeper->lock) != 0) {
        queue(keeper);
    }
}

void keeper_lock_first(struct tenure_keeper *keeper)
{
    pthread_mutex_lock(&keeper->door);
    atomic_store(&keeper->door_shut, true);
    queue(keeper);
    atomic_store(&keeper->door_shut, false);
    pthread_mutex_unlock(&keeper->door);
}

void keeper_unlock(struct tenure_keeper *keeper)
{
    pthread_mutex_unlock(&keeper->lock);
}

void keeper_yield(struct tenure_keeper *keeper)
{
    keeper_unlock(keeper);
    keeper_lock_first(keeper);
}
