/* The state of the search in http.c, and the plumbing that runs the real code on it. */
#ifndef TESTS_SEARCH_HTTP_HTTP_WORLD_H_
#define TESTS_SEARCH_HTTP_HTTP_WORLD_H_

#include "node/api/json/json_call.h"

#define CALLS_MAX    3u
#define ENTRIES_MAX  16u
#define MESSAGES_MAX 16u
#define NOTICE_LEN   32u /* of the longest question or answer of prompt_writes.c */

/* Alice's late calls go to HOME. The node AWAY stands for any other at which she goes on. */
enum node_id { HOME = 1, AWAY, THIRD, NODE_END };

/* The origins that the log opens at its start: that of AWAY, and one for each process of HOME. */
enum origin_idx { ORIGIN_AWAY, ORIGIN_HOME, ORIGIN_COUNT = ORIGIN_HOME + 2 };

/* Alice's writes of the key. Each asks for a shorter TTL than the one before. */
enum verb {
    VERB_RELEASE,
    VERB_RELEASE_TWO, /* also names a second key */
    VERB_RELEASE_ALL,
    VERB_TAKE,
    VERB_DESTROY, /* a claim with `destroy` */
    VERB_CLAIM,
    VERB_ACQUIRE,
    VERB_RENEW,
    VERB_HEARTBEAT,
    VERB_RENEW_ALL,
    VERB_COUNT,
};

/* A command. This and the next structs have no padding, so they are fingerprinted as bytes. */
struct write {
    uint8_t call; /* which of Alice's calls it belongs to */
    uint8_t verb;
    uint8_t origin; /* enum origin_idx */
    uint8_t sequence;
    uint8_t is_ordered;
    uint8_t seen_index;
};

struct write_log {
    uint8_t count;
    struct write writes[ENTRIES_MAX]; /* one for each entry */
};

/* What the state machine did with a write. */
struct effect {
    enum status status;
    uint64_t index; /* in its result */
    bool is_new;    /* it was executed now, and is not a copy */
    bool is_grant;  /* its result tells Alice that she holds the key */
    bool harms;     /* her lease has ended, has become shorter, or has another token or state */
    bool holds;     /* she has a lease afterwards */
};

enum message_kind { MESSAGE_QUESTION = 1, MESSAGE_ANSWER, MESSAGE_FORWARD, MESSAGE_RESULT };

/* A frame between HOME and a peer. */
struct message {
    uint64_t prompt_count;
    uint8_t notice[NOTICE_LEN];
    struct write write;
    uint8_t kind;
    uint8_t peer;
    uint8_t term;
    uint8_t notice_len;
    uint8_t is_overtaken;
    uint8_t index;
    uint8_t unused[4];
};

struct link {
    uint64_t count;
    struct message messages[MESSAGES_MAX];
};

enum call_stage {
    STAGE_IN_NETWORK = 1, /* its first packet was lost */
    STAGE_ARRIVED,
    STAGE_WAITS,     /* json_order.c has it */
    STAGE_SUBMITTED, /* the router has it */
    STAGE_OVER,
};

/* One of Alice's calls, and its connection. */
struct call {
    struct write write; /* its present command */
    uint8_t stage;
    uint8_t has_index;
    uint8_t index;
    uint8_t is_given_up;
    uint8_t is_idle;      /* the node has sent nothing on the connection for 250 ms */
    uint8_t is_old;       /* the request arrived over 250 ms ago */
    uint8_t is_closed;    /* the node's kernel has Alice's FIN */
    uint8_t fin_is_stuck; /* her kernel sends it only once the request is acknowledged */
    uint8_t is_acknowledged;
    uint8_t timer;     /* enum timer */
    uint8_t sent_term; /* of the command's last attempt; 0: it has had none */
};

enum timer { TIMER_OFF, TIMER_AT_ONCE, TIMER_AFTER_ROUND_TRIP };

struct facts {
    struct write_log log;
    struct call calls[CALLS_MAX];
    uint8_t call_count;
    uint8_t term;
    uint8_t leader;
    uint8_t route_term; /* HOME believes that `route_leader` leads in this term */
    uint8_t route_leader;
    uint8_t applied_index; /* of HOME */
    uint8_t home_origin;
    uint8_t sequences[ORIGIN_COUNT];
    uint8_t last_index; /* in Alice's last reply */
    uint8_t relies_on;  /* 1 + the newest call that was granted her present lease; 0: none */
    uint8_t question_count;
    uint8_t fault_count;
};

struct world {
    struct facts facts;
    struct link up; /* from HOME */
    struct link down;
    uint64_t notes[CALLS_MAX]; /* http_connection_note() */
    struct json_api api;
    struct json_call json_calls[CALLS_MAX];
};

extern struct world world;

/* --- http_log.c: the real state machine */

/* Creates a log in which Alice holds the key. */
void log_begin(void);
uint8_t log_index(void);

/* The command points to static memory. */
struct command log_command(struct write write);

/* Appends the write to the log, and applies it. */
struct effect log_commit(struct write write);

/* --- http_node.c: what surrounds json_order.c and prompt_writes.c */

/* Starts a process of the node. Its count begins above `random`. */
void node_start(enum node_id node, uint64_t random);
struct prompt_writes *node_prompt(enum node_id node);

/* Passes a call that has arrived to json_order.c. */
void node_read(unsigned idx);

/* Passes a call straight to the router. */
void node_submit(unsigned idx);

void node_fire_timer(unsigned idx);

/* Passes the dispatcher's reply on, as json_api.c does. */
void node_answer(unsigned idx, enum status status, uint64_t index);

/* HOME asks its leader for the count. */
void node_ask(void);
void node_receive_notice(const struct message *message);

void link_push(struct link *link, struct message message);

/* These cover the state of json_order.c and of each node's prompt_writes.c. */
void node_fingerprint(void);
size_t node_save(uint8_t *out_bytes);
void node_load(const uint8_t *bytes);

#endif
