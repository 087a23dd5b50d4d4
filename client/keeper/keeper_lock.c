/* Who gets a keeper's lock next. A mutex is not fair: whoever unlocks and locks it has it again
 * before a waiter is awake. That suits short questions, and starves the others, so two more stand
 * before it:
 *
 *   door ──► gate ──► lock
 *
 * The gate is held by the first who waits, so that a renewer who gives way is behind him. The door
 * is shut by a thread of the keeper while it waits: callers who are inside have the lock once more,
 * and however many ask in a loop, leases are renewed and losses told. */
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

void keeper_give_way(struct tenure_keeper *keeper)
{
    keeper_unlock(keeper);
    keeper_lock_first(keeper);
}
