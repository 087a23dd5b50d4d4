/* Elections, changes of members, snapshots, reads and a damaged log, as raft/ and libraft 0.22.1 do
 * them. The comments name the C functions; those in camel case are libraft's.
 *
 * Each node is a process. A step is one event, such as a received message, followed by settle(),
 * which stores, sends, commits and checks the rules. The voters are not derived from the log: like
 * libraft, a node keeps `members` and `fallback` beside it.
 *
 * In these ways the model allows more than the code, so replay a counterexample before you believe
 * it:
 *
 *   - A voter may campaign at any moment. That stands for timers, pre-votes and transfers.
 *   - What was sent may arrive at any later time, again, or never. Entries arrive one by one (L2).
 *   - The leader counts an entry as soon as a disk has it. Others learn of a commit at any time.
 *   - The leader may make any change, without the quorum that change_rules_may_assign waits for.
 *   - A spare is a standby that happens to receive nothing.
 *   - Damage may cut a log below its watermark. A non-voter reports the least that it can know to
 *     be committed, and no standby's report arrives unless STANDBYS_REPORT is set.
 *
 * In these it allows less, and relies on the unit tests and the simulator:
 *
 *   - A write is stored at once, or is lost with all later ones in the node's next crash.
 *   - The guard's record of the log's configurations is right, and so is a follower's commit index.
 *   - There is one snapshot, and no entry stays behind it.
 *   - No node joins, and a sole voter sends nothing before guard_lead has given it a new term.
 *   - A read is a rule about each state. The rounds and tickets of read_index.h are left out.
 *   - One log is damaged, once, and never beside a snapshot. The cut removes no promotion unless
 *     CUTS_PROMOTIONS is set. A report arrives at once or never, unless LATE_REPORTS is set.
 *   - No node is recovered, and no disk is rolled back.
 *
 * The searches that hold with a damaged log start from three voters, and keep at least two. If a
 * third voter is added around a crash, the model loses an entry (the search promotion-missed).
 *
 * "Rule 1" to "rule 3" are the departures from Raft in docs/design.md. */
#include "rules.pml"

hidden byte ONE_LEADER;      /* No term has two leaders. */
hidden byte NOT_REPLACED;    /* No two entries are committed at one index. */
hidden byte NOT_LOST;        /* A disk has each committed entry, and so does every later leader. */
hidden byte LAST_VOTERS;     /* A node's members are those of the last configuration in its log. */
hidden byte SNAPSHOT_VOTERS; /* A snapshot's are those of the last one that it covers. */
hidden byte FRESH_READ;      /* No majority can confirm a read of a leader that is out of date. */
hidden byte UNREACHED;       /* The situation of WITNESS never arises. */

/* --- bounds. Sets of nodes have a bit for each, so 12 is nodes 2 and 3. */

#ifndef NODES
#define NODES 3 /* 2 to 5 */
#endif
#ifndef VOTERS
#define VOTERS 3 /* at the start; the other nodes are standbys */
#endif
#ifndef TERMS
#define TERMS 3 /* 2 to 4 */
#endif
#ifndef LOG
#define LOG 2 /* entries in a log, at most 4 */
#endif
#ifndef CRASHES
#define CRASHES 1
#endif
#ifndef CHANGES
#define CHANGES 2
#endif
#ifndef LEAN
#define LEAN 0 /* 1: a plain entry is only ever the first of its term */
#endif
#ifndef SNAPSHOT
#define SNAPSHOT 0 /* 1: one node may take one snapshot, which others may install */
#endif
#ifndef LEAVER
#define LEAVER NODES /* the node that may be removed; by default none */
#endif
#ifndef FEWEST
#define FEWEST 1 /* no change leaves fewer voters */
#endif
#ifndef MOVERS
#define MOVERS 31 /* the nodes that may be promoted and demoted */
#endif
#ifndef RUNNERS
#define RUNNERS 31 /* the nodes that may campaign */
#endif
#ifndef CRASHERS
#define CRASHERS 31 /* the nodes that may crash */
#endif
#ifndef DAMAGE
#define DAMAGE 0 /* the nodes of which one may restart with the end of its log cut off */
#endif
#ifndef WITNESS
#define WITNESS 0
#endif

/* --- sets of nodes. A configuration is the set of its voters, and has GONE once LEAVER is out. */

