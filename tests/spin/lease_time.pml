/* A lease in time: a holder must stop believing in its lease before the cluster can grant the key
 * to anybody else, whatever the leaders do and although the clocks drift.
 *
 * Alice claims and renews one key, with one call at a time. Bob may claim it in any entry, and
 * counts as a holder from that moment until he releases it. Of any two holders, Alice plays the
 * earlier one, so Bob needs no deadline. lease_writes.pml has calls that overlap or are given up.
 *
 *   ONE_HOLDER    Alice does not believe in her lease while Bob has the key (P3 in protocol.md).
 *   CLOCK_STOPS   After an outage of any length, the cluster clock jumps by at most LEAD (P12).
 *   OWN_STAMP     The CHECK in cluster_clock_committed() holds.
 *
 * Raft is one sequence of entries. A new leader keeps the first few of the uncommitted ones, and
 * loses the rest. A pause or an outage is a run of ticks in which the leader does nothing.
 *
 * Every time is stored as a distance: a cluster time from the state machine's clock, and a local
 * time from the present. So the states are finite, and a search covers runs of any length, with any
 * number of leaders, pauses and calls.
 *
 * The model's times are a few milliseconds, and its margin for drift is 25 %. It omits `ms_left`,
 * reads, permits and restores. */
#include "rules.pml"

hidden byte ONE_HOLDER, OWN_STAMP, UNREACHED;

/* HOLDERS_ONLY turns CLOCK_STOPS off, to show if a missing safeguard leads to two holders. */
#ifdef HOLDERS_ONLY
#define CLOCK_STOPS true
#else
hidden byte CLOCK_STOPS;
#endif

/* --- bounds */

#ifndef TTL
#define TTL 3 /* ms */
#endif
#ifndef LEAD
#define LEAD 2 /* ms: CLUSTER_CLOCK_LEAD_MS */
#endif
#ifndef WAIT
#define WAIT 4 /* ms: the longest that a claim waits at its node for the key */
#endif
#ifndef FLIGHTS
#define FLIGHTS 2 /* uncommitted entries */
#endif
#ifndef MS
#define MS 2 /* ticks in a millisecond; with more than one, the rounding of stamps shows */
#endif
#ifndef PARTS
#define PARTS 4 /* EARLY_PARTS, which is 100 in the code; fewer make drift show in a short lease */
#endif
#ifndef DRIFT
#define DRIFT 1 /* how many of a tick's PARTS Alice's clock misses */
#endif
#ifndef WITNESS
#define WITNESS 0
#endif

#define witness(n, condition) require(UNREACHED, WITNESS != n || !(condition))
#define min(a, b)             ((a) < (b) -> (a) : (b))
#define max(a, b)             ((a) > (b) -> (a) : (b))

/* --- Alice. Her clock counts in PARTS of a tick, and is always as slow as DRIFT allows. With a
 * faster one she would only give up sooner. */

#define ALICE_TICK (PARTS - DRIFT)
#define PARTS_MS   (PARTS * MS)
#define AGE_MAX    ((WAIT + TTL) * PARTS_MS / ALICE_TICK + 1) /* any older answer is worthless */

mtype = { IDLE, SENT, SUBMITTED, LOGGED, EXTENDED, REFUSED, CLAIM, RENEW, NOBODY, ALICE, BOB };

bool remote;       /* she is on another host than her node, so their clocks drift too */
short left;        /* how long she still believes in her lease; 0: she does not */
mtype call = IDLE; /* how far her call has come */
byte age;          /* ticks since she sent it */
byte waited_ms;    /* what the reply will say */
mtype kind;        /* CLAIM or RENEW */

/* --- the log and its leader. Cluster times are in ms, except for `clock`. */

typedef Entry {
    short stamp;
    bool has_call
}
Entry flight[FLIGHTS];
byte flights;
byte inherited; /* how many of them are from earlier leaders */

bool serving = true;
short barrier;   /* the stamp of a new leader's first entry */
short clock;     /* base_cluster_ns, in ticks */
short committed; /* committed_ms */
byte elapsed;    /* now_ns - base_local_ns, in ticks */
short former;    /* only with NO_FRESH_CLOCK: the `clock` of an earlier leader */

#define ELAPSED_MAX ((LEAD + 1) * MS) /* a longer pause has the same effect */
#define LIMIT       ((committed + LEAD) * MS)

