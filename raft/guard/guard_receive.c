/* The guard's filter for received messages: the workarounds L1 to L4, L9, L10, "returning",
 * "compacted", "votes", "removed" and "results". It also notes the answers that "repeats" depends
 * on. */
#include "raft/guard/guard_internal.h"

#include <string.h>

#include "fsm/base/units.h"

/* The most bytes of short entries that a follower may have unacknowledged. They may become one
 * write, so this must stay below DISK_WRITE_LEN_MAX. */
#define WINDOW_LEN_MAX (2u * 1024u * 1024u)

void guard_message_clear(struct raft_message *message)
{
    if (message->type == RAFT_APPEND_ENTRIES) {
        struct raft_append_entries *append = &message->append_entries;
        if (append->n_entries > 0) {
            raft_free(append->entries[0].batch);
            raft_free(append->entries);
        }
        append->entries = nullptr;
        append->n_entries = 0;
    } else if (message->type == RAFT_INSTALL_SNAPSHOT) {
        raft_configuration_close(&message->install_snapshot.conf);
        raft_configuration_init(&message->install_snapshot.conf);
        raft_free(message->install_snapshot.data.base);
        message->install_snapshot.data.base = nullptr;
        message->install_snapshot.data.len = 0;
    }
}

/* Returns the term of the entry at `index`, or 0 if it is not in the log. Each record of `trail`,
 * libraft's summary of the log, stands for a run of entries of one term, and holds the index of the
 * run's last entry. */
raft_term guard_term_at(const struct raft_trail *trail, raft_index index)
{
    if (index > trail->offset) {
        for (unsigned at = trail->front; at != trail->back; at = (at + 1) % trail->size) {
            if (index <= trail->records[at].index) {
                return trail->records[at].term;
            }
        }
    }
    return index == trail->snapshot.index ? trail->snapshot.term : 0;
}

/* Returns true if a log with an entry of `term` at `index` cannot contain all entries that are
 * committed here. Terms never decrease along a log, so the last committed term bounds the terms at
 * indexes that this node lacks. */
static bool guard_denies_entry(const struct guard *guard, raft_index index, raft_term term)
{
    raft_index committed = guard_committed_index(guard);
    raft_term last = guard_entry_term(guard, committed);
    if (index > committed) {
        return term < last;
    }
    raft_term ours = guard_entry_term(guard, index);
    return ours != 0 ? term != ours : last != 0 && term > last;
}

/* Returns true if the message contradicts an entry that is committed here. Only lost data or a
 * manual rollback causes that, never Raft. Libraft detects it for entries committed since its
 * start, but its error path frees the entries twice (L9). */
static bool guard_denies_committed(const struct guard *guard,
                                   const struct raft_append_entries *append)
{
    const struct raft *raft = guard_raft(guard);
    if (append->term < raft->current_term || raft->snapshot.installing) {
        return false;
    }
    bool denies = guard_denies_entry(guard, append->prev_log_index, append->prev_log_term);
    for (unsigned idx = 0; idx < append->n_entries && !denies; idx++) {
        denies =
            guard_denies_entry(guard, append->prev_log_index + 1 + idx, append->entries[idx].term);
    }
    return denies;
}

/* Turns a message that continues from a compacted entry into a heartbeat at the snapshot, which
 * this node acknowledges ("compacted"). The leader then continues from there. Returns false if the
 * message must be dropped instead: its commit index does not show that the leader has the
 * snapshot's last entry. Such a message is an old one, or comes from a leader that has lost
 * entries. */
static bool guard_skip_compacted(const struct guard *guard, struct raft_message *message)
{
    const struct raft *raft = guard_raft(guard);
    const struct raft_trail *trail = &raft->trail;
    struct raft_append_entries *append = &message->append_entries;
    if (trail->offset == 0 || append->prev_log_index > trail->offset ||
        append->prev_log_index == trail->snapshot.index || append->term < raft->current_term ||
        !guard_has_workaround(guard, GUARD_WORKAROUND_COMPACTED)) {
        return true;
    }
    guard_message_clear(message);
    append->prev_log_index = trail->snapshot.index;
    append->prev_log_term = trail->snapshot.term;
    return append->leader_commit >= trail->snapshot.index;
}