#define one(n)        (1 << (n))
#define has(set, n)   (((set) >> (n)) & 1)
#define size(set)     (has(set, 0) + has(set, 1) + has(set, 2) + has(set, 3) + has(set, 4))
#define GONE          one(NODES)
#define voters(set)   ((set) & (GONE - 1))
#define most(set, of) (2 * size(voters((set) & (of))) > size(voters(of)))
#define FIRST_MEMBERS (one(VOTERS) - 1)

/* --- logs. A log is one number, with WIDTH bits for each entry from index 1 on. An entry is a term
 * and a configuration, which is 0 in a plain entry. A log keeps what its snapshot covers, but only
 * for the rules and for comparing logs. */

#define SET_BITS (NODES + (LEAVER < NODES))
#define WIDTH    (SET_BITS + 2 + (TERMS > 3))
#if WIDTH * LOG > 30
#error "a log of this length does not fit into a number"
#endif

#define at(l, i)         (((l) >> (WIDTH * ((i) - 1))) & (one(WIDTH) - 1))
#define term_at(l, i)    (at(l, i) >> SET_BITS)
#define members_at(l, i) (at(l, i) & (one(SET_BITS) - 1))
#define upto(l, i)       ((l) & (one(WIDTH * (i)) - 1))
#define agree(a, b, i)   (upto((a) ^ (b), i) == 0)
#define beyond(l, i)     ((l) >> (WIDTH * (i)) != 0)
#define length(l)        (beyond(l, 0) + beyond(l, 1) + beyond(l, 2) + beyond(l, 3))

/* The better log has the higher rank. */
#define rank(l) ((l) == 0 -> 0 : 8 * term_at(l, length(l)) + length(l))

/* --- state */

#define FOLLOWER  0
#define CANDIDATE 1
#define LEADER    2

#define LOG_STUCK  1 /* no further entry reaches the disk before the crash */
#define TERM_STUCK 2 /* nor does a term or a vote */

typedef Node {
    unsigned log : 30;
    unsigned role : 2;
    unsigned disk_log : 30;
    unsigned stuck : 2;
    unsigned term : 3;
    unsigned disk_term : 3;
    unsigned vote : 3; /* the node plus 1; 0: none */
    unsigned disk_vote : 3;
    unsigned members : 6;  /* libraft's `configuration` */
    unsigned fallback : 6; /* `configuration_committed` */
    unsigned open : 3;     /* `configuration_uncommitted_index` */
    unsigned commit : 3;   /* of a leader: the last entry of its term that is committed */
    unsigned has_snapshot : 1;
    byte match[NODES] /* of a leader: the last entry of its term that each node has stored */
}
Node node[NODES];

byte snapshot_index; /* 0: none has been taken */
byte snapshot_members;

#if DAMAGE
/* The log audit of the damaged node. */
bool damaged;
byte incomplete;  /* that node as a set, while its log is marked */
byte ends[NODES]; /* the rank that each node has reported, plus 1; 0: none */
byte in_round;    /* who has reported in the current round */
byte refill_term, refill_index;
byte commit_at_change[TERMS * LOG]; /* the leader's commit index when it appended each change */
#define change_slot(term, index) (((term) - 1) * LOG + (index) - 1)
#ifdef LATE_REPORTS
byte lowest[NODES]; /* the lowest rank that each node can have reported, plus 1 */
#endif
#endif

/* The network. */
#define BALLOTS      (NODES * (TERMS - 1))
#define ballot(c, t) ((c) * (TERMS - 1) + (t) - 2)
byte named[BALLOTS];   /* the rank of the log that the request of candidate c in term t names */
byte asked[BALLOTS];   /* who may still get the request */
byte granted[BALLOTS]; /* who has sent a vote */
int sent[TERMS];       /* [t - 1]: the log that the leader of term t has sent */
byte offered;          /* the terms whose leader has sent the snapshot */
#if WITNESS
byte special[BALLOTS]; /* the votes that WITNESS is about */
#endif

/* History, for the rules and the bounds. */
byte leader[TERMS]; /* [t - 1]: the node plus 1 */
int committed;
byte committed_in[LOG]; /* [i - 1]: the lowest term in which entry i was committed */
byte started, crashes, changes;

/* The current step, its other node or index, and its term. All are 0 between steps. */
#define CAMPAIGN 1
#define VOTE     2
#define INSTALL  3
byte step, c, t;

hidden int i, j, k, set, found, found_at; /* each is used within one d_step */

#define me         node[_pid]
#define pending(n) (node[n].term != node[n].disk_term || node[n].vote != node[n].disk_vote)
#define written(n) agree(node[n].log, node[n].disk_log, length(node[n].log))

