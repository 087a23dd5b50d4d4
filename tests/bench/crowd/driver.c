/* The crowd of the C library; README.md has its protocol. One keeper renews the kept locks, and
 * each caller is a thread with an owner of its own. */
#include <poll.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <unistd.h>

#include "client/tenure.h"

#define KEPT_TTL_MS   30000u
#define CALLER_TTL_MS 10000u
#define PAUSE_MS      100
/* PR_FUTEX_HASH and PR_FUTEX_HASH_SET_SLOTS, which older headers lack. README.md says why. */
#define FUTEX_HASH      78
#define FUTEX_SET_SLOTS 1ul
#define FUTEX_SLOTS     16384ul

struct caller {
    struct tenure_client *client;
    char id[64];
    char key[64];
};

static void require(bool condition)
{
    if (!condition) {
        abort();
    }
}

static void on_event(void *, const struct tenure_event *event)
{
    if (event->kind == TENURE_EVENT_LOST) {
        (void)printf("lost %s\n", event->verdict.key);
    }
}

static void keep(struct tenure_keeper *keeper, const char *key)
{
    const struct tenure_item item = {.key = key};
    const struct tenure_permit_call ask = {
        .call = {.ttl_ms = KEPT_TTL_MS, .wait_ms = KEPT_TTL_MS, .items = &item, .item_count = 1},
        .never_reestablish = true};
    struct tenure_reply *reply = nullptr;
    require(tenure_keeper_acquire(keeper, &ask, &reply, nullptr) == TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    (void)printf("kept %s\n", key);
}

static void *call(void *ctx)
{
    struct caller *caller = ctx;
    const struct tenure_item item = {.key = caller->key};
    const struct tenure_call release = {.owner = caller->id, .items = &item, .item_count = 1};
    struct tenure_permit_call ask = {.call = release};
    ask.call.ttl_ms = CALLER_TTL_MS;
    ask.call.wait_ms = TENURE_WAIT_FOREVER;
    struct tenure_reply *reply = nullptr;
    struct tenure_failure failure;
    (void)printf("asks %s\n", caller->id);
    while (tenure_acquire(caller->client, &ask, &reply, &failure) != TENURE_ERROR_NONE) {
        (void)printf("error %s %s\n", caller->id, failure.message);
        (void)poll(nullptr, 0, PAUSE_MS);
    }
    require(reply->outcomes[0].kind == TENURE_OUTCOME_GRANTED);
    tenure_reply_free(reply);
    (void)printf("in %s\n", caller->id);
    if (tenure_release(caller->client, &release, &reply, &failure) == TENURE_ERROR_NONE) {
        tenure_reply_free(reply);
    } else {
        (void)printf("error %s %s\n", caller->id, failure.message);
    }
    (void)printf("out %s\n", caller->id);
    free(caller);
    return nullptr;
}

static void start_caller(struct tenure_client *client, const char *order)
{
    struct caller *caller = calloc(1, sizeof *caller);
    require(caller != nullptr && sscanf(order, "call %63s %63s", caller->id, caller->key) == 2);
    caller->client = client;
    pthread_t thread;
    require(pthread_create(&thread, nullptr, call, caller) == 0 && pthread_detach(thread) == 0);
}

int main(int argc, char **argv)
{
    require(argc == 2);
    (void)prctl(FUTEX_HASH, FUTEX_SET_SLOTS, FUTEX_SLOTS, 0ul, 0ul);
    (void)setvbuf(stdout, nullptr, _IOLBF, 0);
    struct tenure_client *client = nullptr;
    struct tenure_keeper *keeper = nullptr;
    const struct tenure_options options = {.socket = argv[1]};
    const struct tenure_keeper_options listener = {.on_event = on_event};
    require(tenure_client_create(&options, &client, nullptr) == TENURE_ERROR_NONE);
    require(tenure_keeper_create(client, &listener, &keeper, nullptr) == TENURE_ERROR_NONE);
    char order[256];
    while (fgets(order, sizeof order, stdin) != nullptr) {
        order[strcspn(order, "\n")] = '\0';
        if (strncmp(order, "keep ", strlen("keep ")) == 0) {
            keep(keeper, order + strlen("keep "));
        } else {
            start_caller(client, order);
        }
    }
    _exit(0); /* threads may still wait */
}
