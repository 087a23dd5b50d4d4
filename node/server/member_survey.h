/* Asks the members that a stopped node knows whether their cluster goes on without it.
 *
 * The survey dials all members at once, with the stopped node's id, address and certificate. It
 * blocks, and writes no file. A member that is silent costs 4 s, and one without a leader 3 s. It
 * cannot find a cluster whose running members all joined or moved after the node stopped. It
 * also misses ephemeral nodes, and members that hang or are cut off. */
#ifndef NODE_SERVER_MEMBER_SURVEY_H_
#define NODE_SERVER_MEMBER_SURVEY_H_

#include "fsm/codec/types.h"
#include "node/cluster/trust/credentials.h"
#include "node/membership/peer_table.h"

/* The stopped node, as its data directory describes it. */
struct survey_self {
    struct cluster_identity cluster;
    uint64_t node_id;
    const uint64_t *voters; /* the ids of the voters in its log */
    unsigned voter_count;
};

/* What was found at a member's address. A higher value is a stronger reason not to recover. */
enum survey_answer {
    /* No node of this cluster, or only one that an earlier recovery has left behind. */
    SURVEY_ANSWER_NONE,
    SURVEY_ANSWER_SILENT, /* no answer in time */
    SURVEY_ANSWER_NO_LEADER,
    /* A node of this cluster runs there, but refuses the link or sends no health report. */
    SURVEY_ANSWER_WITHHELD,
    /* The node there stems from a recovery that the stopped node had no part in. */
    SURVEY_ANSWER_RECOVERED,
    SURVEY_ANSWER_LEADER, /* the node there is the leader, or is in contact with one */
};

struct survey {
    enum survey_answer answer;          /* the highest of all members' answers */
    char address[PEER_ADDRESS_LEN_MAX]; /* where it was given */
    uint64_t leader_id;                 /* with SURVEY_ANSWER_LEADER */
    uint64_t generation;                /* with SURVEY_ANSWER_RECOVERED */
    unsigned silent;                    /* how many members did not answer in time */
    /* How many other voters of the stopped node's log accept a TCP connection. */
    unsigned voters_running;
};

/* Asks each of `peers` on behalf of the stopped node `self`. `credentials` may be empty, and then
 * only members that accept plaintext can answer. */
void member_survey_run(const struct survey_self *self, const struct peer_table *peers,
                       const struct credentials *credentials, struct survey *out_survey);

#endif
