/* Checks that automatic bootstrap (--bootstrap-expect) never makes two clusters that both grant,
 * while answers are lost or outdated, nodes crash, and disks are lost.
 *
 * node/cluster/formation/README.md describes the protocol. The comments here name the C functions,
 * and bootstrap.searches lists the searches and what each shows.
 *
 * Each process is one address of --join. In the C, a node collects the answers of a round one by
 * one, and acts some time later. An answer that is still true by then might as well have been
 * given then. So here a node asks and acts in one step, and only an answer that becomes outdated is
 * received earlier: at the last moment before its sender changes. That allows the same outcomes
 * with far fewer states.
 *
 * Raft is not modelled. A cluster counts as granting as soon as it could have elected a leader, and
 * from then on permanently. That covers every later change of its voters, such as the replacement
 * of an emptied node.
 *
 * ONE_CLUSTER holds only while a cluster that has granted keeps a listed member. The model omits
 * differing --join lists, restores and the check for a rival cluster. */
#include "rules.pml"

hidden byte ONE_CLUSTER;   /* At most one cluster ever grants. */
hidden byte ONE_AT_A_TIME; /* No two listed nodes are in different clusters at the same time. */
hidden byte ENTERS_ONCE;   /* No id enters a cluster twice, which would forget its votes and log. */
hidden byte UNREACHED;     /* A witness violates this to show that its situation occurs. */

/* --- bounds and assumptions */

#ifndef NODES
#define NODES 3 /* 1, 3 or 5 */
#endif
#ifndef LOSSES
#define LOSSES 1 /* how often a node loses its disk or its id; NODES + LOSSES is at most 8 */
#endif
#ifndef SLOW
#define SLOW NODES /* how many nodes may hold outdated answers at the same time */
#endif
#ifndef EXTREME_IDS
#define EXTREME_IDS 0 /* 1: a new id is lower or higher than all others, and never between them */
#endif

/* LOSE says which disks may be lost.
 *
 * MINORITY      Most listed nodes are intact at all times. A node that has lost its disk is intact
 *               again once it has started or joined, so each disk may be lost in turn.
 * ALL_BUT_LAST  Any disk but that of the last listed member of a cluster that has granted.
 * ANY           Any disk. */
#define MINORITY     1
#define ALL_BUT_LAST 2
#define ANY          3
#ifndef LOSE
#define LOSE MINORITY
#endif

#ifndef RETURNS
#define RETURNS 0 /* 1: the disk that was lost last may come back to its address, once */
#endif
#ifndef UNLISTED
/* 1: a cluster that grants has voters or standbys outside --join, which reach every emptied node in
 * time and never remove it. */
#define UNLISTED 0
#endif

/* A search ends at its first violation, so it can switch one rule off to get to another. */
#ifndef CHECK_ONE_CLUSTER
#define CHECK_ONE_CLUSTER 1
#endif
#ifndef CHECK_ONE_AT_A_TIME
#define CHECK_ONE_AT_A_TIME 1
#endif
#ifndef WITNESS
#define WITNESS 0
#endif
#define witness(n, situation) require(UNREACHED, WITNESS != n || !(situation))

/* --- sets and records */

#define IDS         (NODES + LOSSES)
#define one(n)      (1 << (n))
#define has(set, n) (((set) >> (n)) & 1)
#define size4(set)  (has(set, 0) + has(set, 1) + has(set, 2) + has(set, 3))
#define size(set)   (size4(set) + size4((set) >> 4))

/* A bootstrap record is one number, which also stands for its cluster. Its low byte is the set of
 * the initial voters' ids, and its high byte distinguishes records for the same ids. 0 is none. */
#define voters(record) ((record) & 255)

/* --- state */

#define EMPTY   0 /* in no cluster, with or without a record */
#define STARTED 1 /* a member that knows the initial voters, since it is one */
#define JOINED  2 /* a member that does not know them */

#define WAIT   0 /* enum bootstrap_action */
#define DRAFT  1
#define ACCEPT 2
#define START  3
#define RESUME 4
#define JOIN   5

