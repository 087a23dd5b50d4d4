/* The replica: one node's copy of the replicated state, kept by libraft, behind one façade.
 *
 * Everything above sees commands, results, reads and members; nothing above sees libraft. The
 * replica decides when an entry is closed and stamped, when a read is linearizable, whether a
 * membership change is safe now, and when it must stop for good. It never reads a clock by itself,
 * opens no socket and has no thread: the owner
 *
 *   - passes received bytes in (replica_receive) and carries sent ones away (callback `send`)
 *   - calls replica_turn at the end of every loop turn: after polling and again before it, since
 *     libraft's timers run between the two; a turn with nothing to do costs next to nothing
 *   - arms one timer for replica_next_timer_ns; libraft's tick comes by it too
 *
 * An accepted operation completes exactly once, never inside the accepting call. After `on_fatal`
 * the replica calls nothing of libraft any more, accepts nothing and completes what was pending
 * with STATUS_LEADERSHIP_LOST. */
#ifndef RAFT_REPLICA_REPLICA_H_
#define RAFT_REPLICA_REPLICA_H_

#include "fsm/base/histogram.h"
#include "fsm/base/list.h"
#include "fsm/fsm.h"
#include "fsm/role.h"

struct uv_loop_s;
struct batch_entry;
struct raft_io;
struct replica;

#define REPLICA_MEMBERS_MAX        64u
#define REPLICA_INITIAL_VOTERS_MAX 5u

/* No message that `send` is given is longer. */
#define REPLICA_MESSAGE_LEN_MAX (5u * 1024u * 1024u)

struct replica_member {
    uint64_t id;
    enum role role;
    uint64_t match_index; /* leader only: what the member has on disk; else 0 */
    bool link_up;
};

enum replica_state {
    REPLICA_STATE_EMPTY, /* the data directory belongs to no cluster yet */
    REPLICA_STATE_RUNNING,
    REPLICA_STATE_FAILED, /* fail-stop; see on_fatal */
    REPLICA_STATE_CLOSED, /* or closing */
};

/* What the state here is worth, by comparison with that of the other voters. */
enum replica_standing {
    REPLICA_STANDING_CONSISTENT,
    REPLICA_STANDING_SUSPECTED, /* voters differ, and nobody knows who is right */
    REPLICA_STANDING_WRONG,     /* the majority has another one */
};

/* What others need to know of it, cheap to ask at any time. */
struct replica_view {
    enum replica_state state;
    uint64_t node_id; /* 0 while empty */
    struct cluster_identity identity;
    enum role role; /* as far as this node knows */
    bool leader;    /* leads in `term` */
    bool serving;   /* leads, an entry of its own term is applied, and its state is sound: may
                     * propose and read */
    bool transferring;
    bool changing;      /* the members that are shown are not committed yet */
    bool bootstrapping; /* a cluster was founded here, and its birth is not applied yet */
    uint64_t term;
    uint64_t leader_id; /* a hint; 0: unknown */
    uint64_t commit_index;
    uint64_t applied_index;
    uint64_t last_index;
    uint64_t stored_index; /* the last that is on disk; a follower may have applied later ones */
    uint64_t last_term;    /* of the last entry that is on disk; 0: there is none */
    /* On a follower: the commit index in the last AppendEntries, and whether two election timeouts
     * have passed since that came. */
    uint64_t leader_commit_index;
    bool leader_silent;
    bool disk_full;      /* one of the next two */
    bool disk_low;       /* this node's own disk is full, or nearly */
    bool disk_slow;      /* this node's writes to its log take too long for it to lead */
    bool append_refused; /* this leader's last entry found too few voters with room for it */
    bool log_incomplete; /* it may lack acknowledged entries, so this node does not vote freely */
    uint64_t clock_lost_ms; /* cluster time given away to stalls in this term */
};

