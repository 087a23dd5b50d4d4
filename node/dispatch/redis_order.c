/* The leader's count has the term in its upper bits. So a node knows a count of a new leader
 * without asking, and the leader recognizes one from before its term, of whose writes it knows
 * nothing. */
#include "node/dispatch/redis_order.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/base/bytes.h"
#include "fsm/base/hash.h"

#define TERM_SHIFT 40u
#define SLOT_COUNT 16384u

/* Voters and standbys get the count with each entry. Other peers get it this often, and when one of
 * their forwards is refused or is LAG_MAX behind. */
#define NOTIFY_ALL_NS (500u * NS_PER_MS)
#define LAG_MAX       256u

/* A lock that is written through several nodes at once would starve the distant ones. So after this
 * many refusals, the write of a client that is still connected is sent unchecked. */
#define REFUSALS_MAX 2u

/* The last writes of the locks that hash to one slot. A collision can only refuse a write. */
struct slot {
    uint64_t lock;          /* the hash of the lock that was written last */
    uint64_t source;        /* the connection or peer that wrote it */
    uint64_t count;         /* of that write */
    uint64_t earlier_count; /* of the last write of any other lock */
    uint64_t other_count;   /* of the last write from any other source */
};

struct redis_order {
    struct dispatch_deps deps;
    struct redis_counts counts;
    struct slot *sent;   /* owned, or NULL: this node's writes, by connection */
    struct slot *queued; /* owned, or NULL: the leader's writes, by peer */

    /* The count that the leader has last sent to all peers, and when. */
    uint64_t all_count;
    uint64_t all_ns;

    /* The voters and standbys among those, their last count, and the entry that it went with. */
    uint64_t followers[REPLICA_MEMBERS_MAX];
    unsigned followers_len;
    uint64_t followers_count;
    uint64_t entries_appended;
};

static bool add_write(struct slot **table, const struct op *op, uint64_t source,
                      uint64_t known_count, uint64_t *count);
static void notify_all(struct redis_order *order);
static void notify_followers(struct redis_order *order);
static void send_count(struct redis_order *order, uint64_t peer_id);

struct redis_order *redis_order_create(const struct dispatch_deps *deps)
{
    struct redis_order *order = xcalloc(1, sizeof *order);
    order->deps = *deps;
    return order;
}

void redis_order_destroy(struct redis_order *order)
{
    free(order->sent);
    free(order->queued);
    free(order);
}

struct redis_counts redis_order_counts(const struct redis_order *order)
{
    struct redis_counts counts = order->counts;
    uint64_t first = view_route(order->deps.view)->term << TERM_SHIFT | 1;
    if (counts.leader >> TERM_SHIFT != first >> TERM_SHIFT || counts.leader == 0) {
        counts.leader = first;
    }
    return counts;
}

enum status redis_order_send(struct redis_order *order, const struct router_effect *effect,
                             uint64_t *out_count)
{
    const struct dispatch_call *call = effect->request->owner;
    const struct redis_counts *known = call->redis_counts;
    /* A client that was connected at the start of this turn has sent nothing since to this node. */
    bool checks_here = known != NULL && call->has_hung_up;
    bool checks_there = known != NULL && effect->kind == ROUTER_EFFECT_KIND_FORWARD &&
                        effect->request->overtaken_count < REFUSALS_MAX;
    *out_count = checks_here || checks_there ? known->leader : 0;
    return add_write(&order->sent, &effect->command.op, call->redis_connection,
                     checks_here ? known->node : UINT64_MAX, &order->counts.node)
               ? STATUS_OK
               : STATUS_OVERTAKEN;
}

enum status redis_order_queue(struct redis_order *order, const struct op *op, uint64_t peer_id,
                              uint64_t count)
{
    order->counts = redis_order_counts(order);
    count = count != 0 ? count : order->counts.leader;
    bool is_in_order = count >> TERM_SHIFT == order->counts.leader >> TERM_SHIFT &&
                       add_write(&order->queued, op, peer_id, count, &order->counts.leader);
    if (peer_id != 0 && (!is_in_order || order->counts.leader - count > LAG_MAX)) {
        send_count(order, peer_id);
    }
    return is_in_order ? STATUS_OK : STATUS_OVERTAKEN;
}