/* Passes one AppendEntries to libraft, corrected so that it cannot lower the commit index (L1). If
 * it contradicts committed entries, stops the node instead and returns false. Also returns false if
 * it drops a message that libraft cannot take ("compacted", "returning"); the leader sends again.
 */
static bool guard_deliver_append(struct guard *guard, struct raft_message *message)
{
    struct raft *raft = guard_raft(guard);
    struct raft_append_entries *append = &message->append_entries;
    if (guard_denies_committed(guard, append)) {
        guard_message_clear(message);
        guard_fail_contradicted(guard);
        return false;
    }
    if (!guard_skip_compacted(guard, message)) {
        return false;
    }
    if (append->n_entries > 0 && guard_has_workaround(guard, GUARD_WORKAROUND_RETURNING)) {
        guard_flush_sends(guard, 0); /* this node may have led earlier in this turn */
        if (append->term >= raft->current_term && guard_brings_truncated(guard, append)) {
            guard_message_clear(message);
            return false;
        }
    }
    if (guard_has_workaround(guard, GUARD_WORKAROUND_L1) &&
        append->leader_commit > raft->commit_index &&
        append->prev_log_index + append->n_entries < raft->commit_index) {
        append->leader_commit = raft->commit_index;
        guard->stats.commits_held++;
    }
    guard->stale = append->term < raft->current_term;
    guard->commit_notice = append->term == raft->current_term && append->n_entries == 0 &&
                           append->leader_commit > raft->commit_index;
    guard->recv(&guard->io, message);
    guard->commit_notice = false;
    guard->stale = false;
    guard_correct_rollback(guard);
    return true;
}

/* Passes an InstallSnapshot to libraft. Returns false, and drops it, if a snapshot is being taken
 * (L3) or installed (L4), or if it contradicts committed entries, which stops the node. */
static bool guard_receive_snapshot(struct guard *guard, struct raft_message *message)
{
    const struct raft *raft = guard_raft(guard);
    if ((guard_has_workaround(guard, GUARD_WORKAROUND_L3) && raft->legacy.snapshot_taking) ||
        (guard_has_workaround(guard, GUARD_WORKAROUND_L4) && raft->snapshot.installing)) {
        guard->stats.snapshots_refused++;
        guard_message_clear(message);
        return false;
    }
    const struct raft_install_snapshot *install = &message->install_snapshot;
    if (install->term >= raft->current_term &&
        guard_denies_entry(guard, install->last_index, install->last_term)) {
        guard_message_clear(message);
        guard_fail_contradicted(guard);
        return false;
    }
    guard->stale = install->term < raft->current_term;
    guard->recv(&guard->io, message);
    guard->stale = false;
    return true;
}

/* Copies the entries [from, to) of an AppendEntries into a new message, `out_part`, with its own
 * memory. Returns false if memory runs out. */
static bool guard_cut(const struct raft_message *message, unsigned from, unsigned to,
                      struct raft_message *out_part)
{
    const struct raft_append_entries *whole = &message->append_entries;
    size_t len = 0;
    for (unsigned idx = from; idx < to; idx++) {
        len += whole->entries[idx].buf.len;
    }
    struct raft_entry *entries = raft_malloc((to - from) * sizeof(*entries));
    uint8_t *batch = raft_malloc(len > 0 ? len : 1);
    if (entries == nullptr || batch == nullptr) {
        raft_free(entries);
        raft_free(batch);
        return false;
    }
    uint8_t *at = batch;
    for (unsigned idx = from; idx < to; idx++) {
        struct raft_entry *entry = &entries[idx - from];
        *entry = whole->entries[idx];
        entry->batch = batch;
        entry->buf.base = at;
        if (entry->buf.len > 0) {
            memcpy(at, whole->entries[idx].buf.base, entry->buf.len);
        }
        at += entry->buf.len;
    }
    *out_part = *message;
    struct raft_append_entries *part = &out_part->append_entries;
    part->entries = entries;
    part->n_entries = to - from;
    part->prev_log_index = whole->prev_log_index + from;
    part->prev_log_term = from == 0 ? whole->prev_log_term : whole->entries[from - 1].term;
    return true;
}

/* Returns the position of the first configuration entry after position `from`, or the number of
 * entries if there is none. */