/* What is wrong without stopping the node; see replica_problem(). */
enum replica_problem {
    REPLICA_PROBLEM_SNAPSHOT_DAMAGED,  /* the one on this disk was, within the last hour */
    REPLICA_PROBLEM_SNAPSHOT_REJECTED, /* the leader sends a damaged one */
    REPLICA_PROBLEM_FOLLOWER_STRANDED, /* this leader can't bring a follower up to date */
    REPLICA_PROBLEM_SNAPSHOT_FAILING,  /* none can be stored; these three are the disk's */
    REPLICA_PROBLEM_DISK_RETRYING,     /* other work on the data directory keeps failing */
    REPLICA_PROBLEM_DISK_SLOW,         /* writes to the log are slow, or other work hangs */
};

struct replica_stats {
    uint64_t entries_appended; /* by this leader since start */
    uint64_t entries_applied;
    uint64_t commands_applied;
    uint64_t stamps; /* entries that carried no command */
    uint64_t read_rounds;
    uint64_t reads;
    uint64_t snapshots_taken;    /* and stored */
    uint64_t snapshots_damaged;  /* found so on this disk, or missing */
    uint64_t snapshots_rejected; /* received damaged */
    uint64_t snapshots_sent;
    uint64_t snapshots_installed;
    uint64_t elections; /* terms in which this node became leader */
    uint64_t messages_sent;
    uint64_t messages_received;
    uint64_t messages_refused;     /* malformed or from a stranger */
    uint64_t guard_has_workaround; /* times that a cure of the guard changed something */
    uint64_t batch_len_max;        /* commands in the largest entry */
    uint64_t disk_write_last_us;   /* duration of the last log write */
    uint64_t disk_write_max_us;
    struct histogram disk_writes;
    struct histogram commits; /* of this leader's entries: from appending one to its result */
};

struct replica_callbacks {
    void *ctx;

    /* Monotonic clock that counts suspend, in nanoseconds; read when an entry is closed. */
    uint64_t (*now_ns)(void *ctx);

    /* Carry these bytes to the peer's replica_receive; copy them before returning. False when the
     * peer is not reachable or its queue is full: then they are dropped, which is always allowed.
     * `bulk` bytes (snapshot chunks) may wait behind everything else. */
    bool (*send)(void *ctx, uint64_t peer_id, bool bulk, struct slice bytes);

    /* Role, term, leader hint, serving, membership or state changed. Ask replica_view. Called from
     * replica_turn only. */
    void (*on_view)(void *ctx);

    /* An entry of ours was applied (or, with `changes` NULL, a snapshot was installed and anything
     * may have changed). Do not call back into the replica from here but for views and reads of
     * the table. Not called for what is applied inside replica_open. */
    void (*on_applied)(void *ctx, uint64_t index, const struct changes *changes);

    /* Fail-stop: this node can't be sure of its disk or its state any more. Called once, possibly
     * from inside libraft: end the process or write it down, but don't call the replica. */
    void (*on_fatal)(void *ctx, enum status status, const char *detail);

    /* One line worth a person's eye; `level` 0 error, 1 warning, 2 info. */
    void (*on_log)(void *ctx, int level, const char *text);
};

/* What the data directory would hold beside log and identity, for a simulation. */
struct replica_backend_files {
    uint64_t watermark; /* the log is durable and committed up to here */
    bool incomplete;    /* the marks of raft/disk/disk.h */
    bool contradicted;
};

struct replica_config {
    /* Production: a directory and the uv loop. Simulation: `backend` (borrowed) instead. Neither:
     * a spare that stores nothing, and must be given no message. */
    const char *dir;
    struct uv_loop_s *loop;
    struct raft_io *backend;
    /* Simulation only, with `backend`: the identity that the directory would hold. */
    uint64_t backend_node_id;
    struct cluster_identity backend_identity;
    /* Likewise, for the disk watchdog: guard_watch(). NULL: that disk never hangs. */
    uint64_t (*backend_oldest_write)(void *ctx);
    void *backend_ctx;
    struct replica_backend_files *backend_files; /* borrowed, read and written; NULL: none */