bool redis_order_receive(struct redis_order *order, uint64_t peer_id, struct slice payload)
{
    struct frame_query_reply frame;
    if (frame_query_reply_decode(payload, &frame) != STATUS_OK ||
        frame.ticket != FRAME_NOTICE_TICKET_REDIS_COUNT) {
        return false;
    }
    view_sync(order->deps.view);
    const struct route *route = view_route(order->deps.view);
    if (frame.reply.len >= sizeof(uint64_t) &&
        (peer_id == route->peer_id || route->kind == ROUTE_KIND_NONE)) {
        order->counts.leader = bytes_load_u64(frame.reply.base);
    }
    return true;
}

void redis_order_peer_up(struct redis_order *order)
{
    order->all_count = 0;
}

void redis_order_turn(struct redis_order *order)
{
    if (order->queued == NULL || view_route(order->deps.view)->kind != ROUTE_KIND_SELF) {
        return;
    }
    if (order->all_count != order->counts.leader &&
        view_now_ns(order->deps.view) >= order->all_ns + NOTIFY_ALL_NS) {
        notify_all(order);
    } else if (order->followers_count != order->counts.leader) {
        notify_followers(order);
    }
}

/* Returns false if another source may have written the operation's lock after `known_count`.
 * Otherwise records the write under the next value of *count. */
static bool add_write(struct slot **table, const struct op *op, uint64_t source,
                      uint64_t known_count, uint64_t *count)
{
    if (*table == NULL) {
        *table = xcalloc(SLOT_COUNT, sizeof **table);
    }
    uint64_t lock = hash64(hash64(0, op->ns.base, op->ns.len), op->owner.base, op->owner.len);
    lock = op->key_count > 0 ? hash64(lock, op->keys[0].key.base, op->keys[0].key.len) : lock;
    struct slot *slot = &(*table)[lock % SLOT_COUNT];
    uint64_t of_lock = slot->lock == lock ? slot->count : slot->earlier_count;
    uint64_t of_others = slot->source == source ? slot->other_count : slot->count;
    if (min_u64(of_lock, of_others) > known_count) {
        return false;
    }
    *slot = (struct slot){
        .lock = lock,
        .source = source,
        .count = ++*count,
        .earlier_count = slot->lock == lock ? slot->earlier_count : slot->count,
        .other_count = of_others,
    };
    return true;
}

static void notify_all(struct redis_order *order)
{
    order->all_count = order->followers_count = order->counts.leader;
    order->all_ns = view_now_ns(order->deps.view);
    struct replica_member members[REPLICA_MEMBERS_MAX];
    unsigned member_count = replica_members(order->deps.replica, members);
    order->followers_len = 0;
    for (uint32_t i = 0; i < outbox_peer_count(order->deps.outbox); i++) {
        uint64_t id = outbox_peer(order->deps.outbox, i);
        enum role role = view_role_of(members, member_count, id);
        if (role == ROLE_VOTER || role == ROLE_STANDBY) {
            order->followers[order->followers_len++] = id;
        }
        send_count(order, id);
    }
}

/* Sends the count only beside an entry, where it costs no packet of its own. */
static void notify_followers(struct redis_order *order)
{
    struct replica_stats stats;
    replica_stats(order->deps.replica, &stats);
    if (stats.entries_appended != order->entries_appended) {
        order->entries_appended = stats.entries_appended;
        order->followers_count = order->counts.leader;
        for (unsigned i = 0; i < order->followers_len; i++) {
            send_count(order, order->followers[i]);
        }
    }
}

static void send_count(struct redis_order *order, uint64_t peer_id)
{
    struct buf *message = outbox_message(order->deps.outbox);
    buf_append_u64(message, order->counts.leader);
    const struct frame_query_reply notice = {.ticket = FRAME_NOTICE_TICKET_REDIS_COUNT,
                                             .reply = buf_slice(message)};
    frame_query_reply_encode(&notice, outbox_frame(order->deps.outbox));
    (void)outbox_send(order->deps.outbox, peer_id, FRAME_TYPE_QUERY_REPLY, false);
}
