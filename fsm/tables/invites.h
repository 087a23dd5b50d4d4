/* Invitations: the join tokens with which nodes may still join the cluster.
 *
 * Only the hash of a token's secret is stored. An invitation admits a limited number of nodes. A
 * node that asks again, because the reply was lost, is admitted again but counted once. Expiry is
 * in Unix time. The proposing node reads its wall clock and puts the time into the entry, so the
 * state machine can drop expired invitations without a clock.
 *
 * An invitation for ephemeral nodes admits any number of them, no others, and records none. It
 * never expires; its `until_s` and `uses` are 0.
 *
 * Invitations are sorted by hash, so that equal states give equal snapshots. */
#ifndef FSM_TABLES_INVITES_H_
#define FSM_TABLES_INVITES_H_

#include "fsm/base/buf.h"
#include "fsm/base/mp_codec.h"
#include "fsm/codec/types.h"

struct invite {
    uint8_t hash[INVITE_HASH_LEN];
    uint64_t until_s; /* Unix time of the last second in which the invitation is valid */
    /* How many nodes the invitation admits, 1..INVITE_USES_MAX; 0 if it is for ephemeral nodes. */
    uint32_t uses;
    uint32_t node_count;
    uint64_t *nodes; /* owned; ids of the nodes admitted so far, ascending */
};

struct invites {
    struct invite *items; /* owned array of the invitations, sorted by hash */
    unsigned count;
    uint64_t digest; /* sum of the digests of all invitations */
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

/* Returns the invitation with this hash, or NULL. The pointer is valid until `invites` changes. */
const struct invite *invites_find(const struct invites *invites,
                                  const uint8_t hash[INVITE_HASH_LEN]);

/* Removes the invitations that expired before the Unix time `now_s`. */
void invites_forget(struct invites *invites, uint64_t now_s);

/* Adds an invitation, or does nothing if one with this hash exists. Returns STATUS_OK, or
 * STATUS_LIMIT if there are already INVITES_MAX. */
[[nodiscard]] enum status invites_add(struct invites *invites, const uint8_t hash[INVITE_HASH_LEN],
                                      uint64_t until_s, uint32_t uses);

/* Admits a node with the invitation that has this hash, and records the use. Returns STATUS_DENIED
 * if there is no such invitation, or if invite_admits() is false for the node. */
[[nodiscard]] enum status invites_admit(struct invites *invites,
                                        const uint8_t hash[INVITE_HASH_LEN], uint64_t node_id);

/* Returns true if the invitation has a use left or has already admitted this node. An invitation
 * for ephemeral nodes admits every ephemeral node and no other. Does not check expiry. */
bool invite_admits(const struct invite *invite, uint64_t node_id);

/* Removes the invitation whose hash starts with `id`. Returns true if there was one. */
bool invites_revoke(struct invites *invites, const uint8_t id[INVITE_ID_LEN]);

/* Returns true if the invitations are sorted, within their limits, and match the stored digest. */
bool invites_consistent(const struct invites *invites);

/* Returns an upper bound of the bytes that all invitations take in a snapshot. */
size_t invites_len_max(const struct invites *invites);

/* Write and read the snapshot record of one invitation: [hash, until, uses, [nodes]].
 * invites_read_next adds the invitation to `invites`, and returns false if the record is malformed
 * or out of order. */
void invite_write(const struct invite *invite, struct buf *out);
bool invites_read_next(struct invites *invites, struct mp_reader *reader);

#endif
