/* All the leases that one keeper holds: which to renew now, the results, and the events to report
 * to the application. held_lease.h tracks the deadline of a single lease.
 *
 * A lease is renewed each third of its TTL, on a schedule that no answer delays, and soon again
 * after a failure. Leases that are due soon join the batch, so that thousands of leases cost a few
 * round trips per period. If the cluster has lost a lease whose deadline here has not passed, the
 * lease is re-established at once, with its metadata and identity. Past its deadline a lease is
 * still renewed but never re-established, because the application no longer relies on it, whether
 * notified or not.
 *
 * Every request about a lease names the token that was granted, so that a late request cannot
 * revive a released lease, and two processes with one owner name cannot both hold it. The answer
 * STALE (the key has another token) is not a loss if one of our own acquires may have drawn that
 * token.
 *
 * A key gets a new *epoch* when an acquire of it begins and when it ends. A verdict (the report of
 * a loss) carries the epoch that it saw. If the key has another by now, this process has tried to
 * acquire it since, and the verdict is obsolete. If that acquire failed, the loss is reported
 * again.
 *
 *   acquired ──► held, renewed ──► lost ──► dropped, or acquired again
 *                  └──► released
 *
 * Does no I/O: the caller passes in the time (CLOCK_BOOTTIME, ns). One thread at a time. */
#ifndef CLIENT_LEASE_LEASE_SET_H_
#define CLIENT_LEASE_LEASE_SET_H_

#include "client/lease/held_lease.h"
#include "fsm/base/buf.h"
#include "fsm/base/heap.h"
#include "fsm/base/list.h"
#include "fsm/base/tree.h"

#define LEASE_SET_BATCH_MAX     KEYS_MAX
#define LEASE_SET_BATCH_LEN_MAX (4u << 20) /* bytes of keys and metadata in one call */

/* A lease joins a renewal batch early if it is due within TTL / LEASE_SET_EARLY_PARTS. */
#define LEASE_SET_EARLY_PARTS  12u
#define LEASE_SET_RETRY_NS_MAX 1000000000ull

/* How far this process has got in reserving a key for a teardown. */
enum entry_mark {
    ENTRY_MARK_NONE,
    ENTRY_MARK_ASKED,    /* the application is being asked if the key is idle; acquires wait */
    ENTRY_MARK_RESERVED, /* the key is reserved; this process's acquires are refused */
    ENTRY_MARK_CLAIMED,  /* the cluster holds our teardown marker; releases are refused too */
};

/* The leases with one namespace and TTL, which can be renewed in one call. */
struct renew_group {
    struct tree_node node; /* in lease_set.groups */
    struct heap_node turn; /* in lease_set.turns */
    struct buf id;         /* the key in lease_set.groups: TTL and namespace */
    uint64_t ttl_ms;
    struct heap due; /* the group's entries, ordered by due_ns; never empty */
};

struct lease_set_entry {
    /* Each heap node is next to its sort key, so that a step in a large heap misses the cache once,
     * not twice. */
    struct heap_node end; /* in lease_set.ends */
    uint64_t end_ns;      /* the lease's local deadline; UINT64_MAX if it is not held */
    struct heap_node due; /* in group->due */
    uint64_t due_ns;      /* when the next renewal is due */

    struct tree_node node;     /* in lease_set.all */
    struct list news;          /* in lease_set.news */
    struct list late;          /* in lease_set.late */
    struct renew_group *group; /* the lease's renewal group; NULL if it was never granted */
    struct held_lease lease;
    struct buf id;   /* the namespace and the key, each terminated by NUL */
    struct slice ns; /* `ns` and `key` point into `id` */
    struct slice key;
    /* The lease's metadata. It and `identity` are sent again to re-establish a lease that the
     * cluster has lost. */
    struct buf meta;
    struct buf identity;
    /* The latest log position at which we learned, during an acquire, that the key was not ours. A
     * grant from before that position is verified at once by a renewal. */
    struct position suspected_at;
    /* The latest log position at which we learned, during an acquire, that the key was granted to
     * our owner name. That grant may be another process's. */
    struct position regranted;
    /* The token of the newest grant, which set `meta` and `identity`. */
    uint64_t granted;
    uint64_t named;           /* the largest token, of any owner, that an answer has named */
    struct position named_at; /* the log position of the last answer that named that token */
    uint64_t open_ttl_ms;     /* the smallest TTL among the unresolved writes */
    uint64_t slot_ns;         /* the time on the renewal schedule that was last served */
    /* When to renew ahead of schedule, as after a failure; 0: no need. */
    uint64_t retry_ns;
    uint64_t epoch;
    uint64_t token; /* the token to send in renewals and releases */
    /* Nonzero while a write that ended UNKNOWN may have drawn a new token: the number of writes
     * sent by then. A definite answer to a later write resets it to 0. */
    uint64_t unsettled;
    uint64_t renewal; /* the write number of the renewal in flight; 0: none */
    /* The token of a lease that the cluster gave us after we had stopped relying on it, and that
     * must be released; 0 if there is none. */
    uint64_t leftover;
    bool restoring;    /* the renewal in flight re-establishes the lease */
    bool lapsed;       /* the cluster has lost the lease; the next renewal re-establishes it */
    unsigned acquires; /* the number of acquires of this key in flight */
    /* True while the lease is being released or dropped. It may then be neither acquired nor
     * renewed. */
    bool closed;
    enum entry_mark mark;
};

