/* The guard's filter for outgoing messages: the workarounds L4, L5, "stale", "hidden" and
 * "repeats". */
#include "raft/guard/guard_internal.h"

#include <stdlib.h>
#include <string.h>

#include "fsm/base/alloc.h"

/* A follower does not answer a commit notice (an empty AppendEntries that only advances the commit
 * index) within this time of its last answer. It is far less than a tick, after which the leader
 * would consider the follower silent. */
#define ANSWER_FRESH_MS 5u

void guard_link_lost(struct guard *guard, raft_id peer_id)
{
    for (size_t idx = 0; idx < GUARD_PEERS_MAX; idx++) {
        if (guard->peers[idx].id == peer_id) {
            /* no leader has term 0, so nothing counts as sent */
            guard->peers[idx].sent.term = 0;
            guard->peers[idx].link_new = true;
        }
    }
}

struct guard_peer *guard_peer(struct guard *guard, raft_id id)
{
    struct guard_peer *unused = nullptr;
    for (size_t idx = 0; idx < GUARD_PEERS_MAX; idx++) {
        if (guard->peers[idx].id == id) {
            return &guard->peers[idx];
        }
        if (guard->peers[idx].id == 0 && unused == nullptr) {
            unused = &guard->peers[idx];
        }
    }
    if (unused == nullptr) {
        unused = &guard->peers[guard->peer_next];
        guard->peer_next = (guard->peer_next + 1) % GUARD_PEERS_MAX;
    }
    memset(unused, 0, sizeof(*unused));
    unused->id = id;
    return unused;
}

/* Returns true if an InstallSnapshot may be sent, and corrects its term (L5). Returns false if the
 * snapshot could not be read, if the message is of an earlier term (L5), or if the peer is being
 * sent one or just was (L4). */
static bool guard_admit_snapshot(struct guard *guard, struct raft_message *message)
{
    struct raft_install_snapshot *install = &message->install_snapshot;
    struct guard_peer *peer = guard_peer(guard, message->server_id);
    if (guard->loaded) {
        peer->snapshot_index = guard->loaded_wanted_index;
    }
    if (guard->loaded && guard->loaded_nothing) {
        return false;
    }
    /* The snapshot may be newer than the message's term. The peer would ignore that transfer, and
     * get no other until it has timed out. */
    if (guard_has_workaround(guard, GUARD_WORKAROUND_L5) &&
        install->term != guard_raft(guard)->current_term) {
        return false;
    }
    if (guard_has_workaround(guard, GUARD_WORKAROUND_L4)) {
        raft_time now = guard->backend->time(guard->backend);
        if (peer->snapshot_in_flight || now < peer->snapshot_not_before) {
            guard->stats.snapshots_spared++;
            guard->get_not_before = now + guard->options.snapshot_pause_ms;
            return false;
        }
        peer->snapshot_in_flight = true;
    }
    if (guard_has_workaround(guard, GUARD_WORKAROUND_L5) && guard->loaded &&
        install->last_index == guard->loaded_index && install->last_term != guard->loaded_term) {
        install->last_term = guard->loaded_term;
        guard->stats.terms_corrected++;
    }
    return true;
}

/* Puts this node's term into a pre-vote refusal, and returns true if it changed the message.
 * Libraft answers in the candidate's term even when it refuses because its own is higher. The
 * candidate would never learn of that term, and if only its log is good enough, no leader would
 * ever be elected. */
static bool guard_send_term(struct guard *guard, struct raft_message *message)
{
    struct raft_request_vote_result *result = &message->request_vote_result;
    raft_term term = guard_raft(guard)->current_term;
    if (message->type != RAFT_REQUEST_VOTE_RESULT || !result->pre_vote || result->vote_granted ||
        result->term >= term || !guard_has_workaround(guard, GUARD_WORKAROUND_HIDDEN)) {
        return false;
    }
    result->term = term;
    guard->stats.terms_sent++;
    return true;
}