/* A follower that loses its term sends nothing more before its crash, so its steps leave no trace.
 * FULL adds them nevertheless, the crashes and notices that `cares` leaves out, and messages that
 * only raise a node's term. */
#ifdef FULL
#define hears    true
#define may_lose true
#else
#define hears    (!pending(_pid))
#define may_lose (me.role != FOLLOWER)
#endif

/* --- helpers */

inline become(new_role) {
    me.role = new_role;
    me.commit = 0;
    for (i : 0 .. NODES - 1) { me.match[i] = 0 }
}

inline follow() { /* recvBumpCurrentTerm */
    if
    :: t > me.term -> me.term = t; me.vote = 0
    :: else
    fi;
    become(FOLLOWER)
}

inline append(entry) { me.log = me.log | ((entry) << (WIDTH * length(me.log))) }

/* Sets `found` to the last configuration among the entries `first` to `last`, and `found_at` to its
 * index. Without one, they are `base` and 0. */
inline search_log(base, first, last) {
    found = base;
    found_at = 0;
    for (i : first .. last) {
        if
        :: members_at(me.log, i) != 0 -> found = members_at(me.log, i); found_at = i
        :: else
        fi
    }
}

/* The guard's configuration_at. The node knows its snapshot, and the entries after it. */
inline configuration_at(index) {
    if
    :: me.has_snapshot -> search_log(snapshot_members, snapshot_index + 1, index)
    :: else -> search_log(FIRST_MEMBERS, 1, index)
    fi
}

inline note_commit(n, index) {
    for (k : 1 .. index) {
        if
        :: k > length(committed) ->
            committed = upto(node[n].log, k);
            committed_in[k - 1] = node[n].term;
            printf("    entry %d is committed by node %d\n", k, n)
        :: else ->
            require(NOT_REPLACED, at(committed, k) == at(node[n].log, k));
            if
            :: node[n].term < committed_in[k - 1] -> committed_in[k - 1] = node[n].term
            :: else
            fi
        fi
    }
}

inline claim_term() {
    require(ONE_LEADER, leader[me.term - 1] == 0);
    leader[me.term - 1] = _pid + 1
}

/* --- the log audit */

#ifdef STANDBYS_REPORT
#define is_asked(n) (n < NODES && n != _pid)
#else
#define is_asked(n) (n < NODES && n != _pid && has(me.members, n))
#endif

/* audit_may_elect, for a candidate whose log has the rank r. */
#if DAMAGE && !defined(NO_AUDIT)
#define objects(n, r) (is_asked(n) && (!has(in_round, n) || ends[n % NODES] > (r) + 1))
#define may_elect(r)  (!has(incomplete, _pid) || \
    !(objects(0, r) || objects(1, r) || objects(2, r) || objects(3, r) || objects(4, r)))
#else
#define may_elect(r) true
#endif

#if DAMAGE
/* audit_reported_index. Sets `found` to the rank that node n reports, plus 1. A demoted node reports
 * at least what was committed before its demotion, whether or not it has restarted since. */
inline report_of(n) {
    found = 0; /* the configuration before the last one */
    found_at = 0;
    for (k : 1 .. LOG) {
        if
        :: members_at(node[n].log, k) != 0 -> found = found_at; found_at = k
        :: else
        fi
    }
    if
    :: has(node[n].members, n) -> found = LOG
#if defined(NO_DEMOTED_REPORT)
    :: !has(node[n].members, n) -> found = 0
#elif !defined(NO_RESTART_RULE) /* it trusts its commit index, which a restart has lowered */
    :: !has(node[n].members, n) && found_at != 0 &&
       has((found == 0 -> FIRST_MEMBERS : members_at(node[n].log, found)), n) ->
        found = commit_at_change[change_slot(term_at(node[n].log, found_at), found_at)]
#endif
    :: else
    fi;
    set = upto(node[n].log, found);
    found = rank(set) + 1
}

#define may_hear_report(n) (has(incomplete, _pid) && is_asked(n))

inline note_end() { /* audit_note_end and audit_begin_round, for the report in `found` */
    printf("node %d hears that node %d has rank %d\n", _pid, c, found - 1);
#ifndef NO_ROUNDS
    in_round = (has(me.members, c) && (ends[c] == 0 || found < ends[c]) -> 0 : in_round);
#endif
    in_round = in_round | one(c);
    ends[c] = found
}

