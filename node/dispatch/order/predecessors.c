/* A probe's ticket is the number of its round. One round runs at a time. */
#include "node/dispatch/order/predecessors.h"

#include <stdlib.h>

#include "fsm/base/alloc.h"
#include "fsm/base/check.h"
#include "raft/timing/timeouts.h"

/* For this long after a slow answer, rounds wait for TIMEOUT_DEAD. If each ended before a distant
 * peer's answer, a series of newcomers would keep that peer refused until its leases expire. */
#define SLOW_PEER_NS (10 * NS_PER_S)

/* A linked peer that waits for something, or owes an answer. Other peers have no record. */
struct peer {
    struct list link;
    uint64_t id;
    uint64_t answered_round;
    uint64_t silent_since_ns; /* if it owes an answer: when it was asked, or last gave one */
    uint64_t awaited_round;   /* it is served when this round has ended */
    uint64_t awaited_forward; /* it may read when the forwards up to this number are complete */
};

struct predecessors {
    struct replica *replica;
    struct outbox *outbox;
    struct view *view;
    uint64_t term; /* in which this node leads, or 0 */
    struct list peers;
    struct list forwards; /* of struct pending_forward, oldest first */
    uint64_t forward_count;

    uint64_t first_round; /* counts as ended, and gives probes a ticket until another begins */
    uint64_t wanted_round;
    uint64_t begun_round;
    uint64_t ended_round;
    uint64_t begun_ns;
    uint64_t due_ns;        /* when silent peers are asked again */
    uint64_t slow_until_ns; /* see SLOW_PEER_NS */
};

static bool follow_term(struct predecessors *predecessors);
static bool awaits_answer(const struct predecessors *predecessors);
static void end_round(struct predecessors *predecessors);
static void begin_round(struct predecessors *predecessors);
static void send_probe(struct predecessors *predecessors, const struct peer *peer);
static bool must_wait_to_read(const struct predecessors *predecessors, const struct peer *peer);
static uint64_t timeout_ns(const struct predecessors *predecessors, enum timeout timeout);
static struct peer *find_peer(const struct predecessors *predecessors, uint64_t id);
static struct peer *find_or_add_peer(struct predecessors *predecessors, uint64_t id);
static void forget_peer(struct peer *peer);
static void forget_peers(struct predecessors *predecessors);

struct predecessors *predecessors_create(struct replica *replica, struct outbox *outbox,
                                         struct view *view, uint64_t random)
{
    struct predecessors *predecessors = xmalloc(sizeof *predecessors);
    *predecessors = (struct predecessors){
        .replica = replica,
        .outbox = outbox,
        .view = view,
        .first_round = random + 1,
        .wanted_round = random + 1,
        .begun_round = random + 1,
        .ended_round = random + 1,
    };
    list_init(&predecessors->peers);
    list_init(&predecessors->forwards);
    return predecessors;
}

void predecessors_destroy(struct predecessors *predecessors)
{
    forget_peers(predecessors);
    free(predecessors);
}

void predecessors_peer_up(struct predecessors *predecessors, uint64_t peer_id, bool is_new)
{
    if (!follow_term(predecessors)) {
        return;
    }
    if (is_new) {
        predecessors->wanted_round = predecessors->begun_round + 1;
    }
    struct peer *peer = find_or_add_peer(predecessors, peer_id);
    peer->awaited_round = predecessors->wanted_round; /* a newcomer may be on its second link */
    peer->awaited_forward = predecessors->forward_count;
    /* The peer may have died during the handshake, and a round that ran meanwhile has missed it. */
    peer->answered_round = 0;
    peer->silent_since_ns = view_now_ns(predecessors->view);
    send_probe(predecessors, peer);
}

void predecessors_peer_down(struct predecessors *predecessors, uint64_t peer_id)
{
    struct peer *peer = find_peer(predecessors, peer_id);
    if (peer != nullptr) {
        forget_peer(peer);
    }
}

void predecessors_note_forward(struct predecessors *predecessors, struct pending_forward *forward)
{
    forward->number = ++predecessors->forward_count;
    list_append(&predecessors->forwards, &forward->link);
}

bool predecessors_block_write(const struct predecessors *predecessors, uint64_t peer_id)
{
    const struct peer *peer = find_peer(predecessors, peer_id);
    return peer != nullptr && (peer->awaited_round > predecessors->ended_round ||
                               peer->answered_round < predecessors->ended_round);
}

bool predecessors_block_read(const struct predecessors *predecessors, uint64_t peer_id)
{
    const struct peer *peer = find_peer(predecessors, peer_id);
    return peer != nullptr && must_wait_to_read(predecessors, peer);
}

bool predecessors_probe_answered(struct predecessors *predecessors, uint64_t peer_id,
                                 uint64_t ticket)
{
    if (ticket < predecessors->first_round || ticket > predecessors->begun_round) {
        return false;
    }
    struct peer *peer = find_peer(predecessors, peer_id);
    if (peer != nullptr && ticket > peer->answered_round) {
        uint64_t now_ns = view_now_ns(predecessors->view);
        if (now_ns - peer->silent_since_ns >= timeout_ns(predecessors, TIMEOUT_ANSWER)) {
            predecessors->slow_until_ns = now_ns + SLOW_PEER_NS;
        }
        peer->answered_round = ticket;
        peer->silent_since_ns = now_ns;
    }
    return true;
}

