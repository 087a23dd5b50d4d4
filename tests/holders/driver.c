/* The driver of the C library; README.md has its protocol. The kinds `fair` and `semaphore` are
 * locks, and one keeper renews the others. Each wait and each release has a thread. With EMBEDDED,
 * its arguments are those of tenured, and it calls that node in process. */
#include <inttypes.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "client/tenure.h"
#include "node/tenure_node.h"

#define TTL_MS            10000u
#define CLAIM_WAIT_MS_MAX 50000u /* a claim's deadline, at most a minute, must cover its wait */
#define PAUSE_MS          100
#define HASTY_MS          100u /* the deadline of a release that is to time out unsent */
#define HOLDS_MAX         32u
#define NS_PER_MS         1000000u

struct hold {
    struct tenure_client *client;
    struct tenure_keeper *keeper;
    struct tenure_lock *lock; /* NULL for a keeper's lease */
    char id[64];
    char kind[16];
    char key[64];
    uint64_t limit;
    uint64_t wait_ms;
    struct tenure_item item; /* of its lease */
    uint64_t release_deadline_ms;
    atomic_bool is_in;
};

struct driver {
    struct tenure_client *client;
    struct tenure_keeper *keeper;
    struct hold holds[HOLDS_MAX];
    atomic_uint count;
};

static void require(bool condition)
{
    if (!condition) {
        abort();
    }
}

static void on_event(void *ctx, const struct tenure_event *event)
{
    struct driver *driver = ctx;
    for (unsigned i = 0; i < driver->count && event->kind == TENURE_EVENT_LOST; i++) {
        if (strcmp(driver->holds[i].item.key, event->verdict.key) == 0) {
            (void)printf("lost %s\n", driver->holds[i].id);
        }
    }
}

/* The library's locks are all fair, so this repeats a waiting claim, as a program would. */
static enum tenure_error claim(struct hold *hold, struct tenure_reply **out_reply,
                               struct tenure_failure *out_failure)
{
    uint64_t end_ns = tenure_now_ns() + hold->wait_ms * NS_PER_MS;
    const struct tenure_call call = {.ttl_ms = TTL_MS,
                                     .wait_ms = CLAIM_WAIT_MS_MAX,
                                     .deadline_ms = CLAIM_WAIT_MS_MAX + TENURE_DEADLINE_MS_DEFAULT,
                                     .items = &hold->item,
                                     .item_count = 1};
    for (;;) {
        enum tenure_error error = tenure_keeper_claim(hold->keeper, &call, out_reply, out_failure);
        bool is_refused =
            error == TENURE_ERROR_NONE && (*out_reply)->outcomes[0].kind == TENURE_OUTCOME_HELD;
        bool may_pass = error == TENURE_ERROR_UNAVAILABLE || error == TENURE_ERROR_UNKNOWN;
        if (!(is_refused || may_pass) || tenure_now_ns() >= end_ns) {
            return error;
        }
        if (is_refused) {
            tenure_reply_free(*out_reply);
        }
        (void)poll(nullptr, 0, PAUSE_MS);
    }
}

static enum tenure_error acquire(struct hold *hold, struct tenure_reply **out_reply,
                                 struct tenure_failure *out_failure)
{
    const struct tenure_permit permits[] = {{.key = hold->key, .limit = 1},
                                            {.key = "all", .limit = hold->limit}};
    const struct tenure_permit_call ask = {
        .call = {.ttl_ms = TTL_MS, .wait_ms = hold->wait_ms, .items = &hold->item, .item_count = 1},
        .permits = permits,
        .permit_count = hold->item.key == hold->id ? 2 : 0,
        .never_reestablish = true,
    };
    return tenure_keeper_acquire(hold->keeper, &ask, out_reply, out_failure);
}

static void *wait_for_lock(void *ctx)
{
    struct hold *hold = ctx;
    const struct tenure_lock_options options = {
        .ttl_ms = TTL_MS,
        .wait_ms = hold->wait_ms,
        .limit = strcmp(hold->kind, "semaphore") == 0 ? hold->limit : 0};
    struct tenure_failure failure;
    if (tenure_lock_acquire(hold->client, hold->key, &options, &hold->lock, &failure) !=
        TENURE_ERROR_NONE) {
        (void)printf("failed %s %s: %s\n", hold->id, failure.status, failure.message);
        return nullptr;
    }
    hold->is_in = true;
    (void)printf("in %s %" PRIu64 "\n", hold->id, tenure_lock_token(hold->lock));
    return nullptr;
}

static void *wait_for_hold(void *ctx)
{
    struct hold *hold = ctx;
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    enum tenure_error error = strcmp(hold->kind, "lock") == 0 ? claim(hold, &reply, &failure)
                                                              : acquire(hold, &reply, &failure);
    if (error != TENURE_ERROR_NONE) {
        (void)printf("failed %s %s: %s\n", hold->id, tenure_error_name(error), failure.message);
        return nullptr;
    }
    if (reply->outcomes[0].kind == TENURE_OUTCOME_GRANTED) {
        hold->is_in = true;
        (void)printf("in %s %" PRIu64 "\n", hold->id, reply->outcomes[0].token);
    } else {
        (void)printf("failed %s %s\n", hold->id, tenure_outcome_name(reply->outcomes[0].kind));
    }
    tenure_reply_free(reply);
    return nullptr;
}