/* audit_refilled, for entry j of node n. */
#ifdef NO_REFILL_INDEX
#define covers_refill(n, j) true
#else
#define covers_refill(n, j) (node[n].term != refill_term || j >= refill_index)
#endif
#define is_refilled(n, j) (!pending(n) && term_at(committed, j) == node[n].term && \
    agree(node[n].disk_log, committed, j) && covers_refill(n, j))

inline audit_turn(n) { /* log_audit_turn */
    set = node[n].role == LEADER;
    for (j : 1 .. length(committed)) { set = set || is_refilled(n, j) }
    if
    :: set ->
        printf("    node %d has a complete log again\n", n);
        incomplete = 0;
        in_round = 0;
        refill_term = 0;
        refill_index = 0
    :: else
    fi;
    for (j : 0 .. NODES - 1) {
#ifdef LATE_REPORTS
        report_of(j);
        lowest[j] = (lowest[j] == 0 || found < lowest[j] -> found : lowest[j]);
        lowest[j] = (incomplete == 0 || j == n -> 0 : lowest[j]);
#endif
        ends[j] = (incomplete == 0 -> 0 : ends[j])
    }
}
#endif

/* --- elections */

/* timeoutFollower. A leader may resign first, and any node may have heard of a later term. */
#define may_campaign(t) (t <= TERMS && t > me.term && has(me.members & RUNNERS, _pid) && \
    written(_pid))

inline campaign() {
    step = CAMPAIGN;
#ifdef NO_NEW_TERM
    t = (voters(me.members) == one(_pid) -> me.term : t);
#endif
    me.term = t;
    me.vote = _pid + 1;
    if
    :: voters(me.members) == one(_pid) -> /* convertToLeader and guard_lead */
        printf("node %d leads alone in term %d\n", _pid, t);
        become(LEADER);
        note_commit(_pid, length(me.log))
    :: else ->
        /* Rule 1, campaign_sends_early: the request leaves before the term is stored. A node that
         * crashes can so ask twice in one term, with different logs. The better one counts. */
        printf("node %d asks voters %d for term %d\n", _pid, voters(me.members), t);
        become(CANDIDATE);
        j = ballot(_pid, t);
        k = rank(me.log);
        named[j] = (k > named[j] -> k : named[j]);
        asked[j] = asked[j] | (voters(me.members) & ~one(_pid) & ~granted[j])
    fi
}

/* Rule 2: guard_has_left_alone. */
#if defined(NO_SOLE_VOTER)
#define waives(c) (!has(me.members, _pid) && has(me.members, c) && me.open != 0)
#elif defined(NO_OPEN_DEMOTION)
#define waives(c) (voters(me.members) == one(c))
#else
#define waives(c) (voters(me.members) == one(c) && me.open != 0)
#endif

/* Whether a node with this term and vote can still vote in term t. forget() relies on it too. */
#ifdef NO_SINGLE_VOTE
#define has_vote_left(term, vote, t) (t >= term)
#else
#define has_vote_left(term, vote, t) (t > term || (t == term && vote == 0))
#endif

/* electionVote. Rule 3, guard_receive_vote: this node's own role does not matter. It need not
 * repeat a vote, since its first answer may arrive at any time. */
#define may_vote(c, t) (c < NODES && t <= TERMS && has(asked[ballot(c, t)], _pid) && hears && \
    has_vote_left(me.term, me.vote, t) && \
    (named[ballot(c, t)] >= rank(me.log) || waives(c)) && may_elect(named[ballot(c, t)]))

inline give_vote() {
    step = VOTE;
    printf("node %d votes for node %d in term %d\n", _pid, c, t);
#if WITNESS == 2
    special[ballot(c, t)] = special[ballot(c, t)] | ((named[ballot(c, t)] < rank(me.log)) << _pid);
#elif WITNESS == 3
    special[ballot(c, t)] = special[ballot(c, t)] | (one(_pid) & ~me.members);
#endif
    follow();
    me.vote = c + 1 /* store_and_send() answers, once this is stored */
}

/* has_votes_to_count and electionTally. */
#ifdef NO_STORED_VOTE
#define counts true
#else
#define counts (!pending(_pid))
#endif
#define my_votes (granted[ballot(_pid, me.term)] | one(_pid))
#define may_win  (me.role == CANDIDATE && counts && most(my_votes, me.members) && \
    may_elect(rank(me.log)))

inline win() {
    printf("node %d wins term %d among voters %d\n", _pid, me.term, voters(me.members));
#if WITNESS
    require(UNREACHED, most(my_votes & ~special[ballot(_pid, me.term)], me.members));
#endif
    become(LEADER);
    claim_term()
}

