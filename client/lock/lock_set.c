/* A forked child starts a set of its own, with other owner names. It never touches that of its
 * parent, whose mutexes may be locked and whose renewer is gone. */
#include "client/lock/lock_set.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/random.h>

#include "client/keeper/keeper.h"
#include "client/rpc/base/process.h"
#include "fsm/base/alloc.h"

struct lock_set {
    struct client_locks base; /* first, so that the client's pointer is also the set's */
    struct tenure_client *client;
    struct tenure_keeper *keeper;
    uint64_t process; /* the process_stamp() of its creator */
    char *owner_prefix;
    pthread_mutex_t mutex; /* guards the fields below */
    size_t references;
    uint64_t owner_count;   /* how many names were made */
    struct buf idle_owners; /* a stack of `char *`, the names that can be used again */
};

static enum tenure_error set_of(struct tenure_client *client, struct lock_set **out_set,
                                struct tenure_failure *out_failure);
static char *make_owner_prefix(struct tenure_client *client);
static char *pop_idle_owner(struct lock_set *set);
static void on_client_destroy(struct client_locks *locks);
static void drop_reference(struct lock_set *set);
static void destroy_set(struct lock_set *set);

enum tenure_error lock_set_join(struct tenure_client *client, struct lock_member *out_member,
                                struct tenure_failure *out_failure)
{
    struct lock_set *set = nullptr;
    enum tenure_error error = set_of(client, &set, out_failure);
    if (error != TENURE_ERROR_NONE) {
        return error;
    }
    (void)pthread_mutex_lock(&set->mutex);
    set->references++;
    char *owner = pop_idle_owner(set);
    if (owner == nullptr) {
        set->owner_count++;
        CHECK(asprintf(&owner, "%s-%" PRIu64, set->owner_prefix, set->owner_count) > 0);
    }
    (void)pthread_mutex_unlock(&set->mutex);
    *out_member =
        (struct lock_member){.set = set, .client = client, .keeper = set->keeper, .owner = owner};
    return TENURE_ERROR_NONE;
}

void lock_set_leave(struct lock_member *member, bool is_owner_clean)
{
    struct lock_set *set = member->set;
    if (is_owner_clean) {
        (void)pthread_mutex_lock(&set->mutex);
        buf_append(&set->idle_owners, &member->owner, sizeof member->owner);
        (void)pthread_mutex_unlock(&set->mutex);
    } else {
        free(member->owner);
    }
    *member = (struct lock_member){0};
    drop_reference(set);
}

/* Finds the client's set in this process, or creates it. */
static enum tenure_error set_of(struct tenure_client *client, struct lock_set **out_set,
                                struct tenure_failure *out_failure)
{
    uint64_t process = process_stamp();
    struct client_locks *present = atomic_load(&client->locks);
    if (present == nullptr || ((struct lock_set *)present)->process != process) {
        struct tenure_keeper *keeper = nullptr;
        enum tenure_error error = keeper_create_for_locks(client, &keeper, out_failure);
        if (error != TENURE_ERROR_NONE) {
            return error;
        }
        struct lock_set *made = xmalloc(sizeof *made);
        *made = (struct lock_set){.base = {.on_destroy = on_client_destroy},
                                  .client = client,
                                  .keeper = keeper,
                                  .process = process,
                                  .owner_prefix = make_owner_prefix(client),
                                  .mutex = PTHREAD_MUTEX_INITIALIZER,
                                  .references = 1};
        buf_init(&made->idle_owners, SIZE_MAX / 2);
        if (atomic_compare_exchange_strong(&client->locks, &present, &made->base)) {
            present = &made->base;
        } else {
            destroy_set(made); /* another thread was faster */
        }
    }
    *out_set = (struct lock_set *)present;
    return TENURE_ERROR_NONE;
}

/* A generated owner name is unique already. Other clients and processes may have the same chosen
 * name, so random digits follow that. */
static char *make_owner_prefix(struct tenure_client *client)
{
    char *prefix = nullptr;
    if (client->owner == nullptr) {
        CHECK((prefix = strdup(tenure_client_owner(client))) != nullptr);
        return prefix;
    }
    uint64_t random[2];
    CHECK(getrandom(random, sizeof random, 0) == (ssize_t)sizeof random);
    CHECK(asprintf(&prefix, "%s:%016" PRIx64 "%016" PRIx64, client->owner, random[0], random[1]) >
          0);
    return prefix;
}

/* Returns the name that was given back last, or NULL if none is idle. */
static char *pop_idle_owner(struct lock_set *set)
{
    char *owner = nullptr;
    if (set->idle_owners.len > 0) {
        set->idle_owners.len -= sizeof owner;
        memcpy(&owner, set->idle_owners.base + set->idle_owners.len, sizeof owner);
    }
    return owner;
}

/* Ends the client's locks without releasing them, since their holders may still be at work. */
static void on_client_destroy(struct client_locks *locks)
{
    struct lock_set *set = (struct lock_set *)locks;
    if (set->process != process_stamp()) {
        tenure_client_destroy(set->client);
        return;
    }
    (void)keeper_stop(set->keeper, 0);
    drop_reference(set);
}

static void drop_reference(struct lock_set *set)
{
    (void)pthread_mutex_lock(&set->mutex);
    CHECK(set->references > 0);
    bool is_last = --set->references == 0;
    (void)pthread_mutex_unlock(&set->mutex);
    if (is_last) {
        struct tenure_client *client = set->client;
        destroy_set(set);
        tenure_client_destroy(client);
    }
}

static void destroy_set(struct lock_set *set)
{
    tenure_keeper_destroy(set->keeper);
    while (set->idle_owners.len > 0) {
        free(pop_idle_owner(set));
    }
    buf_deinit(&set->idle_owners);
    (void)pthread_mutex_destroy(&set->mutex);
    free(set->owner_prefix);
    free(set);
}