    uint64_t seed;            /* of election timeouts */
    struct hash_key hash_key; /* fsm_set_hash_key(): random; simulations can do with zero */
    unsigned tick_ms;         /* 50 */
    unsigned election_ms;     /* 500 */
    /* 1, 3 or 5; 0: the default. What a cluster that is born here is designed for; afterwards the
     * table says how many (fsm_settings), also where another node was told something else. */
    unsigned voters_wanted;
    /* The least token floor, by the wall clock of now, of a birth that an earlier start left
     * undone; 0: the clock is of no use, and the floor that was kept must do. */
    uint64_t token_floor;
    /* A snapshot every so many entries; 0: the default, which a large table stretches up to
     * fourfold unless `snapshot_bytes` is set. */
    uint64_t snapshot_entries;
    /* Or bytes, whichever is first, but up to three times as many within 10 s of the last one; 0:
     * the default. */
    uint64_t snapshot_bytes;
    size_t snapshot_slice_len; /* bytes that are encoded in a millisecond; 0: the default */
    uint64_t reserve_len;      /* bytes kept free by a reserve file; 0: the default, 64 MiB */
    bool owns_process; /* there is no other replica in it, so the log gets memory of its own */
};

/* Open the data directory: lock it, read the identity, check every file before libraft sees it,
 * and, when the node belongs to a cluster, start. On failure a sentence in out_why (len >= 256):
 * STATUS_IN_USE ("in use by pid N"), STATUS_CORRUPT (file and offset), STATUS_INCOMPATIBLE (both
 * versions), STATUS_IO, STATUS_DISK_FULL. Files are as they were after each of these. What failed
 * behind all checks, as on a disk without any space, has handles in the loop already: then
 * *out_replica is a FAILED replica that can only be closed and destroyed, else NULL. */
NODISCARD enum status replica_open(const struct replica_config *config,
                                   const struct replica_callbacks *callbacks, char *out_why,
                                   struct replica **out_replica);

/* What locks the data directory, open until replica_close(); -1: there is none. Borrowed. */
int replica_lock_fd(const struct replica *replica);

/* Close in order: pending operations end, libraft closes, handles close, then `cb` once, possibly
 * before this returns. Allowed in a completion; it then begins when that has returned. Free with
 * replica_destroy afterwards. Of a replica that FAILED while it ran only its own memory could be
 * freed and is not: libraft's handles point there, and the directory stays locked until the process
 * ends. */
typedef void (*replica_close_cb)(void *ctx);
void replica_close(struct replica *replica, replica_close_cb cb, void *ctx);
void replica_destroy(struct replica *replica);

/* A cluster of one: draw the ids, write them, bootstrap, start, and propose the birth. Only while
 * EMPTY (else BUSY). `token_floor` is what the token counter is raised to, `voters_wanted` how many
 * voters the cluster is designed for, 0: as the configuration says; where one of the two breaks its
 * rule the answer is INVALID and nothing is written. `random` are 40 random bytes.
 *
 * OK: both are on disk with the identity, so that the cluster will be what was asked for whenever
 * this process ends, with a token floor of at least that; it is there once the view says `founding`
 * no more. IO: nothing was founded. UNKNOWN: the identity is there, and perhaps not after a power
 * cut; the next start founds the cluster if it finds it. That is a fail-stop, of which on_fatal
 * tells within this call. So it is when the identity is written and the start fails; the next start
 * then founds the cluster. */
NODISCARD enum status replica_init_cluster(struct replica *replica, uint64_t token_floor,
                                           uint64_t voters_wanted, const uint8_t random[40]);

struct replica_initial_voters {
    uint64_t ids[REPLICA_INITIAL_VOTERS_MAX]; /* rising */
    unsigned count;
};

/* The same for one of several nodes that found a cluster together, and are its first voters. Each
 * calls this with the same identity and founders; the cluster is born once a majority has. INVALID
 * also where `node_id` is none of them. */
