/* Lets writes go on while unread grants keep the window from advancing.
 *
 * The state machine must keep a grant until its reply is written, or a lost one could not be
 * taken back. It drops results only in order, so one unread grant stops the whole origin. The
 * router then parks that origin and goes on under another. A parked origin still serves for
 * settles, and is used again once all its replies are delivered, so that origins do not pile up. */
#include "node/router/router_internal.h"

static bool has_urgent(const struct router *router)
{
    return !list_empty(&router->queue_urgent) || !list_empty(&router->queue_urgent_large);
}

/* Returns true if the origin may be parked, and a write waits for room in its window. */
static bool wants_room(const struct router *router)
{
    bool has_writes = parking_admits_new_work(&router->parking)
                          ? router_has_queued(router)
                          : has_urgent(router) || !list_empty(&router->queued_waiters);
    return has_writes && parking_has_room(&router->parking) && router->origin != 0 &&
           router->window.mark < router->window.last;
}

/* Returns true if writes wait for numbers, and only a client that reads its replies can free any.
 */
static bool is_blocked(const struct router *router)
{
    return wants_room(router) && list_empty(&router->sent) && list_empty(&router->ready) &&
           list_empty(&router->ready_settles) && list_empty(&router->waiting) &&
           list_empty(&router->paused) && list_empty(&router->renumber);
}

/* Returns true if urgent writes wait behind a slow reader. One that reads steadily never stops the
 * window, but would limit all renewals to its own pace. */
static bool is_paced(const struct router *router, uint64_t now_ns)
{
    const struct list *oldest = list_first(&router->parking.unread);
    return oldest != nullptr && has_urgent(router) && wants_room(router) &&
           now_ns >= CONTAINER_OF_CONST(oldest, struct job, link)->replied_ns + ROUTER_UNREAD_NS;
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
    router->parking.busy_count++;
    struct list *link;
    while ((link = list_pop(&router->parking.unread)) != nullptr) {
        list_append(&router->answered_jobs, link);
    }
}

void parking_note_unread(struct router *router, struct job *job, uint64_t now_ns)
{
    if (job->origin == router->origin) {
        job->replied_ns = now_ns;
        list_remove(&job->link);
        list_append(&router->parking.unread, &job->link);
    }
}

bool parking_turn(struct router *router, uint64_t now_ns)
{
    struct parking *parking = &router->parking;
    bool was_draining = parking->is_draining;
    parking->is_draining = is_paced(router, now_ns);
    if (was_draining && !parking->is_draining) {
        return true;
    }
    if (!is_blocked(router)) {
        return false;
    }
    if (parking->blocked_origin != router->origin || parking->blocked_mark != router->window.mark) {
        parking->blocked_origin = router->origin;
        parking->blocked_mark = router->window.mark;
        parking->blocked_ns = now_ns;
    }
    if (!parking->is_draining && now_ns < parking_next_timer_ns(router)) {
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
    return router->parking.blocked_ns + (router->parking.busy_count + 1) * ROUTER_PARK_NS;
}

struct parked_origin *parking_find(struct router *router, uint64_t origin)
{
    for (uint32_t i = 0; i < ROUTER_PARKED_MAX; i++) {
        if (router->parking.origins[i].origin == origin) {
            return &router->parking.origins[i];
        }
    }
    return nullptr;
}