/* --- the state machine. Its clock is always 0. */

mtype owner = NOBODY;
short expiry; /* of Alice's lease */
byte jump;    /* for CLOCK_STOPS: how far the clock has moved since the last tick */

hidden short i, stamp, step;

/* --- raft/replica/cluster_clock.c */

/* cluster_clock_start(), as begin_serving() calls it */
inline start_clock()
{
    serving = true;
    committed = 0;
    elapsed = 0;
    clock = 0;
}

/* advance() */
inline advance()
{
#if defined(NO_LEAD_LIMIT) || defined(NO_DISCARD)
    clock = min(clock + elapsed, (LEAD + TTL + 1) * MS); /* this bound only keeps states finite */
#else
    clock = min(clock + elapsed, LIMIT);
#endif
    elapsed = 0;
}

/* cluster_clock_stamp(). The rounding is downwards also for a negative distance. */
#define floor_ms(ticks) (((ticks) + 100 * MS) / MS - 100)
inline read_clock()
{
#ifndef NO_FRESH_STAMP /* the leader reads its time before the command arrives */
    advance();
#endif
#ifdef NO_DISCARD /* the limit holds the stamps back, but they catch up later */
    stamp = floor_ms(min(clock, LIMIT));
#else
    stamp = floor_ms(clock);
#endif
}

/* --- raft/replica/replica_entries.c */

/* append_entry() */
inline append(with_call)
{
    read_clock();
    flight[flights].stamp = stamp;
    flight[flights].has_call = with_call;
    flights++;
}

/* leadership_lost(), leadership_won() and append_barrier(). The old leader may still append
 * entries, but none of them commits after the barrier. So this step stands for the moment of its
 * last entry that may survive, and the election takes any time from here. */
inline change_leader()
{
    printf("the leader changes\n");
    do
    :: flights > 0 ->
        flights--;
        call = (flight[flights].has_call -> SUBMITTED : call); /* the node will send it again */
        flight[flights].stamp = 0;
        flight[flights].has_call = false
    :: break
    od;
    inherited = flights;
#ifdef NO_FRESH_CLOCK
    former = max(former, clock);
#endif
#ifdef NO_BARRIER /* the new leader serves before it has applied the entries that it inherits */
    start_clock();
#else
    serving = false;
    barrier = 0;
    clock = 0;
    committed = 0;
    elapsed = 0;
#endif
}

/* --- fsm/ */

/* fsm_lease_dead(). The comparison is strict, because the grant's stamp was rounded down. */
#ifdef NO_STRICT_EXPIRY
#define DEAD (expiry <= 0)
#else
#define DEAD (expiry < 0)
#endif

/* The start of fsm_apply(). Moving the clock on brings all other cluster times nearer. */
inline move_clock(to)
{
#ifdef NO_MAXIMUM
    step = to;
#else
    step = max(0, to);
#endif
    witness(5, to < 0);
    printf("an entry moves the clock by %d ms\n", step);
    jump = min(jump + max(0, step), LEAD + 1);
    require(CLOCK_STOPS, jump <= LEAD);
    witness(1, step > 0 && !serving && left > 0);
    witness(2, jump == LEAD && left > 0);

    for (i : 0 .. FLIGHTS - 1) {
        flight[i].stamp = (i < flights -> flight[i].stamp - step : 0)
    }
    barrier = (serving -> 0 : barrier - step);
    clock = (serving -> clock - step * MS : 0);
    committed = (serving -> committed - step : 0);
    former = max(0, former - max(0, step) * MS);
    expiry = expiry - step;
    owner = (owner == ALICE && DEAD -> NOBODY : owner);
    expiry = (owner == ALICE -> expiry : 0);
}

/* The rows of claim and renew in `decisions`, fsm_lease_begin() and fsm_own_lifetime() */
inline execute_call()
{
    printf("Alice's call is executed, %d ticks after it was sent\n", age);
    if
    :: owner == ALICE || (owner == NOBODY && kind == CLAIM) ->
        owner = ALICE;
        expiry = TTL;
        call = EXTENDED
    :: else -> call = REFUSED
    fi
}

