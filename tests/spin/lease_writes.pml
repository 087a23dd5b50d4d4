/* Writes that are repeated, settled or late: each takes effect at most once, and none of them lets
 * a holder believe in a lease that it no longer has.
 *
 * Alice takes, claims, renews and releases one key through the socket of her node. Her calls may
 * overlap, and may ask for different TTLs. Whenever she has no lease, Bob may have claimed the
 * key, so he needs no state. He may also take it from her at any moment.
 *
 *   ONE_HOLDER     Alice believes in her lease only while she has it, unless Bob took it.
 *   AT_MOST_ONCE   No call is executed twice (P7 in protocol.md).
 *   NOT_DONE       A call that ends UNAVAILABLE is never executed (P8).
 *   NOTHING_LATE   No call is executed after one that Alice sent when it had ended (P13).
 *   TOKENS_GROW    Alice never goes back to a smaller token. The model assumes that each grant has
 *                  a larger one (P5).
 *
 * Leaders, links and the log are reduced to this: an attempt to send a command is refused, or is
 * applied at any later time, or never. Its answer may be lost. That covers a paused leader, an
 * entry that a later leader keeps, and a late forward that forward_gate_validate() lets through.
 *
 * There is one clock, at which Alice's deadlines run. The cluster's may be faster, but
 * lease_time.pml shows that her margin covers that. Times are stored as the ticks that are left.
 *
 * The model allows less than the code in these ways. Alice lets go when she sends a release, and no
 * release of her lease is refused; the keeper lets go at its end, and not after a stale token. A
 * settle can take every new grant back, also a re-established one. There is one live origin, the
 * node does not restart, a hang-up is noticed at once, and no call waits. The model omits reads and
 * teardowns, and does not show that an undelivered grant is taken back. */
#include "rules.pml"

hidden byte ONE_HOLDER, UNREACHED;

/* HOLDERS_ONLY turns the other rules off, to show if a missing safeguard leads to two holders. */
#ifdef HOLDERS_ONLY
#define AT_MOST_ONCE true
#define NOT_DONE     true
#define NOTHING_LATE true
#define TOKENS_GROW  true
#else
hidden byte AT_MOST_ONCE, NOT_DONE, NOTHING_LATE, TOKENS_GROW;
#endif

/* --- bounds */

#ifndef CALLS
#define CALLS 2 /* of Alice: at most 4 */
#endif
#ifndef HELD
#define HELD 0 /* 1: Alice has the lease at the start, which saves a call */
#endif
#ifndef OVERLAP
#define OVERLAP 2 /* how many calls may be unanswered at once */
#endif
#ifndef RESENDS
#define RESENDS 1 /* attempts beyond the first, of all calls together */
#endif
#ifndef LOSSES
#define LOSSES 1 /* how often the state machine forgets the node's origin */
#endif
#ifndef LONG
#define LONG 2 /* ticks of the longer TTL: 2 or 3 */
#endif
#ifndef LEAN
#define LEAN 0 /* 1: Bob never takes the key, and the cluster's clock never stands still */
#endif
#ifndef WITNESS
#define WITNESS 0
#endif

#define SHORT 1
#define witness(n, condition) require(UNREACHED, WITNESS != n || !(condition))
#define min(a, b)             ((a) < (b) -> (a) : (b))
#define max(a, b)             ((a) > (b) -> (a) : (b))
#define each(k)               for (k : 0 .. CALLS - 1)

/* --- state. Call n is call[n - 1], and so are its job and its stored result. */

#define NONE 0

#define ACQUIRE 1 /* a take, a claim, or a renewal that may re-establish the lease */
#define RENEW   2
#define RELEASE 3

#define QUEUED   1 /* the states of a job */
#define SENDING  2
#define ANSWERED 3
#define SETTLING 4

#define RESULT    1 /* what the origin table has for a number */
#define VOID      2
#define FORGOTTEN 3

#define EXTENDED 1 /* outcomes: GRANTED or RENEWED, */
#define REFUSED  2 /* a refusal that names Alice as the holder, */
#define GONE     3 /* and any other */