NODISCARD enum status replica_found_together(struct replica *replica,
                                             const struct cluster_identity *identity,
                                             uint64_t node_id,
                                             const struct replica_initial_voters *initial_voters,
                                             uint64_t token_floor);

/* What that was called with, also before a restart. None on other nodes, and after a recovery. */
struct replica_initial_voters replica_initial_voters(const struct replica *replica);

/* Become a node of that cluster: write the identity with this new node id, start without a log.
 * Only while EMPTY. The leader then adds the node (replica_admit). UNKNOWN and a failing start
 * as above. */
NODISCARD enum status replica_join_cluster(struct replica *replica,
                                           const struct cluster_identity *identity,
                                           uint64_t node_id);

/* Go on under a higher generation of the same cluster, as a node that is to be admitted anew. Only
 * while RUNNING without a log: what a log holds belongs to the generation that it was written in
 * (else BUSY, and nothing is changed). IO: likewise. UNKNOWN: a fail-stop, of which on_fatal tells
 * within this call. */
NODISCARD enum status replica_follow_generation(struct replica *replica,
                                                const struct cluster_identity *identity);

/* Go on as another node. Only while RUNNING, and only a replica that stores nothing. */
void replica_change_id(struct replica *replica, uint64_t node_id);

void replica_view(const struct replica *replica, struct replica_view *out_view);

/* The view of the last on_view; before the first one, the present view. Who acts upon changes looks
 * at this: what replica_view() shows in the middle of a turn may be undone by its end, and then
 * nobody tells of it. */
void replica_view_reported(const struct replica *replica, struct replica_view *out_view);
void replica_stats(const struct replica *replica, struct replica_stats *out_stats);

/* A sentence with the values while that problem stands, else NULL. Valid until the next turn. */
const char *replica_problem(const struct replica *replica, enum replica_problem problem);

/* There is a leader, and nothing has been appended for a second: no lease lives, and nobody waits.
 * The leader's heartbeats are 250 ms apart then, not 50. */
bool replica_quiet(const struct replica *replica);

/* Members of the current configuration, at most REPLICA_MEMBERS_MAX; returns how many. */
unsigned replica_members(const struct replica *replica, struct replica_member *out_members);

/* Unless the state is SOUND (which it is at first) nothing is proposed, stamped, read, admitted or
 * promoted here, no snapshot of it is sent, and what was under way ends QUARANTINED or, if it may
 * have been done, LEADERSHIP_LOST. The log is kept all the same, and votes are given. With a WRONG
 * one this node stands for election only when nobody else has been elected for a while: there may
 * be committed entries that only it has left, and it can give them to the one that leadership is
 * then handed to (replica_transfer, the owner's business). Not from a callback of the replica. */
void replica_set_standing(struct replica *replica, enum replica_standing standing);

/* The table, for reads after a read point; NULL unless RUNNING. */
const struct fsm *replica_fsm(const struct replica *replica);

/* Begins a snapshot of the table as it is now, which the following turns complete. The replica must
 * be RUNNING; the copy may outlive it. */
struct table_copy;
struct table_copy *replica_copy_table(struct replica *replica);
/* The snapshot, valid as long as the copy; absent until it is complete. */
struct slice table_copy_bytes(const struct table_copy *copy);
/* Complete or not; NULL is ignored. */
void table_copy_destroy(struct table_copy *copy);

/* --- Time and transport */

/* At the end of every loop turn: closes the entry that collects this turn's commands when one may
 * go out, tells followers of commits, starts a read round when reads wait. */
void replica_turn(struct replica *replica, uint64_t now_ns);

/* When replica_turn wants to be called at the latest; UINT64_MAX: no wish. */
uint64_t replica_next_timer_ns(const struct replica *replica);

/* Bytes that the peer's `send` gave; the peer's id has been authenticated by the transport. */
void replica_receive(struct replica *replica, uint64_t peer_id, struct slice bytes,
                     uint64_t now_ns);

/* The link to the peer came up or speaks again, broke, or has been silent for 300 ms (fail over at
 * once when it was the leader's). */
