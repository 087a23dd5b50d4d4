/* A node is replaced: node/dispatch/order/predecessors.c and forward_gate_validate().
 *
 * Alice's node forwards writes and settles, and dies. Its successor has the same id or a new one.
 * There she reads the key or writes it.
 *
 *   NOTHING_LATE   No command of the dead node is applied after her answered call (P13).
 *
 * Links deliver in order, after any time, and may break. The dead node may have been in a handshake
 * of any length. A third node may be new too. A round may time out at any moment.
 *
 * The model allows less than the code. It has one term, since a leader refuses the forwards of
 * another. Her node is never the leader, and its successor is not replaced in turn.
 *
 * Each of these turns a safeguard off:
 *   NO_ROUND           a new id begins no round of probes
 *   NO_SETTLE_CHECK    the leader accepts the settles of a silent peer
 *   NO_LINK_PROBE      the peer of a new link counts as having answered
 *   NO_READ_WAIT       a read on a new link does not wait for the forwards before that link
 *   NO_LATER_FORWARDS  nor for those that the leader has accepted during the round */
#include "rules.pml"

hidden byte NOTHING_LATE, UNREACHED;

#ifndef ROUNDS
#define ROUNDS 2 /* that begin */
#endif
#ifndef FORWARDS
#define FORWARDS 1 /* of the old node */
#endif
#ifndef RELINKS
#define RELINKS 1 /* links that are made again, by the old node or its successor */
#endif
#ifndef WITNESS
#define WITNESS 0
#endif
#define witness(n, condition) require(UNREACHED, WITNESS != n || !(condition))

/* Node ids */
#define OLD    0
#define NEW    1
#define THIRD  2
#define NOBODY 3

mtype = { WRITE, SETTLE, ANSWER, WELCOME, CALL };

/* The leader's struct predecessors */
typedef Peer {
    bool is_up, is_known, has_record;
    byte answered, awaited, awaited_forward;
    byte probe /* the ticket of the probe that it has yet to answer, or 0 */
}
Peer peer[3];
byte wanted = 1, begun = 1, ended = 1, forward_count, done_count;
chan log = [3] of { mtype }; /* the forwards that are not complete */

/* Her nodes */
chan link = [3] of { mtype, byte }; /* from the old node: a frame, and the ticket of an answer */
bool is_dead, in_handshake, has_called, is_answered;
byte successor = NOBODY, sent, relinks;

hidden byte i, ticket;
hidden mtype frame;

/* predecessors_block_write(), must_wait_to_read() and predecessors_block_read() */
#define BLOCK_WRITE(p) (peer[p].has_record && (peer[p].awaited > ended || peer[p].answered < ended))
#define MUST_WAIT(p)   (peer[p].awaited > ended || done_count < peer[p].awaited_forward)
#define BLOCK_READ(p)  (peer[p].has_record && MUST_WAIT(p))

/* is_lease_refused() */
#ifdef NO_SETTLE_CHECK
#define IS_REFUSED (BLOCK_WRITE(OLD) && frame == WRITE)
#else
#define IS_REFUSED BLOCK_WRITE(OLD)
#endif

#define OLD_CAN_SEND   (!is_dead && (peer[OLD].is_up || in_handshake) && len(link) < 3)
#define SUCCESSOR_IS_UP (successor != NOBODY && peer[successor].is_up)

inline forget_peer(p)
{
    peer[p].has_record = false;
    peer[p].answered = 0;
    peer[p].awaited = 0;
    peer[p].awaited_forward = 0
}

inline find_or_add_peer(p)
{
    peer[p].answered = (peer[p].has_record -> peer[p].answered : begun);
    peer[p].has_record = true
}

/* predecessors_peer_up() */
inline peer_up(p)
{
    printf("node %d links\n", p);
#ifndef NO_ROUND
    wanted = (peer[p].is_known -> wanted : begun + 1);
#endif
    find_or_add_peer(p);
    peer[p].awaited = wanted;
#ifndef NO_READ_WAIT
    peer[p].awaited_forward = forward_count;
#endif
#ifndef NO_LINK_PROBE
    peer[p].answered = 0;
    peer[p].probe = begun;
#endif
    peer[p].is_up = true;
    peer[p].is_known = true
}

/* predecessors_peer_down(). What was on the link is lost. */
inline peer_down(p)
{
    peer[p].is_up = false;
    peer[p].probe = 0;
    forget_peer(p);
    do
    :: p == OLD && len(link) > 0 -> link?_, _
    :: else -> break
    od;
    in_handshake = in_handshake && p != OLD
}

