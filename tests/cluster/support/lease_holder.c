/* A gateway that keeps one lease, and says on standard output what it knows of it:
 *
 *     granted TOKEN          it runs; from here on it may be stopped at any place
 *     event KIND FINAL NS    what the keeper told, and when (CLOCK_BOOTTIME)
 *     woke BELIEVES          it was stopped for longer than the TTL, and this is what it believed
 *     write TOKEN            what it does next, believing or not: a write that its token guards
 *
 * `lease_holder SOCKET KEY TTL_MS`; it ends with its standard input. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "client/tenure.h"
#include "fsm/base/check.h"
#include "fsm/base/units.h"

static void on_event(void *, const struct tenure_event *event)
{
    static const char *const kinds[] = {
        [TENURE_EVENT_SAFE] = "SAFE",
        [TENURE_EVENT_JEOPARDY] = "JEOPARDY",
        [TENURE_EVENT_LOST] = "LOST",
    };
    uint64_t now_ns = tenure_now_ns();
    (void)printf("event %s %d %" PRIu64 "\n", kinds[event->kind], event->final, now_ns);
}

static uint64_t claim(struct tenure_keeper *keeper, const char *key, uint64_t ttl_ms)
{
    struct tenure_reply *reply = nullptr;
    const struct tenure_item item = {.key = key};
    const struct tenure_call call = {.ttl_ms = ttl_ms, .items = &item, .item_count = 1};
    CHECK(tenure_keeper_claim(keeper, &call, &reply, nullptr) == TENURE_ERROR_NONE);
    CHECK(reply->outcomes[0].kind == TENURE_OUTCOME_GRANTED);
    uint64_t token = reply->outcomes[0].token;
    tenure_reply_free(reply);
    return token;
}

/* Until it has been stopped, since `now_ns`, for that long. Asks the library nothing meanwhile, so
 * that the first question after that is the caller's. */
static void wait_until_woken(uint64_t now_ns, uint64_t ttl_ns)
{
    const struct timespec pause = {.tv_nsec = NS_PER_MS};
    uint64_t last_ns = 0;
    do {
        (void)nanosleep(&pause, nullptr);
        last_ns = now_ns;
        now_ns = tenure_now_ns();
    } while (now_ns - last_ns < ttl_ns);
}

int main(int argc, char **argv)
{
    struct tenure_client *client = nullptr;
    struct tenure_keeper *keeper = nullptr;
    if (argc != 4) {
        return 2;
    }
    const char *key = argv[2];
    uint64_t ttl_ms = strtoull(argv[3], nullptr, 10);
    const struct tenure_options options = {.socket = argv[1]};
    const struct tenure_keeper_options told = {.on_event = on_event};
    (void)setvbuf(stdout, nullptr, _IOLBF, 0);
    CHECK(tenure_client_create(&options, &client, nullptr) == TENURE_ERROR_NONE);
    CHECK(tenure_keeper_create(client, &told, &keeper, nullptr) == TENURE_ERROR_NONE);
    uint64_t token = claim(keeper, key, ttl_ms);
    uint64_t now_ns = tenure_now_ns();
    (void)printf("granted %" PRIu64 "\n", token);
    wait_until_woken(now_ns, ms_to_ns(ttl_ms));
    bool believes = tenure_keeper_holds(keeper, nullptr, key);
    (void)printf("woke %d\nwrite %" PRIu64 "\n", believes, token);
    while (getchar() != EOF) {
    }
    tenure_keeper_destroy(keeper);
    tenure_client_destroy(client);
    return 0;
}