typedef Node {
    /* On the disk. An id reaches the disk with the node's first record. */
    byte id;
    byte state;
    short record; /* the file `charter` of an empty node, or the cluster of a member */

    /* The round: what bootstrap_next() needs of the WAITING answers so far, and its result. */
    byte asked;    /* the other addresses that have answered */
    byte ids;      /* their ids */
    byte agreeing; /* how many of them have this node's record */
    byte drafter;  /* the lowest of their ids, if it is lower than this node's, plus 1 */
    short subject; /* the record of that drafter; once there is a plan, the record to act on */
    byte plan;

    /* History, for the rules and the assumptions. */
    byte met;     /* the ids that have been in this node's cluster at the same time as itself */
    bool entered; /* this id has been in a cluster */
    bool damaged; /* this address has lost a disk, and has not been in a cluster since */

    short late;  /* NO_HANG_UP only: a member's answer to an earlier round, still on its way */
    short older; /* NO_SYNC only: the record that a crash brings back */
}
Node node[NODES];

/* Ids are numbered as they appear, and `rank` is their order by value. A round sees all ids but
 * LOSSES at most, so an id with more than LOSSES below it never drafts. Those all rank as HIGH. */
#define HIGH      (LOSSES + 1)
#define capped(r) ((r) < HIGH -> (r) : HIGH)
byte rank[IDS];

byte booted, losses;
short granting; /* the cluster that granted last; 0: none has */

byte lost_at, lost_id, lost_state; /* RETURNS only: the disk that may come back */
short lost_record;
bool returned;

bool fell_back;  /* NO_SYNC only: a crash has undone a write, which happens once */
short abandoned; /* WITNESS 9 only: the cluster of the member that lost its disk last */

byte choice, asker, favourite; /* what was chosen for the current step; 0 between steps */
hidden int i, j, found; /* each is used within one d_step */

#define me node[_pid]

/* Counts the nodes of which test(n) is true. */
#if NODES == 1
#define how_many(test) (test(0))
#elif NODES == 3
#define how_many(test) (test(0) + test(1) + test(2))
#else
#define how_many(test) (test(0) + test(1) + test(2) + test(3) + test(4))
#endif

#define is_member(n)  (node[n].state != EMPTY)
#define in_round(n)   (node[n].asked != 0 || node[n].plan != WAIT)
#define is_damaged(n) (node[n].damaged)
#define is_granter(n) (is_member(n) && node[n].record == granting)
#define is_joined(n)  (node[n].state == JOINED)

/* --- the rules */

/* A member can win an election once it has met most of the initial voters. They need not all be
 * alive at the same moment, since a vote still counts after the voter has lost its disk. */
inline check_clusters() {
    for (i : 0 .. NODES - 1) {
        for (j : 0 .. NODES - 1) {
            if
            :: is_member(i) && is_member(j) && node[i].record == node[j].record ->
                node[i].met = node[i].met | (one(node[j].id) & voters(node[i].record))
            :: is_member(i) && is_member(j) && node[i].record != node[j].record ->
                require(ONE_AT_A_TIME, !CHECK_ONE_AT_A_TIME)
            :: else
            fi
        }
        if
        :: 2 * size(node[i].met) > size(voters(node[i].record)) && node[i].record != granting ->
            printf("    cluster %d grants\n", node[i].record);
            require(ONE_CLUSTER, granting == 0 || !CHECK_ONE_CLUSTER);
            granting = node[i].record
        :: else
        fi
    }
    for (i : 0 .. NODES - 1) { /* Forgetting what no longer matters saves states. */
        node[i].met = (is_granter(i) -> 0 : node[i].met)
    }
}

/* --- asking. In this section, node `a` asks and node `n` answers. */

inline end_round(a, action, its_record) {
    node[a].plan = action;
    node[a].subject = its_record;
    node[a].asked = 0;
    node[a].ids = 0;
    node[a].agreeing = 0;
    node[a].drafter = 0
}

/* A member asks no more (on_round), and never again answers WAITING (formation_on_inquiry). */
#ifdef NO_PERMANENCE
#define is_waiting(n) (node[n].state != JOINED)
#else
#define is_waiting(n) (node[n].state == EMPTY)
#endif

