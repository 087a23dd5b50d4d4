/* The role of a node in the Raft configuration. */
#ifndef FSM_ROLE_H_
#define FSM_ROLE_H_

/* A node's role in the cluster. Nodes send these numbers to each other in the PEERS frame, so they
 * never change. */
enum role {
    ROLE_NONE = 0,    /* not a member */
    ROLE_SPARE = 1,   /* stores no log, and forwards requests to the leader */
    ROLE_STANDBY = 2, /* stores the log, but does not vote */
    ROLE_VOTER = 3,
};

#endif
