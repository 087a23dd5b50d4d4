/* Decides when a waiting `acquire` is submitted again.
 *
 * The order of acquires is that of their tickets, which the state machine keeps. So the node has no
 * turns to give. It resubmits a waiter when a wake-up names its ticket, and otherwise after a third
 * of the ticket's TTL. That renews the ticket, and makes up for a wake-up that was lost.
 *
 * No ticket orders the acquires of one owner, its *namesakes*. Their nodes race for the key, and
 * the leader would always win. Each node therefore pauses for a random time first, unless one of
 * its own takes or claims would win the key meanwhile. */
#include "fsm/base/hash.h"
#include "node/router/waiters_internal.h"

#define RENEWALS_PER_TTL 3u

/* A node whose round trip to the leader is longer than this wins no race. It stays below the time
 * after which `hold` passes a ticket that stands still (client/cli/hold/queue_watch.c). */
#define PAUSE_NS_MAX (80u * NS_PER_MS)

static uint64_t draw_pause_ns(uint64_t now_ns);
static void wake_waiter(struct waiters *waiters, struct waiter *waiter);
static struct waiter *first_of_owner(const struct queue *queue, struct slice owner);
static struct waiter *if_owned_by(struct tree_node *node, struct slice owner);

void fair_add(struct waiters *waiters, struct waiter *waiter, const struct op *op)
{
    waiter->fair = true;
    waiter->continues = op->ordered; /* that shares a ticket only to take over from another wait */
    waiter->ticket_ttl_ns = ms_to_ns(ticket_ttl_ms(op->ttl_ms));
    list_init(&waiter->ready);
    /* An acquire has no destroy flag, so its name begins with the owner. */
    tree_insert(&waiter->queue->fair, &waiter->by_owner,
                slice_from(waiter->owner_key + 1, waiter->owner_len + OWNER_KEY_LEN_REST - 1));
    waiters->stats.fair++;
}

void fair_remove(struct waiters *waiters, struct waiter *waiter)
{
    tree_remove(&waiter->queue->fair, &waiter->by_owner);
    waiters->stats.fair--;
}

uint64_t fair_refused(struct waiters *waiters, struct waiter *waiter, struct position position,
                      uint64_t now_ns)
{
    CHECK(waiter->fair && waiter->state == WAITER_STATE_ASKING);
    waiter->state = WAITER_STATE_PARKED;
    waiter->refused_at = position;
    wake_waiter(waiters, waiter); /* a wake-up may have arrived before the refusal did */
    /* A renewal just before the end of the wait could be in flight at the deadline, and would turn
     * a refusal into UNKNOWN. Without it the ticket still has half of its TTL left then. */
    bool outlasts = waiter->until_ns - now_ns <= waiter->ticket_ttl_ns / 2;
    return outlasts ? UINT64_MAX : now_ns + waiter->ticket_ttl_ns / RENEWALS_PER_TTL;
}

void fair_renew(struct waiters *waiters, struct waiter *waiter)
{
    CHECK(waiter->fair && waiter->state == WAITER_STATE_PARKED);
    waiter->state = WAITER_STATE_READY;
    list_append(&waiters->renewing, &waiter->ready);
}

void fair_wake(struct waiters *waiters, struct queue *queue, struct slice owner,
               struct position position)
{
    for (struct waiter *waiter = first_of_owner(queue, owner); waiter != nullptr;
         waiter = if_owned_by(tree_next(&waiter->by_owner), owner)) {
        if (position_before(waiter->woken_at, position)) {
            waiter->woken_at = position;
        }
        wake_waiter(waiters, waiter);
    }
}

void fair_wake_all(struct waiters *waiters, struct queue *queue, struct position position)
{
    for (struct tree_node *node = tree_first(&queue->fair); node != nullptr;
         node = tree_next(node)) {
        struct waiter *waiter = CONTAINER_OF(node, struct waiter, by_owner);
        /* In another generation of the cluster, positions may be lower than those seen so far. */
        waiter->woken_at = position;
        if (waiter->state == WAITER_STATE_PARKED) {
            fair_renew(waiters, waiter);
        }
    }
}

void fair_time_pause(struct waiters *waiters, uint64_t now_ns)
{
    if (waiters->resume_ns == 0 && !list_empty(&waiters->paused)) {
        waiters->resume_ns = now_ns + draw_pause_ns(now_ns);
    }
    if (now_ns >= waiters->resume_ns) {
        for (struct list *link; (link = list_pop(&waiters->paused)) != nullptr;) {
            list_append(&waiters->woken, link);
        }
        waiters->resume_ns = 0;
    }
}

bool fair_is_ready_namesake(const struct queue *queue, struct slice owner)
{
    const struct waiter *first = first_of_owner(queue, owner);
    return first != nullptr && first->has_namesakes && first->state == WAITER_STATE_READY;
}

struct waiter *fair_next(struct waiters *waiters)
{
    struct list *link = list_first(&waiters->woken);
    link = link != nullptr ? link : list_first(&waiters->renewing);
    if (link == nullptr) {
        return nullptr;
    }
    struct waiter *waiter = CONTAINER_OF(link, struct waiter, ready);
    waiter->woken_at = (struct position){0}; /* its submission follows every wake-up so far */
    return waiter;
}

struct waiter *fair_ticket_user(const struct queue *queue, struct slice owner)
{
    struct waiter *waiter = first_of_owner(queue, owner);
    while (waiter != nullptr && waiter->is_behind_own && waiter->state == WAITER_STATE_PARKED) {
        waiter = if_owned_by(tree_next(&waiter->by_owner), owner);
    }
    return waiter;
}

/* Returns the cube of a random fraction, times the longest pause. So half of the pauses take less
 * than an eighth of that. */
static uint64_t draw_pause_ns(uint64_t now_ns)
{
    uint64_t percent = hash64(0, &now_ns, sizeof now_ns) % 100;
    return PAUSE_NS_MAX * percent * percent * percent / (UINT64_C(100) * 100 * 100);
}

/* If the waiter's last wake-up is later than its last refusal, lets it ask again ahead of those
 * that only renew. A waiter with a submission in flight is looked at when that is answered. */
static void wake_waiter(struct waiters *waiters, struct waiter *waiter)
{
    bool idle = waiter->state == WAITER_STATE_PARKED || waiter->state == WAITER_STATE_READY;
    if (idle && position_before(waiter->refused_at, waiter->woken_at)) {
        waiter->state = WAITER_STATE_READY;
        list_remove(&waiter->ready);
        const struct queue *queue = waiter->queue;
        bool pauses = waiter->has_namesakes &&
                      queue->parked.count + queue->takes.count + queue->claims.count == 0;
        list_append(pauses ? &waiters->paused : &waiters->woken, &waiter->ready);
    }
}

static struct waiter *first_of_owner(const struct queue *queue, struct slice owner)
{
    return if_owned_by(tree_find_from(&queue->fair, owner), owner);
}

/* Returns the waiter of a node in a queue's tree `fair`, or NULL if it has another owner. */
static struct waiter *if_owned_by(struct tree_node *node, struct slice owner)
{
    struct waiter *waiter = node == nullptr ? nullptr : CONTAINER_OF(node, struct waiter, by_owner);
    bool owned = waiter != nullptr &&
                 slice_equal(slice_from(waiter->owner_key + 1, waiter->owner_len), owner);
    return owned ? waiter : nullptr;
}