/* Removes from an AppendEntries the entries that the peer was already sent ("repeats"). Libraft
 * probes a follower that has not answered for a tick: with each proposal it resends everything
 * (progressShouldReplicate in its progress.c), once the heartbeat timeout has passed, which is
 * short for other reasons. The copies fill a slow link and delay new entries. The shortened message
 * still follows on from what was sent, so a peer that lacks some of that rejects it. Entries are
 * resent after a rejection, and every GUARD_SILENT_TICKS ticks to a peer that does not answer. */
static void guard_spare_entries(struct guard *guard, struct raft_message *message)
{
    struct guard_peer *peer = guard_peer(guard, message->server_id);
    struct raft_append_entries *append = &message->append_entries;
    if (append->n_entries == 0 || peer->sent.term != append->term ||
        peer->sent.prev_log_index <= append->prev_log_index ||
        !guard_has_workaround(guard, GUARD_WORKAROUND_REPEATS)) {
        return;
    }
    if (guard->rejected || guard->ticks >= peer->repeat_tick) {
        peer->repeat_tick = guard->ticks + GUARD_SILENT_TICKS;
        peer->repeated_index = peer->sent.prev_log_index;
        return;
    }
    raft_index known = peer->sent.prev_log_index - append->prev_log_index;
    unsigned count = known < append->n_entries ? (unsigned)known : append->n_entries;
    append->prev_log_index = peer->sent.prev_log_index;
    append->prev_log_term = peer->sent.prev_log_term;
    append->entries += count;
    append->n_entries -= count;
}

static void guard_note_sent(struct guard *guard, const struct raft_message *message)
{
    struct guard_peer *peer = guard_peer(guard, message->server_id);
    struct raft_append_entries *sent = &peer->sent;
    if (sent->term != message->append_entries.term) {
        peer->repeated_index = 0; /* it refers to another term's log, or nothing was sent */
        peer->snapshot_index = sent->term == 0 ? peer->snapshot_index : 0;
    }
    *sent = message->append_entries;
    if (sent->n_entries > 0) {
        sent->prev_log_index += sent->n_entries;
        sent->prev_log_term = sent->entries[sent->n_entries - 1].term;
    }
    sent->entries = nullptr;
    sent->n_entries = 0;
}

/* Sends an empty AppendEntries to each follower that does not know the new commit index yet, and
 * returns true if it sent any. The guard builds the messages itself. A tick with a heartbeat
 * timeout of 0 would make libraft send them, but with each commit it would also resend everything
 * that a lagging or unreachable follower lacks. */
bool guard_notify_commit(struct guard *guard)
{
    struct raft *raft = guard_raft(guard);
    if (!guard_runs(guard) || raft->state != RAFT_LEADER ||
        raft->commit_index <= guard->commit_notified) {
        return false;
    }
    guard->commit_notified = raft->commit_index;
    bool notified = false;
    for (unsigned idx = 0; idx < raft->configuration.n; idx++) {
        const struct raft_server *server = &raft->configuration.servers[idx];
        if (server->id == raft->id || server->role == RAFT_SPARE) {
            continue;
        }
        struct guard_peer *peer = guard_peer(guard, server->id);
        struct raft_append_entries *sent = &peer->sent;
        if (sent->term != raft->current_term || sent->leader_commit >= raft->commit_index ||
            peer->snapshot_in_flight) {
            continue;
        }
        sent->leader_commit = raft->commit_index;
        struct raft_message message = {
            .type = RAFT_APPEND_ENTRIES,
            .server_id = server->id,
            .server_address = server->address,
            .append_entries = *sent,
        };
        guard->options.on_send(guard->options.ctx, &message);
        notified = true;
    }
    guard->stats.commits_notified += notified ? 1 : 0;
    return notified;
}

/* Returns true if this follower's answer to a commit notice (an empty AppendEntries that only
 * advances the commit index) can be omitted, because the leader got another answer just now. It
 * would only show that this node is alive, and wake the leader after each entry. Stored entries are
 * acknowledged when their write completes. */
static bool guard_answer_is_needless(struct guard *guard, const struct raft_message *message)
{
    raft_time now = guard->backend->time(guard->backend);
    if (guard->commit_notice && message->append_entries_result.rejected == 0 &&
        now < guard->answered_ms + ANSWER_FRESH_MS) {
        return true;
    }
    guard->answered_ms = now;
    return false;
}

