/* The nodes of the search of the digests: the real consistency.c and digest_vote.c, between
 * stand-ins for the replica, the view and the links. digests.c has the steps and the rules. */
#ifndef TESTS_SEARCH_DIGESTS_NODES_H_
#define TESTS_SEARCH_DIGESTS_NODES_H_

#include "node/dispatch/consistency.h"

#define NODE_COUNT  4u
#define LOG_LEN_MAX 7u

/* The log holds only the entries that matter. A *position* counts them; 0 is the empty log. */
struct log_entry {
    uint16_t index; /* Of the last command up to here. A change of the voters is no command. */
    uint8_t voters; /* A bit for each node. */
    bool is_change;
};

struct node {
    uint32_t memory; /* Names a content of struct consistency; 0: the node is down. */
    uint32_t now_ms; /* Its own clock, which moves only when its timer fires. */
    uint32_t timer_ms;
    /* The digests under way from each node: bit 2p for the sound one of position p, bit 2p + 1 for
     * the wrong one. The lowest arrives first. */
    uint16_t inbox[NODE_COUNT];
    uint16_t compared_index; /* Of its verdict. */
    uint16_t agreed_index;   /* Of its last conclusive verdict EQUAL. */
    uint8_t applied;         /* A position. */
    uint8_t loaded;          /* The position that it had reached before its last start. */
    uint8_t snapshot;        /* The position of the last snapshot that it received. */
    uint8_t verdict;         /* enum digest_vote_verdict */
    uint8_t standing;        /* enum replica_standing, as the replica was told. */
    uint8_t stored;          /* enum replica_standing, on its disk. */
    bool is_ok;              /* consistency_is_ok() */
    bool is_wrong;           /* Its table differs from the sound one. */
    bool is_jammed;          /* Its send queues are full during the next turn in which it sends. */
    bool hands_over; /* It has begun to transfer leadership. Each voter believes that it leads. */
    bool has_gap;    /* A start or a snapshot has made it skip the digest of a position. */
    bool was_out;    /* For the rules: it has refused calls since its table went wrong. */
};

/* Has no padding, so that its bytes are its fingerprint. */
struct cluster {
    struct node nodes[NODE_COUNT];
    struct log_entry log[LOG_LEN_MAX + 1];
    uint32_t log_len;
};

#define TIMER_NONE UINT32_MAX

/* The current state, on which the functions below work. */
extern struct cluster cluster;

/* Starts the node on its `applied`, `loaded` and `stored`, and brings its links up. */
void node_start(unsigned idx);

/* Ends the node's process. Digests to and from it are lost. */
void node_stop(unsigned idx);

/* Applies the next position of the log. */
void node_apply(unsigned idx);

/* Installs a snapshot of the sound table, at the end of the log. */
void node_install(unsigned idx);

void node_receive(unsigned idx, unsigned sender_idx);
void node_fire_timer(unsigned idx);

#endif
