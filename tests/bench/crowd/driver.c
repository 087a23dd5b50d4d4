/* The crowd of the C library; README.md has its protocol. Each caller and each kept lock has
 * a thread. */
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
    unsigned long holds;
};

static void require(bool condition)
{
    if (!condition) {
        abort();
    }
}

static void *keep(void *ctx)
{
    struct caller *caller = ctx;
    const struct tenure_lock_options options = {.ttl_ms = KEPT_TTL_MS};
    struct tenure_lock *lock = nullptr;
    struct tenure_failure failure;
    if (tenure_lock_acquire(caller->client, caller->id, &options, &lock, &failure) !=
        TENURE_ERROR_NONE) {
        (void)fprintf(stderr, "%s\n", failure.message);
        abort();
    }
    (void)printf("kept %s\n", caller->id);
    while (tenure_lock_holds(lock)) {
        (void)poll(nullptr, 0, PAUSE_MS);
    }
    (void)printf("lost %s\n", caller->id);
    free(caller);
    return nullptr;
}

static void *call(void *ctx)
{
    struct caller *caller = ctx;
    const struct tenure_lock_options options = {.ttl_ms = CALLER_TTL_MS};
    struct tenure_lock *lock = nullptr;
    struct tenure_failure failure;
    (void)printf("asks %s\n", caller->id);
    for (unsigned long i = 0; i < caller->holds; i++) {
        while (tenure_lock_acquire(caller->client, caller->key, &options, &lock, &failure) !=
               TENURE_ERROR_NONE) {
            (void)printf("error %s %s\n", caller->id, failure.message);
            (void)poll(nullptr, 0, PAUSE_MS);
        }
        if (i == 0) {
            (void)printf("in %s\n", caller->id);
        }
        if (tenure_lock_release(lock, &failure) != TENURE_ERROR_NONE) {
            (void)printf("error %s %s\n", caller->id, failure.message);
        }
    }
    (void)printf("out %s\n", caller->id);
    free(caller);
    return nullptr;
}

static void start_caller(struct tenure_client *client, const char *order)
{
    struct caller *caller = calloc(1, sizeof *caller);
    char verb[8];
    char holds[16] = "1";
    require(caller != nullptr &&
            sscanf(order, "%7s %63s %63s %15s", verb, caller->id, caller->key, holds) >= 2);
    caller->client = client;
    caller->holds = strtoul(holds, nullptr, 10);
    pthread_t thread;
    require(pthread_create(&thread, nullptr, strcmp(verb, "keep") == 0 ? keep : call, caller) ==
                0 &&
            pthread_detach(thread) == 0);
}

int main(int argc, char **argv)
{
    require(argc == 2);
    (void)prctl(FUTEX_HASH, FUTEX_SET_SLOTS, FUTEX_SLOTS, 0ul, 0ul);
    (void)setvbuf(stdout, nullptr, _IOLBF, 0);
    struct tenure_client *client = nullptr;
    const struct tenure_options options = {.socket = argv[1]};
    require(tenure_client_create(&options, &client, nullptr) == TENURE_ERROR_NONE);
    char order[256];
    while (fgets(order, sizeof order, stdin) != nullptr) {
        start_caller(client, order);
    }
    _exit(0); /* threads may still wait */
}
