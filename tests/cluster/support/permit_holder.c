/* One of many processes that share a semaphore. It waits for a permit, stays inside for a moment,
 * leaves, and waits again, until it is killed.
 *
 *     permit_holder SOCKET JOURNAL NAME LIMIT TTL_MS FIRST_WEIGHT
 *
 * Its first visit has the given weight, and all others 1. Visits that take the whole limit happen
 * strictly one after another.
 * It appends a line to the journal whenever it enters, learns a later deadline, or leaves:
 *
 *     NAME in|still|out WEIGHT NOW_NS UNTIL_NS
 *
 * The times are CLOCK_BOOTTIME. "out" is written before the release is sent. */
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <unistd.h>

#include "client/tenure.h"
#include "fsm/base/check.h"
#include "fsm/base/units.h"

#define FIRST_TTL_MS 30000u /* no load may cost a ticket while the order is judged */
#define LOOK_MS      50

struct visitor {
    struct tenure_keeper *keeper;
    const char *name;
    int journal_fd;
};

static void note(const struct visitor *visitor, const char *what, uint64_t weight,
                 uint64_t until_ns)
{
    char line[256];
    int len = snprintf(line, sizeof line, "%s %s %ju %ju %ju\n", visitor->name, what,
                       (uintmax_t)weight, (uintmax_t)tenure_now_ns(), (uintmax_t)until_ns);
    CHECK(write(visitor->journal_fd, line, (size_t)len) == len);
}

static void visit(const struct visitor *visitor, const struct tenure_permit *permit,
                  uint64_t ttl_ms, uint64_t stay_ms)
{
    const struct tenure_item item = {.key = visitor->name};
    const struct tenure_call release = {.items = &item, .item_count = 1};
    const struct tenure_permit_call ask = {
        .call = {.ttl_ms = ttl_ms, .wait_ms = TENURE_WAIT_FOREVER, .items = &item, .item_count = 1},
        .permits = permit,
        .permit_count = 1,
        .never_reestablish = true,
    };
    struct tenure_reply *reply = nullptr;
    /* A wait without an end outlasts every fault. */
    CHECK(tenure_keeper_acquire(visitor->keeper, &ask, &reply, nullptr) == TENURE_ERROR_NONE);
    CHECK(reply->outcomes[0].kind == TENURE_OUTCOME_GRANTED);
    tenure_reply_free(reply);
    uint64_t leave_ns = tenure_now_ns() + ms_to_ns(stay_ms);
    uint64_t known_ns = tenure_keeper_until_ns(visitor->keeper, nullptr, item.key);
    note(visitor, "in", permit->weight, known_ns);
    while (known_ns != 0 && tenure_now_ns() < leave_ns) {
        (void)poll(nullptr, 0, LOOK_MS);
        uint64_t until_ns = tenure_keeper_until_ns(visitor->keeper, nullptr, item.key);
        if (until_ns > known_ns) {
            note(visitor, "still", permit->weight, until_ns);
        }
        known_ns = until_ns;
    }
    note(visitor, "out", permit->weight, 0);
    if (tenure_keeper_release(visitor->keeper, &release, &reply, nullptr) == TENURE_ERROR_NONE) {
        tenure_reply_free(reply);
    }
}

int main(int argc, char **argv)
{
    CHECK(argc == 7 && prctl(PR_SET_PDEATHSIG, SIGKILL) == 0);
    const struct tenure_options options = {.socket = argv[1], .owner = argv[3]};
    struct tenure_client *client = nullptr;
    struct visitor visitor = {.name = argv[3], .journal_fd = open(argv[2], O_WRONLY | O_APPEND)};
    CHECK(tenure_client_create(&options, &client, nullptr) == TENURE_ERROR_NONE &&
          tenure_keeper_create(client, nullptr, &visitor.keeper, nullptr) == TENURE_ERROR_NONE);
    struct tenure_permit permit = {.key = "slots",
                                   .limit = strtoull(argv[4], nullptr, 10),
                                   .weight = strtoull(argv[6], nullptr, 10)};
    uint64_t ttl_ms = strtoull(argv[5], nullptr, 10);
    if (permit.weight > 1) {
        visit(&visitor, &permit, FIRST_TTL_MS, 0);
    }
    permit.weight = 1;
    for (;;) {
        /* One visit in sixteen lasts long enough to need a renewal. */
        visit(&visitor, &permit, ttl_ms, tenure_now_ns() / NS_PER_MS % 16 == 0 ? ttl_ms / 2 : 100);
    }
}