typedef Call {
    /* Alice: the request and its struct held_lease_open */
    unsigned kind : 2;
    unsigned ttl : 2;
    unsigned if_token : 3;
    unsigned in_flight : 1;
    unsigned left : 2; /* of the TTL, counted from the sending */
    unsigned is_open : 1;
    unsigned open_left : 2; /* until_ns */
    unsigned ended : 3;     /* how many calls she had sent when this one ended */

    /* The node: struct job */
    unsigned job : 3;
    unsigned origin : 2;
    unsigned confirmed : 1;
    unsigned open : 2;      /* how many attempts may have been executed, or still may be */
    unsigned under_way : 2; /* how many can still be applied */

    /* The state machine: struct origin_outcome. The reply has a copy of the result. */
    unsigned stored : 2;
    unsigned revocable : 1; /* grant_count */
    unsigned outcome : 2;
    unsigned position : 3;
    unsigned token : 3;
    unsigned ms_left : 2;

    /* For the rules */
    unsigned executed : 1;
    unsigned not_done : 1;
    unsigned overtaken : 1 /* a call that was sent after this one had ended was executed */
}
Call call[CALLS];

/* Alice: struct held_lease */
byte asked, let_go, held_left = HELD * LONG, held_token = HELD, held_position;
byte calls_in_flight, acquires;
bool releasing;

/* The node: struct router */
byte router_origin = 1, settling;

/* The state machine: struct fsm, and Alice's struct lease. Its token is 0 if she has none. */
byte fsm_origin = 1, fsm_token = HELD, fsm_position;
byte lease_token = HELD, lease_left = HELD * LONG, lease_written;

/* For the rules and the bounds */
byte taken_token; /* the token of the last lease that Bob took from Alice */
byte resends;

hidden byte k, believes;

#define me     call[_pid]
#define number (_pid + 1)
#define OWNS   (lease_token != 0)

/* --- client/lease/held_lease.c. Its states LOST and is_final are left out. They only keep a holder
 * from believing a late renewal, so the model believes more than the code. */

/* held_lease_believes() */
inline check_holders()
{
    believes = held_left > 0;
#ifndef NO_OPEN_WRITES
    each(k) { believes = believes && !(call[k].is_open && call[k].open_left == 0) }
#endif
    require(ONE_HOLDER, !believes || OWNS || held_token <= taken_token);
    witness(1, believes && !OWNS);
}

/* held_lease_ask(). The keeper prepares nothing else during a release (lease_set_release()). */
#define MAY_ASK (asked == _pid && calls_in_flight < OVERLAP && !releasing)
inline ask(asked_kind, asked_ttl)
{
    printf("call %d: sent, kind %d, TTL %d\n", number, asked_kind, asked_ttl);
    asked++;
    calls_in_flight++;
    acquires = acquires + (asked_kind == ACQUIRE);
    me.kind = asked_kind;
    me.ttl = asked_ttl;
    me.in_flight = true;
    me.left = asked_ttl;
    me.is_open = asked_kind != RELEASE;
    me.open_left = asked_ttl;
    me.job = QUEUED;
    /* A renewal names the keeper's token. The keeper may learn a token from a refusal, so the model
     * lets a renewal match every token that has been drawn so far. */
    me.if_token = (asked_kind == RENEW -> fsm_token : 0);
}

/* lease_set_busy(): a release waits for the acquires in flight. held_lease_answered() depends on
 * that. It ignores an answer from before the release, though that call may have run last. */
#ifdef NO_RELEASE_WAITS
#define BUSY false
#else
#define BUSY (acquires > 0)
#endif

/* held_lease_let_go(). The release names no token here, so only the order of the calls protects the
 * next lease from it. */
inline release()
{
    ask(RELEASE, 0);
    releasing = true;
    held_left = 0;
#ifndef NO_LET_GO
    let_go = asked;
#endif
}

/* end_write(), and all of held_lease_unknown() */
inline end_call()
{
    me.in_flight = false;
    me.ended = asked;
    calls_in_flight--;
    acquires = acquires - (me.kind == ACQUIRE);
    releasing = releasing && me.kind != RELEASE;
}

/* Whether the answer to this call shows the effect of call k, which ended UNKNOWN */
#ifdef NO_SENT_AFTER
#define SHOWS(k) (me.kind != RELEASE && call[k].ended != 0)
#else
#define SHOWS(k) (me.kind != RELEASE && call[k].ended != 0 && call[k].ended < number)
#endif

