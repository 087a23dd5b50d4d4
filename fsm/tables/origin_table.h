/* Exactly-once execution: stores each command's result until the node that sent it confirms it.
 *
 * An origin is a session that the state machine opens for a node, identified by a number. The node
 * numbers its commands in that session from 1. The table keeps the encoded result of every sequence
 * number above the origin's `confirmed`, so that a retry gets the very same bytes. A sequence
 * number that was settled before its command was applied is void: the command will never run. With
 * each result the table stores the keys that the command newly granted, which a settle revokes. */
#ifndef FSM_TABLES_ORIGIN_TABLE_H_
#define FSM_TABLES_ORIGIN_TABLE_H_

#include "fsm/base/list.h"
#include "fsm/base/tree.h"
#include "fsm/codec/types.h"

#define ORIGIN_KEY_LEN 8u

struct origin_outcome {
    uint64_t sequence;
    uint64_t index; /* log index of the command's entry */
    uint32_t place;
    bool is_void;
    /* True if a lease that the command granted was revoked because the caller got no reply. */
    bool ended;
    uint32_t grant_count;
    size_t result_len;
    size_t ns_len; /* bytes of the name of the namespace in which the command granted keys */
    /* Bytes of the list of keys that the command newly granted, as origin_grant_encode writes
     * it. */
    size_t grants_len;
    uint64_t digest;
    /* The command's encoded result, its namespace and the keys that it newly granted,
     * concatenated. */
    uint8_t bytes[];
};

struct origin {
    struct tree_node node; /* entry in the tree of all origins (nodes' sessions), by number */
    /* Link in the list of all origins (nodes' sessions), least recently active first. */
    struct list silence;
    uint64_t number;
    /* The node has received the results of all its commands up to this sequence number. */
    uint64_t confirmed;
    uint64_t seen_ms; /* cluster time of the last command in this session */
    /* Log index of the last command in this session. Orders the sessions by last activity. */
    uint64_t seen_index;
    uint32_t seen_place;
    uint64_t digest;
    /* The results that the node has not confirmed yet, kept for retries: an owned ring buffer,
     * sorted by sequence number. */
    struct origin_outcome **outcomes;
    size_t first;
    size_t count;
    size_t cap;
    size_t results_len; /* total bytes of the stored results */
    uint8_t key[ORIGIN_KEY_LEN];
};

struct origin_table {
    struct tree origins;
    struct list silence;
    uint64_t outcome_count;
    /* The sums of the hashes of all origins (nodes' sessions) and of all their stored results. They
     * are part of the digest of the replicated state. */
    uint64_t origin_digest;
    uint64_t outcome_digest;
    uint64_t memory_len;
};

void origin_table_init(struct origin_table *table);
void origin_table_deinit(struct origin_table *table);

struct origin *origin_find(const struct origin_table *table, uint64_t number);
/* Creates an origin (a node's session for exactly-once commands) that was last active at `now_ms`.
 * Its number must never have been used. No CHECK for a number whose origin is gone, since the table
 * forgets it. */
struct origin *origin_open(struct origin_table *table, uint64_t number, uint64_t now_ms,
                           struct position position);
/* Records that a command of this origin (a node's session) was applied at `position`, which must
 * not go back. If `confirmed` is higher than before, drops the stored results up to that sequence
 * number. */
void origin_touch(struct origin_table *table, struct origin *origin, uint64_t now_ms,
                  struct position position, uint64_t confirmed);
void origin_forget(struct origin_table *table, struct origin *origin);
void origin_table_forget_all(struct origin_table *table);
/* Returns the least recently active origin (a node's session), or NULL if there is none. */
struct origin *origin_table_longest_silent(const struct origin_table *table);

/* Returns true if the results kept for retries in this origin (a node's session) have reached
 * UNCONFIRMED_MAX or UNCONFIRMED_LEN_MAX, so that no more can be stored. A correct node never gets
 * there, because it budgets for the largest possible result of each command. */
bool origin_full(const struct origin *origin);

struct origin_outcome *origin_outcome_find(const struct origin *origin, uint64_t sequence);

/* The result of one command and the keys that it newly granted, for origin_keep to store in the
 * sending node's session. origin_keep copies the slices. */
struct origin_record {
    /* The command's sequence number. Its result must be neither confirmed nor stored yet. */
    uint64_t sequence;
    struct position position;
    bool is_void;
    bool ended;
    struct slice result;
    struct slice ns;
    struct slice grants;
    uint32_t grant_count;
};
void origin_keep(struct origin_table *table, struct origin *origin,
                 const struct origin_record *record);
/* Records that the command was settled (cancelled because its caller got no reply), and drops its
 * list of granted keys. `ended` is true if that revoked a lease. */
void origin_outcome_settled(struct origin_table *table, struct origin *origin,
                            struct origin_outcome *outcome, bool ended);

static inline struct slice origin_outcome_result(const struct origin_outcome *outcome)
{
    return slice_from(outcome->bytes, outcome->result_len);
}
static inline struct slice origin_outcome_ns(const struct origin_outcome *outcome)
{
    return slice_from(outcome->bytes + outcome->result_len, outcome->ns_len);
}
static inline struct slice origin_outcome_grants(const struct origin_outcome *outcome)
{
    return slice_from(outcome->bytes + outcome->result_len + outcome->ns_len, outcome->grants_len);
}

/* Returns stored result number `idx` of the origin (a node's session), counted from the lowest
 * sequence number. */
struct origin_outcome *origin_outcome_at(const struct origin *origin, size_t idx);

/* A key that a command newly granted to its caller, with the token of the grant. */
struct origin_grant {
    uint64_t token;
    struct slice key;
};
struct buf;
void origin_grant_encode(const struct origin_grant *grant, struct buf *out);
/* Decodes the first grant in `rest`, and advances `rest` past it. Returns false at the end or if
 * the bytes are malformed. */
bool origin_grant_next(struct slice *rest, struct origin_grant *out_grant);

/* Compute the hash of a record from its fields, ignoring the cached `digest`. */
uint64_t origin_digest(const struct origin *origin);
uint64_t origin_outcome_digest(const struct origin *origin, const struct origin_outcome *outcome);

#endif