void replica_link_up(struct replica *replica, uint64_t peer_id);
void replica_link_down(struct replica *replica, uint64_t peer_id, uint64_t now_ns);
void replica_link_silent(struct replica *replica, uint64_t peer_id, uint64_t now_ns);

/* --- Commands */

struct replica_proposal;

/* OK with the encoded struct result (valid during the call), or why not: the status' class tells
 * whether it may have been done. */
typedef void (*replica_proposal_cb)(struct replica_proposal *proposal, enum status status,
                                    struct slice result);

/* Embedded by the caller, who keeps it alive until the completion. */
struct replica_proposal {
    struct list link;          /* the replica's, as the next three */
    struct batch_entry *entry; /* that it is in; NULL: in none */
    size_t command_len;
    uint32_t format; /* that its command needs */
    replica_proposal_cb cb;
    void *ctx;
    /* By the clock of `now_ns`; UINT64_MAX: none. A command that still waits for its entry to be
     * closed at this time is never submitted. */
    uint64_t deadline_ns;
};

/* Propose one encoded command (command_encode; already validated), copied. Refused, without a
 * completion: NOT_LEADER, NOT_SERVING, QUARANTINED, OVERLOADED, TOO_LARGE (no entry can hold it),
 * CLOSING. It completes with OK; DEADLINE, DISK_FULL, NOT_LEADER, QUARANTINED or CLOSING if it was
 * never submitted; or LEADERSHIP_LOST. */
NODISCARD enum status replica_propose(struct replica *replica, struct slice command,
                                      struct replica_proposal *proposal);

/* Take back an accepted proposal that has not completed yet. True when it was not submitted: it is
 * gone and never completes. False when it is under way: it completes as if nothing was asked. */
bool replica_proposal_cancel(struct replica *replica, struct replica_proposal *proposal);

/* --- Reads */

/* What a linearizable read is true of: the table once `index` is applied, at this clock. */
struct read_point {
    uint64_t index;
    uint64_t clock_ms;
};

struct replica_read;
typedef void (*replica_read_cb)(struct replica_read *read, enum status status,
                                struct read_point point);

struct replica_read {
    struct list link;
    replica_read_cb cb;
    void *ctx;
    struct read_point point;
};

/* A read point of a confirmation round that starts after this call (leader only; refused with
 * NOT_LEADER, NOT_SERVING, CLOSING, QUARANTINED). Completes once this node has applied the
 * index: OK, or NOT_LEADER / NO_QUORUM (reads change nothing, so none of these is MAYBE). */
NODISCARD enum status replica_read_start(struct replica *replica, struct replica_read *read);

/* Complete once this node has applied `point.index` (set by the caller in the read): the follower's
 * half of a read whose point the leader gave. */
NODISCARD enum status replica_read_wait(struct replica *replica, struct replica_read *read);

/* Forget a pending read: no completion any more. */
void replica_read_cancel(struct replica *replica, struct replica_read *read);

/* --- Membership; leader only. One change at a time, on quiet ground (change_rules.h). */

typedef void (*replica_change_cb)(void *ctx, enum status status);

/* Add a node as spare; OK at once for one that is a member already. BUSY while a change runs. */
NODISCARD enum status replica_admit(struct replica *replica, uint64_t node_id, replica_change_cb cb,
                                    void *ctx);

/* Give another member another role, or take it out with NONE. From spare to voter and back it goes
 * by way of standby. BUSY while the ground is not quiet enough for this change: ask again. INVALID
 * for who leads, for a stranger, for a role that the member has, and for any role of an ephemeral
 * node. */
NODISCARD enum status replica_assign(struct replica *replica, uint64_t node_id, enum role role,
                                     replica_change_cb cb, void *ctx);

/* Hand leadership to a voter that is up to date; 0: to the best of those that are there, INVALID if
 * there is none. The completion says OK when another leader is known. */
NODISCARD enum status replica_transfer(struct replica *replica, uint64_t node_id,
                                       replica_change_cb cb, void *ctx);

#endif
