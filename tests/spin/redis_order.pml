/* A late command at the Redis port: node/dispatch/order/redis_order.c and node/api/resp/hang_up.c.
 *
 * Alice sends R, a write of her lock, to her node. She hangs up, and sends W, another write of that
 * lock, to the same node or to another. Before R, she may have written the lock at another node.
 *
 *   NOTHING_LATE   R is not applied after W (P13).
 *
 * Her node may pause at any moment, lose its route, campaign unheard, and lead. Its forwards take
 * any time, or are lost. The leader may change at any moment.
 *
 * The model allows less than the code. The node sees a hang-up at its next search. A refusal
 * reaches it at once, together with the leader's count. The lock always exists, recent_writes.c
 * forgets nothing, and R is the only command on its connection.
 *
 * Each of these turns a safeguard off:
 *   NO_KNOWN_LEADER   a node without a route takes the first count of its term
 *   NO_OWN_TERM       a deposed leader counts in its successor's term, and sends that count
 *   NO_SENDER_CHECK   a node uses a count that did not come from its leader
 *   NO_TERM_CHECK     a leader accepts a count of an earlier term
 *   NO_REACHED_CHECK  a leader accepts a count above its own
 *   NO_ONE_LEADER     all refusals count towards REFUSALS_MAX, whatever their term
 *   NO_NODE_COUNT     a node does not look for W among its own writes
 *   NO_INDEX_CHECK    a leader accepts every write that carries a log index */
#include "rules.pml"

hidden byte NOTHING_LATE, UNREACHED;

#ifndef TERMS
#define TERMS 2
#endif
#ifndef ATTEMPTS
#define ATTEMPTS 3 /* of R */
#endif
#ifndef OTHERS
#define OTHERS 0 /* writes of other locks */
#endif
#ifndef RIVALS
#define RIVALS 0 /* writes of her lock through other nodes, while she waits for R */
#endif
#ifndef REFUSALS_MAX
#define REFUSALS_MAX 2
#endif
#ifndef WITNESS
#define WITNESS 0
#endif
#define witness(n, condition) require(UNREACHED, WITNESS != n || !(condition))
#define max(a, b) ((a) > (b) -> (a) : (b))

#define FIRST(t)       ((t) * 16) /* first_count_of(); a count below 16 is a log index */
#define TERM_OF(count) ((count) / 16)

mtype = { R, W, OTHER, NONE, PEER, SELF, UNSENT, UNREAD, READY, OVER };

/* The cluster */
byte term = 1, applied_index = 1;
byte written = 1; /* the index of the lock's last write */
byte others, rivals;
bool node_leads, has_written_before, w_applied, r_applied;
chan entries = [4] of { mtype, byte }; /* uncommitted: the write and its count */

/* The leader's struct redis_order, with the lock's last count from her node and from others */
byte queued = FIRST(1), applied = FIRST(1), by_node, by_other;

/* Her node */
mtype route = PEER, r = UNSENT, w = UNSENT;
byte known = FIRST(1), notice; /* known_count, and notice_count until that is used */
byte route_term = 1, node_index = 1, attempts, w_attempts;
bool hung_up, is_seen;
bool w_sent;      /* recent_writes_last(&order->sent) > 0 */
bool was_refused; /* overtaken_count > 0 */
byte refusals;    /* overtaken_count - earlier_refusals */
byte last_term;   /* of last_count */
byte counts_leader = FIRST(1), counts_index = 1; /* struct redis_counts, as of the last search */
bool counts_node;                                /* before the hang-up */
chan forwards = [2] of { mtype, byte, byte, byte }; /* the write, its term, count and attempt */

hidden byte count, frame_term, attempt;
hidden mtype what;

#ifdef NO_KNOWN_LEADER
#define KNOWS_LEADER true
#else
#define KNOWS_LEADER (route != NONE)
#endif

/* is_in_order() */
#ifdef NO_INDEX_CHECK
#define BY_INDEX true
#else
#define BY_INDEX (max(by_node, by_other) <= applied && written <= count)
#endif
#if defined(NO_TERM_CHECK)
#define WAS_REACHED (count <= queued)
#elif defined(NO_REACHED_CHECK)
#define WAS_REACHED (count >= FIRST(term))
#else
#define WAS_REACHED (count >= FIRST(term) && count <= queued)
#endif
#define IN_ORDER (TERM_OF(count) > 0 -> WAS_REACHED && by_other <= count : BY_INDEX)

/* count_for() */
#ifdef NO_NODE_COUNT
#define IN_DOUBT was_refused
#else
#define IN_DOUBT (was_refused || w_sent > counts_node)
#endif
#define AFTER_HANG_UP   (IN_DOUBT -> counts_index : counts_leader)
#define WHILE_CONNECTED (route == PEER && refusals < REFUSALS_MAX -> counts_leader : 0)

#define CAN_SEND (route != NONE && len(forwards) < 2 && len(entries) < 4)

/* A term has one leader, so the term of `known` stands for leader_id. */
inline follow_leader()
{
    known = (KNOWS_LEADER && TERM_OF(known) != route_term -> FIRST(route_term) : known);
    known = (node_leads && TERM_OF(known) == term -> queued : known);
    known = (TERM_OF(notice) == TERM_OF(known) -> notice : known);
    notice = (TERM_OF(notice) > TERM_OF(known) -> notice : 0)
}

/* redis_order_receive_count() */
inline receive_count(value)
{
    if
    :: !is_seen -> notice = value; follow_leader()
    :: else
    fi
}

