/* All that one process holds: which leases to renew now, what came of it, and what its owner is to
 * be told. What may be believed of a single lease is held_lease.h's.
 *
 * A lease is renewed each third of its TTL, on a schedule that no answer delays, and soon again
 * after a failure. Who is due soon is taken along, so that thousands of leases cost a few round
 * trips each period. A lease that the table has lost, while it is still believed to be ours, is
 * established again at once, with all that belongs to it. One whose deadline has passed is only
 * asked after: its owner does not believe in it any more, told or not.
 *
 * Whatever is asked about a lease names the token that it was granted, so that nothing late revives
 * what was let go, and two processes under one owner's name don't both believe. STALE, the answer
 * to another token, is no loss where an acquire of our own may have drawn it.
 *
 * An *epoch* is drawn when an acquire of a key begins and when it ends. A verdict carries the one
 * that it saw: if the key has another by now, somebody here acquired it since, and the verdict says
 * nothing any more. Where that acquire failed, the loss is told again.
 *
 *   acquired ──► kept, renewed ──► lost ──► dropped, or acquired again
 *                  └──► released
 *
 * Pure: time comes in (CLOCK_BOOTTIME, ns). One thread at a time. */
#ifndef CLIENT_LEASE_LEASE_SET_H_
#define CLIENT_LEASE_LEASE_SET_H_

#include "client/lease/held_lease.h"
#include "fsm/base/buf.h"
#include "fsm/base/heap.h"
#include "fsm/base/list.h"
#include "fsm/base/tree.h"

#define LEASE_SET_BATCH_MAX     KEYS_MAX
#define LEASE_SET_BATCH_LEN_MAX (4u << 20) /* bytes of keys and metadata in one call */
#define LEASE_SET_EARLY_PARTS   12u        /* due within this part of the TTL: taken along */
#define LEASE_SET_RETRY_NS_MAX  1000000000ull

/* Whether somebody here is after it to tear it down. */
enum entry_mark {
    ENTRY_MARK_NONE,
    ENTRY_MARK_ASKED,    /* whether it is idle: acquires wait */
    ENTRY_MARK_RESERVED, /* acquires are refused */
    ENTRY_MARK_CLAIMED,  /* its marker stands: releases are refused, too */
};

/* Leases that can be renewed in one call: of one namespace and TTL. */
struct renew_group {
    struct tree_node node; /* in keeping.groups */
    struct heap_node turn; /* in keeping.turns */
    struct buf id;         /* TTL and namespace */
    uint64_t ttl_ms;
    struct heap due; /* by due_ns; never empty */
};

struct lease_set_entry {
    /* Side by side: a step in a heap of many leases then misses the cache once, not twice. */
    struct heap_node end; /* in keeping.ends */
    uint64_t end_ns;      /* when it can't be believed any more */
    struct heap_node due; /* in group->due */
    uint64_t due_ns;      /* when to renew it */

    struct tree_node node;     /* in keeping.all */
    struct list news;          /* in keeping.news */
    struct list late;          /* in keeping.late */
    struct renew_group *group; /* NULL: it was never granted */
    struct held_lease lease;
    struct buf id;   /* namespace and key, C strings behind each other */
    struct slice ns; /* into `id`, as the next */
    struct slice key;
    struct buf meta; /* what a table that lost it is given again, as the next */
    struct buf identity;
    struct position suspected_at; /* where it was not ours any more, heard during an acquire */
    struct position regranted;    /* where our name was granted it again, likewise */
    uint64_t granted;             /* token of the newest grant, with which these were asked for */
    uint64_t named;               /* largest token that an answer has named */
    struct position named_at;     /* by the last answer that did */
    uint64_t open_ttl_ms;         /* smallest one of the writes that are not answered */
    uint64_t slot_ns;             /* of the schedule, that was renewed last */
    uint64_t retry_ns;            /* after a failure; 0: there was none */
    uint64_t epoch;
    uint64_t token;     /* to ask with */
    uint64_t unsettled; /* writes asked until one ended that may have drawn another one; 0: none */
    uint64_t renewal;   /* number of the renewal under way; 0: none */
    uint64_t leftover;  /* token of a lease that came too late to be believed; 0: none */
    bool restoring;     /* it is to be established again by that */
    bool lapsed;        /* the table has lost it */
    unsigned acquires;  /* under way */
    bool closed;        /* while it is released or dropped: nobody may acquire or renew it */
    enum entry_mark mark;
};

