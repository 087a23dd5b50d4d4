/* A caller of a node that writes down what it asked, what came of it and what it believed.
 *
 * One connection and one call at a time, by one thread. Lines are as tests/checker/README.md wants
 * them. Belief is what the product's `holding` says, never more; it is told of each call before
 * that is sent, and again when the answer is read or nothing more can come. */
#ifndef TESTS_CHAOS_CALLER_H_
#define TESTS_CHAOS_CALLER_H_

#include <stdio.h>

#include "client/lease/held_lease.h"
#include "client/protocol/protocol.h"

#define CALLER_TEXT_LEN 48u
#define CALL_KEYS_MAX   3u

/* A time in which an owner believed to have a key; token 0: there is none. */
struct belief {
    uint64_t token;
    uint64_t from_ns;
    uint64_t until_ns;
};

/* One owner and one key. */
struct held {
    char key[CALLER_TEXT_LEN];
    const char *owner; /* borrowed */
    struct held_lease holding;
    struct belief belief;
    uint64_t token_seen; /* the last one that an answer named, whoever has it */
};

/* What is asked; `op` needs its options only. All keys are of one owner. */
struct call {
    enum proto_method method; /* take .. release, owner */
    struct op op;
    bool stale;
    uint64_t deadline_ms;
    uint64_t cancel_ns; /* the caller hangs up so long after sending; 0: after the deadline */
    uint32_t count;
    struct key_item items[CALL_KEYS_MAX];
    struct held *held[CALL_KEYS_MAX];

    uint64_t numbers[CALL_KEYS_MAX]; /* of `holding`; the rest is caller_ask's */
    uint64_t sent_ns;
    uint64_t returned_ns;
};

struct caller {
    unsigned host;
    unsigned number;
    const char *socket; /* borrowed */
    FILE *history;      /* owned */
    bool unexpected;    /* an error came that no fault explains */

    int conn;                   /* -1: none */
    char node[CALLER_TEXT_LEN]; /* the process at the other end */
    uint32_t id;
    struct buf out;
    struct buf in;
    struct proto_decoder *decoder;
};

/* Writes to FOLDER/load-NUMBER.jsonl. */
void caller_open(struct caller *caller, unsigned host, unsigned number, const char *socket,
                 const char *folder);
void caller_close(struct caller *caller);

/* `held` begins anew, with another key; what was believed of the old one ends. */
void caller_follow_key(struct caller *caller, struct held *held, const char *key,
                       const char *owner);

void call_add_key(struct call *call, struct held *held);

/* Asks, waits for the answer and writes all of it down. False: no node was there to be asked. */
bool caller_ask(struct caller *caller, struct call *call);

/* The clock of all times in here: CLOCK_BOOTTIME. */
uint64_t caller_now(void);
void caller_pause(uint64_t ns);

#endif