/* The oldest entry commits: on_applied() and fsm_apply(). */
inline commit()
{
    if
    :: inherited == 0 -> /* cluster_clock_committed() */
#ifndef NO_ADVANCE_FIRST
        advance();
#endif
        require(OWN_STAMP, flight[0].stamp * MS <= clock);
        committed = max(committed, flight[0].stamp)
    :: else -> inherited--
    fi;
    move_clock(flight[0].stamp);
    if
    :: flight[0].has_call -> execute_call()
    :: else
    fi;
    flights--;
    for (i : 0 .. FLIGHTS - 2) {
        flight[i].stamp = flight[i + 1].stamp;
        flight[i].has_call = flight[i + 1].has_call
    }
    flight[flights].stamp = 0;
    flight[flights].has_call = false;
}

/* --- node/router */

/* waiter_sent() and waits_on(). The request reached the node at once, and the node's clock is as
 * fast as it may be, since that makes the reported wait longest. */
inline note_wait()
{
    waited_ms = age * (remote -> PARTS : ALICE_TICK) / PARTS_MS;
#ifndef NO_WAIT_MARGIN
    waited_ms = (remote -> waited_ms * (PARTS - 1) / PARTS : waited_ms);
#endif
}

/* --- client/lease/held_lease.c */

/* believed_until() */
#ifdef NO_MARGIN
#define BELIEVED (TTL * PARTS_MS)
#else
#define BELIEVED (TTL * PARTS_MS - TTL * PARTS_MS / PARTS)
#endif

/* The deadline of client/rpc/base/reply.c, and held_lease_answered(). Here every refusal ends her
 * belief; in the code, one that names her lease only bounds it by `ms_left`. */
inline read_answer()
{
#ifdef NO_COUNT_FROM_SENDING
    step = BELIEVED;
#else
    step = max(0, waited_ms * PARTS_MS + BELIEVED - age * ALICE_TICK);
#endif
    witness(3, call == EXTENDED && remote && age * ALICE_TICK >= BELIEVED && step > 0);
    left = (call == EXTENDED -> step : 0);
    printf("Alice reads %e with waited_ms %d, and believes for %d\n", call, waited_ms, left);
    call = IDLE;
    kind = 0;
    age = 0;
    waited_ms = 0;
}

/* --- what can happen */

/* Real time passes. A leader's clock may be as slow as it likes, and so miss the tick. */
inline tick(leader_counts)
{
    printf("tick, %d for the leader\n", leader_counts);
    elapsed = (serving && leader_counts -> min(elapsed + 1, ELAPSED_MAX) : elapsed);
    left = max(0, left - ALICE_TICK);
    age = (call == IDLE -> 0 : min(age + 1, AGE_MAX));
    jump = 0;
}

#define CAN_APPEND (serving && flights < FLIGHTS)
#define MAY_WAIT   (kind == CLAIM && age <= WAIT * MS)

active proctype world()
{
    if
    :: remote = true
    :: remote = false
    fi;
    do
    :: d_step { left > 0 && owner == BOB -> require(ONE_HOLDER, false) }

    :: d_step { call == IDLE -> call = SENT; kind = CLAIM }
    :: d_step { call == IDLE -> call = SENT; kind = RENEW }
    :: d_step { call == SENT -> call = SUBMITTED }
    :: d_step { call == SENT && MAY_WAIT -> call = SUBMITTED; note_wait() }
#ifdef NO_FIRST_SENDING /* the wait counts until the node sends the command again */
    :: d_step { call != IDLE && MAY_WAIT -> note_wait() }
#endif
    /* The answer takes any time. If it is lost, the node gets the stored result later. */
    :: d_step { call == EXTENDED || call == REFUSED -> read_answer() }

    :: d_step { CAN_APPEND && call == SUBMITTED -> append(true); call = LOGGED }
    :: d_step { CAN_APPEND -> append(false) }
    :: atomic {
        flights > 0 ->
        d_step { commit() }
        if /* The entry may also carry a claim or a release of Bob's. */
        :: owner == NOBODY -> owner = BOB; witness(4, call == EXTENDED)
        :: owner == BOB -> owner = NOBODY
        :: skip
        fi
    }
    :: d_step { !serving && flights == 0 -> move_clock(barrier); barrier = 0; start_clock() }
#ifdef NO_FRESH_CLOCK /* a node that leads again goes on with its old clock */
    :: d_step { !serving && flights == 0 -> barrier = 0; start_clock(); clock = former }
#endif
    :: atomic { change_leader() }

    :: d_step { tick(true) }
    :: d_step { tick(false) }
    od
}