/* Marks the votes that this node has got for its later campaigns. */
inline mark_votes(witness) {
#if WITNESS
    for (i : 2 .. TERMS) {
        if
        :: WITNESS == witness -> special[ballot(_pid, i)] = granted[ballot(_pid, i)]
        :: else
        fi
    }
#endif
    skip
}

/* --- the leader's entries */

#define has_room   (me.role == LEADER && !beyond(me.log, LOG - 1))
#define may_append (has_room && (!LEAN || rank(me.log) < 8 * me.term))

/* replica_serving. The first leader has committed in its term before the model begins. */
#ifdef NO_OWN_COMMIT
#define serves       true
#define caught_up(n) true
#else
#define serves       (me.commit != 0 || me.term == 1)
#define caught_up(n) (me.match[n] != 0 || me.term == 1)
#endif

/* may_change and membershipCanChangeConfiguration. */
#ifdef NO_SINGLE_CHANGE
#define is_settled true
#else
#define is_settled (me.commit >= me.open)
#endif
#define may_change(n) (n < NODES && n != _pid && changes < CHANGES && has_room && serves && \
    is_settled && !(n == LEAVER && (me.members & GONE)) && \
    (!has(me.members, n) || size(voters(me.members)) > FEWEST))

/* replica_assign. Before a promotion, may_become and libraft's catch-up wait for the node. */
#define may_assign(n) (may_change(n) && has(MOVERS, n) && \
    (has(me.members, n) || (caught_up(n) && agree(node[n].disk_log, me.log, me.open))))

/* ClientSubmit. The removal of a standby is the model's one change that keeps the voters. */
inline change(next) {
    changes++;
    me.fallback = me.members;
    me.members = next;
    append(me.term << SET_BITS | me.members);
    me.open = length(me.log);
#if DAMAGE
    commit_at_change[change_slot(me.term, me.open)] = me.commit;
#endif
    printf("node %d appends members %d at %d\n", _pid, me.members, me.open)
}

/* --- a follower's entries */

#define may_follow(t) (t <= TERMS && t >= me.term && leader[t - 1] != _pid + 1 && hears)
#define may_receive(t) (may_follow(t) && !agree(me.log, sent[t - 1], length(sent[t - 1])))

/* A leader sends nothing to a node that it has removed, so that node goes on as a member. */
#define excludes_me(members) (_pid == LEAVER && ((members) & GONE))

inline take_entry() {
    printf("node %d takes entry %d from the leader of term %d\n", _pid, k, t);
    if
    :: beyond(me.log, k - 1) -> mark_votes(4)
    :: else
    fi;
    me.log = upto(sent[t - 1], k);
    if
    :: me.open >= k -> /* membershipRollback */
        me.members = me.fallback;
        me.open = 0;
        printf("    and returns to members %d\n", me.members);
        require(UNREACHED, WITNESS != 5 || me.members == FIRST_MEMBERS)
    :: else
    fi;
    if
    :: members_at(me.log, k) != 0 ->
        /* membershipUncommittedChange overwrites `open`. If the previous change was still open,
         * replicationApplyConfigurationChange then ignores it, and `fallback` stays as it was. */
        me.members = members_at(me.log, k);
        me.open = k;
#ifndef NO_ROLLBACK
        configuration_at(me.open - 1); /* guard_correct_rollback */
        me.fallback = found
#endif
    :: else
    fi
}

/* replicationAppend, for the first entry in which the logs differ. */
inline receive() {
    follow();
    k = 1;
    do
    :: agree(me.log, sent[t - 1], k) -> k++
    :: else -> break
    od;
    if
    :: excludes_me(members_at(sent[t - 1], k))
    :: else -> take_entry()
    fi
}

/* With the workarounds, only rule 2 depends on whether a change is known to be committed. */
#if defined(NO_ROLLBACK) || defined(NO_BETWEEN) || defined(FULL)
#define cares true
#else
#define cares (size(voters(me.members)) == 1 && !has(me.members, _pid))
#endif
#define may_learn (me.open != 0 && cares && agree(me.log, committed, me.open))

inline learn() { /* replicationApplyConfigurationChange */
    printf("node %d learns that members %d are committed\n", _pid, me.members);
    me.fallback = me.members;
    me.open = 0
}

/* --- the snapshot */