struct lease_set {
    struct tree all;    /* all entries, by namespace and key */
    struct heap ends;   /* all entries, ordered by their deadline (end_ns) */
    struct list news;   /* entries with an event to report, oldest first */
    struct list late;   /* entries whose `leftover` lease is waiting to be released */
    struct tree groups; /* the renewal groups, by TTL and namespace */
    struct heap turns;  /* the groups, by the due_ns of their first lease */
    uint64_t epoch;     /* the last epoch that was given to an entry */
};

void lease_set_init(struct lease_set *lease_set);

/* Frees all entries. No acquire or renewal may be in flight. */
void lease_set_deinit(struct lease_set *lease_set);

struct lease_set_entry *lease_set_find(const struct lease_set *lease_set, struct slice ns,
                                       struct slice key);

/* Returns true if the lease is held at `now_ns` and is not being released or dropped. */
bool lease_set_believes(const struct lease_set_entry *entry, uint64_t now_ns);

/* --- Acquiring. Each lease_set_acquire() is ended by one lease_set_acquired() or
 * lease_set_not_acquired(), with the number that it returned. The entry stays valid until then. */

enum lease_set_admission {
    LEASE_SET_ADMISSION_FREE, /* an acquire of the key may begin */
    LEASE_SET_ADMISSION_WAIT, /* wait until a release, drop or idle check of the key ends */
    LEASE_SET_ADMISSION_RESERVED,
};

enum lease_set_admission lease_set_admission(const struct lease_set *lease_set, struct slice ns,
                                             struct slice key);

struct lease_set_request {
    struct slice ns;
    struct slice key;
    uint64_t sent_ns;
    uint64_t ttl_ms;
};

struct lease_set_entry *lease_set_acquire(struct lease_set *lease_set,
                                          const struct lease_set_request *request,
                                          uint64_t *out_number);

/* The metadata and identity that an acquire sent. A slice with a NULL base leaves the stored value
 * unchanged. */
struct lease_set_attached {
    struct slice meta;
    struct slice identity;
};

/* Ends an acquire with the node's answer. `attached` is NULL if the acquire sent no metadata or
 * identity. */
void lease_set_acquired(struct lease_set *lease_set, struct lease_set_entry *entry,
                        const struct held_lease_answer *answer,
                        const struct lease_set_attached *attached, uint64_t now_ns);
void lease_set_not_acquired(struct lease_set *lease_set, struct lease_set_entry *entry,
                            uint64_t number, bool unknown, uint64_t now_ns);

/* --- Releasing. lease_release.h decides which releases concern the lease. */

/* Returns true if a release of the key must wait: an acquire or re-establishment is in flight and
 * could reach the node after the release, or the entry is already closed. */
bool lease_set_busy(const struct lease_set *lease_set, struct slice ns, struct slice key);

/* Call before sending a release. The entry is `closed`, and the lease counts as not held, until
 * lease_set_released(). */
struct lease_set_entry *lease_set_release(struct lease_set *lease_set, struct slice ns,
                                          struct slice key);

/* Ends a release. `refused` means that nothing was released, as when the key had another token; the
 * entry then keeps its lease. */
void lease_set_released(struct lease_set *lease_set, struct lease_set_entry *entry, bool refused);

/* --- Reserving for a teardown, whether the key is ours or not. The cluster sees one owner in a
 * process that both acquires and tears down, so only this module can keep the two apart.
 *
 *    NONE ──► ASKED ──► RESERVED ──► CLAIMED ──► NONE
 *               └─ not idle ─┴─ no marker ────────►
 */

/* Begins a reservation: marks the key ASKED, so that acquires wait while the caller checks whether
 * it is idle. The entry stays valid until lease_set_unreserve(). Returns NULL if the key is being
 * acquired or is already marked. */
struct lease_set_entry *lease_set_ask_idle(struct lease_set *lease_set, struct slice ns,
                                           struct slice key);
void lease_set_reserve(struct lease_set *lease_set, struct lease_set_entry *entry);
void lease_set_unreserve(struct lease_set *lease_set, struct lease_set_entry *entry);

/* Ends the claim of a teardown marker for a reserved key, whose entry the caller had closed with
 * lease_set_release(). If the marker was granted, the entry becomes CLAIMED. Otherwise the answer
 * updates the lease as an acquire's would. answer->number is ignored. */
void lease_set_claimed(struct lease_set *lease_set, struct lease_set_entry *entry,
                       const struct held_lease_answer *answer, uint64_t now_ns);