#define may_ask(a, n) (a != n && is_waiting(a) && node[a].plan == WAIT && !has(node[a].asked, n))
#define names(n, a)   has(voters(node[n].record), node[a].id)

/* next_bootstrap_step: the lowest id drafts. Without that, each round may pick any node. */
#ifdef NO_LOWEST
#define is_lowest(a, n) (n == favourite)
#else
#define lowest_so_far(a) (node[a].drafter == 0 -> node[a].id : node[a].drafter - 1)
#define is_lowest(a, n)  (rank[node[n].id] < rank[lowest_so_far(a)])
#endif

/* formation_on_inquiry: an empty node shows its record only to the nodes that it names. */
inline receive_waiting(a, n) {
    found = (names(n, a) -> node[n].record : 0);
    node[a].asked = node[a].asked | one(n);
    node[a].ids = node[a].ids | one(node[n].id);
    node[a].agreeing = node[a].agreeing + (found != 0 && found == node[a].record);
    if
    :: is_lowest(a, n) -> node[a].drafter = node[n].id + 1; node[a].subject = found
    :: else
    fi
}

/* report_as_member: a member sends its record to an initial voter. It admits any other node if it
 * knows a leader, which may be long gone. A member that does neither blocks the round just as
 * silence does, so such rounds are left out. */
#define offers_record(n, a) (node[n].state == STARTED && names(n, a))
#define invites(n, a)       (!is_waiting(n) && (offers_record(n, a) || is_granter(n)))
#define invites_me(n)       invites(n, _pid)

/* follow_members: one such answer decides the round. The C chooses among several, but the others
 * may always be lost, so here any of them may decide. */
inline receive_invitation(a, n) {
    end_round(a, (offers_record(n, a) -> RESUME : JOIN), node[n].record)
}

#define is_other_in_round(n) (n != _pid && in_round(n))

/* This node is about to change. Any of the others may have asked it just before. */
inline give_last_answers() {
    for (asker : 0 .. NODES - 1) {
        if
        :: true
        :: may_ask(asker, _pid) && (is_waiting(_pid) || invites(_pid, asker)) &&
           (in_round(asker) || how_many(is_other_in_round) < SLOW) ->
            d_step {
                printf("node %d asks node %d, and keeps the answer\n", asker, _pid);
                if
                :: is_waiting(_pid) -> receive_waiting(asker, _pid)
#ifdef NO_HANG_UP /* on_timer closes a round's connections, so no answer reaches a later round */
                :: !is_waiting(_pid) && offers_record(_pid, asker) -> node[asker].late = me.record
#endif
                :: else -> receive_invitation(asker, _pid)
                fi
            }
        fi
    }
    asker = 0
}

/* --- deciding */

/* bootstrap_next: every address must have answered WAITING. */
#ifdef NO_ALL_ANSWERS
#define has_answers  (2 * (size(me.asked) + 1) > NODES)
#define is_silent(n) (n == choice)
#else
#define has_answers  (size(me.asked) + 1 == NODES)
#define is_silent(n) false
#endif

/* next_bootstrap_step: a node starts only if all have stored its record. */
#ifdef NO_UNANIMITY
#define all_agree (2 * (me.agreeing + 1) > NODES)
#else
#define all_agree (me.agreeing == size(me.asked))
#endif

/* names_all: a record counts only if it names exactly the nodes that have answered. */
#define round_ids         (me.ids | one(me.id))
#define names_all(record) (voters(record) == round_ids)
#ifdef NO_NAMES_ALL
#define is_acceptable(record) (record != 0)
#else
#define is_acceptable(record) names_all(record)
#endif

/* `keeps_record` is true if this node already has the record that the round calls for. */
#define follows_drafter (me.drafter != 0 && is_acceptable(me.subject))
#define keeps_record \
    (me.drafter == 0 -> names_all(me.record) : follows_drafter && me.subject == me.record)

