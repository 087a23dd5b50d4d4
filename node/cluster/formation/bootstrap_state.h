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
 * member never accepts a record again. README.md in this directory explains why at most one
 * cluster ever grants a lease.
 *
 * The caller asks in rounds and acts only between rounds, so every report is newer than the last
 * record that this node stored. The module does no I/O. */
#ifndef NODE_CLUSTER_FORMATION_BOOTSTRAP_STATE_H_
#define NODE_CLUSTER_FORMATION_BOOTSTRAP_STATE_H_

#include <stdint.h>

#include "fsm/codec/types.h"

#define BOOTSTRAP_MEMBERS_MAX 5u

struct bootstrap_acceptance {
    uint8_t cluster_id[CLUSTER_ID_LEN];
    uint64_t ids[BOOTSTRAP_MEMBERS_MAX]; /* node ids of the initial voters, ascending */
    /* The number of initial voters in `ids`; 0 if the node has stored no bootstrap record. */
    unsigned count;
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
    /* The answering node's id. Valid only if the answer is WAITING, MEMBER or ADMITS. */
    uint64_t node_id;
    /* The id of the answering node's cluster. Valid only if the answer is MEMBER or ADMITS. */
    uint8_t cluster_id[CLUSTER_ID_LEN];
    /* The cluster id and initial voters that the answering node has stored for a bootstrap, or with
     * which it has started Raft. */
    struct bootstrap_acceptance acceptance;
};

struct bootstrap_state {
    uint64_t self_id;
    /* The cluster id and initial voters of the bootstrap record that this node has stored on
     * disk. */
    struct bootstrap_acceptance acceptance;
    /* The latest answer from each address of --join, in the order of that list. */
    struct bootstrap_report reports[BOOTSTRAP_MEMBERS_MAX];
    unsigned count;
};

enum bootstrap_action {
    BOOTSTRAP_ACTION_WAIT,
    /* Create and store a bootstrap record: a new cluster id, with the nodes of --join as the
     * initial voters. */
    BOOTSTRAP_ACTION_DRAFT,
    /* Store the bootstrap record (cluster id and initial voters) that another node has sent. The
     * step's `idx` is that node's position in --join. */
    BOOTSTRAP_ACTION_ACCEPT,
    /* Start Raft with the initial voters of the bootstrap record that this node has stored. */
    BOOTSTRAP_ACTION_START,
    /* Another initial voter has started Raft already: start with its bootstrap record (cluster id
     * and initial voters). The step's `idx` is that node's position in --join. */
    BOOTSTRAP_ACTION_RESUME,
    /* Join an existing cluster as a new member. The step's `idx` is the position in --join of the
     * node that offered admission. */
    BOOTSTRAP_ACTION_JOIN,
};

/* Why a node cannot take a bootstrap step yet. */
enum bootstrap_hindrance {
    /* Some node of --join has not answered that it is ready to bootstrap, and none has answered as
     * a member of an existing cluster. */
    BOOTSTRAP_HINDRANCE_ABSENT,
    /* A node of --join (at the step's `idx`) is in a cluster already, but no member has offered to
     * admit this node. */
    BOOTSTRAP_HINDRANCE_NO_ADMISSION,
    /* Members of two different clusters offer to admit this node. */
    BOOTSTRAP_HINDRANCE_TWO_CLUSTERS,
    /* Two addresses of --join lead to the same node. The step's `idx` is the later one. */
    BOOTSTRAP_HINDRANCE_SAME_NODE,
    BOOTSTRAP_HINDRANCE_NOT_LISTED, /* no address of --join leads to this node */
    /* A node of --join (at the step's `idx`) has not yet stored the bootstrap record, which names
     * the new cluster and its initial voters. */
    BOOTSTRAP_HINDRANCE_NOT_ACCEPTED,
};

struct bootstrap_step {
    enum bootstrap_action action;
    /* Why the node must wait. Valid only if `action` is BOOTSTRAP_ACTION_WAIT. */
    enum bootstrap_hindrance hindrance;
    unsigned idx;
};

struct bootstrap_step bootstrap_next(const struct bootstrap_state *state);

bool bootstrap_acceptance_includes(const struct bootstrap_acceptance *acceptance, uint64_t node_id);

#endif