/* predecessors_probe_answered() */
inline probe_answered(p, round)
{
    peer[p].answered = (peer[p].has_record && round > peer[p].answered -> round : peer[p].answered)
}

inline answer_probe(p)
{
    probe_answered(p, peer[p].probe);
    peer[p].probe = 0
}

inline receive_from_old()
{
    link?frame, ticket;
    if
    :: frame == WELCOME -> in_handshake = false; peer_up(OLD)
    :: frame == ANSWER -> probe_answered(OLD, ticket)
    :: (frame == WRITE || frame == SETTLE) && !IS_REFUSED ->
        printf("the leader accepts the %e\n", frame);
        forward_count++;
        log!frame
    :: else -> witness(1, is_answered)
    fi
}

inline end_round()
{
    ended = begun;
#ifndef NO_LATER_FORWARDS
    for (i : 0 .. 2) {
        if
        :: peer[i].has_record && peer[i].awaited == ended -> peer[i].awaited_forward = forward_count
        :: else
        fi
    }
#endif
    printf("the round ends\n")
}

inline begin_round()
{
    for (i : 0 .. 2) {
        if
        :: peer[i].is_up -> find_or_add_peer(i)
        :: else
        fi
    }
    begun++
}

/* The loop of predecessors_turn() */
inline probe_or_forget()
{
    for (i : 0 .. 2) {
        if
        :: peer[i].has_record && peer[i].answered != begun -> peer[i].probe = begun
        :: peer[i].has_record && peer[i].answered == begun && !MUST_WAIT(i) -> forget_peer(i)
        :: else
        fi
    }
    skip
}

inline commit()
{
    log?frame;
    done_count++;
    printf("the %e is applied\n", frame);
    require(NOTHING_LATE, frame == CALL || !is_answered);
    witness(2, frame != CALL && successor == NEW);
    is_answered = is_answered || frame == CALL
}

active proctype world()
{
    peer[OLD].is_up = true;
    peer[OLD].is_known = true;
    do
    /* The old node. It counts its link as up once it has answered the leader's dial. */
    :: d_step { OLD_CAN_SEND && sent < FORWARDS -> sent++; link!WRITE, 0 }
    :: d_step { OLD_CAN_SEND && sent < FORWARDS -> sent++; link!SETTLE, 0 }
    :: d_step { OLD_CAN_SEND && peer[OLD].probe > 0 ->
        link!ANSWER, peer[OLD].probe; peer[OLD].probe = 0 }
    :: d_step { !is_dead && !peer[OLD].is_up && !in_handshake && relinks < RELINKS ->
        relinks++; in_handshake = true; link!WELCOME, 0 }
    :: d_step { !is_dead -> is_dead = true; printf("the node dies\n") }
    :: atomic { peer[OLD].is_up || in_handshake -> peer_down(OLD) }

    /* The successor, and a third node. make_room() closes the other connections of an id. */
    :: d_step { is_dead && successor == NOBODY -> successor = NEW }
    :: atomic { is_dead && successor == NOBODY -> successor = OLD; peer_down(OLD); peer_up(OLD) }
    :: d_step { successor == NEW && !peer[NEW].is_up && (peer[NEW].is_known || begun <= ROUNDS) ->
        peer_up(NEW) }
    :: atomic { peer[NEW].is_up && relinks < RELINKS -> relinks++; peer_down(NEW) }
    :: d_step { !peer[THIRD].is_up && begun <= ROUNDS -> peer_up(THIRD) }
    :: d_step { SUCCESSOR_IS_UP && peer[successor].probe > 0 -> answer_probe(successor) }
    :: d_step { peer[THIRD].probe > 0 -> answer_probe(THIRD) }

    /* Alice */
    :: d_step { SUCCESSOR_IS_UP && !BLOCK_READ(successor) ->
        is_answered = true; printf("her read is answered\n") }
    :: d_step { SUCCESSOR_IS_UP && !BLOCK_WRITE(successor) && !has_called && len(log) < 3 ->
        has_called = true; forward_count++; log!CALL }

    /* The leader */
    :: d_step { len(link) > 0 && len(log) < 3 -> receive_from_old() }
    :: d_step { ended < begun -> end_round() }
    :: d_step { ended == begun && wanted > begun -> begin_round() }
    :: d_step { true -> probe_or_forget() }
    :: d_step { len(log) > 0 -> commit() }
    od
}