static unsigned guard_run_end(const struct raft_append_entries *append, unsigned from)
{
    unsigned to = from + 1;
    while (to < append->n_entries && append->entries[to].type != RAFT_CHANGE) {
        to++;
    }
    return to;
}

/* Delivers an AppendEntries, split so that each configuration entry starts a message (L2). Returns
 * true if any part was delivered. The leader resends undelivered parts, as after a loss on the
 * network. */
static bool guard_receive_append(struct guard *guard, struct raft_message *message)
{
    struct raft_append_entries *append = &message->append_entries;
    if (append->n_entries == 0 || !guard_has_workaround(guard, GUARD_WORKAROUND_L2) ||
        guard_run_end(append, 0) == append->n_entries) {
        return guard_deliver_append(guard, message);
    }
    guard->stats.messages_split++;
    bool delivered = false;
    unsigned from = 0;
    while (from < append->n_entries && guard_runs(guard)) {
        unsigned to = guard_run_end(append, from);
        struct raft_message part;
        if (!guard_cut(message, from, to, &part)) {
            break;
        }
        delivered = guard_deliver_append(guard, &part) || delivered;
        from = to;
    }
    guard_message_clear(message);
    return delivered;
}

/* Adjusts a rejection from a peer that needs a snapshot (L4). Such a peer rejects all that follows
 * the snapshot. Libraft would then abandon the snapshot and read another from the disk while the
 * first is still being sent. So during a transfer, the rejection becomes an acknowledgement of what
 * the peer is known to have.
 *
 * Once the transfer was abandoned, the rejection must count. But heartbeats refer to the newest
 * snapshot, and libraft accepts only a rejection of the one that it sent. So the rejected index is
 * changed to that one; otherwise libraft would wait for half a minute. */
static void guard_calm_rejection(struct guard *guard, raft_id peer_id,
                                 struct raft_append_entries_result *result)
{
    struct raft *raft = guard_raft(guard);
    raft_index match;
    if (result->rejected == 0 || raft->state != RAFT_LEADER || result->term != raft->current_term ||
        !guard_has_workaround(guard, GUARD_WORKAROUND_L4) ||
        raft_match_index(raft, peer_id, &match) != 0) {
        return;
    }
    struct guard_peer *peer = guard_peer(guard, peer_id);
    if (peer->snapshot_in_flight) {
        result->rejected = 0;
        result->last_log_index = match;
    } else if (peer->snapshot_index > match && result->rejected == raft->trail.snapshot.index) {
        result->rejected = peer->snapshot_index;
        if (result->last_log_index >= result->rejected) {
            result->last_log_index = result->rejected - 1; /* libraft asserts it */
        }
        /* Only once, since libraft may have moved past that snapshot by itself. */
        peer->snapshot_index = 0;
    }
}

/* Returns true if a rejection is late and must be dropped (L10). Unless the follower has lost
 * entries (guard_progress.c), a rejection at or below its match index is late. While probing,
 * libraft would believe it and set the next index at or below the match index. Its count of entries
 * in flight would then underflow, and it would send no entry until the log is compacted. */
static bool guard_rejection_is_late(struct guard *guard, raft_id peer,
                                    struct raft_append_entries_result *result)
{
    struct raft *raft = guard_raft(guard);
    raft_index match;
    if (result->rejected == 0 || raft->state != RAFT_LEADER || result->term != raft->current_term ||
        !guard_has_workaround(guard, GUARD_WORKAROUND_L10) ||
        raft_match_index(raft, peer, &match) != 0) {
        return false;
    }
    if (result->rejected <= match) {
        guard->stats.rejections_late++;
        return true;
    }
    if (result->last_log_index < match) {
        guard->stats.rejections_late++;
        result->last_log_index = match;
    }
    return false;
}

/* Uses a peer's answer to decide when entries may be resent to it. An acknowledgement postpones
 * that. A rejection allows it from the next tick, since libraft itself reacts only to the rejection
 * of what it believes it sent last. Rejections of messages from before the last resend are ignored,
 * because those entries are on their way. */