#define may_snapshot(index) (SNAPSHOT && index <= LOG && snapshot_index == 0 && me.stuck == 0 && \
    beyond(committed, index - 1) && agree(me.log, committed, index))

inline take_snapshot(index) { /* legacyTakeSnapshot */
    if
    :: me.open != 0 && me.open <= index -> learn()
    :: else
    fi;
#ifdef NO_BETWEEN
    snapshot_members = me.fallback;
#else
    configuration_at(index); /* guard_correct_snapshot */
    snapshot_members = found;
#endif
    snapshot_index = index;
    me.has_snapshot = 1;
    printf("node %d takes a snapshot at %d with members %d\n", _pid, index, snapshot_members);
    search_log(FIRST_MEMBERS, 1, index);
    require(SNAPSHOT_VOTERS, snapshot_members == found)
}

/* While it stores a snapshot, a node grants no vote and acknowledges nothing. So one that is lost
 * leaves no trace. */
#define may_install(t) (SNAPSHOT && may_follow(t) && has(offered, t) && me.stuck == 0 && \
    !agree(me.log, committed, snapshot_index) && !excludes_me(snapshot_members))

inline install() { /* replicationInstallSnapshot and RestoreSnapshot */
    step = INSTALL;
    printf("node %d installs the snapshot from the leader of term %d\n", _pid, t);
    require(UNREACHED, WITNESS != 6 || me.open == 0);
    follow();
    me.log = upto(committed, snapshot_index);
    me.has_snapshot = 1;
    me.members = snapshot_members;
    me.fallback = snapshot_members;
    me.open = 0
}

/* --- the disk */

/* The log is cut on disk before the entries that replace its end are written. */
#define may_cut (me.stuck == LOG_STUCK && !agree(me.log, me.disk_log, length(me.disk_log)))

/* A crash that loses no write matters only if the restart can give libraft other configurations. */
#define may_fail  (crashes < CRASHES && has(CRASHERS, _pid))
#define may_crash (me.stuck != 0 || (may_fail && changes > 0 && (cares || me.has_snapshot)))

inline restart() { /* RestoreSnapshot and RestoreEntries */
    printf("node %d crashes and restarts in term %d with %d entries\n", _pid, me.disk_term,
           length(me.disk_log));
    crashes = crashes + (me.stuck == 0);
    me.stuck = 0;
    me.term = me.disk_term;
    me.vote = me.disk_vote;
    me.log = me.disk_log;
    become(FOLLOWER);
    configuration_at(LOG);
    me.members = found;
    me.open = found_at;
    configuration_at(me.open - 1);
    me.fallback = found;
    mark_votes(1)
}

#if DAMAGE
/* The configuration as of entry i of this node's disk, and whether that entry promotes a node. */
#define config_upto(i) (i > 2 && members_at(me.disk_log, 3) != 0 -> members_at(me.disk_log, 3) : \
    (i > 1 && members_at(me.disk_log, 2) != 0 -> members_at(me.disk_log, 2) : \
    (i > 0 && members_at(me.disk_log, 1) != 0 -> members_at(me.disk_log, 1) : FIRST_MEMBERS)))
#ifdef CUTS_PROMOTIONS
#define promotes(i) false
#else
#define promotes(i) (i <= LOG && voters(members_at(me.disk_log, i) & ~config_upto(i - 1)) != 0)
#endif
#define may_keep(n) (!damaged && has(DAMAGE, _pid) && n < length(me.disk_log) && \
    !(n < 1 && promotes(1)) && !(n < 2 && promotes(2)) && !(n < 3 && promotes(3)) && !promotes(4))

/* raft/fsck cuts the log to c entries, and log_audit_start finds the mark. The leader's next message
 * starts at what it counts for this node. A former leader's messages end with the restart. */
inline damage() {
    printf("the log of node %d is cut to %d entries\n", _pid, c);
    damaged = true;
    incomplete = one(_pid);
    refill_term = me.disk_term;
    refill_index = LOG + 1;
    for (i : 0 .. NODES - 1) {
        if
        :: i != _pid && node[i].role == LEADER && node[i].term == refill_term ->
            refill_index = node[i].match[_pid]
        :: else
        fi
    }
    me.disk_log = upto(me.disk_log, c);
    me.stuck = LOG_STUCK; /* so that restart() counts no crash */
    restart()
}

#define may_regress(n) (n < NODES && has(incomplete, n) && me.role == LEADER && \
    me.match[n % NODES] > length(node[n % NODES].disk_log))