struct lease_set {
    struct tree all;    /* by namespace and key */
    struct heap ends;   /* by end_ns */
    struct list news;   /* of whom there is something to tell, in that order */
    struct list late;   /* whose leftovers nobody lets go yet */
    struct tree groups; /* by TTL and namespace */
    struct heap turns;  /* the groups, by the due_ns of their first lease */
    uint64_t epoch;     /* drawn last */
};

void lease_set_init(struct lease_set *lease_set);

/* No call may be under way. */
void lease_set_deinit(struct lease_set *lease_set);

struct lease_set_entry *lease_set_find(const struct lease_set *lease_set, struct slice ns,
                                       struct slice key);

/* May it be believed to be ours? */
bool lease_set_believes(const struct lease_set_entry *entry, uint64_t now_ns);

/* --- Acquiring. Each begin has one end, of either kind, with the number that it was given; the
 * entry stays until then. */

enum lease_set_admission {
    LEASE_SET_ADMISSION_FREE, /* only now an acquire may begin */
    LEASE_SET_ADMISSION_WAIT, /* until what goes on there has ended */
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

/* As it was asked for; absent ones leave what there is. */
struct lease_set_attached {
    struct slice meta;
    struct slice identity;
};

/* `attached` NULL: nothing was. */
void lease_set_acquired(struct lease_set *lease_set, struct lease_set_entry *entry,
                        const struct held_lease_answer *answer,
                        const struct lease_set_attached *attached, uint64_t now_ns);
void lease_set_not_acquired(struct lease_set *lease_set, struct lease_set_entry *entry,
                            uint64_t number, bool unknown, uint64_t now_ns);

/* --- Releasing. lease_release.h decides which releases concern the lease. */

/* Whether a release has to wait: what is asked of the key now may reach the node after it. */
bool lease_set_busy(const struct lease_set *lease_set, struct slice ns, struct slice key);

/* A release is about to be sent: `closed`, and not ours, until it has ended. `refused`: its guard
 * named another token, and nothing was released. */
struct lease_set_entry *lease_set_release(struct lease_set *lease_set, struct slice ns,
                                          struct slice key);
void lease_set_released(struct lease_set *lease_set, struct lease_set_entry *entry, bool refused);

/* --- Reserving for a teardown, whether the key is ours or not. To the cluster an acquire and a
 * reaper of one process are one owner; only here they are two.
 *
 *    NONE ──► ASKED ──► RESERVED ──► CLAIMED ──► NONE
 *               └─ not idle ─┴─ no marker ────────►
 */

/* The entry stays until its mark is gone. NULL: it is being acquired, or somebody else's. */
struct lease_set_entry *lease_set_ask_idle(struct lease_set *lease_set, struct slice ns,
                                           struct slice key);
void lease_set_reserve(struct lease_set *lease_set, struct lease_set_entry *entry);
void lease_set_unreserve(struct lease_set *lease_set, struct lease_set_entry *entry);

/* The claim of its marker has ended, for which it was closed as for a release. Where there is no
 * marker the lease learns from that what it would from an acquire; the number is drawn here. */
void lease_set_claimed(struct lease_set *lease_set, struct lease_set_entry *entry,
                       const struct held_lease_answer *answer, uint64_t now_ns);

/* Is the marker of a teardown what there is to be released? */
bool lease_set_is_claimed(const struct lease_set *lease_set, struct slice ns, struct slice key);

/* --- Renewing. */

/* Leases that may be asked for in one call: of one namespace and TTL, and all to be renewed or all
 * to be established again. It begins with nothing but `entries` and `joins`. */
struct lease_set_batch {
    struct lease_set_entry *
        *entries; /* borrowed; room for all that are added, at most LEASE_SET_BATCH_MAX */
    bool joins;   /* it is sent with another batch: none of its leases has to be quite due */
    unsigned count;
    size_t len; /* of keys and metadata */
    uint64_t ttl_ms;
    bool reestablish;
};

/* Adds at most `more_max` leases that are due, or nearly, and returns how many; 0: the batch is
 * whole. Anything may happen to the table between two calls. Each lease gets one answer. */
unsigned lease_set_due(struct lease_set *lease_set, uint64_t now_ns, unsigned more_max,
                       struct lease_set_batch *batch);

/* `answer->number` is the renewal's. */
void lease_set_renewed(struct lease_set *lease_set, struct lease_set_entry *entry,
                       const struct held_lease_answer *answer, uint64_t now_ns);
void lease_set_not_renewed(struct lease_set *lease_set, struct lease_set_entry *entry, bool unknown,
                           uint64_t now_ns);

/* The lease was not ours any more at that place in the log, or may have been lost unseen: unless
 * what we know is newer, what is held is due at once. */
void lease_set_suspect(struct lease_set *lease_set, struct slice ns, struct slice key,
                       struct position position, uint64_t now_ns);
void lease_set_suspect_all(struct lease_set *lease_set, uint64_t now_ns);

/* At that place in the log somebody else was granted it. */
struct lease_set_loss {
    struct slice ns;
    struct slice key;
    struct slice owner; /* who has it now, and with which token */
    uint64_t token;
    struct position position;
};

/* It is lost for good, and nobody has to be asked: tokens only grow. Where something of ours may
 * have drawn a later one it is in doubt, as above. */
void lease_set_taken(struct lease_set *lease_set, const struct lease_set_loss *loss,
                     uint64_t now_ns);

/* Our name was granted it again at that place: by an acquire from here, or else by another process
 * under that name, and the lease is in doubt. */
void lease_set_regranted(struct lease_set *lease_set, struct slice ns, struct slice key,
                         struct position position, uint64_t now_ns);

/* When to ask for them again; UINT64_MAX: when something happens. */
uint64_t lease_set_due_ns(const struct lease_set *lease_set);

/* --- Letting go what came too late: the table has given us a lease in which nobody here believes
 * any more. Without that it would keep everybody out for its whole TTL. */

/* Leases of one namespace, to be released by the token `leftover`; acquires of them wait. Returns
 * how many. Each ends once, however that went: what is not released then ends by itself. */
unsigned lease_set_late(struct lease_set *lease_set, struct lease_set_entry **out_entry,
                        unsigned entries_max);
void lease_set_late_ended(struct lease_set *lease_set, struct lease_set_entry *entry);

/* --- Telling. */

struct lease_set_event {
    struct lease_set_entry *entry; /* borrowed until the next call */
    enum held_lease_state state;
    uint64_t token;
    uint64_t present_token; /* as in struct tenure_event */
    uint64_t epoch;
    bool is_final;
};

/* The next thing to be told; false: there is none. */
bool lease_set_news(struct lease_set *lease_set, uint64_t now_ns,
                    struct lease_set_event *out_event);

/* When to ask for news again; UINT64_MAX: when something happens. */
uint64_t lease_set_news_ns(const struct lease_set *lease_set);

/* May somebody act upon that verdict? Then the entry is `closed` until lease_set_dropped(), and
 * gone with it. NULL: no. */
struct lease_set_entry *lease_set_drop(struct lease_set *lease_set, struct slice ns,
                                       struct slice key, uint64_t epoch);
void lease_set_dropped(struct lease_set *lease_set, struct lease_set_entry *entry);

#endif
