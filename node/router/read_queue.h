/* Reads that wait: for a read point, for the table to reach it, for a due lease to go, or for the
 * leader's answer.
 *
 *                         ┌─ leader here: ASKED_HERE ──────────────┐
 *   wanting ─► a round ───┤                                        ├─► answering ─► answered
 *      ▲       for all    └─ leader elsewhere: ASKED_PEER ─► WAITING      ▲ │
 *      │       that want one                                              └─┘ due, <= 500 ms
 *      ├─ a node without a table: QUERY ─► the leader's reply
 *      └─ refused, lost, another leader: after a short pause
 *
 * One round serves every read that was there when it began; a node asks its leader for one point at
 * a time. A read that came from a peer is answered here or refused: nothing is passed on twice.
 * Reads change nothing, so that each step may be repeated at will. Pure: the caller carries out the
 * effects and knows the table. */
#ifndef NODE_ROUTER_READ_QUEUE_H_
#define NODE_ROUTER_READ_QUEUE_H_

#include "node/router/leadership.h"
#include "node/router/request.h"

#define READ_QUEUE_ROUNDS_MAX  16u
#define READ_QUEUE_QUERIES_MAX 256u               /* of a node without a table, at its leader */
#define READ_QUEUE_DUE_NS      (500u * NS_PER_MS) /* a read waits so long for a due lease to go */

/* An unanswered question is taken for lost after 250 ms, then 500 ms, 1, 2, 4 s: each has a ticket
 * of its own, and of a leader that is farther away no answer would ever count. One that is answered
 * says how long the next may take: twice as long, within the same bounds. Another leader or link
 * ends what was learned. */
#define READ_QUEUE_SILENCE_NS_MIN (250u * NS_PER_MS)
#define READ_QUEUE_SILENCE_NS_MAX (4000u * NS_PER_MS)

enum read_round_state {
    READ_ROUND_STATE_FREE,
    READ_ROUND_STATE_ASKED_HERE, /* the replica here finds a point and applies up to it */
    READ_ROUND_STATE_ASKED_PEER,
    READ_ROUND_STATE_POINT_KNOWN, /* the leader gave one; the replica here is to be told */
    READ_ROUND_STATE_WAITING,
    READ_ROUND_STATE_UNWANTED, /* nobody waits any more; the replica here is to be told */
};

struct read_batch {
    enum read_round_state state;
    uint64_t ticket;
    uint64_t term;
    uint64_t peer_id;
    uint64_t asked_ns;   /* ASKED_PEER */
    uint64_t silence_ns; /* taken for lost so long after that */
    uint64_t index;
    uint64_t clock_ms;
    struct list requests;
    bool probe; /* also asked for to learn whether this node is up to date */
};

enum read_effect_kind {
    READ_EFFECT_KIND_ASK_HERE, /* replica_read_start for the round */
    READ_EFFECT_KIND_ASK_PEER, /* READ_POINT to the peer */
    READ_EFFECT_KIND_WAIT,     /* replica_read_wait for the round's index */
    READ_EFFECT_KIND_CANCEL,   /* replica_read_cancel */
    READ_EFFECT_KIND_QUERY,    /* QUERY to the peer */
    READ_EFFECT_KIND_ANSWER,   /* read the table, or call read_queue_due */
    READ_EFFECT_KIND_FAIL,     /* answer the request with its last_status */
};

struct read_effect {
    enum read_effect_kind kind;
    uint32_t round; /* 0..READ_QUEUE_ROUNDS_MAX - 1 */
    uint64_t peer_id;
    uint64_t ticket;
    uint64_t term;
    uint64_t index;
    struct request *request; /* QUERY, ANSWER, FAIL; ANSWER and FAIL give it back */
    bool final;              /* ANSWER: also where a due lease would show */
};

struct read_queue {
    struct route route;
    struct list wanting;
    struct list due;
    struct list querying;
    struct list answering;
    struct list failing;
    struct read_batch rounds[READ_QUEUE_ROUNDS_MAX];
    uint32_t query_count;
    uint64_t ticket_last;
    uint64_t retry_at_ns;
    uint64_t pause_ns;
    uint64_t silence_ns; /* for the next question */
    bool probe;
    bool resting; /* reads that may be answered wait for read_queue_rest to be taken back */
};

void read_queue_init(struct read_queue *reads, uint64_t seed);
void read_queue_set_route(struct read_queue *reads, const struct route *route);

/* The request must be in no list; its state is READING from now on. */
void read_queue_add(struct read_queue *reads, struct request *request);

/* Forget it, wherever it is (READING only). */
void read_queue_remove(struct read_queue *reads, struct request *request);

/* A point is wanted even if nobody reads: is this node up to date? */
void read_queue_want_probe(struct read_queue *reads);

/* No ANSWER while true: the table was read for long enough in this turn. All else goes on. */
void read_queue_rest(struct read_queue *reads, bool resting);

/* True when a read only waits for that. */
bool read_queue_has_waited(const struct read_queue *reads);

bool read_queue_next_effect(struct read_queue *reads, uint64_t now_ns,
                            struct read_effect *out_effect);

/* The replica's completion for a round: OK once its point is applied here. Returns the term of the
 * leader that gave the point; 0 when none was reached. */
uint64_t read_queue_reached(struct read_queue *reads, uint32_t round, enum status status,
                            uint64_t clock_ms, uint64_t now_ns);

/* A READ_POINT_REPLY, or why the frame was not sent. */
struct read_queue_point_reply {
    uint64_t ticket;
    enum status status;
    uint64_t index; /* OK only */
    uint64_t clock_ms;
};
void read_queue_point(struct read_queue *reads, const struct read_queue_point_reply *reply,
                      uint64_t now_ns);

/* A QUERY_REPLY came: the request that it is for, which is given back; NULL when nobody waits for
 * it. With a status that is not OK the request stays here to ask again, and the result is NULL. */
struct request *read_queue_query_answered(struct read_queue *reads, uint64_t ticket,
                                          enum status status, uint64_t now_ns);

/* The answer would show a lease that is due: look again when something was applied. */
void read_queue_due(struct read_queue *reads, struct request *request, uint64_t now_ns);
void read_queue_applied(struct read_queue *reads);

void read_queue_peer_down(struct read_queue *reads, uint64_t peer_id);
void read_queue_tick(struct read_queue *reads, uint64_t now_ns);
uint64_t read_queue_next_timer_ns(const struct read_queue *reads);

#endif