void predecessors_turn(struct predecessors *predecessors)
{
    if (list_empty(&predecessors->peers) || !follow_term(predecessors)) {
        return;
    }
    uint64_t now_ns = view_now_ns(predecessors->view);
    bool is_due = now_ns >= predecessors->due_ns;
    if (predecessors->ended_round < predecessors->begun_round && !awaits_answer(predecessors)) {
        end_round(predecessors);
    }
    if (predecessors->ended_round == predecessors->begun_round &&
        predecessors->wanted_round > predecessors->begun_round) {
        begin_round(predecessors);
        is_due = true;
    }
    if (is_due) {
        predecessors->due_ns = now_ns + timeout_ns(predecessors, TIMEOUT_ANSWER);
    }
    struct list *link;
    struct list *after;
    LIST_FOR_EACH(link, after, &predecessors->peers)
    {
        struct peer *peer = CONTAINER_OF(link, struct peer, link);
        CHECK(peer->answered_round <= predecessors->begun_round);
        CHECK(peer->awaited_round <= predecessors->wanted_round);
        bool has_answered = peer->answered_round == predecessors->begun_round;
        if (!has_answered && is_due) {
            send_probe(predecessors, peer);
        } else if (has_answered && !must_wait_to_read(predecessors, peer)) {
            forget_peer(peer);
        }
    }
}

uint64_t predecessors_next_timer_ns(const struct predecessors *predecessors)
{
    return list_empty(&predecessors->peers) ? UINT64_MAX : predecessors->due_ns;
}

/* Drops the state of a term that is over. Returns true if this node leads. */
static bool follow_term(struct predecessors *predecessors)
{
    view_sync(predecessors->view);
    const struct replica_view *replica = view_replica(predecessors->view);
    uint64_t term = replica->leader ? replica->term : 0;
    if (term != predecessors->term) {
        predecessors->term = term;
        predecessors->wanted_round = predecessors->ended_round = predecessors->begun_round;
        forget_peers(predecessors);
    }
    return replica->leader;
}

/* A peer's time counts from when it fell silent, so one that hangs delays only one round. */
static bool awaits_answer(const struct predecessors *predecessors)
{
    uint64_t now_ns = view_now_ns(predecessors->view);
    uint64_t wait_ns = timeout_ns(
        predecessors, now_ns < predecessors->slow_until_ns ? TIMEOUT_DEAD : TIMEOUT_ANSWER);
    const struct list *peers = &predecessors->peers;
    for (struct list *link = peers->next; link != peers; link = link->next) {
        const struct peer *peer = CONTAINER_OF(link, struct peer, link);
        if (peer->answered_round < predecessors->begun_round &&
            now_ns < min_u64(peer->silent_since_ns, predecessors->begun_ns) + wait_ns) {
            return true;
        }
    }
    return false;
}

/* A predecessor's forwards were accepted until now, so its successor's reads wait for them all. */
static void end_round(struct predecessors *predecessors)
{
    CHECK(predecessors->begun_round == predecessors->ended_round + 1);
    predecessors->ended_round = predecessors->begun_round;
    const struct list *peers = &predecessors->peers;
    for (struct list *link = peers->next; link != peers; link = link->next) {
        struct peer *peer = CONTAINER_OF(link, struct peer, link);
        if (peer->awaited_round == predecessors->ended_round) {
            peer->awaited_forward = predecessors->forward_count;
        }
    }
}

static void begin_round(struct predecessors *predecessors)
{
    CHECK(predecessors->ended_round == predecessors->begun_round);
    CHECK(predecessors->wanted_round == predecessors->begun_round + 1);
    predecessors->begun_ns = view_now_ns(predecessors->view);
    for (uint32_t i = 0; i < outbox_peer_count(predecessors->outbox); i++) {
        struct peer *peer = find_or_add_peer(predecessors, outbox_peer(predecessors->outbox, i));
        if (peer->answered_round == predecessors->begun_round) {
            peer->silent_since_ns = predecessors->begun_ns;
        }
    }
    predecessors->begun_round++;
}

static void send_probe(struct predecessors *predecessors, const struct peer *peer)
{
    CHECK(predecessors->term != 0); /* only a leader probes */
    outbox_send_probe(predecessors->outbox, peer->id, predecessors->begun_round,
                      predecessors->term);
}

static bool must_wait_to_read(const struct predecessors *predecessors, const struct peer *peer)
{
    struct list *oldest = list_first(&predecessors->forwards);
    return peer->awaited_round > predecessors->ended_round ||
           (oldest != nullptr &&
            CONTAINER_OF(oldest, struct pending_forward, link)->number <= peer->awaited_forward);
}

static uint64_t timeout_ns(const struct predecessors *predecessors, enum timeout timeout)
{
    return timeouts_ns(replica_timeouts(predecessors->replica), timeout);
}

static struct peer *find_peer(const struct predecessors *predecessors, uint64_t id)
{
    const struct list *peers = &predecessors->peers;
    for (struct list *link = peers->next; link != peers; link = link->next) {
        if (CONTAINER_OF(link, struct peer, link)->id == id) {
            return CONTAINER_OF(link, struct peer, link);
        }
    }
    return nullptr;
}

static struct peer *find_or_add_peer(struct predecessors *predecessors, uint64_t id)
{
    struct peer *peer = find_peer(predecessors, id);
    if (peer == nullptr) {
        peer = xmalloc(sizeof *peer);
        *peer = (struct peer){.id = id, .answered_round = predecessors->begun_round};
        list_init(&peer->link);
        list_append(&predecessors->peers, &peer->link);
    }
    return peer;
}

static void forget_peer(struct peer *peer)
{
    list_remove(&peer->link);
    free(peer);
}

static void forget_peers(struct predecessors *predecessors)
{
    for (struct list *link; (link = list_pop(&predecessors->peers)) != nullptr;) {
        free(CONTAINER_OF(link, struct peer, link));
    }
}
