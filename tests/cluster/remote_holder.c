/* A client that keeps ten leases of 10 s, for test_remote_rounds.py; remote_holder.py is its twin.
 * `remote_holder URL NAME` says `ready`, and `lost KEY` whenever the keeper does. It ends with its
 * standard input, on which it takes these orders:
 *
 *     call        claims a key until that is answered; says `called`
 *     take KEY    takes the key once; says `took OUTCOME` or `took ERROR` */
#include <stdio.h>
#include <string.h>

#include "client/tenure.h"
#include "fsm/base/check.h"

#define LEASE_COUNT 10u
#define TTL_MS      10000u

static void on_event(void *ctx, const struct tenure_event *event)
{
    (void)ctx;
    if (event->kind == TENURE_EVENT_LOST) {
        (void)printf("lost %s\n", event->verdict.key);
    }
}

static void obey(struct tenure_client *client, const char *name, const char *order)
{
    bool takes = strncmp(order, "take ", 5) == 0;
    const struct tenure_item item = {.key = takes ? order + 5 : name};
    const struct tenure_call call = {.ttl_ms = TTL_MS, .items = &item, .item_count = 1};
    struct tenure_reply *reply = NULL;
    if (takes) {
        enum tenure_error error = tenure_take(client, &call, &reply, NULL);
        (void)printf("took %s\n", error == TENURE_ERROR_NONE
                                      ? tenure_outcome_name(reply->outcomes[0].kind)
                                      : tenure_error_name(error));
    } else {
        while (tenure_claim(client, &call, &reply, NULL) != TENURE_ERROR_NONE) {
        }
        (void)puts("called");
    }
    tenure_reply_free(reply);
}

int main(int argc, char **argv)
{
    CHECK(argc == 3);
    struct tenure_client *client = NULL;
    struct tenure_keeper *keeper = NULL;
    const struct tenure_options options = {.socket = argv[1], .owner = argv[2]};
    const struct tenure_keeper_options keeper_options = {.on_event = on_event};
    (void)setvbuf(stdout, NULL, _IOLBF, 0);
    CHECK(tenure_client_create(&options, &client, NULL) == TENURE_ERROR_NONE);
    CHECK(tenure_keeper_create(client, &keeper_options, &keeper, NULL) == TENURE_ERROR_NONE);
    char line[256];
    for (unsigned i = 0; i < LEASE_COUNT; i++) {
        (void)snprintf(line, sizeof line, "kept/%s/%u", argv[2], i);
        const struct tenure_item item = {.key = line};
        const struct tenure_call call = {
            .ttl_ms = TTL_MS, .deadline_ms = 30000, .items = &item, .item_count = 1};
        struct tenure_reply *reply = NULL;
        CHECK(tenure_keeper_claim(keeper, &call, &reply, NULL) == TENURE_ERROR_NONE);
        tenure_reply_free(reply);
    }
    (void)puts("ready");
    while (fgets(line, sizeof line, stdin) != NULL) {
        line[strcspn(line, "\n")] = '\0';
        obey(client, argv[2], line);
    }
    tenure_keeper_destroy(keeper);
    tenure_client_destroy(client);
    return 0;
}