inline regress() { /* guard_note_regression and log_audit_on_regression */
    printf("node %d sees that the log of node %d went back\n", _pid, c);
    me.match[c] = 0;
    refill_term = me.term;
    refill_index = me.commit
}
#endif

/* --- what follows each step */

inline store_and_send() {
    if
    :: me.stuck != TERM_STUCK -> me.disk_term = me.term; me.disk_vote = me.vote
    :: else
    fi;
    if
    :: me.stuck == 0 -> me.disk_log = me.log
    :: else
    fi;
    if
    :: pending(_pid) /* send_bytes holds all messages */
    :: !pending(_pid) && me.role == LEADER ->
        if
        :: step == CAMPAIGN -> claim_term() /* a sole voter */
        :: else
        fi;
        sent[me.term - 1] = me.log; /* also the entries that its disk lacks */
        offered = offered | (me.has_snapshot << me.term)
    :: !pending(_pid) && step == VOTE ->
        granted[ballot(c, t)] = granted[ballot(c, t)] | one(_pid);
        asked[ballot(c, t)] = asked[ballot(c, t)] & ~one(_pid)
    :: else
    fi
}

#ifdef NO_OWN_TERM
#define is_counted(n, j) true
#else
#define is_counted(n, j) (term_at(node[n].log, j) == node[n].term)
#endif

inline acknowledge_and_commit(n) { /* followerPersistEntriesDone and replicationQuorum */
    for (j : 1 .. length(node[n].log)) {
        if
        :: is_counted(n, j) ->
            if
            :: me.term == node[n].term && !pending(_pid) && j > node[n].match[_pid] &&
               agree(me.disk_log, node[n].log, j) -> node[n].match[_pid] = j
            :: else
            fi;
            set = 0;
            for (k : 0 .. NODES - 1) { set = set | ((node[n].match[k] >= j) << k) }
            if
            :: j > node[n].commit && most(set, node[n].members) ->
                node[n].commit = j;
                note_commit(n, j)
            :: else
            fi
        :: else
        fi
    }
}

#ifdef NO_READ_BARRIER
#define gives_reads(n) (node[n].role == LEADER)
#else /* read_refusal */
#define gives_reads(n) (node[n].role == LEADER && (node[n].commit != 0 || node[n].term == 1))
#endif
#ifdef NO_READ_VOTERS /* the request of a standby confirms too */
#define confirms(set, n) (2 * size(set) > size(voters(node[n].members)))
#else
#define confirms(set, n) most(set, node[n].members)
#endif

/* read_index.h. A leader is out of date once a later term has a leader, or more is committed than it
 * knows. A node can still confirm its term, unless it has stored a later one. */
inline check_reads(n) {
    set = 0;
    for (j : 0 .. NODES - 1) { set = set | ((node[j].disk_term <= node[n].term) << j) }
    k = length(committed) > node[n].commit;
    for (j : node[n].term + 1 .. TERMS) { k = k || leader[j - 1] != 0 }
    require(FRESH_READ, !k || !confirms(set, n))
}

inline check_rules() {
    for (k : 1 .. length(committed)) {
        set = 0;
        for (i : 0 .. NODES - 1) {
            require(NOT_LOST, node[i].role != LEADER || node[i].term < committed_in[k - 1] ||
                                  agree(node[i].log, committed, k));
            set = set | agree(node[i].disk_log, committed, k)
        }
        require(NOT_LOST, set != 0)
    }
#ifndef HARM_ONLY /* goes on from wrong voters, to show what they do */
    search_log(FIRST_MEMBERS, 1, LOG);
    require(LAST_VOTERS, me.members == found);
    for (i : 0 .. NODES - 1) {
        if
        :: gives_reads(i) -> check_reads(i)
        :: else
        fi
    }
#endif
}

/* Equal states should look equal, so what can have no further effect is set to 0. */
inline forget() {
    for (j : 1 .. TERMS) {
        set = 0; /* who may still be in term j */
        k = 0;   /* who may still give a vote in it */
        for (i : 0 .. NODES - 1) {
            set = set | ((node[i].disk_term <= j) << i);
            k = k | (has_vote_left(node[i].disk_term, node[i].disk_vote, j) << i)
        }
        for (i : 0 .. NODES - 1) {
            if
            :: j == 1
            :: j > 1 && node[i].disk_term >= j &&
               !(node[i].role == CANDIDATE && node[i].term == j) ->
                named[ballot(i, j)] = 0;
                asked[ballot(i, j)] = 0;
                granted[ballot(i, j)] = 0
            :: else ->
                asked[ballot(i, j)] = asked[ballot(i, j)] & k;
                named[ballot(i, j)] = (asked[ballot(i, j)] == 0 -> 0 : named[ballot(i, j)])
            fi
        }
        if
        :: set == 0 ->
            sent[j - 1] = 0;
            leader[j - 1] = 0;
            for (i : 0 .. LOG - 1) {
                committed_in[i] = (committed_in[i] <= j + 1 -> 0 : committed_in[i])
            }
        :: leader[j - 1] != 0 && set == one(leader[j - 1] - 1) -> sent[j - 1] = 0
        :: else
        fi;
        offered = offered & ~((sent[j - 1] == 0) << j)
    }
}

