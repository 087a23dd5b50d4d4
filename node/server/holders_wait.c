/* Demands the option --wait-for-holders, and does its wait. */
#include "node/server/holders_wait.h"

#include <errno.h>
#include <stdio.h>
#include <time.h>

#include "fsm/base/duration.h"
#include "fsm/base/units.h"

#define DEMAND                                                                                     \
    "a program may still hold a lease that this data lacks. Stop every old node, and add "         \
    "--wait-for-holders DURATION with the longest TTL that your programs use, or 0s if they have " \
    "all stopped"

void holders_wait_demand(uint64_t longest_ttl_ms, char *out_text, size_t len)
{
    if (longest_ttl_ms == 0) {
        (void)snprintf(out_text, len, DEMAND);
    } else {
        (void)snprintf(out_text, len, DEMAND ". The longest TTL in this data is %s",
                       duration_exact(longest_ttl_ms).text);
    }
}

void holders_wait(uint64_t wait_ms)
{
    if (wait_ms == 0) {
        return;
    }
    (void)fprintf(stderr,
                  "Waiting %s for the old cluster's leases to run out. Keep its nodes stopped.\n",
                  duration_exact(wait_ms).text);
    struct timespec left = {.tv_sec = (time_t)(wait_ms / MS_PER_S),
                            .tv_nsec = (long)(wait_ms % MS_PER_S * NS_PER_MS)};
    while (nanosleep(&left, &left) != 0 && errno == EINTR) {
    }
}