#define SINCE_SENT (me.ttl - me.left)

/* held_lease_answered(). The log never starts again here, so the position alone tells the order. */
inline read_answer()
{
    printf("call %d: Alice reads the answer\n", number);
    each(k) {
        call[k].is_open = call[k].is_open && !SHOWS(k); /* close_open() */
        /* take_answer() in lease_set.c: an open write matters only if it runs after this one. */
        if
        :: me.outcome == EXTENDED ->
            call[k].open_left = max(call[k].open_left, call[k].ttl - SINCE_SENT)
        :: else
        fi
    }
    me.is_open = false;
    if
    :: number <= let_go || me.kind == RELEASE
#ifndef NO_POSITION
    :: me.position < held_position -> witness(2, me.outcome == EXTENDED && me.left > 0)
#endif
    :: else ->
        held_position = me.position;
        if
        :: me.outcome == EXTENDED -> /* extend() */
            require(TOKENS_GROW, me.token >= held_token);
            held_token = me.token;
            held_left = me.left
        :: me.outcome == REFUSED && me.token == held_token -> /* apply_refusal() */
#ifndef NO_MS_LEFT
            held_left = min(held_left, max(0, me.ms_left - SINCE_SENT));
#endif
            skip
        :: else -> held_left = 0
        fi
    fi;
    end_call();
}

/* --- fsm/fsm_keys.c and fsm/fsm_lease.c */

/* fsm_lease_begin() and fsm_lease_regrant() */
inline grant()
{
    fsm_token++;
    lease_token = fsm_token;
}

/* fsm_lease_end() */
inline end_lease()
{
    lease_token = 0;
    lease_left = 0;
    lease_written = 0;
}

inline write_lease()
{
    lease_left = me.ttl;
    lease_written = fsm_position;
    me.outcome = EXTENDED;
    me.token = lease_token;
}

#ifdef NO_IF_TOKEN
#define TOKEN_MATCHES true
#else
#define TOKEN_MATCHES (lease_token <= me.if_token) /* guard_refuses() */
#endif

/* attempt_key(). Any call but a release may also be refused. */
inline execute()
{
    require(AT_MOST_ONCE, !me.executed);
    require(NOT_DONE, !me.not_done);
    require(NOTHING_LATE, !me.overtaken);
    witness(3, me.ended != 0 && asked > me.ended);
    me.executed = true;
    each(k) {
        call[k].overtaken = call[k].overtaken || (call[k].ended != 0 && call[k].ended < number)
    }
    fsm_position++;
    me.position = fsm_position;
    if
    :: me.kind == ACQUIRE -> /* answer_granted() */
#ifdef NO_HELD_BEFORE
        me.revocable = true;
#else
        me.revocable = !OWNS;
#endif
        grant();
        write_lease()
    :: me.kind == RENEW && OWNS && TOKEN_MATCHES -> write_lease() /* extend() */
    :: me.kind != RELEASE && OWNS -> /* STALE or MISMATCH: refuse_attempt() */
        me.outcome = REFUSED;
        me.token = lease_token;
        me.ms_left = lease_left
    :: me.kind == RELEASE && OWNS -> end_lease(); me.outcome = GONE
    :: !OWNS -> me.outcome = GONE /* HELD, LOST, LAPSED or NOT_OWNER */
    fi;
    printf("call %d: executed, outcome %d, token %d\n", number, me.outcome, me.token);
}

/* --- fsm/fsm.c and fsm/fsm_admin.c */

#define ORIGIN_KNOWN (me.origin == fsm_origin)

/* answer_numbered(), for a known origin */
inline answer_numbered()
{
    if
#ifndef NO_FORGOTTEN
    :: me.stored == FORGOTTEN
#endif
    :: me.stored == VOID
#ifndef NO_STORED_RESULT
    :: me.stored == RESULT -> witness(4, me.revocable && !OWNS && me.job == SENDING)
#endif
    :: else -> execute(); me.stored = RESULT
    fi
}

/* settle_grants() */
#if defined(NO_WRITTEN_CHECK)
#define UNTOUCHED (lease_token == me.token)
#elif defined(NO_TOKEN_CHECK)
#define UNTOUCHED (lease_written == me.position)
#else
#define UNTOUCHED (lease_token == me.token && lease_written == me.position)
#endif

