/* Corrects what a leader knows of its followers. The "regression" workaround is for a follower
 * whose log has shrunk.
 *
 * Libraft never lowers a match index, since in Raft a follower keeps what it has acknowledged. A
 * follower that was rolled back to an older copy, or has truncated a damaged log, rejects
 * everything at that index for the rest of the term, and is still counted as having it. Here the
 * leader forgets what it knew of that follower, as a new leader would. That is safe at any time:
 * the commit index stays, and the next acknowledgement sets the match index again. */
#include "raft/guard/guard_internal.h"

#include "fsm/base/units.h"

#define PROGRESS_PROBE 0u

/* A follower may reject entries that it had acknowledged. Such rejections that are merely delayed
 * messages (L10) arrive close together. One that still arrives this many ticks after the first
 * means that the follower has lost entries. */
#define LATE_TICKS_MAX 2u

/* A copy of libraft's private struct (progress.h) in which a leader tracks replication to one
 * member. */
struct raft_progress {
    unsigned short state;
    unsigned short catch_up;
    unsigned short features;
    unsigned short capacity;
    raft_index next_index;
    raft_index match_index;
    raft_time last_send;
    raft_time last_recv;
    raft_index snapshot_index;
    raft_time snapshot_last_send;
};

static struct raft_progress *guard_progress_of(const struct raft *raft, raft_id peer_id)
{
    for (unsigned idx = 0; idx < raft->configuration.n; idx++) {
        if (raft->configuration.servers[idx].id == peer_id) {
            return &raft->leader_state.progress[idx];
        }
    }
    return nullptr;
}

/* Returns true if a rejection below the match index means lost entries rather than a late message.
 * That is so if rejections persist for LATE_TICKS_MAX ticks, or on a new link, where no message can
 * be late. A restarted follower always has a new link. */
static bool guard_loss_is_real(const struct guard *guard, struct guard_peer *peer)
{
    if (peer->suspected_tick == 0) {
        peer->suspected_tick = guard->ticks + LATE_TICKS_MAX;
    }
    return peer->link_new || guard->ticks >= peer->suspected_tick;
}

void guard_note_regression(struct guard *guard, raft_id peer_id,
                           const struct raft_append_entries_result *result)
{
    struct raft *raft = guard_raft(guard);
    raft_index match;
    if (raft->state != RAFT_LEADER || result->term != raft->current_term ||
        !guard_has_workaround(guard, GUARD_WORKAROUND_REGRESSION) ||
        raft_match_index(raft, peer_id, &match) != 0) {
        return;
    }
    struct guard_peer *peer = guard_peer(guard, peer_id);
    if (result->rejected == 0) {
        peer->link_new = false;
        peer->suspected_tick = 0;
        return;
    }
    raft_index has = min_u64(result->last_log_index, result->rejected - 1);
    if (has >= match || result->rejected > raft_last_index(raft) ||
        !guard_loss_is_real(guard, peer)) {
        return;
    }
    struct raft_progress *progress = guard_progress_of(raft, peer_id);
    CHECK(progress != nullptr && progress->match_index == match);
    progress->state = PROGRESS_PROBE;
    progress->match_index = 0;
    progress->next_index = result->rejected + 1; /* libraft goes back from here by itself */
    progress->snapshot_index = 0;
    peer->sent.term = 0;
    peer->snapshot_index = 0;
    peer->suspected_tick = 0;
    if (guard->options.on_regression != nullptr) {
        guard->options.on_regression(guard->options.ctx, peer_id, match, has);
    }
}

void guard_delay_timer(struct guard *guard, raft_time delay_ms)
{
    struct raft *raft = guard_raft(guard);
    raft_time start = raft->election_timer_start;
    raft->election_timer_start += delay_ms;
    for (unsigned idx = 0; raft->state == RAFT_LEADER && idx < raft->configuration.n; idx++) {
        raft_time *answered = &raft->leader_state.progress[idx].last_recv;
        if (*answered >= start) {
            *answered = max_u64(*answered, raft->election_timer_start);
        }
    }
}