inline settle() {
    store_and_send();
    for (i : 0 .. NODES - 1) {
        if
        :: node[i].role == LEADER -> acknowledge_and_commit(i)
        :: else
        fi
    }
#if DAMAGE
    for (i : 0 .. NODES - 1) {
        if
        :: has(incomplete, i) -> audit_turn(i)
        :: else
        fi
    }
#endif
    check_rules();
    forget();
    step = 0;
    c = 0;
    t = 0
}

/* --- the nodes */

#define some_term(may) if :: may(1) -> t = 1 :: may(2) -> t = 2 :: may(3) -> t = 3 \
    :: may(4) -> t = 4 fi
#define some_number(may) if :: may(0) -> c = 0 :: may(1) -> c = 1 :: may(2) -> c = 2 \
    :: may(3) -> c = 3 :: may(4) -> c = 4 fi
#define request_of(n) :: may_vote(n, 2) -> c = n; t = 2 :: may_vote(n, 3) -> c = n; t = 3 \
    :: may_vote(n, 4) -> c = n; t = 4
#define may_hear_of(t)   (t <= TERMS && t > me.term)
#define may_cover(index) (index > 0 && may_snapshot(index))

active [NODES] proctype server() {
    d_step { /* Node 0 leads term 1, and all logs are equal and committed. */
        me.term = 1;
        me.disk_term = 1;
        me.members = FIRST_MEMBERS;
        me.fallback = FIRST_MEMBERS;
        me.role = (_pid == 0 -> LEADER : FOLLOWER);
        leader[0] = 1;
        started++
    }
    started == NODES;
end:
    do
    :: atomic {
        if
        :: some_term(may_campaign); d_step { campaign(); skip }
        :: if request_of(0) request_of(1) request_of(2) request_of(3) request_of(4) fi;
           d_step { give_vote() }
        :: d_step { may_win -> win() }
        :: d_step {
            may_append ->
            append(me.term << SET_BITS);
            printf("node %d appends an entry\n", _pid)
           }
        :: some_number(may_assign); d_step { change(me.members ^ one(c)) }
        :: d_step { may_change(LEAVER) -> change(me.members & ~one(LEAVER) | GONE) }
        :: some_term(may_receive); d_step { receive(); skip }
        :: d_step { may_learn -> learn() }
#ifdef FULL
        :: some_term(may_hear_of); d_step { follow(); skip }
#endif
#if SNAPSHOT
        :: some_number(may_cover); d_step { take_snapshot(c) }
        :: some_term(may_install); d_step { install() }
#endif
        :: d_step { may_cut -> me.disk_log = upto(me.disk_log, length(me.disk_log) - 1) }
        :: d_step { may_crash -> restart(); skip }
#if DAMAGE
        :: some_number(may_keep); d_step { damage(); skip }
        :: some_number(may_regress); d_step { regress() }
        :: some_number(may_hear_report); d_step { report_of(c); note_end() }
#endif
#ifdef LATE_REPORTS
        :: some_number(may_hear_report); d_step { found = lowest[c]; note_end() }
#endif
        fi;
        if /* The disk stores what this step has changed, or nothing more until the crash. */
        :: true
        :: d_step {
            step != INSTALL && me.stuck == 0 && may_fail && me.log != me.disk_log ->
            printf("    its disk stores no more entries\n");
            crashes++;
            me.stuck = LOG_STUCK
           }
        :: d_step {
            step != INSTALL && (me.stuck == LOG_STUCK || (me.stuck == 0 && may_fail)) &&
                pending(_pid) && may_lose ->
            printf("    its disk stores nothing more\n");
            crashes = crashes + (me.stuck == 0);
            me.stuck = TERM_STUCK
           }
        fi;
        d_step { settle() }
       }
    od
}