/* Returns true if this TimeoutNow must be dropped, because its receiver has not acknowledged the
 * whole log. Libraft then sends another at the next acknowledgement. */
static bool guard_postpones_transfer(struct guard *guard, const struct raft_message *message)
{
    struct raft *raft = guard_raft(guard);
    raft_index match = 0;
    bool is_early = guard_has_workaround(guard, GUARD_WORKAROUND_TRANSFER) &&
                    raft_match_index(raft, message->server_id, &match) == 0 &&
                    match < message->timeout_now.last_log_index;
    if (is_early) {
        raft->leader_state.transferring = false;
    }
    return is_early;
}

static void guard_queue_send(struct guard *guard, struct raft_io_send *req)
{
    if (guard->send_count == guard->send_cap) {
        size_t cap = guard->send_cap == 0 ? 64 : guard->send_cap * 2;
        struct raft_io_send **grown = xrealloc(guard->sends, cap * sizeof(*grown));
        guard->sends = grown;
        guard->send_cap = cap;
    }
    guard->sends[guard->send_count++] = req;
}

int guard_io_send(struct raft_io *io, struct raft_io_send *req, const struct raft_message *message,
                  raft_io_send_cb cb)
{
    struct guard *guard = guard_of(io);
    req->cb = cb;
    guard_queue_send(guard, req);
    if (guard->failed || guard->closing) {
        return 0;
    }
    if (message->type == RAFT_INSTALL_SNAPSHOT) {
        struct raft_message corrected = *message;
        if (guard_admit_snapshot(guard, &corrected)) {
            guard->sent_data = (struct raft_buffer *)(uintptr_t)&message->install_snapshot.data;
            guard->options.on_send(guard->options.ctx, &corrected);
            guard->sent_data = nullptr;
        }
        return 0;
    }
    if (message->type == RAFT_APPEND_ENTRIES) {
        struct raft_message spared = *message;
        guard_spare_entries(guard, &spared);
        guard_note_sent(guard, &spared);
        guard->options.on_send(guard->options.ctx, &spared);
        return 0;
    }
    if (message->type == RAFT_APPEND_ENTRIES_RESULT && guard->stale &&
        guard_has_workaround(guard, GUARD_WORKAROUND_STALE)) {
        /* This answer only reports the term. Libraft leaves a field uninitialised, which may read
         * as an acknowledgement. The receiver would believe it if it leads again in the answer's
         * term. */
        struct raft_message cleared = *message;
        cleared.append_entries_result.rejected = 0;
        cleared.append_entries_result.last_log_index = 0;
        guard->options.on_send(guard->options.ctx, &cleared);
        return 0;
    }
    if (message->type == RAFT_APPEND_ENTRIES_RESULT && guard_answer_is_needless(guard, message)) {
        return 0;
    }
    if (message->type == RAFT_TIMEOUT_NOW && guard_postpones_transfer(guard, message)) {
        return 0;
    }
    struct raft_message corrected = *message;
    guard->options.on_send(guard->options.ctx,
                           guard_send_term(guard, &corrected) ? &corrected : message);
    return 0;
}

void guard_flush_sends(struct guard *guard, int status)
{
    for (size_t idx = 0; idx < guard->send_count; idx++) {
        struct raft_io_send *request = guard->sends[idx];
        request->cb(request, status);
    }
    guard->send_count = 0;
}

/* Gives the caller ownership of the data of the InstallSnapshot being sent. Libraft would free that
 * data when its send request completes, so this clears libraft's pointer to it. */
void guard_keep_snapshot_data(struct guard *guard)
{
    CHECK(guard->sent_data != nullptr);
    guard->sent_data->base = nullptr;
}

void guard_snapshot_done(struct guard *guard, raft_id peer_id)
{
    struct guard_peer *peer = guard_peer(guard, peer_id);
    if (peer->snapshot_in_flight) {
        peer->snapshot_in_flight = false;
        peer->snapshot_not_before =
            guard->backend->time(guard->backend) + guard->options.snapshot_pause_ms;
    }
}