static void guard_note_answer(struct guard *guard, raft_id peer_id,
                              const struct raft_append_entries_result *result)
{
    struct raft *raft = guard_raft(guard);
    raft_index match;
    if (raft->state != RAFT_LEADER || result->term != raft->current_term ||
        raft_match_index(raft, peer_id, &match) != 0) {
        return;
    }
    struct guard_peer *peer = guard_peer(guard, peer_id);
    if (result->rejected == 0) {
        peer->repeat_tick = guard->ticks + GUARD_SILENT_TICKS;
    } else if (result->rejected > peer->repeated_index && peer->repeat_tick > guard->ticks + 1) {
        peer->repeat_tick = guard->ticks + 1;
    }
}

/* Returns how many entries a follower may be sent beyond those that it acknowledges ("window").
 * Libraft counts entries, however short. A slow or distant follower would get fewer in a round trip
 * than the others commit, and fall ever further behind until it is needed. A promotion keeps
 * libraft's limit, because its end sends entries to all followers. */
static unsigned guard_window(const struct guard *guard, raft_id peer_id,
                             const struct raft_append_entries_result *result)
{
    struct raft *raft = guard_raft(guard);
    unsigned count = raft->max_inflight_entries;
    raft_index match;
    if (raft->state != RAFT_LEADER || raft->leader_state.promotee_id != 0 ||
        raft_match_index(raft, peer_id, &match) != 0 || result->last_log_index < match) {
        return count;
    }
    /* A new leader takes the follower's whole log for unacknowledged. It would answer a rejection
     * without the missing entries, which costs a failover one more round trip. */
    if (result->rejected != 0) {
        return count +
               (match == 0 ? (unsigned)min_u64(result->last_log_index, result->rejected - 1) : 0);
    }
    while (result->last_log_index + count < raft_last_index(raft) &&
           log_history_len(guard->history, result->last_log_index, 2 * count) <= WINDOW_LEN_MAX) {
        count *= 2;
    }
    return count;
}

static bool guard_receive_result(struct guard *guard, struct raft_message *message)
{
    struct raft_append_entries_result *result = &message->append_entries_result;
    guard_calm_rejection(guard, message->server_id, result);
    guard_note_regression(guard, message->server_id, result);
    if (guard_rejection_is_late(guard, message->server_id, result)) {
        return false;
    }
    guard_note_answer(guard, message->server_id, result);
    guard->rejected = result->rejected > 0;
    struct raft *raft = guard_raft(guard);
    unsigned usual_count = raft->max_inflight_entries;
    raft_set_max_inflight_entries(raft, guard_window(guard, message->server_id, result));
    guard->recv(&guard->io, message);
    raft_set_max_inflight_entries(raft, usual_count);
    guard->rejected = false;
    return true;
}

/* Returns this node's record in libraft's current configuration, or NULL if it is not a member. */
struct raft_server *guard_self(const struct raft *raft)
{
    for (unsigned idx = 0; idx < raft->configuration.n; idx++) {
        if (raft->configuration.servers[idx].id == raft->id) {
            return &raft->configuration.servers[idx];
        }
    }
    return nullptr;
}

/* Returns true if a vote request should be dropped because the candidate is not a voter here and
 * has a shorter log. A candidate whose promotion this node has missed would have the longer log.
 * One with a shorter log cannot win, so its request could only raise the term and depose a
 * leader. */
static bool guard_vote_is_gone(const struct guard *guard, const struct raft_request_vote *asked)
{
    const struct raft *raft = guard_raft(guard);
    for (unsigned idx = 0; idx < raft->configuration.n; idx++) {
        const struct raft_server *server = &raft->configuration.servers[idx];
        if (server->id == asked->candidate_id && server->role == RAFT_VOTER) {
            return false;
        }
    }
    return guard_has_workaround(guard, GUARD_WORKAROUND_REMOVED) &&
           guard_log_reaches(guard, asked->last_log_term, asked->last_log_index + 1);
}

/* Returns true if a configuration that is not known to be committed makes the candidate the only
 * voter. If the candidate sent that entry and lost it in a crash, it needs this node's vote despite
 * its shorter log, and this node no longer campaigns. The vote is safe: with one or two voters,
 * every committed entry is on the candidate's disk. */