static void *release_hold(void *ctx)
{
    struct hold *hold = ctx;
    const struct tenure_call call = {
        .deadline_ms = hold->release_deadline_ms, .items = &hold->item, .item_count = 1};
    struct tenure_reply *reply = nullptr;
    if (hold->lock != nullptr) {
        (void)tenure_lock_release(hold->lock, nullptr);
    } else if (tenure_keeper_release(hold->keeper, &call, &reply, nullptr) == TENURE_ERROR_NONE) {
        tenure_reply_free(reply);
    }
    (void)printf("out %s\n", hold->id);
    return nullptr;
}

static void start_thread(void *(*run)(void *ctx), struct hold *hold)
{
    pthread_t thread;
    require(pthread_create(&thread, nullptr, run, hold) == 0 && pthread_detach(thread) == 0);
}

static void *take_in_vain(void *ctx)
{
    struct hold *hold = ctx;
    const struct tenure_call call = {.ttl_ms = TTL_MS, .items = &hold->item, .item_count = 1};
    struct tenure_reply *reply = nullptr;
    require(tenure_keeper_take(hold->keeper, &call, &reply, nullptr) != TENURE_ERROR_NONE);
    return nullptr;
}

static void start_hold(struct driver *driver, const char *order)
{
    require(driver->count < HOLDS_MAX);
    struct hold *hold = &driver->holds[driver->count];
    int len = 0;
    require(sscanf(order, "hold %63s %15s %63s%n", hold->id, hold->kind, hold->key, &len) == 3);
    char *rest = nullptr;
    hold->limit = strtoull(order + len, &rest, 10);
    hold->wait_ms = strtoull(rest, nullptr, 10);
    hold->keeper = driver->keeper;
    hold->client = driver->client;
    hold->item.key = strcmp(hold->kind, "quota") == 0 ? hold->id : hold->key;
    driver->count++;
    bool is_lock = strcmp(hold->kind, "fair") == 0 || strcmp(hold->kind, "semaphore") == 0;
    start_thread(is_lock ? wait_for_lock : wait_for_hold, hold);
}

/* Returns the hold whose ID is the order's second word. */
static struct hold *hold_of(struct driver *driver, const char *order)
{
    const char *space = strchr(order, ' ');
    for (unsigned i = 0; space != nullptr && i < driver->count; i++) {
        if (strcmp(driver->holds[i].id, space + 1) == 0) {
            return &driver->holds[i];
        }
    }
    abort();
}

static void end_hold(struct hold *hold, uint64_t deadline_ms)
{
    hold->is_in = false;
    hold->release_deadline_ms = deadline_ms;
    start_thread(release_hold, hold);
}

static void check_holds(struct driver *driver)
{
    char line[HOLDS_MAX * sizeof driver->holds[0].id + 1] = "";
    size_t len = 0;
    for (unsigned i = 0; i < driver->count; i++) {
        struct hold *hold = &driver->holds[i];
        if (!hold->is_in) {
            continue;
        }
        if (hold->lock != nullptr ? tenure_lock_holds(hold->lock)
                                  : tenure_keeper_holds(driver->keeper, nullptr, hold->item.key)) {
            len += (size_t)snprintf(line + len, sizeof line - len, " %s", hold->id);
        } else if (hold->lock != nullptr) { /* which reports a loss only when it is asked */
            (void)printf("lost %s\n", hold->id);
        }
    }
    (void)printf("holds%s\n", line);
}

static struct tenure_client *create_client(const char *const *arguments)
{
    struct tenure_client *client = nullptr;
#ifdef EMBEDDED
    struct tenure_node *node =
        tenure_node_start(&(struct tenure_node_options){.arguments = arguments}, nullptr);
    require(node != nullptr);
    client = tenure_node_client(node, nullptr, nullptr);
#else
    (void)tenure_client_create(&(struct tenure_options){.socket = arguments[0]}, &client, nullptr);
#endif
    require(client != nullptr);
    return client;
}

int main(int argc, char **argv)
{
    require(argc >= 2);
    struct driver driver = {.client = create_client((const char *const *)argv + 1)};
    const struct tenure_keeper_options listener = {.on_event = on_event, .ctx = &driver};
    (void)setvbuf(stdout, nullptr, _IOLBF, 0);
    require(tenure_keeper_create(driver.client, &listener, &driver.keeper, nullptr) ==
            TENURE_ERROR_NONE);
    char order[256];
    while (fgets(order, sizeof order, stdin) != nullptr) {
        order[strcspn(order, "\n")] = '\0';
        if (strncmp(order, "hold ", strlen("hold ")) == 0) {
            start_hold(&driver, order);
        } else if (strncmp(order, "end ", strlen("end ")) == 0) {
            end_hold(hold_of(&driver, order), TENURE_DEADLINE_MS_DEFAULT);
        } else if (strncmp(order, "end_hastily ", strlen("end_hastily ")) == 0) {
            end_hold(hold_of(&driver, order), HASTY_MS);
        } else if (strncmp(order, "take ", strlen("take ")) == 0) {
            start_thread(take_in_vain, hold_of(&driver, order));
        } else {
            check_holds(&driver);
        }
    }
    _exit(0); /* threads may still wait */
}
