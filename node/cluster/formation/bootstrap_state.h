/* Decides the next step of a node with --bootstrap-expect, from the latest reports of the N listed
 * nodes.
 *
 *   empty ──DRAFT, ACCEPT──► accepted ─START, RESUME──► member
 *     │                       │  ▲                        ▲
 *     │                       └──┘ another record         │
 *     └───────────────────────┴──────────JOIN─────────────┘
 *
 * A bootstrap record names a cluster and its N initial voters by id. A node accepts a record by
 * storing it. That commits the node to nothing: it accepts a new record if one of the N was emptied
 * and so has a new id. A node starts by running Raft with those voters. That is permanent, and a
 * member never accepts a record again. docs/design.md, "Bootstrap", explains why at most one
 * cluster ever grants a lease.
 *
 * The caller asks in rounds and acts only between rounds, so every report is newer than the last
 * record that this node stored. The module does no I/O. */
#ifndef NODE_CLUSTER_FORMATION_BOOTSTRAP_STATE_H_
#define NODE_CLUSTER_FORMATION_BOOTSTRAP_STATE_H_

#include <stdbool.h>
#include <stdint.h>

#include "fsm/types.h"

#define BOOTSTRAP_MEMBERS_MAX 5u

struct bootstrap_acceptance {
    uint8_t cluster_id[CLUSTER_ID_LEN];
    uint64_t ids[BOOTSTRAP_MEMBERS_MAX]; /* node ids of the initial voters, ascending */
    unsigned count;                      /* number of `ids`; 0 if no record was accepted */
};

/* The result of asking one address of the --join list. */
enum bootstrap_answer {
    BOOTSTRAP_ANSWER_SILENT,
    BOOTSTRAP_ANSWER_UNRESOLVED,
    BOOTSTRAP_ANSWER_OTHER_SECRET,
    BOOTSTRAP_ANSWER_OTHER_LIST,
    BOOTSTRAP_ANSWER_UNREADABLE,
    BOOTSTRAP_ANSWER_WAITING, /* the node is in no cluster yet */
    BOOTSTRAP_ANSWER_MEMBER,  /* the node is in a cluster, but does not admit the asking node now */
    /* The node is in a cluster with a leader, and has signed a certificate for the asking node. */
    BOOTSTRAP_ANSWER_ADMITS,
};

struct bootstrap_report {
    enum bootstrap_answer answer;
    /* The answering node's id; valid for WAITING, MEMBER and ADMITS. */
    uint64_t node_id;
    /* The answering node's cluster; valid for MEMBER and ADMITS. */
    uint8_t cluster_id[CLUSTER_ID_LEN];
    /* The bootstrap record that the answering node has stored, or with which it started. */
    struct bootstrap_acceptance acceptance;
};

struct bootstrap_state {
    uint64_t self_id;
    /* The bootstrap record on this node's disk. */
    struct bootstrap_acceptance acceptance;
    /* One for each address of --join, in order. */
    struct bootstrap_report reports[BOOTSTRAP_MEMBERS_MAX];
    unsigned count;
};

enum bootstrap_action {
    BOOTSTRAP_ACTION_WAIT,
    BOOTSTRAP_ACTION_DRAFT,  /* create a bootstrap record for the reporting nodes, and store it */
    BOOTSTRAP_ACTION_ACCEPT, /* store the bootstrap record of report `idx` */
    BOOTSTRAP_ACTION_START,  /* start Raft with the stored bootstrap record */
    /* Start Raft with the record of report `idx`, whose node has started already. */
    BOOTSTRAP_ACTION_RESUME,
    BOOTSTRAP_ACTION_JOIN, /* enter the cluster of report `idx` as a new member */
};

/* Why a node cannot take a bootstrap step yet. */
enum bootstrap_hindrance {
    /* A listed node did not answer WAITING, and no member of a cluster answered. */
    BOOTSTRAP_HINDRANCE_ABSENT,
    /* Report `idx` is from a member of a cluster, but no member admits this node. */
    BOOTSTRAP_HINDRANCE_NO_ADMISSION,
    /* Members of two different clusters offer to admit this node. */
    BOOTSTRAP_HINDRANCE_TWO_CLUSTERS,
    /* Report `idx` comes from the same node as an earlier report. */
    BOOTSTRAP_HINDRANCE_SAME_NODE,
    BOOTSTRAP_HINDRANCE_NOT_LISTED, /* no address of --join leads to this node */
    /* The node of report `idx` has not stored the bootstrap record yet. */
    BOOTSTRAP_HINDRANCE_NOT_ACCEPTED,
};

struct bootstrap_step {
    enum bootstrap_action action;
    enum bootstrap_hindrance hindrance; /* the reason, if `action` is WAIT */
    unsigned idx;
};

struct bootstrap_step bootstrap_next(const struct bootstrap_state *state);

bool bootstrap_acceptance_includes(const struct bootstrap_acceptance *acceptance, uint64_t node_id);

#endif
