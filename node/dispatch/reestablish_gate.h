/* Keeps a guarded re-establishment (`renew` with `reestablish` and `if_token`) from passing over a
 * history that the caller's own newer lease hides (docs/protocol.md 1.3, "Guard").
 *
 * The state machine remembers only the last end of a key. Suppose that Alice holds token 5, Bob
 * tears the key down, and Alice's next `take` is settled. The tombstone is then Alice's own, and
 * the state machine would re-establish her lease. Replicas of all releases must decide alike, so
 * the leader decides instead, from its table and from the writes that it has proposed and not yet
 * applied. Nothing else can change the key before the renewal, since a leader serves only once it
 * has applied the entries of earlier terms.
 *
 * The leader proposes the command as a *plain* renewal, which creates no lease, if for any key
 *
 *   - the lease is *superseded*: the table has a newer lease or tombstone of the same owner, which
 *     may hide something; or
 *   - the table forbids the re-establishment, and a grant to that owner is under way.
 *
 * A plain renewal answers LAPSED for every absent key. The gate changes that to UNAVAILABLE,
 * unless the key's lease is superseded or the table forbids it. So a caller that asks again leaves
 * out all keys that could make its next command plain.
 *
 * If both a grant to that owner and a write that may forbid it are under way, nobody knows yet how
 * they end. The command must then *wait*, unless it renews a live lease. That could lapse while the
 * callers contend, so such a command is made plain too.
 *
 * The gate cannot refuse a single key, because a resent command gets the result of its first
 * attempt and must have the same keys.
 *
 * A newer lease hides nothing if it *continues* the older one: at each grant since, the table
 * showed nothing that forbade the re-establishment. Every node learns that from the changes that it
 * applies, and remembers it for the latest tokens. Forgetting one makes a command plain, and never
 * causes a re-establishment. */
#ifndef NODE_DISPATCH_REESTABLISH_GATE_H_
#define NODE_DISPATCH_REESTABLISH_GATE_H_

#include "fsm/fsm.h"

/* One key of a proposed command. */
struct key_write {
    uint64_t key_hash; /* of the namespace and the key */
    uint64_t owner_hash;
    unsigned effects; /* bits of enum effect */
};

/* Writes are numbered from 1 as they are proposed, and kept in a ring that is also a hash table. */
struct write_slot {
    struct key_write write; /* the one whose number leads here */
    uint64_t previous;      /* the number of the write before it in the same bucket, or 0 */
    uint64_t latest;        /* the number of the last write in the bucket with this index, or 0 */
};

enum gate_verdict {
    GATE_VERDICT_PASS,
    GATE_VERDICT_PLAIN, /* The operation has been made a plain renewal. */
    GATE_VERDICT_WAIT,  /* It must not be proposed now. */
};

/* The lease with `token` continues each lease of its key and owner from the token `since` on. */
struct continuation {
    uint64_t token;
    uint64_t since;
};

struct reestablish_gate {
    struct write_slot *writes; /* owned; grows with the keys of the proposals under way */
    size_t write_cap;
    uint64_t proposed; /* the number of the last write */
    uint64_t applied;  /* the writes up to this number have been applied, or never will be */
    struct continuation *continuations; /* owned; indexed by the token */
    size_t continuation_cap;
};

struct gated_key {
    bool is_refused; /* The table or the gate forbids its re-establishment. */
};

/* What the gate keeps about one proposal. It starts as all zeros, and owns its arrays. */
struct gated_command {
    uint64_t proposed;        /* the gate's `proposed`, with this command's writes */
    uint64_t plain_index_max; /* A result up to this index may be that of a plain attempt. */
    uint32_t key_count;       /* 0 unless the gate has examined the command */
    struct gated_key *keys;
    struct key_item *plain_keys; /* NULL unless the command was made plain */
    struct outcome *outcomes;
};

/* The gate remembers up to `cap` continuations. Its ring of writes starts no larger. */
void reestablish_gate_init(struct reestablish_gate *gate, size_t cap);
void reestablish_gate_deinit(struct reestablish_gate *gate);

/* Checks an operation that the leader is about to propose. If it makes *op plain, `gated` owns its
 * keys. Without `has_room` in the table, a re-establishment of several keys waits or is made plain.
 */
enum gate_verdict reestablish_gate_check(const struct reestablish_gate *gate, const struct fsm *fsm,
                                         struct op *op, bool has_room, struct gated_command *gated);

/* Call it for every operation that the replica has accepted, in the order of the log. */
void reestablish_gate_proposed(struct reestablish_gate *gate, const struct op *op,
                               struct gated_command *gated);

/* Call it for every proposal that has been applied. */
void reestablish_gate_applied(struct reestablish_gate *gate, const struct gated_command *gated);

/* Call it when no proposal is under way. */
void reestablish_gate_idle(struct reestablish_gate *gate);

/* Corrects the result of a proposal with a `key_count`. `gated` then owns the outcomes. */
void reestablish_gate_answer(struct gated_command *gated, struct result *result);

/* Call it with the changes of each applied entry, on a follower too. */
void reestablish_gate_note_changes(struct reestablish_gate *gate, const struct changes *changes);

void gated_command_clear(struct gated_command *gated);

#endif
