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

/* Returns the name by which the status and the log show the role. */
static inline const char *role_name(enum role role)
{
    switch (role) {
    case ROLE_NONE:
        return "none";
    case ROLE_SPARE:
        return "spare";
    case ROLE_STANDBY:
        return "standby";
    case ROLE_VOTER:
        return "voter";
    }
    return "none";
}

#endif