/* fsm_apply_settle() */
inline apply_settle()
{
    printf("call %d: settled\n", number);
    if
    :: ORIGIN_KNOWN && me.stored == NONE ->
#ifndef NO_VOID
        me.stored = VOID;
#endif
        skip
    :: ORIGIN_KNOWN && me.stored == RESULT ->
        if
        :: me.revocable && UNTOUCHED -> witness(5, true); end_lease()
        :: else
        fi;
        me.revocable = false
    :: else
    fi
}

/* --- node/router/router_jobs.c. A request that waits for its number, or for a new one, is QUEUED.
 * A new origin opens at once. */

/* is_held() */
#ifdef NO_HOLD_BACK
#define HELD_BACK false
#else
#define HELD_BACK (settling > 0 && me.origin == 0)
#endif

/* job_confirm() */
inline confirm()
{
    me.confirmed = true;
}

/* job_send() */
inline send()
{
    me.open++;
    me.under_way++;
}

/* sending_not_done() */
inline sending_not_done()
{
#ifdef NO_OPEN_ATTEMPTS /* the refusal of one attempt counts for all */
    me.open = 0;
#else
    me.open = (me.open > 0 -> me.open - 1 : 0);
#endif
}

/* job_settle() */
inline settle()
{
    me.job = SETTLING;
    settling++;
}

/* origin_lost(). A job that awaits an answer goes on, but is not sent again. */
inline origin_lost()
{
    each(k) { call[k].job = (call[k].job == SETTLING -> NONE : call[k].job) }
    router_origin = fsm_origin;
    settling = 0;
}

/* An attempt is applied. Its answer reaches part_answered() or is lost. A slow answer needs no step
 * of its own, since the job does the same as if the attempt had been slow. */
inline apply_attempt()
{
    me.under_way--;
    if
    :: ORIGIN_KNOWN ->
        answer_numbered();
        if
        :: me.job == SENDING && me.stored == RESULT ->
            me.job = ANSWERED;
            me.open = 0;
            me.confirmed = !me.revocable /* keep_only_grants() */
        :: skip
        fi
    :: else -> /* ORIGIN_UNKNOWN */
        if
        :: me.job == SENDING -> sending_not_done()
        :: skip
        fi
    fi
}

/* part_not_done() and jobs_pump(): the origin is lost, so the call needs a new number. */
#ifdef NO_UNKNOWN_AFTER_LOSS
#define MAY_RENUMBER true
#else
#define MAY_RENUMBER (me.open == 0)
#endif

/* The deadline passes, or Alice hangs up: job_give_up(), or job_delivered() without a delivery. The
 * node sees a hang-up before it starts her next call (api_hang_up.c), so both sides learn of the
 * end in one step. */
inline give_up()
{
    printf("call %d: given up\n", number);
    if
    :: me.job == QUEUED || (me.job == SENDING && me.open == 0) ->
        require(NOT_DONE, !me.executed);
        witness(6, me.job == SENDING);
        me.not_done = true;
        confirm();
        me.job = NONE;
        if
        :: me.is_open = false /* held_lease_not_done() */
        :: skip               /* She did not wait for that reply. */
        fi
    :: me.job == SENDING && me.open > 0 && me.origin == router_origin -> settle()
    :: me.job == ANSWERED && !me.confirmed -> settle()
    :: else -> confirm(); me.job = NONE
    fi;
    me.open = 0;
    end_call();
}

/* --- what can happen */