/* redis_order_queue(), for a write of her node, and part_overtaken() */
inline queue_write()
{
    count = (count == 0 -> queued : count);
    if
    :: what == W || IN_ORDER ->
        witness(1, what == R && TERM_OF(count) == 0);
        queued++;
        by_node = queued;
        entries!what, queued
    :: else ->
        printf("R is OVERTAKEN\n");
        receive_count(queued);
        was_refused = was_refused || attempt == attempts;
        refusals = (attempt == attempts && refusals < REFUSALS_MAX -> refusals + 1 : refusals)
    fi
}

/* resp_clients_find_hang_ups(), after the node has read its connections */
inline search()
{
    r = (r == UNREAD -> READY : r);
    w = (w == UNREAD -> READY : w);
    is_seen = hung_up;
    follow_leader();
    if
    :: !is_seen -> counts_leader = known; counts_index = node_index; counts_node = w_sent
    :: else -> known = 0; notice = 0 /* R never reads them again */
    fi
}

inline send_write()
{
    printf("the node sends %e with the count %d\n", what, count);
    if
    :: route == PEER -> forwards!what, route_term, count, attempt
    :: route == SELF && node_leads && route_term == term -> queue_write()
    :: else /* a deposed leader's entry never commits */
    fi
}

/* redis_order_send() */
inline send_r()
{
#ifndef NO_ONE_LEADER
    refusals = (last_term == route_term -> refusals : 0);
#endif
    count = (is_seen -> AFTER_HANG_UP : WHILE_CONNECTED);
    last_term = (count != 0 -> TERM_OF(count) : last_term);
    attempts++;
    attempt = attempts;
    what = R;
    send_write()
}

/* W is never refused, which only adds orders. */
inline send_w()
{
    w_attempts++;
    w_sent = true;
    attempt = 0;
    count = 0;
    what = W;
    send_write()
}

/* A write of her lock through another node, which is applied at once */
inline write_elsewhere()
{
    printf("the lock is written through another node\n");
    queued++;
    by_other = queued;
    applied = queued;
    applied_index++;
    written = applied_index
}

inline commit()
{
    entries?what, count;
    applied_index++;
    applied = max(applied, count);
    if
    :: what == R && !r_applied ->
        printf("R is applied\n");
        require(NOTHING_LATE, !w_applied);
        witness(2, is_seen && term > 1);
        r_applied = true;
        written = applied_index
    :: what == W -> printf("W is applied\n"); w_applied = true; written = applied_index
    :: else
    fi
}

active proctype world()
{
    do
    /* The clients */
    :: d_step { r == UNSENT && !has_written_before && len(entries) == 0 ->
        has_written_before = true; write_elsewhere() }
    :: d_step { r == UNSENT -> r = UNREAD; has_written_before = false }
    :: d_step { r != UNSENT && !hung_up -> printf("Alice hangs up\n"); hung_up = true }
    :: d_step { hung_up && w == UNSENT -> w = UNREAD }
    :: d_step { hung_up && w == UNSENT && len(entries) < 4 ->
        printf("W is queued through another node\n");
        w = OVER; queued++; by_other = queued; entries!W, queued }
    :: d_step { others < OTHERS && len(entries) < 4 -> others++; queued++; entries!OTHER, queued }
    :: d_step { rivals < RIVALS && r != UNSENT && !hung_up && len(entries) == 0 ->
        rivals++; write_elsewhere() }

    /* A turn of her node: the search, then the replica's turn, then the router's */
    :: atomic {
        d_step { search() }
        if
        :: route_term <= term -> route_term = term; route = (node_leads -> SELF : PEER)
        :: skip
        fi;
        if
        :: r == READY && attempts < ATTEMPTS && CAN_SEND -> d_step { send_r() }
        :: w == READY && w_attempts < 2 && CAN_SEND -> d_step { send_w() }
        :: skip
        fi }

    /* What else her node learns: counts, commits, and the loss of its route */
    :: d_step { !node_leads -> receive_count(queued) }
#ifdef NO_OWN_TERM
    :: d_step { term > 1 && !node_leads ->
        printf("a deposed leader sends a count of term %d\n", term);
#ifdef NO_SENDER_CHECK
        receive_count(FIRST(term) + 1) }
#else
        receive_count(0) } /* it replaces the last notice, but is never used */
#endif
#endif
    :: d_step { route_term == term -> node_index = applied_index }
    :: d_step { route != NONE -> route = NONE }
    :: d_step { route == NONE && !node_leads && route_term <= term && route_term < TERMS ->
        route_term++; printf("her node campaigns in term %d, unheard\n", route_term) }

    /* The leader: forward_gate_validate() and propose_bytes() */
    :: d_step { len(forwards) > 0 && len(entries) < 4 ->
        forwards?what, frame_term, count, attempt;
        if
        :: frame_term == term && !node_leads -> queue_write()
        :: else
        fi }
    :: d_step { len(forwards) > 0 -> forwards?_, _, _, _ }
    :: d_step { len(entries) > 0 -> commit() }

    /* A new leader serves once it has applied what it inherits. The rest is lost. */
    :: atomic { term < TERMS ->
        do
        :: len(entries) > 0 -> entries?_, _
        :: len(entries) == 0 -> break
        od;
        term++;
        if
        :: node_leads = false
        :: route_term <= term && node_index == applied_index -> node_leads = true
        fi;
        printf("term %d has a leader\n", term);
        queued = FIRST(term); applied = queued; by_node = 0; by_other = 0 }
    od
}
