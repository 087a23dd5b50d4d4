/* Lets writes go on while unread replies keep the window from advancing.
 *
 * The state machine must keep a result until its reply is written, or a lost grant could not be
 * taken back. It drops results only in order, so one unread reply stops the whole origin. The
 * router then parks that origin and goes on under another. A parked origin still serves for
 * settles, and is used again once all its replies are delivered, so that origins do not pile up. */
#include "node/router/router_internal.h"

/* Returns true if writes wait for numbers, and only a client that reads its replies can free any.
 */
static bool is_blocked(const struct router *router)
{
    return router_has_queued(router) && router->origin != 0 &&
           router->window.mark < router->window.last && list_empty(&router->sent) &&
           list_empty(&router->ready) && list_empty(&router->ready_settles) &&
           list_empty(&router->waiting) && list_empty(&router->paused) &&
           list_empty(&router->renumber);
}

static uint32_t count_busy(const struct parking *parking)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < ROUTER_PARKED_MAX; i++) {
        count += parking->origins[i].job_count > 0 ? 1 : 0;
    }
    return count;
}

/* Swaps the current origin with the first parked one that has no jobs. If that place was never
 * used, the router is left without an origin, and opens one. */
static void swap_origin(struct router *router)
{
    struct parked_origin *place = router->parking.origins;
    while (place->job_count > 0) {
        place++;
    }
    const struct parked_origin next = *place;
    *place = (struct parked_origin){
        .origin = router->origin,
        .last = router->window.last,
        .job_count = window_count_unconfirmed(&router->window),
    };
    router->origin = next.origin;
    window_resume(&router->window, next.last);
}

bool parking_turn(struct router *router, uint64_t now_ns)
{
    struct parking *parking = &router->parking;
    if (!is_blocked(router)) {
        return false;
    }
    if (parking->blocked_origin != router->origin || parking->blocked_mark != router->window.mark) {
        parking->blocked_origin = router->origin;
        parking->blocked_mark = router->window.mark;
        parking->blocked_ns = now_ns;
    }
    if (now_ns < parking_next_timer_ns(router)) {
        return false;
    }
    swap_origin(router);
    return true;
}

uint64_t parking_next_timer_ns(const struct router *router)
{
    if (!is_blocked(router)) {
        return UINT64_MAX;
    }
    uint32_t busy = count_busy(&router->parking);
    return busy < ROUTER_PARKED_MAX ? router->parking.blocked_ns + (busy + 1) * ROUTER_PARK_NS
                                    : UINT64_MAX;
}

struct parked_origin *parking_find(struct router *router, uint64_t origin)
{
    for (uint32_t i = 0; i < ROUTER_PARKED_MAX; i++) {
        if (router->parking.origins[i].origin == origin) {
            return &router->parking.origins[i];
        }
    }
    return NULL;
}