/* Erases what nothing will read again, so that equal situations are equal states. */
#define keep_if(field, condition) call[k].field = ((condition) -> call[k].field : 0)
#define CAN_RUN                   (call[k].in_flight || call[k].under_way > 0)
#define HAS_NUMBER                (call[k].under_way > 0 || call[k].job > QUEUED)
#define NEEDS_RESULT              (call[k].in_flight || call[k].revocable)
inline tidy()
{
    each(k) {
        keep_if(under_way, call[k].job == SENDING || call[k].origin == fsm_origin);
        keep_if(kind, CAN_RUN);
        keep_if(if_token, CAN_RUN && !call[k].executed);
        keep_if(left, call[k].in_flight);
        keep_if(open_left, call[k].is_open);
        keep_if(ended, call[k].is_open || CAN_RUN);
        keep_if(ttl, call[k].is_open || CAN_RUN);
        keep_if(executed, CAN_RUN);
        keep_if(not_done, CAN_RUN);
        keep_if(overtaken, CAN_RUN);
        keep_if(origin, call[k].job != NONE || HAS_NUMBER);
        keep_if(confirmed, HAS_NUMBER);
        keep_if(stored, HAS_NUMBER && call[k].origin == fsm_origin);
        keep_if(revocable, call[k].job > QUEUED && !call[k].confirmed);
        keep_if(token, NEEDS_RESULT);
        keep_if(position, NEEDS_RESULT);
        keep_if(outcome, call[k].in_flight);
        keep_if(ms_left, call[k].in_flight)
    }
    skip /* Spin lets no loop end a d_step. */
}

inline call_step()
{
    if
    :: MAY_ASK -> ask(ACQUIRE, SHORT)
    :: MAY_ASK -> ask(ACQUIRE, LONG)
    :: MAY_ASK && fsm_token > 0 -> ask(RENEW, SHORT)
    :: MAY_ASK && fsm_token > 0 -> ask(RENEW, LONG)
    :: MAY_ASK && !BUSY -> release()

    /* job_number(), and the first attempt */
    :: me.job == QUEUED && !HELD_BACK -> me.origin = router_origin; me.job = SENDING; send()
    /* jobs_tick() and jobs_set_route(): after a timeout, a refusal or a change of the leader */
    :: me.job == SENDING && me.origin == router_origin && resends < RESENDS -> resends++; send()
    /* forward_gate_validate() or replica_propose() refuses an attempt. */
    :: me.job == SENDING && me.under_way > 0 -> me.under_way--; sending_not_done()
    :: me.under_way > 0 -> apply_attempt()
    :: me.job == SENDING && me.origin != router_origin && MAY_RENUMBER ->
        witness(7, true);
        me.job = QUEUED;
        me.open = 0;
        me.under_way = 0

    /* router_delivered(): the reply is written. Alice may read it much later. */
    :: me.job == ANSWERED && !me.confirmed -> confirm()
    :: me.job == ANSWERED && me.confirmed -> me.job = NONE; d_step { read_answer() }
    /* lease_set_renewed(): after some refusals the keeper goes on believing, and renews again. */
    :: me.job == ANSWERED && me.outcome != EXTENDED -> me.job = NONE; me.is_open = false; end_call()
    :: me.in_flight -> give_up()

    /* origin_touch(): a later command of the node, perhaps of another client, confirms the number.
     * The code waits until all lower numbers are confirmed too (window_confirm()). */
    :: me.confirmed && ORIGIN_KNOWN && me.stored != FORGOTTEN -> me.stored = FORGOTTEN

    :: me.job == SETTLING ->
        d_step { apply_settle() }
        if
        :: settling--; confirm(); me.job = NONE /* settle_done() */
        :: skip                                 /* The answer is lost. */
        fi
    fi
}

active [CALLS] proctype one_call()
{
    do
    :: atomic { call_step(); d_step { check_holders(); tidy() } }
    od
}

/* Time passes, and the cluster's clock may stand still. */
inline tick(cluster_counts)
{
    printf("tick, %d for the cluster\n", cluster_counts);
    held_left = max(0, held_left - 1);
    lease_left = max(0, lease_left - cluster_counts);
    each(k) {
        call[k].left = max(0, call[k].left - 1);
        call[k].open_left = max(0, call[k].open_left - 1)
    }
    if
    :: lease_left == 0 -> end_lease()
    :: else
    fi
}

inline world_step()
{
    if
    :: d_step { tick(1) }
    :: d_step { !LEAN -> tick(0) }
    :: !LEAN && OWNS -> printf("Bob takes the key\n"); taken_token = lease_token; end_lease()
    :: fsm_origin <= LOSSES -> fsm_origin++ /* origin_forget() */
    :: d_step { router_origin != fsm_origin -> origin_lost() }
    fi
}

active proctype world()
{
    do
    :: atomic { world_step(); d_step { check_holders(); tidy() } }
    od
}