/* Returns true if this process holds a teardown marker on the key through a reservation. */
bool lease_set_is_claimed(const struct lease_set *lease_set, struct slice ns, struct slice key);

/* --- Renewing. */

/* The leases for one renewal call. They share a namespace and TTL, and are either all renewed or
 * all re-established. The caller sets `entries` and `joins`, and zeroes the rest. */
struct lease_set_batch {
    /* The caller's array for the batch's entries, with room for all that are added (at most
     * LEASE_SET_BATCH_MAX). */
    struct lease_set_entry **entries;
    /* True if the batch is sent together with another one. It may then consist only of leases that
     * are nearly due. */
    bool joins;
    unsigned count;
    size_t len; /* bytes of keys and metadata in the batch */
    uint64_t ttl_ms;
    bool reestablish;
};

/* Adds to the batch up to `more_max` leases that are due or nearly due, and returns how many; 0
 * means that the batch is complete. The set may change between two calls. The caller ends each
 * added lease's renewal once, with lease_set_renewed() or lease_set_not_renewed(). */
unsigned lease_set_due(struct lease_set *lease_set, uint64_t now_ns, unsigned more_max,
                       struct lease_set_batch *batch);

/* Ends a renewal with the node's answer. answer->number must equal entry->renewal. */
void lease_set_renewed(struct lease_set *lease_set, struct lease_set_entry *entry,
                       const struct held_lease_answer *answer, uint64_t now_ns);
void lease_set_not_renewed(struct lease_set *lease_set, struct lease_set_entry *entry, bool unknown,
                           uint64_t now_ns);

/* Reports that the key was not ours at log position `position`. Unless our own information is
 * newer, a held lease is renewed at once to find out whether it is lost. */
void lease_set_suspect(struct lease_set *lease_set, struct slice ns, struct slice key,
                       struct position position, uint64_t now_ns);

/* Makes every held lease due for renewal now, because a loss may have gone unnoticed. */
void lease_set_suspect_all(struct lease_set *lease_set, uint64_t now_ns);

/* A report that another owner was granted the key at log position `position`. */
struct lease_set_loss {
    struct slice ns;
    struct slice key;
    struct slice owner; /* the new holder; `token` is its token */
    uint64_t token;
    struct position position;
};

/* Marks a held lease permanently lost because the key was granted under a larger token. No request
 * is needed, since tokens only grow. If a write of ours may have drawn a still later token, acts
 * like lease_set_suspect() instead. */
void lease_set_taken(struct lease_set *lease_set, const struct lease_set_loss *loss,
                     uint64_t now_ns);

/* Reports that the key was granted to our owner name at `position`. Unless one of our own acquires
 * explains that, another process uses the same name, and the lease is renewed at once to check
 * it. */
void lease_set_regranted(struct lease_set *lease_set, struct slice ns, struct slice key,
                         struct position position, uint64_t now_ns);

/* Returns when the next renewal is due, or UINT64_MAX if none is scheduled. */
uint64_t lease_set_due_ns(const struct lease_set *lease_set);

/* --- Releasing leftovers: leases that the cluster gave us after this process had stopped relying
 * on them. Unreleased, such a lease would block other owners for its whole TTL. */

/* Picks up to `entries_max` entries of one namespace, and returns how many. The caller releases
 * each under its token `leftover`, and acquires of those keys wait meanwhile. It then calls
 * lease_set_late_ended() once for each, even on failure: an unreleased lease expires by itself. */
unsigned lease_set_late(struct lease_set *lease_set, struct lease_set_entry **out_entry,
                        unsigned entries_max);
void lease_set_late_ended(struct lease_set *lease_set, struct lease_set_entry *entry);

/* --- Reporting events. */

struct lease_set_event {
    struct lease_set_entry *entry; /* borrowed until the next call */
    enum held_lease_state state;
    uint64_t token;
    uint64_t present_token; /* for a final loss: the key's later token, if known; else 0 */
    uint64_t epoch;
    bool is_final;
};

/* Takes the next event to report to the application. Returns false if there is none. */
bool lease_set_news(struct lease_set *lease_set, uint64_t now_ns,
                    struct lease_set_event *out_event);

/* Returns when to call lease_set_news() next: 0 if an event is waiting, or else the earliest
 * deadline of a lease, or UINT64_MAX if no lease is held. */
uint64_t lease_set_news_ns(const struct lease_set *lease_set);

/* Begins dropping a lost lease, given the `epoch` of the event that reported the loss. Returns the
 * entry, which is `closed` until lease_set_dropped() removes it. Returns NULL if the event is
 * obsolete, or if the key is held, being acquired or already closed. */
struct lease_set_entry *lease_set_drop(struct lease_set *lease_set, struct slice ns,
                                       struct slice key, uint64_t epoch);
void lease_set_dropped(struct lease_set *lease_set, struct lease_set_entry *entry);

#endif