inline ask_the_rest_and_decide() { /* next_bootstrap_step */
    for (i : 0 .. NODES - 1) {
        if
        :: may_ask(_pid, i) && is_waiting(i) && !is_silent(i) -> receive_waiting(_pid, i)
        :: else
        fi
    }
    if
    :: has_answers && me.drafter == 0 && !keeps_record -> end_round(_pid, DRAFT, round_ids)
    :: has_answers && follows_drafter && !keeps_record -> end_round(_pid, ACCEPT, me.subject)
    :: has_answers && keeps_record && all_agree -> end_round(_pid, START, me.record)
    :: else -> end_round(_pid, WAIT, 0)
    fi
}

/* --- acting. Each step takes effect with one write, so a crash comes before it or after it. */

/* why_bootstrap_waits: an emptied node that its old cluster claims may only resume or join. */
#ifdef NO_CLAIMS
#define is_claimed false
#else
#define is_claimed (UNLISTED && granting != 0 && me.damaged)
#endif
#define may_act (me.plan != WAIT && (me.plan >= RESUME || !is_claimed))

/* bootstrap_store_draft draws a random cluster id. Here it is the first that nothing refers to. */
#define refers(n) (node[n].record == found || (n != _pid && node[n].subject == found) || \
                   node[n].late == found || node[n].older == found)
inline draw_cluster_id() {
    found = me.subject;
    do
    :: how_many(refers) > 0 || granting == found || lost_record == found -> found = found + 256
    :: else -> break
    od;
    me.subject = found
}

#define has_subject(n) (is_member(n) && node[n].record == me.subject)

inline witness_plan() {
    witness(1, me.plan == START);
    witness(2, me.plan == DRAFT && me.record != 0); /* in place of an older record */
    witness(3, me.plan == ACCEPT && me.record != 0); /* likewise */
    witness(4, me.plan == RESUME && me.record != me.subject); /* after accepting a later record */
    witness(5, me.plan == RESUME && how_many(has_subject) == 0); /* a cluster without members */
    witness(6, me.plan == DRAFT && how_many(is_granter) > 0); /* beside a cluster that grants */
    witness(7, me.plan == JOIN && has(voters(me.subject), me.id)); /* as an initial voter */
    witness(8, me.plan == JOIN && how_many(is_joined) == NODES - 1) /* no initial voter is left */
}

inline take_step() {
    witness_plan();
    if
    :: me.plan == DRAFT ->
        draw_cluster_id();
        printf("node %d drafts record %d\n", _pid, me.subject);
#ifdef NO_ACCEPTANCE /* The drafter starts without a further round. */
        printf("    and starts it\n");
        me.plan = START
#endif
    :: me.plan == ACCEPT -> printf("node %d accepts record %d\n", _pid, me.subject)
    :: me.plan == START -> printf("node %d starts cluster %d\n", _pid, me.subject)
    :: me.plan == RESUME -> printf("node %d resumes cluster %d\n", _pid, me.subject)
    :: me.plan == JOIN -> printf("node %d joins cluster %d\n", _pid, me.subject)
    fi;
#ifdef NO_SYNC /* atomic_file_replace syncs a record before the node reports it. */
    me.older = (me.plan <= ACCEPT && !fell_back -> me.record : 0);
#endif
#ifdef NO_PERMANENCE /* That breaks ENTERS_ONCE by design, so the search looks further. */
    me.entered = false;
#endif
    me.record = me.subject;
    me.met = 0;
    if
    :: me.plan <= ACCEPT -> me.state = EMPTY /* bootstrap_store_accept */
    :: else -> /* bootstrap_store_start, bootstrap_store_join */
        require(ENTERS_ONCE, !me.entered);
        me.state = (me.plan == JOIN -> JOINED : STARTED);
        me.entered = true;
        me.damaged = false;
        me.late = 0
    fi;
    end_round(_pid, WAIT, 0);
    check_clusters();
    /* One record was started, and another one grants. */
    witness(9, granting != 0 && abandoned != 0 && granting != abandoned)
}

/* --- lost disks */

