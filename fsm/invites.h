/* Invitations: who may still become a member of the cluster with a join token.
 *
 * A token's secret is never here, only its hash. An invitation admits so many nodes; one that asks
 * again, because it did not hear the answer, is admitted again and counted once. When it ends is
 * Unix time: whoever leads looks at its wall clock before it proposes anything, and passes the time
 * on in the entry, so that what is over can be dropped here without a clock.
 *
 * An invitation for ephemeral nodes admits any number of them, no others, and records none. It
 * never expires; its `until_s` and `uses` are 0.
 *
 * Sorted by hash: equal invitations are equal bytes in a snapshot. */
#ifndef FSM_INVITES_H_
#define FSM_INVITES_H_

#include "fsm/base/buf.h"
#include "fsm/base/mp_codec.h"
#include "fsm/types.h"

struct invite {
    uint8_t hash[INVITE_HASH_LEN];
    uint64_t until_s; /* Unix time; it is good up to that second */
    uint32_t uses;    /* 1..INVITE_USES_MAX; 0: it is for ephemeral nodes */
    uint32_t node_count;
    uint64_t *nodes; /* owned; rising ids of those that were admitted */
};

struct invites {
    struct invite *items; /* owned */
    unsigned count;
    uint64_t digest; /* sum */
};

static inline bool invite_is_ephemeral(const struct invite *invite)
{
    return invite->uses == 0;
}

static inline bool invite_has_expired(const struct invite *invite, uint64_t now_s)
{
    return !invite_is_ephemeral(invite) && invite->until_s < now_s;
}

bool invites_have_ephemeral(const struct invites *invites);

void invites_init(struct invites *invites);
void invites_deinit(struct invites *invites);

/* NULL: there is none. Valid until the next change. */
const struct invite *invites_find(const struct invites *invites,
                                  const uint8_t hash[INVITE_HASH_LEN]);

/* Drop what was over before `now_s`. */
void invites_forget(struct invites *invites, uint64_t now_s);

/* Make one; one of that hash is there already: nothing changes. STATUS_LIMIT. */
NODISCARD enum status invites_add(struct invites *invites, const uint8_t hash[INVITE_HASH_LEN],
                                  uint64_t until_s, uint32_t uses);

/* Let that node in. STATUS_DENIED: there is no such invitation, or all its uses are gone. */
NODISCARD enum status invites_admit(struct invites *invites, const uint8_t hash[INVITE_HASH_LEN],
                                    uint64_t node_id);

/* Whether it would let that node in. */
bool invite_admits(const struct invite *invite, uint64_t node_id);

/* Take back the one whose hash begins so. True when it was there. */
bool invites_revoke(struct invites *invites, const uint8_t id[INVITE_ID_LEN]);

/* In order, within their limits, and with the digest that they have. */
bool invites_consistent(const struct invites *invites);

/* What the records of all of them take in a snapshot at most, in bytes. */
size_t invites_len_max(const struct invites *invites);

/* One record of a snapshot each, [hash, until, uses, [nodes]], and back. False: it is none, or not
 * in order. */
void invite_write(const struct invite *invite, struct buf *out);
bool invites_read_next(struct invites *invites, struct mp_reader *reader);

#endif
