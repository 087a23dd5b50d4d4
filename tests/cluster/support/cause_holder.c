/* `cause_holder ADDRESS KEY TTL_MS` keeps a lease that is never re-established. It prints "holds",
 * and then the cause of the loss. It ends with its standard input. */
#include <stdio.h>
#include <stdlib.h>

#include "client/tenure.h"
#include "fsm/base/check.h"

static void on_event(void *, const struct tenure_event *event)
{
    if (event->kind == TENURE_EVENT_LOST) {
        const char *taker = nullptr;
        const char *cause = tenure_event_cause(event, &taker);
        (void)printf("cause: %s by %s\n", cause != nullptr ? cause : "None",
                     taker != nullptr ? taker : "None");
    }
}

int main(int argc, char **argv)
{
    CHECK(argc == 4);
    struct tenure_client *client = nullptr;
    struct tenure_keeper *keeper = nullptr;
    struct tenure_reply *reply = nullptr;
    const struct tenure_options options = {.socket = argv[1]};
    const struct tenure_keeper_options events = {.on_event = on_event};
    const struct tenure_item item = {.key = argv[2]};
    const struct tenure_permit_call ask = {
        .call = {.ttl_ms = strtoull(argv[3], nullptr, 10), .items = &item, .item_count = 1},
        .never_reestablish = true};
    (void)setvbuf(stdout, nullptr, _IOLBF, 0);
    CHECK(tenure_client_create(&options, &client, nullptr) == TENURE_ERROR_NONE);
    CHECK(tenure_keeper_create(client, &events, &keeper, nullptr) == TENURE_ERROR_NONE);
    CHECK(tenure_keeper_acquire(keeper, &ask, &reply, nullptr) == TENURE_ERROR_NONE);
    tenure_reply_free(reply);
    (void)puts("holds");
    while (getchar() != EOF) {
    }
    tenure_keeper_destroy(keeper);
    tenure_client_destroy(client);
    return 0;
}