#if LOSE == MINORITY
#define is_bearable (2 * (how_many(is_damaged) + !me.damaged) < NODES)
#elif LOSE == ALL_BUT_LAST
#define is_bearable (!is_granter(_pid) || how_many(is_granter) > 1)
#else
#define is_bearable true
#endif

/* A node that restarts without a record takes a new id too (bootstrap_store_open). It had stored
 * nothing, so no assumption forbids that. */
#define may_lose (losses < LOSSES && (me.record == 0 || is_bearable))

inline replace_disk(new_id, new_state, new_record) {
    me.damaged = me.damaged || (me.record != 0 && (LOSE == MINORITY || UNLISTED));
    me.entered = (new_id == me.id -> me.entered : new_state != EMPTY);
    me.id = new_id;
    me.state = new_state;
    me.record = new_record;
    me.met = 0;
    me.late = 0;
    me.older = 0;
    end_round(_pid, WAIT, 0)
}

/* The new id is random, so `choice` may give it any rank. */
#define top_rank capped(NODES + losses)
inline lose_disk() {
    choice = (EXTREME_IDS -> choice * top_rank : choice);
    printf("node %d loses its disk\n", _pid);
#if RETURNS
    lost_at = _pid;
    lost_id = me.id;
    lost_state = me.state;
    lost_record = me.record;
#endif
    abandoned = (WITNESS == 9 && is_member(_pid) -> me.record : 0);
    for (i : 0 .. NODES + losses - 1) { rank[i] = capped(rank[i] + (rank[i] >= choice)) }
    rank[NODES + losses] = choice;
#ifdef NO_NEW_ID
    replace_disk(me.id, EMPTY, 0);
#else
    replace_disk(NODES + losses, EMPTY, 0);
#endif
    losses++
}

#define may_return (lost_record != 0 && lost_at == _pid && !returned && is_bearable)

inline take_back_disk() { /* RETURNS only */
    printf("node %d gets its old disk back\n", _pid);
    returned = true;
    replace_disk(lost_id, lost_state, lost_record);
    check_clusters();
    skip /* Spin does not let a loop end a d_step. */
}

inline fall_back() { /* NO_SYNC only */
    printf("node %d crashes and is back at record %d\n", _pid, me.older);
    me.record = me.older;
    for (i : 0 .. NODES - 1) { node[i].older = 0 }
    fell_back = true;
    end_round(_pid, WAIT, 0)
}

/* --- the nodes */

active [NODES] proctype listed() {
    d_step { me.id = _pid; rank[_pid] = capped(_pid); booted++ }
    booted == NODES;
    do
    :: atomic {
#ifdef NO_LOWEST
        select(favourite : 0 .. NODES - 1);
#endif
        if
        :: is_waiting(_pid) -> /* on_round */
            if
            :: me.plan != WAIT /* An outdated answer of a member has decided the round. */
            :: me.plan == WAIT && how_many(invites_me) > 0 ->
                select(choice : 0 .. NODES - 1);
                if
                :: invites_me(choice) -> d_step { receive_invitation(_pid, choice) }
                :: else
                fi
            :: me.plan == WAIT ->
#ifdef NO_ALL_ANSWERS
                select(choice : 0 .. NODES - 1);
                skip; /* Spin cannot jump from a select into a d_step. */
#endif
                d_step { ask_the_rest_and_decide(); skip }
            :: me.late != 0 -> end_round(_pid, RESUME, me.late)
            fi;
            if
            :: may_act -> give_last_answers(); d_step { take_step() }
            :: else -> d_step { end_round(_pid, WAIT, 0) }
            fi
        /* The round times out, its write fails, or the node crashes and restarts with its disk. */
        :: d_step { in_round(_pid) -> end_round(_pid, WAIT, 0) }
        :: may_lose ->
            select(choice : 0 .. (EXTREME_IDS -> 1 : top_rank));
            give_last_answers(); d_step { lose_disk() }
#if RETURNS
        :: may_return -> give_last_answers(); d_step { take_back_disk() }
#endif
#ifdef NO_SYNC
        :: me.older != 0 -> give_last_answers(); d_step { fall_back() }
#endif
        fi;
        choice = 0;
        favourite = 0
       }
    od
}
