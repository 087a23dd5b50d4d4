/* What a node with --bootstrap-expect does next, from what the N listed nodes have just told it.
 *
 *   empty ──DRAFT, PLEDGE──► pledged ──START, RESUME──► member
 *     │                       │  ▲                        ▲
 *     │                       └──┘ another charter        │
 *     └───────────────────────┴──────────JOIN─────────────┘
 *
 * A charter names a cluster and its N founders by id. To pledge is to store one; that binds a node
 * to nothing, and it pledges anew when a founder was emptied and so has another id. To start is to
 * run Raft with the founders as its voters; that is for good, and a member never pledges again.
 * docs/design.md, "Bootstrap", says why at most one cluster ever grants a lease.
 *
 * The caller asks in rounds, and acts only between two: every report is younger than the last thing
 * that this node stored. Pure. */
#ifndef NODE_CLUSTER_FORMATION_MUSTER_H_
#define NODE_CLUSTER_FORMATION_MUSTER_H_

#include <stdbool.h>
#include <stdint.h>

#include "fsm/types.h"

#define MUSTER_SEATS_MAX 5u

struct muster_pledge {
    uint8_t cluster_id[CLUSTER_ID_LEN];
    uint64_t ids[MUSTER_SEATS_MAX]; /* of the founders, rising */
    unsigned count;                 /* 0: there is no pledge */
};

/* What was found at one address of the list. */
enum muster_answer {
    MUSTER_ANSWER_SILENT,
    MUSTER_ANSWER_UNRESOLVED,
    MUSTER_ANSWER_OTHER_SECRET,
    MUSTER_ANSWER_OTHER_LIST,
    MUSTER_ANSWER_UNREADABLE,
    MUSTER_ANSWER_WAITING, /* it is in no cluster */
    MUSTER_ANSWER_MEMBER,  /* it is in one, and cannot let the asker in now */
    MUSTER_ANSWER_ADMITS,  /* it is in one that has a leader, and has signed a certificate */
};

struct muster_report {
    enum muster_answer answer;
    uint64_t node_id;                   /* from WAITING on */
    uint8_t cluster_id[CLUSTER_ID_LEN]; /* of a member */
    struct muster_pledge pledge;        /* what it has stored, or was started by */
};

struct muster {
    uint64_t self_id;
    struct muster_pledge pledge;                    /* on this node's disk */
    struct muster_report reports[MUSTER_SEATS_MAX]; /* in the order of the list */
    unsigned count;
};

enum muster_action {
    MUSTER_ACTION_WAIT,
    MUSTER_ACTION_DRAFT,  /* make a charter for the nodes of the reports, and store it */
    MUSTER_ACTION_PLEDGE, /* store the charter of report `idx` */
    MUSTER_ACTION_START,  /* found the cluster of the stored charter */
    MUSTER_ACTION_RESUME, /* found that of report `idx`, which has started already */
    MUSTER_ACTION_JOIN,   /* enter the cluster of report `idx` as a new member */
};

/* Why a node waits. */
enum muster_hindrance {
    MUSTER_HINDRANCE_ABSENT,       /* not every answer is WAITING, and no member answers */
    MUSTER_HINDRANCE_NO_ADMISSION, /* report `idx` is a member's, and none admits */
    MUSTER_HINDRANCE_TWO_CLUSTERS, /* members of two clusters admit */
    MUSTER_HINDRANCE_SAME_NODE,    /* report `idx` is from the node of an earlier one */
    MUSTER_HINDRANCE_NOT_LISTED,   /* no report is this node's */
    MUSTER_HINDRANCE_UNPLEDGED,    /* the node of report `idx` has to store the charter */
};

struct muster_step {
    enum muster_action action;
    enum muster_hindrance hindrance; /* of WAIT */
    unsigned idx;
};

struct muster_step muster_next(const struct muster *muster);

bool muster_pledge_names(const struct muster_pledge *pledge, uint64_t node_id);

#endif