static bool guard_has_left_alone(const struct guard *guard, raft_id candidate_id)
{
    const struct raft *raft = guard_raft(guard);
    for (unsigned idx = 0; idx < raft->configuration.n; idx++) {
        const struct raft_server *server = &raft->configuration.servers[idx];
        if ((server->role == RAFT_VOTER) != (server->id == candidate_id)) {
            return false;
        }
    }
    return raft->configuration_uncommitted_index > guard_committed_index(guard);
}

/* Delivers a vote request, and lets this node vote even if it does not know itself as a voter. Only
 * the candidate's configuration decides which votes count, so voting is safe for any node that
 * votes once per term and compares logs (Ongaro's dissertation, 4.1: servers process requests
 * without consulting their own configuration). Libraft would refuse. If the promotion never reached
 * this node before the leader lost leadership, that refusal would be permanent: the candidate needs
 * this vote, and this node can learn of its promotion only from a leader. */
static void guard_receive_vote(struct guard *guard, struct raft_message *message)
{
    struct raft *raft = guard_raft(guard);
    struct raft_server *self = guard_self(raft);
    /* A leader that asks for votes has stepped down. Libraft would refuse it until this node's
     * timer ends, which may be stretched, and which a non-voter does not have. */
    if (raft->state == RAFT_FOLLOWER && message->request_vote.term > raft->current_term &&
        raft->follower_state.current_leader.id == message->server_id) {
        raft->follower_state.current_leader.id = 0;
    }
    if (self == nullptr || self->role == RAFT_VOTER ||
        !guard_has_workaround(guard, GUARD_WORKAROUND_VOTES)) {
        guard->recv(&guard->io, message);
        return;
    }
    if (guard_has_left_alone(guard, message->request_vote.candidate_id)) {
        message->request_vote.last_log_term = UINT64_MAX;
    }
    int role = self->role;
    self->role = RAFT_VOTER;
    guard->recv(&guard->io, message);
    self = guard_self(raft);
    CHECK(self != nullptr && self->role == RAFT_VOTER); /* votes change no configuration */
    self->role = role;
    guard->stats.votes_opened++;
}

/* Returns true if this node leads and the message comes from another leader of the same term, which
 * voters that have lost their votes can elect. Libraft would follow that leader without stepping
 * down, so the message is dropped. The leader without a majority steps down by itself. */
static bool guard_meets_rival(const struct guard *guard, const struct raft_message *message)
{
    const struct raft *raft = guard_raft(guard);
    return raft->state == RAFT_LEADER && ((message->type == RAFT_APPEND_ENTRIES &&
                                           message->append_entries.term == raft->current_term) ||
                                          (message->type == RAFT_INSTALL_SNAPSHOT &&
                                           message->install_snapshot.term == raft->current_term));
}

bool guard_receive(struct guard *guard, struct raft_message *message)
{
    if (!guard_runs(guard) || guard_meets_rival(guard, message)) {
        guard_message_clear(message);
        return false;
    }
    if (message->type == RAFT_APPEND_ENTRIES) {
        return guard_receive_append(guard, message);
    }
    if (message->type == RAFT_INSTALL_SNAPSHOT) {
        return guard_receive_snapshot(guard, message);
    }
    if (message->type == RAFT_APPEND_ENTRIES_RESULT) {
        return guard_receive_result(guard, message);
    }
    if (message->type == RAFT_TIMEOUT_NOW && guard->reluctant) {
        return false; /* the leader abandons the transfer after an election timeout */
    }
    if (message->type == RAFT_REQUEST_VOTE) {
        if (guard_vote_is_gone(guard, &message->request_vote)) {
            guard->stats.votes_ignored++;
            return false;
        }
        guard_receive_vote(guard, message);
        return true;
    }
    /* Libraft reads a candidate's "in pre-vote" flag before it checks that it is a candidate. On a
     * follower that memory holds the leader's address. If the flag reads as false, a late pre-vote
     * result, which carries the next term, raises the term and deposes a healthy leader. A late
     * result has no other effect, so it can be dropped. */
    if (message->type == RAFT_REQUEST_VOTE_RESULT &&
        guard_has_workaround(guard, GUARD_WORKAROUND_RESULTS) &&
        guard_raft(guard)->state != RAFT_CANDIDATE) {
        guard->stats.results_dropped++;
        return false;
    }
    guard->recv(&guard->io, message);
    return true;
}
