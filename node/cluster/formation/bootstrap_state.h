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
#ifndef NODE_CLUSTER_FORMATION_BOOTSTRAP_STATE_H_
#define NODE_CLUSTER_FORMATION_BOOTSTRAP_STATE_H_

#include <stdbool.h>
#include <stdint.h>

#include "fsm/types.h"

#define BOOTSTRAP_MEMBERS_MAX 5u

struct bootstrap_acceptance {
    uint8_t cluster_id[CLUSTER_ID_LEN];
    uint64_t ids[BOOTSTRAP_MEMBERS_MAX]; /* of the founders, rising */
    unsigned count;                      /* 0: there is no pledge */
};

/* What was found at one address of the list. */
enum bootstrap_answer {
    BOOTSTRAP_ANSWER_SILENT,
    BOOTSTRAP_ANSWER_UNRESOLVED,
    BOOTSTRAP_ANSWER_OTHER_SECRET,
    BOOTSTRAP_ANSWER_OTHER_LIST,
    BOOTSTRAP_ANSWER_UNREADABLE,
    BOOTSTRAP_ANSWER_WAITING, /* it is in no cluster */
    BOOTSTRAP_ANSWER_MEMBER,  /* it is in one, and cannot let the asker in now */
    BOOTSTRAP_ANSWER_ADMITS,  /* it is in one that has a leader, and has signed a certificate */
};

struct bootstrap_report {
    enum bootstrap_answer answer;
    uint64_t node_id;                       /* from WAITING on */
    uint8_t cluster_id[CLUSTER_ID_LEN];     /* of a member */
    struct bootstrap_acceptance acceptance; /* what it has stored, or was started by */
};

struct bootstrap_state {
    uint64_t self_id;
    struct bootstrap_acceptance acceptance;                 /* on this node's disk */
    struct bootstrap_report reports[BOOTSTRAP_MEMBERS_MAX]; /* in the order of the list */
    unsigned count;
};

enum bootstrap_action {
    BOOTSTRAP_ACTION_WAIT,
    BOOTSTRAP_ACTION_DRAFT,  /* make a charter for the nodes of the reports, and store it */
    BOOTSTRAP_ACTION_ACCEPT, /* store the charter of report `idx` */
    BOOTSTRAP_ACTION_START,  /* found the cluster of the stored charter */
    BOOTSTRAP_ACTION_RESUME, /* found that of report `idx`, which has started already */
    BOOTSTRAP_ACTION_JOIN,   /* enter the cluster of report `idx` as a new member */
};

/* Why a node waits. */
enum bootstrap_hindrance {
    BOOTSTRAP_HINDRANCE_ABSENT,       /* not every answer is WAITING, and no member answers */
    BOOTSTRAP_HINDRANCE_NO_ADMISSION, /* report `idx` is a member's, and none admits */
    BOOTSTRAP_HINDRANCE_TWO_CLUSTERS, /* members of two clusters admit */
    BOOTSTRAP_HINDRANCE_SAME_NODE,    /* report `idx` is from the node of an earlier one */
    BOOTSTRAP_HINDRANCE_NOT_LISTED,   /* no report is this node's */
    BOOTSTRAP_HINDRANCE_NOT_ACCEPTED, /* the node of report `idx` has to store the charter */
};

struct bootstrap_step {
    enum bootstrap_action action;
    enum bootstrap_hindrance hindrance; /* of WAIT */
    unsigned idx;
};

struct bootstrap_step bootstrap_next(const struct bootstrap_state *state);

bool bootstrap_acceptance_names(const struct bootstrap_acceptance *acceptance, uint64_t node_id);

#endif
